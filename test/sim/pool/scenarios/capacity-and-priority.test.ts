import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Pool, run, times } from '../../../support/pool-setup.ts';

describe('the capacity of a service', () => {
  for (const strategy of ['leastConnections', 'roundRobin'] as const)
    it(`weighs the choice of ${strategy}`, async () => {
      const pool = new Pool();
      const gateway = await pool.node('g0', { workers: { strategy } });
      await pool.worker('large', { capacity: 32 });
      await pool.worker('small', { capacity: 4 });
      await pool.play(8, 4_000, () => run(gateway, 100));
      assert.ok(pool.share('small') > 0.05 && pool.share('small') < 0.2, `${pool.share('small')}`);
    });

  it('changes while calls run, which count against the new one', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    const { server } = await pool.worker('a', { capacity: 1 });
    void times(20, () => run(gateway, 10_000, { timeoutMs: 0 }));
    const inFlightAfter = (ms: number) => pool.network.advance(ms).then(() => server.inFlight);
    assert.equal(await inFlightAfter(2_000), 1);
    server.register(pool.service('a'), { capacity: 8 });
    assert.equal(await inFlightAfter(2_000), 8);
    server.setCapacity('Model', 2);
    assert.deepEqual([await inFlightAfter(7_000), await inFlightAfter(4_000)], [7, 2]);
    assert.throws(() => server.setCapacity('Modle', 2), /registered service.*Modle/);
  });

  it('counts a cancelled call for as long as its handler runs', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    await pool.worker('a', { capacity: 1 });
    await assert.rejects(pool.network.run(run(gateway, 120_000, { timeoutMs: 1_000 })));
    const next = run(gateway, 10, { timeoutMs: 0 });
    await pool.network.advance(118_000);
    assert.equal(pool.runs.length, 1);
    await pool.network.run(next, 3_000);
  });
});

describe('urgent calls', () => {
  for (const limit of [{ capacity: 2 }, { server: { maxServerCalls: 2 } }])
    it(`go before those of other gateways, with ${JSON.stringify(limit)}`, async () => {
      const pool = new Pool();
      const gateways = [await pool.node('g0'), await pool.node('g1'), await pool.node('g2')];
      for (const nodeId of ['a', 'b']) await pool.worker(nodeId, limit);
      await pool.network.advance(1_000);
      const end = pool.network.clock.now() + 8_000;
      const served: number[] = [];
      await pool.play(24, 8_000, async (user) => {
        // The urgent ones come when the others already wait.
        if (user % 3 === 0 && served.length === 0) await pool.sleep(500);
        await run(gateways[user % 3] as never, 200, { priority: user % 3 === 0 ? 1 : 0 });
        if (pool.network.clock.now() < end) served.push(user % 3);
      });
      const urgent = served.filter((gateway) => gateway === 0).length;
      assert.ok(urgent > 0.85 * served.length && served.length > 135, `${urgent} of ${served.length}`);
    });

  for (const limit of [{ capacity: 1 }, { server: { maxServerCalls: 1 } }])
    it(`get the slot that a call of their own gateway frees, with ${JSON.stringify(limit)}`, async () => {
      const pool = new Pool();
      const [own, other] = [await pool.node('g0'), await pool.node('g1')];
      await pool.worker('a', limit);
      const order: string[] = [];
      const calls = [];
      for (const [name, gateway, priority] of [
        ['first', own, 0],
        ['other', other, 0],
        ['urgent', own, 10],
      ] as const) {
        await pool.network.advance(1_000);
        calls.push(run(gateway, 5_000, { priority }).then(() => order.push(name)));
      }
      await pool.network.run(Promise.all(calls));
      assert.deepEqual(order, ['first', 'urgent', 'other']);
    });

  it('go before those with another filter', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    await pool.worker('a', { capacity: 1, tags: { gpu: 'large' } });
    await pool.worker('b', { capacity: 1 });
    await pool.network.advance(1_000);
    const batch = times(10, () => run(gateway, 100));
    const startedAt = pool.network.clock.now();
    await pool.network.run(times(4, () => run(gateway, 100, { priority: 1, filter: 'gpu=large' })));
    assert.ok(pool.network.clock.now() - startedAt < 600);
    await pool.network.run(batch);
  });
});

describe('a slower worker', () => {
  it('is used while calls wait', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of ['a', 'b', 'old1', 'old2'])
      await pool.worker(nodeId, { capacity: 2, slowness: nodeId.length > 1 ? 10 : 1 });
    await pool.play(30, 20_000, () => run(gateway, 100));
    const calls = pool.share('old1', 'old2') * pool.runs.length;
    assert.ok(calls > 0.85 * 4 * 20, `${calls}`);
  });

  it('is not measured by the workers of another filter', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of ['a', 'b', 'c', 'd'])
      await pool.worker(nodeId, { tags: { model: nodeId === 'a' ? 'small' : 'large' } });
    await pool.play(4, 2_000, () => run(gateway, 20, { filter: 'model=small' }));
    pool.runs.length = 0;
    await pool.network.run(times(3, () => run(gateway, 20_000, { filter: 'model=large', idempotent: true })));
    assert.deepEqual([pool.runs.length, gateway.workers.stats().ejectedWorkers], [3, []]);
  });
});
