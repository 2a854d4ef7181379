import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Pool, run, times } from '../../../support/pool-setup.ts';

describe('idempotent calls in a busy pool', () => {
  it('all survive a kill, although they are more than the retry budget', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of ['w0', 'w1']) await pool.worker(nodeId);
    await pool.network.advance(2_000);
    const calls = times(1_000, () => run(gateway, 1_000, { idempotent: true }));
    await pool.network.advance(500);
    assert.equal(pool.runs.length, 1_000);
    assert.ok(pool.share('w0') > 0.4, 'the budget would cover the calls of w0');
    pool.network.kill('w0');
    assert.deepEqual(new Set(await pool.network.run(calls)), new Set(['w1']));
  });

  it('wait for a healthy worker, although a broken one is free', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of ['w0', 'w1']) await pool.worker(nodeId, { capacity: 1 });
    let failures = 0;
    const handle = (): never => {
      failures++;
      throw new RpcError('UNAVAILABLE', 'The GPU is gone');
    };
    const methods = [{ kind: 'unary' as const, method: rawMethod('Model.run', 'unary'), handle }];
    await pool.worker('broken', { services: [{ name: 'Model', methods, capacity: 1 }] });
    await pool.network.advance(2_000);
    const calls = times(9, () => run(gateway, 20_000, { idempotent: true, timeoutMs: 200_000 }));
    assert.deepEqual(new Set(await pool.network.run(calls, 200_000)), new Set(['w0', 'w1']));
    assert.ok(failures > 0, 'no call met the broken worker');
  });

  it('spend their last attempt at a worker that has failed them, if the others stay full', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    await pool.worker('busy', { capacity: 1 });
    void run(gateway, 100_000, { timeoutMs: 0 });
    await pool.network.advance(2_000);
    let runs = 0;
    const handle = () =>
      ++runs < 3 ? Promise.reject(new RpcError('UNAVAILABLE', 'Not yet')) : Buffer.from('recovered');
    const methods = [{ kind: 'unary' as const, method: rawMethod('Model.run', 'unary'), handle }];
    await pool.worker('flaky', { services: [{ name: 'Model', methods, capacity: 1 }] });
    await pool.network.advance(2_000);
    assert.equal(await pool.network.run(run(gateway, 1, { idempotent: true })), 'recovered');
  });

  for (const kind of ['unary', 'clientStreaming'])
    it(`are next in line when their worker is declared failed: ${kind}`, async () => {
      const pool = new Pool();
      const { network } = pool;
      const gateway = await pool.node('g0');
      for (const nodeId of ['w0', 'w1']) await uploadWorker(pool, nodeId);
      await network.advance(2_000);
      const options = { idempotent: true };
      const call =
        kind === 'unary'
          ? run(gateway, 500, options)
          : gateway.workers.channel().unary(UPLOAD, PARTS, options).then(String);
      await network.advance(100);
      const [frozen, other] = pool.runs[0] === 'w0' ? ['w0', 'w1'] : ['w1', 'w0'];
      network.freeze(frozen);
      void times(100, () => run(gateway, 250).catch(() => undefined));
      await network.run(
        new Promise<void>((resolve) =>
          gateway.workers.registry.subscribe((event) => {
            if (event.kind === 'workerFailed') resolve();
          }),
        ),
      );
      // `AttemptMonitor` polls every 2 s, and the call then waits for a slot and runs.
      assert.equal(await network.run(call, 3_500), kind === 'unary' ? other : `123 at ${other}`);
    });
});

/** A worker whose only slot also serves uploads. */
function uploadWorker(pool: Pool, nodeId: string) {
  async function handle(parts: AsyncIterable<Uint8Array>) {
    pool.runs.push(nodeId);
    let text = '';
    for await (const part of parts) text += String(part);
    await pool.sleep(500);
    return Buffer.from(`${text} at ${nodeId}`);
  }
  const methods = [...pool.service(nodeId).methods, { kind: 'clientStreaming' as const, method: UPLOAD, handle }];
  return pool.worker(nodeId, { services: [{ name: 'Model', methods, capacity: 1 }] });
}

const UPLOAD = rawMethod('Model.upload', 'clientStreaming');
const PARTS = ['1', '2', '3'].map((text) => Buffer.from(text));
