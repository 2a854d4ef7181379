// The circuit breaker with jobs of seconds to minutes, as docs/reference/pool.md describes it.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Pool } from '../../../support/pool-setup.ts';

const method = { ...rawMethod('Job.run', 'unary'), idempotent: true };
/** In a run of an hour, gossip would take most of the time. */
const RARE_GOSSIP = { probeIntervalMs: 60_000, heartbeatIntervalMs: 60_000, gossipIntervalMs: 1_000 };

/** Four workers run jobs of a given length. A job of 0 ms is corrupt, and `fault` applies to w0. */
async function start(capacity) {
  const pool = new Pool();
  const { network } = pool;
  const scene = { fault: undefined, runs: [], failedCount: 0 };
  const caller = await pool.node('g0', { tuning: RARE_GOSSIP });
  for (const nodeId of ['w0', 'w1', 'w2', 'w3']) {
    function handle(request, { signal }) {
      const { id, ms } = JSON.parse(Buffer.from(request));
      const fault = nodeId === 'w0' && scene.fault;
      scene.runs.push({ id, nodeId });
      if (ms === 0 || fault === 'throws') throw new RpcError('INTERNAL', 'The job has failed');
      return new Promise((resolve, reject) => {
        if (fault !== 'hangs') network.clock.schedule(ms, () => resolve(request));
        signal.addEventListener('abort', () => reject(signal.reason));
      });
    }
    const services = [{ name: 'Job', capacity, methods: [{ kind: 'unary', method, handle }] }];
    await pool.node(nodeId, { tuning: RARE_GOSSIP, tags: { role: 'worker' }, services });
  }
  await network.advance(2_000);
  const calls = [];
  async function submit(count, { ms, everyMs, timeoutMs = 30_000, nodeId }) {
    for (let left = count; left > 0; left--) {
      const call = caller.workers
        .channel()
        .unary(method, Buffer.from(JSON.stringify({ id: calls.length, ms })), { timeoutMs, nodeId });
      calls.push(call.catch(() => (scene.failedCount += Number(ms > 0))));
      await network.advance(everyMs);
    }
  }
  return Object.assign(scene, {
    submit,
    drain: () => network.run(Promise.all(calls), 3_600_000),
    ejected: () => caller.workers.stats().ejectedWorkers,
    secondRunCount: () => scene.runs.length - new Set(scene.runs.map(({ id }) => id)).size,
    runCountAtW0: (last) => scene.runs.slice(-last).filter(({ nodeId }) => nodeId === 'w0').length,
  });
}

describe('a worker with one slot', () => {
  it('is ejected if it hangs in jobs of 3 s, fails at most one job, and returns when it recovers', async () => {
    const scene = await start(1);
    const jobs = { ms: 3_000, everyMs: 1_600 };
    await scene.submit(30, jobs);
    scene.fault = 'hangs';
    await scene.submit(150, jobs);
    assert.deepEqual(scene.ejected(), ['w0']);
    scene.fault = undefined;
    await scene.submit(80, jobs);
    await scene.drain();
    assert.ok(scene.failedCount <= 1, `${scene.failedCount} jobs failed`);
    assert.deepEqual(scene.ejected(), []);
  });

  it('gets one job in seven if it throws at jobs of a minute, and its share again when it recovers', async () => {
    const scene = await start(1);
    const jobs = { ms: 61_000, everyMs: 30_000, timeoutMs: 600_000 };
    scene.fault = 'throws';
    await scene.submit(120, jobs);
    assert.deepEqual([scene.ejected(), scene.runCountAtW0(70) <= 10], [['w0'], true]);
    scene.fault = undefined;
    await scene.submit(30, jobs);
    assert.deepEqual(scene.ejected(), []);
    assert.ok(scene.runCountAtW0(20) >= 4);
  });
});

describe('a healthy worker that gets a corrupt job every ten minutes', () => {
  it('is not ejected if those jobs name it', async () => {
    const scene = await start(1);
    await scene.submit(8, { ms: 0, everyMs: 600_000, nodeId: 'w0' });
    assert.deepEqual(scene.ejected(), []);
  });
});

describe('a worker that has recovered after hours', () => {
  it('gets a job that would otherwise wait', async () => {
    const scene = await start(1);
    scene.fault = 'throws';
    // The pause is longest right after a lost trial.
    while (scene.failedCount < 10) await scene.submit(1, { ms: 1_000, everyMs: 120_000 });
    scene.fault = undefined;
    await scene.submit(4, { ms: 60_000, everyMs: 0, timeoutMs: 100_000 });
    await scene.drain();
    assert.equal(scene.failedCount, 10);
  });
});

describe('good jobs at a worker that corrupt jobs have ejected', () => {
  async function countSecondRuns(timeoutMs) {
    const scene = await start(8);
    await scene.submit(30, { ms: 22_000, everyMs: 1_700, timeoutMs });
    for (let round = 0; round < 4; round++) {
      await scene.submit(30, { ms: 20_000, everyMs: 1_700, timeoutMs });
      await scene.submit(40, { ms: 0, everyMs: 100, timeoutMs });
    }
    await scene.drain();
    assert.equal(scene.failedCount, 0);
    return scene.secondRunCount();
  }

  it('run once', async () => assert.equal(await countSecondRuns(300_000), 0));

  it('get a second attempt early if their timeout leaves no time for a later one', async () => {
    assert.ok((await countSecondRuns(50_000)) > 0);
  });
});
