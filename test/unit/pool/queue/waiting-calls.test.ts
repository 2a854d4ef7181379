import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { WaitingCalls } from '../../../../src/pool/queue/waiting-calls.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { garbageCollector } from '../../../support/collect-garbage.ts';
import { Pool, run } from '../../../support/pool-setup.ts';

describe('calls that gave up waiting for a worker', () => {
  for (const isBehind of [false, true])
    it(`are not kept ${isBehind ? 'behind one that still waits' : 'when no other waits'}`, async () => {
      const waiting = new WaitingCalls(new FakeClock(), 10);
      const pool = {};
      const common = { queueKey: () => pool, priority: 0, tenant: '', isRequeued: false };
      const first = isBehind && waiting.wait({ ...common, begin: () => true }, { ms: 1_000, signal: undefined });
      const calls: WeakRef<object>[] = [];
      for (let i = 0; i < 50; i++) {
        const call = { ...common, begin: () => undefined };
        calls.push(new WeakRef(call));
        await waiting.wait(call, { ms: 1_000, signal: AbortSignal.abort() });
      }
      await setImmediate();
      garbageCollector()();
      assert.ok(calls.filter((call) => call.deref() !== undefined).length <= 3);
      waiting.dispatch();
      assert.equal(await first, isBehind);
    });
});

describe('a free slot', () => {
  it('is offered to no call that waits for another worker', () => {
    const waiting = new WaitingCalls(new FakeClock(), 10);
    const tried = [];
    for (const nodeId of ['a', 'b', undefined, 'c']) {
      const key = { service: 'S', nodeId };
      void waiting.wait(
        { queueKey: () => key, priority: 0, tenant: '', begin: () => void tried.push(nodeId) },
        { ms: 1_000 },
      );
    }
    waiting.dispatch('b');
    assert.deepEqual(tried, ['b', undefined]);
  });
});

describe('calls that wait for the only slot', () => {
  it('begin in the order of their priorities', async () => {
    const pool = new Pool();
    const caller = await pool.node('g0');
    await pool.worker('w0', { capacity: 1 });
    await pool.network.advance(1_000);
    const order: number[] = [];
    const first = run(caller, 100);
    const waiting = [0, -1, 2, 1].map((priority) => run(caller, 10, { priority }).then(() => order.push(priority)));
    await pool.network.run(Promise.all([first, ...waiting]));
    assert.deepEqual(order, [2, 1, 0, -1]);
  });
});

describe('a waiting call whose strategy throws', () => {
  it('keeps the attempt that it begins in the same event-loop iteration', async () => {
    const clock = new FakeClock();
    const waiting = new WaitingCalls(clock, 10);
    const pool = {};
    const call = { queueKey: () => pool, priority: 0, tenant: '', isRequeued: false, begin: () => 'attempt' };
    const begun = waiting.wait(call, { ms: 10, extensionMs: () => assert.fail('a broken filter'), signal: undefined });
    clock.advance(10);
    waiting.dispatch();
    assert.equal(await begun, 'attempt');
  });

  it('fails alone', async () => {
    const waiting = new WaitingCalls(new FakeClock(), 10);
    const pool = {};
    const wait = (begin: () => boolean): Promise<unknown> =>
      waiting.wait(
        { queueKey: () => pool, priority: 0, tenant: '', isRequeued: false, begin },
        { ms: 1_000, signal: undefined },
      );
    const [first, second] = [wait(() => assert.fail('no choice')), wait(() => true)];
    waiting.dispatch();
    await assert.rejects(first, /no choice/);
    assert.deepEqual([await second, waiting.size], [true, 0]);
  });
});
