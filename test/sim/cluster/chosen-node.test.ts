import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { createPool, type JoinOptions, joinCluster } from '../../../src/cluster.ts';
import { defineService, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const Who = defineService('Who', { name: { output: z.string() } });

/** Starts a seed and two workers of the model `small`. All nodes share one certificate. */
async function startCluster() {
  const network = new TestNetwork({ seed: 1, latencyMs: 1 });
  const startNode = (host: string, options: JoinOptions = {}) =>
    network.run(joinCluster({ runtime: network.host(host), listen: `${host}:1`, seeds: ['seed:1'], ...options }));
  const startWorker = (host: string, nodeId: string, options: JoinOptions = {}) =>
    startNode(host, {
      nodeId,
      tags: { role: 'worker', model: nodeId.replace(/-\d$/, '') },
      services: [Who.implement({ name: () => nodeId })],
      ...options,
    });
  const seed = await startNode('seed');
  await startWorker('pod-1', 'small-1');
  await startWorker('pod-2', 'small-2');
  await network.advance(5_000);
  const callers = { member: seed, 'outside caller': createPool({ seeds: ['seed:1'], runtime: network.host('web') }) };

  /** Makes a call every 50 ms, and returns the distinct responses and error codes. */
  const outcomesOf = async (call: () => Promise<string>): Promise<string[]> => {
    const calls: Promise<string>[] = [];
    for (let count = 0; count < 100; count++) {
      calls.push(call().catch((error) => error.code));
      await network.advance(50);
    }
    return [...new Set(await network.run(Promise.all(calls)))].sort();
  };
  return { network, startWorker, callers, outcomesOf };
}

type Cluster = Awaited<ReturnType<typeof startCluster>>;

const SUCCESSORS: Record<string, (cluster: Cluster) => Promise<unknown>> = {
  'a worker with another model': ({ startWorker }) => startWorker('pod-1', 'large-1'),
  'a worker of another cluster with the same name': ({ startWorker }) => startWorker('pod-1', 'small-3', { seeds: [] }),
  'a server that has not joined yet': ({ network }) => {
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('pod-1') });
    return network.run(server.register(Who.implement({ name: () => 'standalone' })).listen('pod-1:1'));
  },
};

for (const callerKind of ['member', 'outside caller'] as const) {
  describe(`the calls of a cluster's ${callerKind}`, () => {
    for (const [successor, startSuccessor] of Object.entries(SUCCESSORS))
      it(`go to another worker when ${successor} gets a dead worker's address`, async () => {
        const cluster = await startCluster();
        const call = () => cluster.callers[callerKind].client(Who, 'model=small').name();
        assert.deepEqual(await cluster.outcomesOf(call), ['small-1', 'small-2']);
        cluster.network.kill('pod-1');
        // A call that is sent before the connection's reset arrives may have run, so it fails.
        await cluster.network.advance(10);
        await startSuccessor(cluster);
        assert.deepEqual(await cluster.outcomesOf(call), ['small-2']);
      });

    it('fail if they name a dead node whose address another worker has got', async () => {
      const { network, startWorker, callers, outcomesOf } = await startCluster();
      const call = () => callers[callerKind].client(Who).name({ nodeId: 'small-1' });
      assert.deepEqual(await outcomesOf(call), ['small-1']);
      network.kill('pod-1');
      await startWorker('pod-1', 'small-3');
      assert.deepEqual(await outcomesOf(call), ['UNAVAILABLE']);
    });

    it('reach a worker that has restarted with its id and address', async () => {
      const { network, startWorker, callers, outcomesOf } = await startCluster();
      const call = () => callers[callerKind].client(Who).name();
      await outcomesOf(call);
      network.kill('pod-1');
      network.kill('pod-2');
      await startWorker('pod-1', 'small-1');
      assert.deepEqual(await outcomesOf(call), ['small-1']);
    });
  });
}

describe('an outside caller whose seed is gone', () => {
  it("takes no membership list from a node of another cluster at a dead worker's address", async () => {
    const { network, startWorker, callers, outcomesOf } = await startCluster();
    const call = () => callers['outside caller'].client(Who).name();
    await outcomesOf(call);
    for (const host of ['seed', 'pod-1', 'pod-2']) network.kill(host);
    await startWorker('pod-1', 'staging-1', { seeds: [] });
    await network.advance(10_000);
    assert.ok(!(await outcomesOf(call)).includes('staging-1'));
  });
});
