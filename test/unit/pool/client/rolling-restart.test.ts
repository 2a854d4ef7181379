import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a rolling restart of all workers under load', () => {
  it('loses no call and runs none twice, idempotent or not', async () => {
    const network = new TestCluster();
    const gateway = await network.node('gateway');
    const runs = new Map<string, number>();
    const start = async (index: number): Promise<TestNode> => {
      const node = await network.node(`w${index}`, { seeds: ['gateway:1000'], tags: { role: 'worker' } });
      node.server.registerRaw('W.work', (request) => {
        const id = String(request);
        runs.set(id, (runs.get(id) ?? 0) + 1);
        return network.after(5 + (Number(id) % 40), request);
      });
      return node;
    };
    const workers: TestNode[] = [];
    for (let i = 0; i < 6; i++) workers.push(await start(i));
    await network.advance(2_000);

    const client = new ClusterClient(new WorkerRegistry(gateway.cluster));
    const failures: string[] = [];
    let calls = 0;
    let isOver = false;
    let slowestMs = 0;
    const callers = Array.from({ length: 30 }, async () => {
      while (!isOver) {
        const id = String(calls++);
        const startedAt = network.clock.now();
        await client
          .callWorker('W.work', Buffer.from(id), undefined, { idempotent: calls % 2 === 0 })
          .catch((error: unknown) => failures.push(RpcError.from(error).message));
        slowestMs = Math.max(slowestMs, network.clock.now() - startedAt);
      }
    });
    for (const [index, { server }] of workers.entries()) {
      const closed = server.close();
      await network.run(start(index));
      await network.run(closed);
    }
    isOver = true;
    await network.run(Promise.all(callers));
    assert.deepEqual(failures, []);
    // The longest call takes 44 ms.
    assert.ok(slowestMs < 100, `${slowestMs} ms`);
    assert.ok(calls > 1_000, `${calls}`);
    assert.deepEqual(
      [...runs].filter(([, count]) => count !== 1),
      [],
    );
    assert.equal(runs.size, calls);
  });
});
