import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client } from '../../../../src/rpc/client/client.ts';
import { Pool, run, times } from '../../../support/pool-setup.ts';

describe('the health of a worker', () => {
  for (const service of ['', 'Model'])
    it(`decides routing for "${service}", from the moment it is set`, async () => {
      const pool = new Pool();
      const gateway = await pool.node('g0');
      const [, { server }] = [await pool.worker('a'), await pool.worker('b')];
      await pool.play(4, 1_000, () => run(gateway, 100));
      for (const [status, share] of [
        ['NOT_SERVING', 0],
        ['SERVING', 0.5],
      ] as const) {
        server.health.set(service, status);
        if (status === 'SERVING') await pool.network.advance(1_500);
        pool.runs.length = 0;
        await pool.play(4, 3_000, () => run(gateway, 100));
        assert.ok(Math.abs(pool.share('b') - share) <= share / 4, `${pool.share('b')}`);
      }
    });

  it('leaves other services and direct clients alone', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    const { server } = await pool.worker('a');
    server.registerRaw('Other.echo', (bytes) => bytes);
    server.health.set('Model', 'NOT_SERVING');
    await pool.network.advance(1_500);
    assert.equal(String(await pool.network.run(gateway.workers.callWorker('Other.echo', Buffer.from('x')))), 'x');
    const direct = new Client('a:1', { runtime: pool.network.host('direct') });
    assert.equal(String(await pool.network.run(direct.callRaw('Model.run', Buffer.from('1')))), 'a');
  });

  it('lets a worker join, load, and then take the calls that waited', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0', { workers: { waitForWorkerMs: 120_000 } });
    const { server } = await pool.worker('a', { initialHealth: 'NOT_SERVING' });
    const calls = times(3, () => run(gateway, 10, { timeoutMs: 0 }));
    await pool.network.advance(60_000);
    assert.deepEqual([pool.runs, gateway.workers.stats().waitingCalls], [[], 3]);
    assert.throws(() => gateway.workers.registry.selectWorker(), /NOT_SERVING/);
    server.health.set('', 'SERVING');
    assert.deepEqual(await pool.network.run(calls, 2_000), ['a', 'a', 'a']);
  });

  it('is named when no worker gets ready in time', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    await pool.worker('a', { initialHealth: 'NOT_SERVING' });
    await assert.rejects(pool.network.run(run(gateway, 10)), {
      code: 'UNAVAILABLE',
      message: /NOT_SERVING.*waitForWorkerMs/,
    });
  });
});

describe('a call of a service that no worker has yet', () => {
  it('waits until one registers it, and otherwise says what is missing', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    const { server } = await pool.worker('a', { services: [] });
    await assert.rejects(pool.network.run(run(gateway, 10)), {
      code: 'UNIMPLEMENTED',
      message: /No worker has Model.run/,
    });
    const calls = times(10, () => run(gateway, 10));
    await pool.network.advance(5_100);
    assert.ok(gateway.workers.stats().waitingCalls >= 9);
    server.register(pool.service('a'));
    assert.equal((await pool.network.run(calls, 1_000)).length, 10);
  });
});

describe('a worker that is out of the pool', () => {
  for (const how of ['closes', 'changes its tags'])
    it(`is the only one to run its idempotent calls when it ${how}`, async () => {
      const pool = new Pool();
      const gateway = await pool.node('g0');
      const [a] = [await pool.worker('a'), await pool.worker('b')];
      const calls = times(8, () => run(gateway, 12_000, { idempotent: true }));
      await pool.network.advance(1_000);
      if (how === 'closes') void a.close({ graceMs: 60_000 });
      else a.cluster.removeTag('role');
      assert.ok((await pool.network.run(calls)).includes('a'));
      assert.equal(pool.runs.length, 8);
    });

  it('is waited for when it was declared failed, but still has a call', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    const { cluster } = await pool.worker('a', { capacity: 1 });
    const long = run(gateway, 60_000, { timeoutMs: 0 });
    const waiting = run(gateway, 10, { timeoutMs: 120_000 });
    await pool.network.advance(1_000);
    await pool.network.run(cluster.close());
    await pool.network.advance(50_000);
    assert.deepEqual([gateway.workers.registry.workerCount(), gateway.workers.stats().waitingCalls], [0, 1]);
    await pool.worker('b');
    assert.deepEqual(await pool.network.run(Promise.all([long, waiting])), ['a', 'b']);
  });
});

describe('the option `workers` of joinCluster', () => {
  it('reaches the registry and the client', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0', {
      workers: { strategy: 'roundRobin', workerFilter: 'kind=gpu', defaultTimeoutMs: 500 },
    });
    await pool.worker('a');
    await pool.worker('b', { tags: { kind: 'gpu' } });
    await assert.rejects(pool.network.run(run(gateway, 1_000)), { code: 'DEADLINE_EXCEEDED' });
    assert.deepEqual([pool.runs, gateway.workers.registry.strategyName], [['b'], 'roundRobin']);
  });

  it('refuses what is wrong', async () => {
    await assert.rejects(new Pool().node('g0', { workers: { hedge: true } as never }), /workers.*hedge/s);
    await assert.rejects(new Pool().node('g0', { workers: { maxAttempts: 0 } }), /maxAttempts/);
    await assert.rejects(new Pool().node('g0', { initialHealth: false as never }), /initialHealth/);
  });
});
