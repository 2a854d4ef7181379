import assert from 'node:assert/strict';
import { afterEach, before, describe, it } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import type { Identity } from '../../../src/transports/certs/load-identity.ts';
import { startScenario } from '../../support/child-scenario.ts';
import type { ForkedNodeInput, ForkedNodeReport } from '../../support/forked-node-process.ts';
import { freePorts } from '../../support/free-ports.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';

describe('nodes in workers of node:cluster', () => {
  let identity: Identity;
  const running: (() => unknown)[] = [];
  before(async () => {
    const { ca, node } = await createDevelopmentCertificates();
    identity = { cert: node.cert, key: node.key, ca: ca.cert };
  });
  afterEach(async () => {
    for (const stop of running.splice(0).reverse()) await stop();
  });

  const startPrimary = (
    start: ForkedNodeInput['start'],
    options: Omit<ForkedNodeInput['options'], 'identity'> = {},
  ): Primary => {
    const child = startScenario('forked-node-process.ts', {
      start,
      options: { ...options, identity },
    } satisfies ForkedNodeInput);
    // Its workers end with it.
    running.push(() => child.process.kill('SIGKILL'));
    const warnings: string[] = [];
    const next = async (): Promise<ForkedNodeReport> => {
      const report = (await child.nextMessage(60_000)) as ForkedNodeReport;
      if (report.warning !== undefined) warnings.push(report.warning);
      return report;
    };
    const started = async (): Promise<ForkedNodeReport> => {
      const report = await next();
      return report.warning === undefined ? report : started();
    };
    const fork = (until = started): Promise<ForkedNodeReport> => {
      child.process.stdin?.write('\n');
      return until();
    };
    return { warnings, next, started, fork };
  };
  const startSeed = async (): Promise<string[]> => {
    const seed = await joinCluster({ identity, closeOnSignal: false });
    running.push(() => seed.close({ graceMs: 0 }));
    return [seed.server.address ?? ''];
  };
  const pidAt = async (address = '', transport: 'tls' | 'quic' = 'tls'): Promise<number> => {
    const client = await Client.connect(address, { ...identity, transport });
    return Number(String(await client.callRaw('Test.pid', Buffer.alloc(0)).finally(() => client.close())));
  };
  const assertApart = (one: ForkedNodeReport, other: ForkedNodeReport): void => {
    for (const key of ['address', 'gossipAddress', 'adminAddress', 'nodeId'] as const) {
      assert.ok(one[key] && other[key], JSON.stringify([one, other]));
      assert.notEqual(one[key], other[key], key);
    }
  };

  for (const server of [{}, { reusePort: true }])
    it(`get free ports and a name of their own, with the server options ${JSON.stringify(server)}`, async () => {
      const primary = startPrimary('joinCluster', { admin: '127.0.0.1:0', seeds: await startSeed(), server });
      const nodes = [await primary.fork(), await primary.fork()] as const;
      assertApart(...nodes);
      for (const { address, pid } of nodes) {
        assert.equal(await pidAt(address), pid);
        if (HAS_QUIC) assert.equal(await pidAt(address, 'quic'), pid);
      }
      assert.deepEqual(
        primary.warnings,
        HAS_QUIC ? [] : nodes.map(() => 'calls use TLS here, because QUIC is not available'),
      );
    });

  for (const start of ['serveModel', 'exposeServer', 'startGateway'] as const)
    it(`get their own ports with ${start}, except for a gateway's HTTP`, async () => {
      const primary = startPrimary(start, { admin: '127.0.0.1:0', seeds: await startSeed() });
      const [one, other] = [await primary.fork(), await primary.fork()];
      assertApart(one, other);
      assert.equal(one.url, other.url);
    });

  for (const transport of HAS_QUIC ? (['auto', 'quic'] as const) : (['tls'] as const))
    it(`fail at a fixed port that another one has, and say what to do, over ${transport}`, async () => {
      const listen = await freeAddress();
      const primary = startPrimary('joinCluster', { listen, server: { transport } });
      assert.equal((await primary.fork()).address, listen);
      assert.match((await primary.fork()).error ?? '', new RegExp(`^ALREADY_EXISTS: .*${listen}.*PM2.*port 0`));
    });

  it('take over a fixed port and an admin port from a process that stops after they have started', async () => {
    const [listen, admin] = [await freeAddress(), await freeAddress()];
    const primary = startPrimary('joinCluster', { listen, admin });
    const old = await primary.fork();
    assert.match((await primary.fork(primary.next)).warning ?? '', /admin port is in use/);
    assert.match((await primary.next()).warning ?? '', /waiting for another process/);
    process.kill(old.pid, 'SIGKILL');
    const { pid } = await primary.started();
    assert.equal(await pidAt(listen), pid);
    const isReady = async (): Promise<boolean> =>
      (await fetch(`http://${admin}/readyz`).catch(() => undefined))?.ok === true;
    for (let attempt = 0; !(await isReady()); attempt += 1) {
      assert.ok(attempt < 200, 'the admin port stayed closed');
      await pause(50);
    }
  });

  it('serve without an admin port that another one has, and warn', async () => {
    const admin = await freeAddress();
    const primary = startPrimary('joinCluster', { admin });
    const [first, second] = [await primary.fork(), await primary.fork()];
    assert.deepEqual([first.adminAddress, second.adminAddress], [admin, undefined]);
    assert.equal(await pidAt(second.address), second.pid);
    assert.match(primary.warnings.join(), /admin port is in use/);
  });

  it('warn of an equal nodeId, and take it over when the other process leaves', async () => {
    const primary = startPrimary('joinCluster', { nodeId: 'worker', seeds: await startSeed() });
    const old = await primary.fork();
    await primary.fork(primary.next);
    while (!/waiting for another process/.test(primary.warnings.join())) await primary.next();
    process.kill(old.pid, 'SIGINT');
    const { nodeId, address, pid } = await primary.started();
    assert.equal(nodeId, 'worker');
    assert.equal(await pidAt(address), pid);
  });

  for (const start of ['enableCluster', 'customTransport'] as const)
    it(`work with ${start}, and warn that the port is shared`, async () => {
      const primary = startPrimary(start);
      const { address, pid } = await primary.fork();
      assert.equal(await pidAt(address), pid);
      assert.match(primary.warnings.join(), /wrong process/);
    });

  it('share a fixed port if reusePort asks for it, and each warn', { skip: process.platform !== 'linux' }, async () => {
    const listen = await freeAddress();
    const primary = startPrimary('joinCluster', { listen, server: { reusePort: true } });
    assert.deepEqual([(await primary.fork()).address, (await primary.fork()).address], [listen, listen]);
    assert.equal(primary.warnings.filter((warning) => /wrong process/.test(warning)).length, 2);
  });
});

interface Primary {
  readonly warnings: readonly string[];
  /** The next line of any worker. */
  readonly next: () => Promise<ForkedNodeReport>;
  /** The next line that is not a warning. */
  readonly started: () => Promise<ForkedNodeReport>;
  /** Forks a worker and waits for `until`. Default: `started`. */
  readonly fork: (until?: () => Promise<ForkedNodeReport>) => Promise<ForkedNodeReport>;
}

async function freeAddress(): Promise<string> {
  return `127.0.0.1:${(await freePorts(1))[0]}`;
}
