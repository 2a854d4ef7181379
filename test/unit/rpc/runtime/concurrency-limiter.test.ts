import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { Clock } from '../../../../src/base/interfaces/environment.ts';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { busyPauseMs, ConcurrencyLimiter } from '../../../../src/rpc/runtime/concurrency-limiter.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe('a concurrency limiter', () => {
  it('lets in as many as it holds, and tells the rest when to come back', async () => {
    const { network, limiter } = create(2);
    const ends = [new Deferred<string>(), new Deferred<string>()];
    const served = ends.map((end) => limiter.serve(() => end.promise));
    await assert.rejects(
      limiter.serve(() => assert.fail('served above the capacity')),
      (error: RpcError) => {
        assert.equal(error.code, 'RESOURCE_EXHAUSTED');
        assert.match(error.message, /already serves 2 tests/);
        assert.ok((error.retryAfterMs ?? 0) >= 125 && (error.retryAfterMs ?? 0) <= 375, String(error.retryAfterMs));
        return true;
      },
    );
    await network.advance(5);
    ends[0]?.resolve('first');
    assert.equal(await served[0], 'first');
    assert.equal(await network.run(limiter.serve(() => 'third')), 'third');
  });

  it('gives one member half of its slots', async () => {
    const { network, limiter } = create(4);
    const end = new Deferred<void>();
    const serve = (caller: string): Promise<void> => limiter.serve(() => end.promise, caller);
    const served = ['evil', 'evil', 'good'].map(serve);
    await assert.rejects(serve('evil'), { code: 'RESOURCE_EXHAUSTED', message: /already serves 2 tests for "evil"/ });
    end.resolve();
    await network.run(Promise.all(served));
    await network.run(serve('evil'));
  });

  it('frees the slot after a failure', async () => {
    const { network, limiter } = create(1);
    const failing = limiter.serve(() => {
      throw new RpcError('INTERNAL', 'no');
    });
    await assert.rejects(network.run(failing), { code: 'INTERNAL' });
    assert.equal(await network.run(limiter.serve(() => 'next')), 'next');
  });

  it('serves all admitted requests after the input of one event-loop iteration, in order', async () => {
    const tasks: (() => void)[] = [];
    const runtime = new TestNetwork().host('here');
    const clock: Clock = { ...runtime.clock, afterInput: (task) => void tasks.push(task) };
    const limiter = new ConcurrencyLimiter({ runtime: { ...runtime, clock }, what: 'tests', capacity: 3 });
    const order: number[] = [];
    for (const i of [1, 2, 3]) void limiter.serve(() => order.push(i));
    await new Promise<void>((resolve) => setImmediate(resolve));
    assert.deepEqual(order, []);
    for (const task of tasks.splice(0)) task();
    await new Promise<void>((resolve) => setImmediate(resolve));
    assert.deepEqual(order, [1, 2, 3]);
  });
});

describe('the pause before a busy node is asked again', () => {
  it('is never below what it said, and differs by chance', () => {
    const error = new RpcError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 200 });
    assert.equal(busyPauseMs(error, { next: () => 0 }), 200);
    assert.equal(busyPauseMs(error, { next: () => 0.5 }), 300);
  });

  it('is bounded, whatever the node says', () => {
    assert.equal(
      busyPauseMs(new RpcError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 3_600_000 }), { next: () => 0 }),
      10_000,
    );
  });

  it('is none after another error', () => {
    assert.equal(busyPauseMs(new RpcError('UNAVAILABLE', 'gone', { retryAfterMs: 200 }), { next: () => 0 }), undefined);
    assert.equal(busyPauseMs(new RpcError('RESOURCE_EXHAUSTED', 'too large'), { next: () => 0 }), undefined);
  });
});

function create(capacity: number): { network: TestNetwork; limiter: ConcurrencyLimiter } {
  const network = new TestNetwork();
  return { network, limiter: new ConcurrencyLimiter({ runtime: network.host('here'), what: 'tests', capacity }) };
}
