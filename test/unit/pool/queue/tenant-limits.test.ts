import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../../src/admin.ts';
import { Cache, collect, Mail, Mesh } from '../../../support/mesh.ts';

async function start(tenantLimits, capacity = 4) {
  const mesh = await Mesh.start('a', { capacity });
  const node = await mesh.node('web', { workers: { tenantLimits }, server: { metrics: true } });
  const cache = node.client(Cache);
  await mesh.network.run(cache.run(1));
  const startedAt = mesh.network.clock.now();
  /** Resolves with the second in which the call has ended, or with its error code. */
  const ending = (call) =>
    call.then(
      () => Math.round((mesh.network.clock.now() - startedAt) / 1_000),
      ({ code }) => code,
    );
  const run = (tenant, options) => ending(cache.run(1_000, { tenant, ...options }));
  return { mesh, node, cache, ending, run, all: (calls) => mesh.network.run(Promise.all(calls)) };
}

const ONE_AT_A_TIME = () => ({ maxRunningCalls: 1 });

describe('maxRunningCalls of a tenant', () => {
  it('holds further calls in order, and delays no other tenant', async () => {
    const { run, all } = await start((tenant) => (tenant === 'free' ? { maxRunningCalls: 2 } : undefined));
    const tenants = ['free', 'free', 'free', 'free', 'free', 'paid', 'paid'];
    assert.deepEqual(await all(tenants.map((tenant) => run(tenant))), [1, 1, 2, 2, 3, 1, 1]);
  });

  it('counts a number and its string together, and no call without a tenant', async () => {
    const names = new Set();
    const { run, all } = await start((tenant) => names.add(tenant) && { maxRunningCalls: 1 });
    assert.deepEqual(await all([0, '0', 0n, undefined, null, ''].map((tenant) => run(tenant))), [1, 2, 3, 1, 1, 1]);
    assert.deepEqual([...names], ['0']);
  });

  it('counts each service separately', async () => {
    const { mesh, node, run, all } = await start(ONE_AT_A_TIME);
    await mesh.worker('m', { service: Mail });
    const running = run('free');
    await mesh.network.run(node.client(Mail).run(1, { tenant: 'free', timeoutMs: 500 }));
    await all([running]);
  });

  it('counts a stream until it ends', async () => {
    const { mesh, cache, ending, run, all } = await start(ONE_AT_A_TIME);
    const stream = ending(collect(cache.watch(200, { tenant: 'free' })));
    await mesh.network.advance(50);
    assert.deepEqual(await all([stream, run('free')]), [2, 3]);
  });

  it('lets the most urgent held call go first', async () => {
    const { run, all } = await start(ONE_AT_A_TIME);
    assert.deepEqual(await all([run('free'), run('free'), run('free', { priority: 1 })]), [1, 3, 2]);
  });

  it('lets the next held call compete for the slot that its tenant frees', async () => {
    const { cache, run, all } = await start((tenant) => (tenant === 'free' ? { maxRunningCalls: 1 } : undefined), 2);
    const calls = [run('free'), run('free')];
    for (let left = 3; left > 0; left--) cache.run(10_000, { tenant: 'paid' }).catch(() => undefined);
    assert.deepEqual(await all(calls), [1, 2]);
  });

  it('is free again after calls that fail, time out or are cancelled', async () => {
    const { mesh, cache, run, all } = await start(ONE_AT_A_TIME);
    const controller = new AbortController();
    const first = run('free', { timeoutMs: 300 });
    const cancelled = run('free', { signal: controller.signal });
    const last = run('free');
    controller.abort();
    const late = await mesh.failure(cache.run(1, { tenant: 'free', timeoutMs: 100 }));
    assert.match(late.message, /timed out while its tenant was at its limit \(maxRunningCalls\)/);
    assert.deepEqual(await all([first, cancelled, last]), ['DEADLINE_EXCEEDED', 'CANCELLED', 1]);
  });

  it('follows the latest result of the function', async () => {
    let maxRunningCalls = 1;
    const { run, all } = await start(() => ({ maxRunningCalls }));
    const calls = [run('free'), run('free')];
    maxRunningCalls = 3;
    assert.deepEqual(await all([...calls, run('free')]), [1, 1, 1]);
  });

  it('keeps held calls out of the waiting calls in the metrics', async () => {
    const { mesh, node, run } = await start(() => ({ maxRunningCalls: 2 }), 1);
    for (let left = 5; left > 0; left--) run('free');
    await mesh.network.advance(500);
    assert.match(metricsText(node.server), /^rpcnet_\w*service_waiting_calls\{.*Cache.*\} 1$/m);
  });
});

describe('maxWaitingCalls of a tenant', () => {
  for (const [waitsFor, limits, capacity] of [
    ['the limit', { maxRunningCalls: 1, maxWaitingCalls: 1 }, 4],
    ['a worker', { maxWaitingCalls: 1 }, 1],
  ])
    it(`refuses a call at once if too many wait for ${waitsFor}`, async () => {
      const { mesh, cache, run, all } = await start(() => limits, capacity);
      const calls = [run('free'), run('free')];
      const { message, ...refusal } = await mesh.failure(cache.run(1, { tenant: 'free' }));
      assert.deepEqual(refusal, { code: 'RESOURCE_EXHAUSTED', notTaken: true, ms: 0 });
      assert.match(message, /may have 1 waiting calls \(maxWaitingCalls\)/);
      await all(calls.slice(0, 1));
      assert.deepEqual(await all([...calls, run('free')]), [1, 2, 3]);
    });
});

describe('the option tenantLimits', () => {
  it('must be a function', async () => {
    const mesh = await Mesh.start();
    assert.throws(() => mesh.pool({ tenantLimits: { maxRunningCalls: 1 } }), /tenantLimits to be a function/);
  });

  for (const [choose, reason] of [
    [() => assert.fail('no such plan'), 'no such plan'],
    [() => 2, 'Expected result to be an object, got 2'],
    [async () => ({}), 'got a promise'],
    [() => ({ maxRunning: 1 }), 'Unknown option `result.maxRunning`'],
    [() => ({ maxRunningCalls: 0 }), 'maxRunningCalls to be an integer of at least 1, got 0'],
    [() => ({ maxWaitingCalls: '5' }), 'maxWaitingCalls to be an integer of at least 0, got "5"'],
  ])
    it(`fails a call, and a stream that may resume, with: ${reason}`, async () => {
      const { mesh, cache } = await start(choose);
      const stream = () => collect(cache.watch(1, { tenant: 'free', resume: (count) => count }));
      for (const call of [() => cache.run(1, { tenant: 'free' }), stream]) {
        const { code, message, ms } = await mesh.failure(call());
        assert.deepEqual([code, ms], ['INTERNAL', 0]);
        assert.ok(message.startsWith('tenantLimits("free", "Cache") failed: ') && message.includes(reason), message);
      }
    });
});
