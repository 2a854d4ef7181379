import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { createConsoleLogger } from '../../../src/base/system/console-logger.ts';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, loadIdentity, Server } from '../../../src/index.ts';
import { expectNoNewProblem, findProblems } from '../../../src/node/certificate-problems.ts';
import { resolveRuntime } from '../../../src/rpc/runtime/runtime.ts';
import { issue, withoutPublicPart } from '../../support/company-issuer.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';

const root = await issue('root');
const Who = defineService('Who', { calls: { output: z.string(), safe: true } });
const services = [Who.implement({ calls: (...args) => args.at(-1).peer.certificate.commonName })];

async function startNode(t, nodeId, { by = root, host, ...options } = {}) {
  const identity = await issue(nodeId, { by, nodeId, host });
  const node = await joinCluster({ nodeId, identity, closeOnSignal: false, ...options });
  t.after(() => node.close({ graceMs: 0 }));
  return node;
}

const startWorker = (t, nodeId, options) => startNode(t, nodeId, { tags: { role: 'worker' }, services, ...options });

/** A folder with the file names of spiffe-helper. */
function certificateFiles(t, identity) {
  const folder = mkdtempSync(join(tmpdir(), 'rpcnet-issuers-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const paths = {
    certPath: join(folder, 'svid.pem'),
    keyPath: join(folder, 'svid.key'),
    caPath: join(folder, 'bundle.pem'),
  };
  const write = (files) => {
    // Each file is replaced by a rename, because a check that is under way could read half a chain.
    for (const part of ['cert', 'key', 'ca']) {
      writeFileSync(join(folder, 'next'), files[part]);
      renameSync(join(folder, 'next'), paths[`${part}Path`]);
    }
  };
  write(identity);
  return { folder, paths, write };
}

/** Starts a node or a pool that calls workers. `skipMinute` makes its check for renewed files due. */
async function startCaller(t, kind, { seed, identity, serverName }) {
  const system = resolveRuntime({});
  const caller = { lines: [], workerCount: 0 };
  const checks = [];
  let skippedMs = 0;
  const schedule = (ms, task, options) => {
    if (kind === 'createPool' || ms !== 60_000) return system.clock.schedule(ms, task, options);
    checks.push(task);
    return { cancel: () => checks.includes(task) && checks.splice(checks.indexOf(task), 1) };
  };
  const runtime = { ...system, clock: { ...system.clock, schedule, now: () => system.clock.now() + skippedMs } };
  const logger = createConsoleLogger({ write: (line) => caller.lines.push(line) });
  const common = { seeds: [seed.server.address], identity, runtime };
  const member =
    kind === 'createPool'
      ? createPool({ ...common, logger, connection: { serverName } })
      : await joinCluster({
          ...common,
          nodeId: 'caller',
          server: { logger },
          tls: { serverName },
          closeOnSignal: false,
        });
  t.after(() => member.close({ graceMs: 0 }));
  return Object.assign(caller, {
    member,
    who: member.client(Who),
    warnings: () => caller.lines.filter((line) => / warn /.test(line) && /certificate/.test(line)),
    async skipMinute() {
      if (kind === 'createPool') skippedMs += 60_000;
      for (const task of checks.splice(0)) task();
      await caller.who.calls();
      await sleep(50);
    },
    /** Returns the name in the certificate that a new connection presents. */
    async presentedName() {
      const nodeId = `new-${caller.workerCount++}`;
      await startWorker(t, nodeId, { seeds: common.seeds });
      return caller.who.calls({ nodeId });
    },
  });
}

const callerCertificate = (name, options) => issue(name, { by: root, nodeId: 'caller', ...options });

/** A caller whose identity comes from `loadIdentity`. `prepare` may change that identity. */
async function startWithFiles(t, kind, prepare = () => {}) {
  const files = certificateFiles(t, await callerCertificate('first'));
  const loaded = await loadIdentity(files.paths);
  const identity = (await prepare(loaded, files)) ?? loaded;
  const caller = await startCaller(t, kind, { seed: await startWorker(t, 'seed'), identity });
  assert.equal(await caller.who.calls(), 'first');
  return { caller, files };
}

const BAD_RENEWALS = [
  ['lacks clientAuth', /clientAuth/, () => callerCertificate('bad', { purposes: ['serverAuth'] })],
  ['has an expired intermediate', /expired/, () => below({ validMs: -60_000 })],
  ['has an intermediate that is no authority', /refuse|clientAuth/, () => below({ isAuthority: false })],
  ['violates a name constraint', /name constraint/, () => below({ permits: 'corp.example' })],
  ['lacks its intermediate', /intermediate/, () => below().then(({ own, key, ca }) => ({ cert: own, key, ca }))],
];
const BAD_RENEWALS_OF_NODES = [
  ['lacks serverAuth', /serverAuth/, () => callerCertificate('bad', { purposes: ['clientAuth'] })],
  ['lacks the server name', /not valid for .{1,2}localhost/, () => callerCertificate('bad', { host: 'other' })],
];

async function below(intermediate) {
  return callerCertificate('below', {
    by: await issue('intermediate', { by: root, isAuthority: true, ...intermediate }),
  });
}

for (const kind of ['joinCluster', 'createPool'])
  describe(`${kind} with certificates from a company's issuer`, { concurrency: 6 }, () => {
    it('renews the files that loadIdentity has read, and refuses each renewal that peers would refuse', async (t) => {
      const { caller, files } = await startWithFiles(t, kind);
      // A check that is under way during a write can read the old certificate and the new key. The
      // caller warns of that too, and must then find the real cause in its next check.
      const refusals = () => caller.warnings().filter((line) => !line.includes('does not belong to the certificate'));
      for (const [what, cause, create] of [...BAD_RENEWALS, ...(kind === 'joinCluster' ? BAD_RENEWALS_OF_NODES : [])]) {
        const warningCount = refusals().length;
        files.write(await create());
        while (refusals().length === warningCount && !t.signal.aborted) await caller.skipMinute();
        assert.match(refusals().at(-1), cause, what);
      }
      assert.equal(await caller.presentedName(), 'first');
      files.write(await below());
      do await caller.skipMinute();
      while ((await caller.presentedName()) !== 'below' && caller.workerCount < 10);
      assert.equal(await caller.presentedName(), 'below');
    });

    for (const [what, maxWarnings, prepare] of [
      ['has changed the loaded identity', 0, (identity) => Object.assign(identity, { ca: identity.ca + root.ca })],
      ['passes a copy of the loaded identity', 0, (identity) => ({ ...identity })],
      ['has deleted the files', 1, (_, { folder }) => rmSync(folder, { recursive: true })],
    ])
      it(`keeps the identity of a program that ${what}`, async (t) => {
        const { caller, files } = await startWithFiles(t, kind, prepare);
        if (maxWarnings === 0) files.write(await callerCertificate('second'));
        for (let minute = 0; minute < 3; minute++) await caller.skipMinute();
        assert.equal(await caller.presentedName(), 'first');
        assert.ok(caller.warnings().length <= maxWarnings, `${caller.warnings()}`);
      });

    it('says in every error that a certificate has expired, but not to HTTP clients', async (t) => {
      const seed = await startNode(t, 'seed');
      const worker = await startWorker(t, 'worker', { seeds: [seed.server.address] });
      const { member, who } = await startCaller(t, kind, { seed, identity: await callerCertificate('first') });
      const shortLived = await issue('worker', { by: root, nodeId: 'worker', validMs: 2_000 });
      await worker.server.updateCertificate(shortLived);
      await sleep(Date.parse(new X509Certificate(shortLived.cert).validTo) + 1_100 - Date.now());
      await assert.rejects(who.calls(), /certificate has expired/);
      const gateway = new HttpGateway(member, { logger: createConsoleLogger({ write() {} }) });
      gateway.route('/who', Who.methods.calls, () => ({ timeoutMs: 500 }));
      const [response] = await Promise.all([
        gateway.fetch(new Request('http://gateway/who')),
        ...[{}, { nodeId: 'worker' }].map((options) =>
          assert.rejects(who.calls({ timeoutMs: 500, ...options }), {
            code: 'UNAVAILABLE',
            message: /certificate has expired/,
          }),
        ),
      ]);
      assert.deepEqual([response.status, /127\.0\.0\.1|certificate/.test(await response.text())], [503, false]);
    });

    it('calls workers below an authority with name constraints', async (t) => {
      const by = await issue('constrained', { permits: 'corp.example' });
      const serverName = 'rpc.corp.example';
      const seed = await startWorker(t, 'seed', { by, host: serverName, tls: { serverName } });
      const identity = await callerCertificate('first', { by, host: serverName });
      const caller = await startCaller(t, kind, { seed, identity, serverName });
      assert.deepEqual([await caller.who.calls(), caller.warnings()], ['first', []]);
    });
  });

describe('a program that changes its working directory', () => {
  for (const kind of ['joinCluster', 'createPool'])
    it(`renews the files that it has loaded, and not those of the new directory (${kind})`, async (t) => {
      const start = process.cwd();
      t.after(() => process.chdir(start));
      const { caller, files } = await startWithFiles(t, kind, (_, { folder }) => {
        process.chdir(folder);
        return loadIdentity({ certPath: 'svid.pem', keyPath: 'svid.key', caPath: 'bundle.pem' });
      });
      process.chdir(certificateFiles(t, await callerCertificate('elsewhere')).folder);
      files.write(await callerCertificate('second'));
      let name = 'first';
      while (name === 'first' && caller.workerCount < 10) name = await caller.skipMinute().then(caller.presentedName);
      assert.deepEqual([name, caller.warnings()], ['second', []]);
    });
});

describe('a node', () => {
  it('starts with a certificate that peers will refuse, and warns of each problem', async (t) => {
    const lines = [];
    const identity = await issue('a', { by: root, nodeId: 'a', host: 'other', purposes: ['serverAuth'] });
    await startNode(t, 'a', {
      identity,
      server: { logger: createConsoleLogger({ write: (line) => lines.push(line) }) },
    });
    while (lines.filter((line) => line.includes('may refuse')).length < 2) await sleep(10, undefined, t);
    assert.match(lines.join(), /not valid for .{1,2}localhost.*clientAuth/s);
  });

  it('finds no problem in a certificate whose issuer is in ca without the root', async () => {
    const by = await issue('intermediate', { by: root, isAuthority: true });
    const { own: cert, key } = await issue('a', { by, nodeId: 'a' });
    assert.deepEqual(await findProblems({ cert, key, ca: by.own }, {}), []);
    const bad = await issue('a', { by, nodeId: 'a', purposes: ['serverAuth'] });
    assert.match(`${await findProblems({ cert: bad.own, key: bad.key, ca: by.own }, {})}`, /clientAuth/);
  });

  it('rejects an invalid server name without an unhandled rejection', async (t) => {
    await assert.rejects(startNode(t, 'a', { tls: { serverName: 5 } }), { code: 'INVALID_ARGUMENT' });
  });

  it('judges a certificate only in the roles that it has, by the authorities of each role', async () => {
    const other = await issue('other');
    const serverOnly = await issue('a', { by: root, purposes: ['serverAuth'] });
    assert.deepEqual(await findProblems(serverOnly, { clientAuth: 'none' }), []);
    assert.deepEqual(await findProblems({ ...serverOnly, ca: other.ca }, { ca: root.ca, cert: 'another' }), []);
    assert.match(`${await findProblems({ ...serverOnly, ca: other.ca }, 'pool')}`, /No authority.*clientAuth/);
    assert.match(`${await findProblems({ cert: other.cert, key: other.key }, { ca: root.ca })}`, /No authority/);
    const [pinned, unnamed] = [await issue('a', { by: root }), await issue('a', { by: root, host: 'other' })];
    assert.deepEqual(await findProblems({ ...pinned, ca: pinned.cert }, {}), []);
    assert.match(`${await findProblems({ ...unnamed, ca: unnamed.cert }, {})}`, /not valid for "localhost"/);
  });

  it('replaces an expired certificate with any certificate of a known authority', async () => {
    const expired = await issue('a', { by: root, validMs: -60_000 });
    await expectNoNewProblem(expired, await issue('a', { by: root, purposes: ['serverAuth'] }), {});
    const foreign = { ...(await issue('a', { by: await issue('other') })), ca: root.ca };
    await assert.rejects(expectNoNewProblem(expired, foreign, {}), /No authority/);
  });

  it('leaves renewals to a program that calls updateCertificate', async (t) => {
    const { caller, files } = await startWithFiles(t, 'joinCluster');
    await caller.member.server.updateCertificate(await callerCertificate('own'));
    files.write(await callerCertificate('second'));
    await caller.skipMinute();
    assert.equal(await caller.presentedName(), 'own');
  });
});

describe('the files of other tools', () => {
  async function connectTo(t, identity, transport) {
    const server = new Server({ ...identity, transport, clientAuth: 'require' }).register(services[0]);
    t.after(() => server.close({ graceMs: 0 }));
    const client = await Client.connect(await server.listen('127.0.0.1:0'), { ...identity, transport });
    t.after(() => client.close());
    return Who.client(client).calls();
  }

  it('work over QUIC with a key from keytool', NEEDS_QUIC, async (t) => {
    const identity = await issue('java', { by: root });
    assert.equal(await connectTo(t, { ...identity, key: withoutPublicPart(identity.key) }, 'quic'), 'java');
  });

  it('get an error that names a chain in the wrong order', async (t) => {
    const { cert, own, key, ca } = await below();
    await assert.rejects(connectTo(t, { cert: cert.slice(own.length) + own, key, ca }, 'tls'), /wrong order.*below/);
  });

  for (const transport of ['tls', 'quic'])
    it(
      `get an error that names a violated name constraint (${transport})`,
      transport === 'quic' ? NEEDS_QUIC : {},
      async (t) => {
        await assert.rejects(connectTo(t, await below({ permits: 'corp.example' }), transport), /constraint|subtree/);
      },
    );

  it('get an error that points to loadIdentity if their names are unknown', async (t) => {
    const { folder: identity } = certificateFiles(t, await callerCertificate('first'));
    const message = /has bundle\.pem, svid\.key, svid\.pem: name the files with loadIdentity/;
    await assert.rejects(joinCluster({ identity }), { code: 'NOT_FOUND', message });
    await assert.rejects(
      createPool({ identity, seeds: ['127.0.0.1:1'] })
        .client(Who)
        .calls(),
      { message },
    );
  });
});
