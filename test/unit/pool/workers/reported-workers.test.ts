import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

const FAULT = new RpcError('UNAVAILABLE', 'The connection was lost');

describe('a worker that was chosen by hand', () => {
  it('is avoided for 5 s when most calls are reported as failed, by clients of the registry too', async () => {
    const { network, registry, client } = await started();
    const [bad] = registry.workers();
    assert.ok(bad);
    for (let i = 0; i < 5; i++) bad.report(FAULT);
    const chosen = Array.from({ length: 10 }, () => registry.selectWorker().nodeId);
    for (let i = 0; i < 10; i++) chosen.push(String(await network.run(client.callWorker('W.who', Buffer.alloc(0)))));
    assert.ok(!chosen.includes(bad.nodeId), chosen.join(' '));
    // Answers to calls that went there before.
    bad.report();
    assert.notEqual(registry.selectWorker().nodeId, bad.nodeId);
    await network.advance(5_000);
    assert.ok(Array.from({ length: 10 }, () => registry.selectWorker().nodeId).includes(bad.nodeId));
  });

  it('is not avoided for errors that are about the call, or when others fail too', async () => {
    const { registry } = await started();
    const workers = registry.workers();
    for (let i = 0; i < 10; i++) workers[0]?.report(new RpcError('NOT_FOUND', 'No such order'));
    assert.equal(new Set(Array.from({ length: 10 }, () => registry.selectWorker().nodeId)).size, 3);
    for (let i = 0; i < 10; i++) for (const worker of workers) worker.report(FAULT);
    assert.equal(new Set(Array.from({ length: 10 }, () => registry.selectWorker().nodeId)).size, 3);
  });
});

async function started(): Promise<{ network: TestCluster; registry: WorkerRegistry; client: ClusterClient }> {
  const network = new TestCluster();
  const { cluster } = await network.node('director');
  for (const name of ['w0', 'w1', 'w2']) await network.worker(name, ['director:1000']);
  await network.advance(1_500);
  const registry = new WorkerRegistry(cluster, 'roundRobin');
  return { network, registry, client: new ClusterClient(registry) };
}
