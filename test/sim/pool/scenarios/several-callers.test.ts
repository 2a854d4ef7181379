import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions } from '../../../../src/rpc/calls/channel.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe("busy callers of a worker with capacity 'auto'", () => {
  it('take turns when all have a high priority', async () => {
    const counts = await callFor({ callers: 2, loops: 40, capacity: 'auto' }, { priority: 1 });
    const [first = 0, second = 0] = counts.map(({ served }) => served);
    assert.ok(second > first / 2, `${first} and ${second} calls were served`);
  });

  it('keep it busy when all have a low one', async () => {
    const counts = await callFor({ callers: 5, loops: 9, capacity: 'auto' }, { priority: -1 });
    const served = counts.reduce((sum, count) => sum + count.served, 0);
    assert.ok(served > 300, `${served} calls were served`);
  });
});

describe('a call that the only healthy worker refuses because it is full', () => {
  it('waits for that one, and does not go to a broken one', async () => {
    const counts = await callFor({ callers: 2, loops: 4, capacity: 4, hasBrokenWorker: true });
    for (const { served, failed } of counts) assert.ok(failed < served / 5, `${failed} failed, ${served} were served`);
  });
});

describe('a call that workers invite, and then refuse for its priority', () => {
  it('reaches a free worker that its strategy ranks lower', async () => {
    const network = new TestCluster({ latencyMs: 15 });
    const { cluster } = await network.node('g');
    const methods = [
      { kind: 'unary', method: rawMethod('Model.run'), handle: () => new Promise<never>(() => undefined) },
    ] as const;
    for (const name of ['a', 'b', 'c']) {
      (await network.worker(name, ['g:1000'])).server.register({ name: 'Model', methods }, { capacity: 'auto' });
      const other = new Client(`${name}:1000`, { runtime: network.host('other') });
      for (let call = 0; call < 7; call++) void other.callRaw('Model.run', Buffer.alloc(0));
    }
    (await network.worker('free', ['g:1000'])).server.registerRaw('Model.run', (request) => request);
    const client = new ClusterClient(
      new WorkerRegistry(cluster, { name: 'first', pick: (workers) => workers[0] as never }),
    );
    await network.run(client.callWorker('Model.run', Buffer.alloc(0), undefined, { priority: -1, timeoutMs: 3_000 }));
    assert.equal(client.stats().attempts.failover, 3);
  });
});

describe('a caller with one call at a time', () => {
  it('takes its turn at distant workers that others keep full', async () => {
    const network = new TestCluster({ latencyMs: 15 });
    const { cluster } = await network.node('g');
    for (const name of 'stuvwxyz') {
      const { server } = await network.worker(name, ['g:1000']);
      const handle = (request: Uint8Array): Promise<Uint8Array> =>
        network.after(100 * (0.5 + server.runtime.random.next()), request);
      server.register(
        { name: 'Model', methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }] },
        { capacity: 4 },
      );
    }
    const call = (client: ClusterClient): Promise<unknown> =>
      client.callWorker('Model.run', Buffer.alloc(0), undefined, { timeoutMs: 2_000 });
    const keepCalling = (client: ClusterClient): Promise<unknown> =>
      call(client)
        .catch(() => undefined)
        .then(() => keepCalling(client));
    for (const name of ['h1', 'h2', 'h3', 'h4']) {
      const busy = new ClusterClient(new WorkerRegistry((await network.node(name, { seeds: ['g:1000'] })).cluster));
      for (let loop = 0; loop < 16; loop++) void keepCalling(busy);
    }
    const light = new ClusterClient(new WorkerRegistry(cluster));
    for (let count = 0; count < 4; count++) await network.run(call(light));
  });
});

interface Pool {
  readonly callers: number;
  /** Calls that each has under way. */
  readonly loops: number;
  readonly capacity: number | 'auto';
  readonly hasBrokenWorker?: boolean;
}

/** Counts the calls of each caller in 6 s. A call takes about 100 ms, and longer when more than eight run. */
async function callFor({ callers, loops, capacity, hasBrokenWorker }: Pool, options: CallOptions = {}) {
  const network = new TestCluster();
  const { server } = await network.worker('w', []);
  let running = 0;
  const handle = async (request: Uint8Array): Promise<Uint8Array> => {
    await network.after(100 * (0.5 + server.runtime.random.next()) * Math.max(1, ++running / 8), undefined);
    running--;
    return request;
  };
  server.register(
    { name: 'Model', methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }] },
    { capacity },
  );
  if (hasBrokenWorker) {
    const broken = await network.worker('broken', ['w:1000']);
    broken.server.registerRaw('Model.run', () => Promise.reject(new RpcError('INTERNAL', 'no device')));
  }
  const counts = Array.from({ length: callers }, () => ({ served: 0, failed: 0 }));
  for (const [index, count] of counts.entries()) {
    const client = new ClusterClient(
      new WorkerRegistry((await network.node(`g${index}`, { seeds: ['w:1000'] })).cluster),
    );
    const call = (): Promise<unknown> =>
      client
        .callWorker('Model.run', Buffer.alloc(0), undefined, options)
        .then(
          () => count.served++,
          () => count.failed++,
        )
        .then(call);
    for (let loop = 0; loop < loops; loop++) void call();
    await network.advance(500);
  }
  for (const count of counts) Object.assign(count, { served: 0, failed: 0 });
  await network.advance(6_000);
  return counts;
}
