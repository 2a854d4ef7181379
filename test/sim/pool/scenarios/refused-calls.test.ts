import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import type { Strategy } from '../../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a call above the maxCalls of a connection, while the other worker is full', () => {
  for (const method of ['W.slow', 'Other.slow']) {
    it(`waits until a call of ${method} has ended, however long that takes`, async () => {
      const { network, client } = await besideFullWorker({ maxCalls: 1 });
      void client.callWorker(method, Buffer.from('12000'), 'label=w1');
      await network.advance(10);
      assert.equal(String(await network.run(client.callWorker('W.who', EMPTY), 12_100)), 'w1');
    });
  }

  it('keeps the connection busy, with few refusals', async () => {
    const { network, client } = await besideFullWorker({ maxCalls: 40 });
    await network.run(
      Promise.all(Array.from({ length: 200 }, () => client.callWorker('W.slow', Buffer.from('200')))),
      1_150,
    );
    const { failover } = client.stats().attempts;
    assert.ok(failover < 250, `${failover} refusals`);
  });
});

describe('a burst of calls at a worker without a connection', () => {
  it('waits for the connection and for maxCalls, however large it is', async () => {
    const network = new TestCluster();
    const { cluster } = await network.node('g');
    await network.worker('w1', ['g:1000'], { maxCalls: 500 });
    await network.advance(2_000);
    const client = new ClusterClient(new WorkerRegistry(cluster));
    const responses = await network.run(
      Promise.all(Array.from({ length: 11_000 }, () => client.callWorker('W.who', EMPTY, 'label=w1'))),
    );
    assert.deepEqual(new Set(responses.map(String)), new Set(['w1']));
  });
});

describe('a burst above the maxCalls of an open connection', () => {
  it('waits at the caller without being refused first', async () => {
    const { network, client } = await besideFullWorker({ maxCalls: 40 });
    await network.run(Promise.all(Array.from({ length: 200 }, () => client.callWorker('W.who', EMPTY, 'label=w1'))));
    assert.equal(client.stats().attempts.failover, 0);
  });
});

describe('a worker that refuses a call', () => {
  it('gets it again only after a pause, while the other worker is full', async () => {
    const refusals = refusing(new RpcError('UNAUTHENTICATED', 'not now', { notTaken: true }));
    const { network, client } = await besideFullWorker({}, [refusals.interceptor]);
    await assert.rejects(network.run(client.callWorker('W.refused', EMPTY, undefined, { timeoutMs: 1_000 })), {
      code: 'UNAUTHENTICATED',
    });
    assert.ok(refusals.count > 1 && refusals.count <= 20, `${refusals.count} refusals`);
  });

  it('gets it again only after a pause, although it says that it has room', async () => {
    const refusals = refusing(new RpcError('RESOURCE_EXHAUSTED', 'full', { notTaken: true, retryAfterMs: 0 }));
    const { network, client, worker } = await besideFullWorker({}, [refusals.interceptor]);
    worker.cluster.setTag('capacity.W', '1');
    await network.advance(2_000);
    await assert.rejects(network.run(client.callWorker('W.refused', EMPTY, undefined, { timeoutMs: 1_000 })), {
      code: 'RESOURCE_EXHAUSTED',
    });
    assert.ok(refusals.count > 1 && refusals.count <= 40, `${refusals.count} refusals`);
  });
});

const EMPTY = Buffer.alloc(0);

/** The client has an open connection to `w1`, and a call of a minute at `w0`, which takes only one. */
async function besideFullWorker(
  options: Partial<ServerOptions>,
  interceptors: readonly Interceptor[] = [],
): Promise<{ network: TestCluster; client: ClusterClient; worker: TestNode }> {
  const network = new TestCluster();
  const { cluster } = await network.node('g');
  await network.worker('w0', ['g:1000'], { maxServerCalls: 1 });
  const worker = await network.worker('w1', ['g:1000'], options);
  worker.server.registerRaw('Other.slow', (request) => network.after(Number(String(request)), EMPTY));
  await network.advance(2_000);
  let picks = 0;
  // Ends a call that would otherwise loop for ever.
  const strategy: Strategy = {
    name: 'first',
    pick: ([first]) => (++picks < 2_000 && first ? first : assert.fail('the call spins')),
  };
  const client = new ClusterClient(new WorkerRegistry(cluster, strategy), { connection: { interceptors } });
  await network.run(client.callWorker('W.who', EMPTY, 'label=w1'));
  void client.callWorker('W.slow', Buffer.from('60000'), 'label=w0', { timeoutMs: 0 });
  await network.advance(100);
  return { network, client, worker };
}

/** Has every call of `W.refused` fail as if its worker had refused it, without taking any time. */
function refusing(error: RpcError): { count: number; readonly interceptor: Interceptor } {
  const refusals = {
    count: 0,
    interceptor: ((next) => (call) => {
      if (call.method.name !== 'W.refused') return next(call);
      refusals.count++;
      return Promise.reject(error);
    }) satisfies Interceptor,
  };
  return refusals;
}
