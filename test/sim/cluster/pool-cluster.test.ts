import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type Interceptor, RpcError } from '../../../src/index.ts';
import type { PoolOptions } from '../../../src/node/create-pool.ts';
import { OutsideCluster, work } from '../../support/outside-cluster.ts';

const warningsOf = ({ network }: OutsideCluster) => network.logs.filter((line) => /^web \S+ warn /.test(line));

describe('a pool stays in its cluster', () => {
  const production = { clusterName: 'production' };

  for (const seed of [1, 2, 3])
    for (const address of ['seed', 'a'])
      for (const [use, pauseMs] of Object.entries({ 'is busy': 900, wakes: 9_000 }))
        it(`when it ${use}, and the address of ${address} passes to another cluster (seed ${seed})`, async () => {
          const cluster = new OutsideCluster({ seed });
          const { network } = cluster;
          const nodes = new Map([['seed', await cluster.node('seed', production)]]);
          for (const name of ['a', 'b', 'c']) nodes.set(name, await cluster.worker(name, production));
          await cluster.node('staging', { clusterName: 'staging', seeds: [] });
          const { call } = cluster.caller({ idleConnectionMs: 3_000 });
          await call();
          await network.advance(pauseMs);
          if (seed === 1) await network.run(Promise.resolve(nodes.get(address)?.close()));
          else network.crash(address);
          // Its node id and certificate fit too, so only the cluster's name tells it apart.
          await cluster.worker('intruder', {
            clusterName: 'staging',
            nodeId: address,
            listen: `${address}:1`,
            seeds: ['staging:1'],
            runtime: network.host(address),
          });
          for (let ms = 0; ms < 70_000; ms += pauseMs) {
            assert.match(await call(), /^[abc]$/);
            await network.advance(pauseMs);
          }
          const warnings = warningsOf(cluster).filter((line) =>
            /another cluster.*seed:1.*staging.*production/.test(line),
          );
          assert.equal(warnings.length, address === 'seed' ? 1 : 0);
        });

  it('that clusterName names, from its first call', async () => {
    const cluster = new OutsideCluster();
    await cluster.worker('seed', { clusterName: 'staging' });
    await assert.rejects(cluster.network.run(cluster.caller(production).client.run(0), 1_000), {
      code: 'FAILED_PRECONDITION',
      message: /seed:1: it belongs to cluster "staging", not "production": correct seeds or clusterName/,
    });
    await cluster.worker('a', { ...production, seeds: [] });
    for (let i = 0; i < 5; i++)
      assert.equal(await cluster.caller({ ...production, seeds: ['seed:1', 'a:1'] }).call(), 'a');
  });

  it('and refuses a clusterName that is no name', () => {
    for (const clusterName of ['', 1 as never])
      assert.throws(() => new OutsideCluster().caller({ clusterName }), /clusterName/);
  });
});

describe('a pool that has lost its view', () => {
  /** The pool knows the worker `a`, and all its requests for a view fail until `state.isRefused` is cleared. */
  async function loseView(options: Partial<PoolOptions> = {}) {
    const cluster = new OutsideCluster();
    const { network } = cluster;
    const state = { isRefused: false, refusals: 0 };
    const check: Interceptor = (next) => (call) => {
      if (!state.isRefused || call.method.name !== 'rpcnet.pool.view') return next(call);
      state.refusals++;
      throw new RpcError('UNAUTHENTICATED', 'the token is out of date');
    };
    const server = { interceptors: [check] };
    const first = await cluster.node('seed', { server });
    await cluster.worker('a', { server });
    const { call, pool } = cluster.caller(options);
    await call();
    state.isRefused = true;
    await network.run(first.close());
    await cluster.node('seed', { server, seeds: ['a:1'] });
    const callFor = async (ms: number, pauseMs = 500) => {
      for (let at = 0; at < ms; at += pauseMs) await call().then(() => network.advance(pauseMs));
    };
    return { cluster, network, state, pool, call, callFor };
  }

  for (const pauseMs of [500, 2_000])
    it(`warns once with the reason, and dials less often, with a call every ${pauseMs} ms`, async () => {
      const { cluster, state, callFor } = await loseView();
      await callFor(6_000, pauseMs);
      assert.deepEqual(warningsOf(cluster), []);
      await callFor(20_000, pauseMs);
      state.refusals = 0;
      await callFor(60_000, pauseMs);
      assert.ok(state.refusals >= 8 && state.refusals <= 16, `${state.refusals} refusals`);
      assert.equal(warningsOf(cluster).length, 1);
      assert.match(warningsOf(cluster).join(), /no node lists the workers.*seed:1: the token is out of date/);
    });

  for (const trouble of ['waits', 'may not wait', 'fails at a worker'])
    it(`finds a new worker at once when a call ${trouble}`, async () => {
      const { cluster, network, state, pool, call, callFor } = await loseView(
        trouble === 'may not wait' ? { waitForWorkerMs: 0 } : {},
      );
      await callFor(15_000);
      await cluster.worker('b');
      for (const before = state.refusals; state.refusals === before; ) await callFor(500);
      await callFor(1_500);
      state.isRefused = false;
      if (trouble === 'waits') void work.client(pool.workers.channel('name=b')).run(0);
      else
        await assert.rejects(
          trouble === 'may not wait'
            ? call('name=b')
            : network.run(work.client(pool.workers.channel()).run(900, { timeoutMs: 50 })),
        );
      await network.advance(500);
      assert.equal(pool.workers.registry.workerCount(), 2);
    });
});
