import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { createConsoleLogger } from '../../../src/base/system/console-logger.ts';
import { writeCertificates } from '../../../src/cli/commands/certs.ts';
import { createPool, type Pool } from '../../../src/node/create-pool.ts';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { resolveRuntime } from '../../../src/rpc/runtime/runtime.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { REPOSITORY } from '../../unit/docs/markdown.ts';

/** A worker that responds with the fingerprint of its caller's certificate. */
async function setUp(t: TestContext) {
  const identity = generatorProject({});
  await writeCertificates({ out: identity, node: ['a'], client: ['web'] });
  const node = await joinCluster({ identity, tags: { role: 'worker' }, closeOnSignal: false });
  t.after(() => node.close({ graceMs: 0 }));
  node.server.registerRaw('Who.calls', (_, { peer }) => sleep(50, Buffer.from(peer.certificate?.fingerprint256 ?? '')));
  const fingerprint = () => new X509Certificate(readFileSync(join(identity, 'web_cert.pem'))).fingerprint256;
  return { options: { identity, seeds: [node.server.address as string] }, fingerprint };
}

const call = async ({ workers }: Pool) => String(await workers.callWorker('Who.calls', new Uint8Array()));

describe('createPool on real sockets', () => {
  it('holds a script during its calls, listens for no signal, and lets it end', async (t) => {
    const { options, fingerprint } = await setUp(t);
    const script = `import { createPool } from 'rpcnet/cluster';
      const { workers } = createPool(${JSON.stringify({ ...options, idleConnectionMs: 600_000 })});
      await workers.callWorker('Who.calls', new Uint8Array());
      const answer = await workers.callWorker('Who.calls', new Uint8Array());
      console.log([String(answer), process.listenerCount('SIGTERM'), process.listenerCount('SIGINT')].join());`;
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], {
      cwd: REPOSITORY,
      timeout: 60_000,
    });
    assert.equal(stdout, `${fingerprint()},0,0\n`);
  });

  it('uses a renewed certificate while it is busy, and keeps it when the files break', {
    timeout: 60_000,
  }, async (t) => {
    const { options, fingerprint } = await setUp(t);
    const system = resolveRuntime({});
    let skippedMs = 0;
    const lines: string[] = [];
    const runtime = { ...system, clock: { ...system.clock, now: () => system.clock.now() + skippedMs } };
    await using pool = createPool({
      ...options,
      runtime,
      logger: createConsoleLogger({ write: (line) => lines.push(line) }),
    });
    const first = await call(pool);
    await writeCertificates({ out: options.identity, client: ['web'], force: true });
    assert.notEqual(fingerprint(), first);
    skippedMs += 60_000;
    while ((await call(pool)) === first) t.signal.throwIfAborted();
    writeFileSync(join(options.identity, 'web_key.pem'), '');
    skippedMs += 60_000;
    while (!lines.some((line) => line.includes('the former ones stay'))) assert.equal(await call(pool), fingerprint());
  });

  it('says at the first call what is wrong with its identity', async (t) => {
    const { options } = await setUp(t);
    const foreign = generatorProject({});
    await writeCertificates({ out: foreign, client: ['web'] });
    await writeCertificates({ out: options.identity, client: ['batch'] });
    const cert = readFileSync(join(foreign, 'web_cert.pem'), 'utf8');
    for (const [identity, message] of [
      [options.identity, /several clients \(batch, web\)/],
      [join(foreign, 'missing'), /has no certificate.*rpcnet certs --client/],
      [foreign, /certificate/],
      [{ cert: '', key: '' }, /identity\.cert is missing or empty/],
      [{ cert, key: 'garbled' }, /identity\.ca is missing/],
      [{ cert, key: 'garbled', ca: cert }, /key/],
    ] as const)
      await assert.rejects(call(createPool({ ...options, identity, waitForWorkerMs: 600_000 })), {
        code: /FAILED_PRECONDITION|UNAUTHENTICATED/,
        message,
        notTaken: true,
      });
  });
});
