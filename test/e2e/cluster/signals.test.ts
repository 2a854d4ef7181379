import assert from 'node:assert/strict';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type JoinOptions, joinCluster } from '../../../src/cluster.ts';
import { createDevelopmentCertificates } from '../../../src/transports/certs/development-certificates.ts';
import { startScenario } from '../../support/child-scenario.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const PATIENCE_MS = 60_000;

describe('a process that has joined and gets a signal', { skip: process.platform === 'win32' }, () => {
  for (const [name, program, signal, code] of [
    ['its loop ends at a refused call', 'batch', 'SIGINT', 130],
    ['it calls process.exit(0) after a refused call', 'batchWithExit', 'SIGTERM', 143],
    ['its last act is to send the signal again', 'resend', 'SIGINT', 130],
    ['only signal-exit 4 listens', 'signalExit', 'SIGTERM', 143],
    ['it has two copies of the package', 'twoCopies', 'SIGTERM', 143],
    ['its setup still runs', 'loading', 'SIGTERM', 0],
    ['its setup fails at a refused call', 'warmingUp', 'SIGINT', 0],
    ['it has a model gateway', 'gateway', 'SIGTERM', 0],
  ] as const)
    it(`exits with ${code} if ${name}`, async (t) => {
      const child = (await startWorker(t)).start(program);
      await child.nextMessage(PATIENCE_MS);
      child.process.kill(signal);
      assert.equal((await child.exit(PATIENCE_MS)).code, code);
    });

  for (const [name, program, options] of [
    ['a top-level call is refused', 'uncaughtRefusal', {}],
    ['two loops that nothing awaits have their calls refused', 'floatingRefusals', {}],
    ['a top-level call is cancelled after graceMs', 'uncaughtCancellation', { closeOnSignal: { graceMs: 100 } }],
  ] as const)
    it(`runs its beforeExit listeners and exits with 143, without a stack trace, if ${name}`, async (t) => {
      const child = (await startWorker(t)).start(program, options);
      await child.nextMessage(PATIENCE_MS);
      child.process.kill('SIGTERM');
      assert.equal(await child.nextMessage(PATIENCE_MS), 'cleaned up');
      const { code, stderr } = await child.exit(PATIENCE_MS);
      assert.equal(code, 143);
      assert.doesNotMatch(stderr, /RpcError/);
    });

  it('exits with 1 and a stack trace if it throws any other error during the shutdown', async (t) => {
    const child = (await startWorker(t)).start('uncaughtBug');
    await child.nextMessage(PATIENCE_MS);
    child.process.kill('SIGTERM');
    const { code, stderr } = await child.exit(PATIENCE_MS);
    assert.equal(code, 1);
    assert.match(stderr, /TypeError: a bug of the program/);
  });

  for (const [name, program] of [
    ['a script throws a CANCELLED of its own', 'unrelatedCancellation'],
    ['a worker does not catch the CANCELLED of a call that it has aborted', 'crashingWorker'],
  ] as const)
    it(`exits with 1 and a stack trace if ${name} during the shutdown`, async (t) => {
      const child = (await startWorker(t)).start(program);
      await child.nextMessage(PATIENCE_MS);
      child.process.kill('SIGTERM');
      const { code, stderr } = await child.exit(PATIENCE_MS);
      assert.equal(code, 1);
      assert.match(stderr, /code: 'CANCELLED'/);
    });

  it('numbers an onClose task among those of the program, and advises a shorter graceMs for event streams', async (t) => {
    const identity = await mkdtemp(join(tmpdir(), 'rpcnet-signals-'));
    t.after(() => rm(identity, { recursive: true }));
    // With a folder of certificates, the node has a close task of its own, which stops watching it.
    for (const [name, pem] of Object.entries({ 'tls.crt': node.cert, 'tls.key': node.key, 'ca.crt': ca.cert }))
      await writeFile(join(identity, name), pem);
    const child = (await startWorker(t)).start('hangingTask', { identity, closeOnSignal: { graceMs: 100 } });
    await child.nextMessage(PATIENCE_MS);
    child.process.kill('SIGTERM');
    assert.match((await child.exit(PATIENCE_MS)).stderr, /pass a shorter graceMs to gateway\.close\(\).*number 2"/);
  });

  for (const transport of ['auto', 'tls'] as const)
    it(`calls workers during its own shutdown, and ends without node.close(), on ${transport}`, async (t) => {
      const child = (await startWorker(t)).start('drain', { admin: '127.0.0.1:0', server: { transport } });
      await child.nextMessage(PATIENCE_MS);
      child.process.kill('SIGTERM');
      assert.equal(await child.nextMessage(PATIENCE_MS), 'no error');
      assert.equal((await child.exit(PATIENCE_MS)).code, 0);
    });
});

describe('callers that call process.exit()', () => {
  it('have left, right after the join and from a listener, and cost no quorum', {
    timeout: 3 * PATIENCE_MS,
  }, async (t) => {
    const { cluster, start } = await startWorker(t);
    const listening = start('exitInListener');
    await listening.nextMessage(PATIENCE_MS);
    const children = [listening, start('exit', { nodeId: 'b' }), start('exit', { nodeId: 'c', closeOnSignal: false })];
    await using _news = await joinCluster({
      identity,
      seeds: [cluster.nodes()[0]?.address ?? ''],
      closeOnSignal: false,
    });
    for (const child of children) assert.equal((await child.exit(PATIENCE_MS)).code, 3);
    const states = () => ['a', 'b', 'c'].map((nodeId) => cluster.node(nodeId)?.state);
    while (states().some((state) => state === 'alive' || state === 'suspect')) await sleep(20);
    assert.deepEqual([...states(), cluster.hasQuorum()], ['left', 'left', 'left', true]);
  });
});

async function startWorker(t: TestContext) {
  const worker = await joinCluster({ identity, tags: { role: 'worker' }, closeOnSignal: false });
  t.after(() => worker.close({ graceMs: 0 }));
  worker.server.registerRaw('Work.echo', (bytes) => sleep(20, bytes));
  worker.server.registerRaw('Work.hang', () => new Promise(() => undefined));
  const start = (program: string, options: JoinOptions = {}) => {
    // A program that waited for its grace period would outlast the test.
    const common = {
      identity,
      nodeId: 'a',
      seeds: [worker.server.address],
      closeOnSignal: { graceMs: 10 * PATIENCE_MS },
    };
    const child = startScenario('guest-process.ts', { program, ...common, ...options });
    t.after(() => void child.process.kill('SIGKILL'));
    return child;
  };
  return { cluster: worker.cluster, start };
}
