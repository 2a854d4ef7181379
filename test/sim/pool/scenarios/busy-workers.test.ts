import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { inspect } from 'node:util';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import { ClusterClient, type ClusterClientOptions } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions } from '../../../../src/rpc/calls/channel.ts';
import { slotReservationMethod } from '../../../../src/rpc/services/health.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('calls above the capacity of all workers', () => {
  it('wait at the caller, and go to whichever worker is free first', async () => {
    const { network, clients, workers } = await started({ workers: 2, capacity: 2 });
    const startedAt = network.clock.now();
    let most = 0;
    const calls = Array.from({ length: 20 }, async () => {
      await slow(clients[0], 100);
      most = Math.max(most, ...workers.map(({ server }) => server.inFlight));
    });
    await network.run(Promise.all(calls));
    assert.ok(most <= 2, `${most}`);
    // Five rounds of four calls, and a little for the way.
    assert.ok(network.clock.now() - startedAt < 600, `${network.clock.now() - startedAt}`);
  });

  it('of several callers share the workers, without refusing a call', async () => {
    const { network, clients, workers } = await started({ workers: 2, capacity: 1, clients: 3 });
    const startedAt = network.clock.now();
    const calls = clients.flatMap((client) => Array.from({ length: 10 }, () => slow(client, 100)));
    await network.run(Promise.all(calls));
    const took = network.clock.now() - startedAt;
    assert.ok(took < 1_700, `30 calls of 100 ms took two workers ${took} ms`);
    assert.ok(workers.every(({ server }) => server.inFlight === 0));
  });

  it('of several callers take turns, and those of one caller keep their order', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1, clients: 2 });
    const done: number[][] = clients.map(() => []);
    const calls = clients.flatMap((client, caller) =>
      Array.from({ length: 10 }, async (_, index) => {
        await slow(client, 20);
        done[caller]?.push(index);
        const [first = 0, second = 0] = done.map(({ length }) => length);
        assert.ok(
          Math.abs(first - second) <= 2,
          `${first} calls of one caller were served, and ${second} of the other`,
        );
      }),
    );
    await network.run(Promise.all(calls));
    const inOrder = Array.from({ length: 10 }, (_, index) => index);
    assert.deepEqual(done, [inOrder, inOrder]);
  });

  it('do not wait for room that another caller was offered and does not need', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1, clients: 3 });
    const [busy, gone, waiting] = clients;
    const first = slow(busy, 500);
    await network.advance(50);
    const caller = new AbortController();
    const abandoned = assert.rejects(slow(gone, 10, { signal: caller.signal }), { code: 'CANCELLED' });
    await network.advance(50);
    const last = slow(waiting, 10);
    caller.abort();
    await network.run(Promise.all([first, abandoned]));
    const freeAt = network.clock.now();
    await network.run(last);
    assert.ok(network.clock.now() - freeAt < 50, `it took ${network.clock.now() - freeAt} ms`);
  });

  it('go by priority, and tenants take turns', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1 });
    const order: string[] = [];
    const call = (name: string, options: CallOptions): Promise<void> =>
      slow(clients[0], 20, options).then(() => void order.push(name));
    const calls = [call('first', {})];
    for (const name of ['a1', 'a2', 'a3', 'b1']) calls.push(call(name, { tenant: name.slice(0, 1) }));
    calls.push(call('urgent', { priority: 1 }));
    await network.run(Promise.all(calls));
    assert.deepEqual(order, ['first', 'urgent', 'a1', 'b1', 'a2', 'a3']);
  });

  for (const options of [
    { priority: Number.NaN },
    { priority: '1' },
    { affinity: null },
    { affinity: { prefixOf: 5 } },
  ]) {
    it(`do not get in line with ${inspect(options)}`, async () => {
      const { network, clients } = await started({ workers: 1, capacity: 1 });
      const first = slow(clients[0], 20);
      const refused = slow(clients[0], 20, options as CallOptions);
      await assert.rejects(network.run(refused), {
        code: 'INVALID_ARGUMENT',
        message: /^Expected (priority|affinity) to be/,
      });
      await network.run(Promise.all([first, slow(clients[0], 20)]));
    });
  }

  it('fail at once when too many wait, with a hint when to retry, and at their deadline', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1, options: { maxWaitingCalls: 2 } });
    const calls = [slow(clients[0], 500), slow(clients[0], 10), slow(clients[0], 10, { timeoutMs: 100 })];
    const late = assert.rejects(calls[2] as Promise<void>, {
      code: 'DEADLINE_EXCEEDED',
      message: /all workers were busy/,
      notTaken: true,
    });
    await network.advance(10);
    await assert.rejects(slow(clients[0], 10), (error: RpcError) => {
      assert.deepEqual([error.code, error.notTaken], ['RESOURCE_EXHAUSTED', true]);
      assert.ok((error.retryAfterMs ?? 0) >= 100);
      return error.message.includes('maxWaitingCalls');
    });
    await network.run(late);
    await network.run(Promise.all(calls.slice(0, 2)));
  });

  it('end when their client is closed, as later calls do', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1 });
    const cancelled = (): Promise<void> => assert.rejects(slow(clients[0], 500), { code: 'CANCELLED' });
    const calls = [cancelled(), cancelled()];
    await network.advance(50);
    await clients[0]?.close();
    await network.run(Promise.all([...calls, cancelled()]), 100);
  });

  it('go on although another client uses the same registry', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1 });
    await new ClusterClient((clients[0] as ClusterClient).registry).close();
    await network.run(Promise.all([slow(clients[0], 10), slow(clients[0], 10), slow(clients[0], 10)]), 200);
  });

  it('stop waiting when their caller gives up', async () => {
    const { network, clients } = await started({ workers: 1, capacity: 1 });
    const busy = slow(clients[0], 500);
    const caller = new AbortController();
    const waiting = assert.rejects(slow(clients[0], 10, { signal: caller.signal }), { code: 'CANCELLED' });
    await network.advance(50);
    caller.abort();
    await network.run(waiting);
    await network.run(busy);
  });
});

describe('the time that a call may wait', () => {
  it('becomes waitForWorkerMs when the busy worker leaves', async () => {
    const { network, clients, workers } = await started({ workers: 1, capacity: 1 });
    void slow(clients[0], 60_000, { timeoutMs: 0 });
    const failed = assert.rejects(slow(clients[0], 10, { timeoutMs: 0 }), {
      code: 'UNAVAILABLE',
      message: /0 workers are known/,
    });
    await network.advance(15_000);
    void workers[0]?.cluster.leave();
    await network.advance(9_900);
    assert.equal(clients[0]?.stats().waitingCalls, 1);
    await network.run(failed, 1_500);
  });

  it('becomes its timeout when a worker comes, and it keeps its place', async () => {
    const { network, clients } = await started({ workers: 0, capacity: 1 });
    const order: number[] = [];
    const calls = Promise.all([0, 1, 2, 3, 4].map((index) => slow(clients[0], 4_000).then(() => order.push(index))));
    await network.advance(1_000);
    await network.worker('w0', ['g0:1000'], { maxServerCalls: 1 });
    await network.run(calls, 25_000);
    assert.deepEqual(order, [0, 1, 2, 3, 4]);
  });
});

describe('a call whose deadline passed while the event loop was blocked', () => {
  for (const lateMs of [0, 5]) {
    it(`is sent to no worker (${lateMs} ms late)`, async (t) => {
      const { network, clients } = await started({ workers: 1, capacity: 1 });
      const client = clients[0] as ClusterClient;
      const place = client.registry.acquire('w0');
      const deadlineAt = network.clock.now() + 100;
      const late = assert.rejects(slow(client, 10, { timeoutMs: 100 }), { code: 'DEADLINE_EXCEEDED', notTaken: true });
      const next = slow(client, 10);
      const now = t.mock.method(network.clock, 'now', () => deadlineAt + lateMs);
      place.release();
      now.mock.restore();
      await network.run(Promise.all([late, next]), 50);
      assert.equal(client.stats().attempts.first, 1);
    });
  }
});

describe('calls that wait for a busy worker while the other one is ejected', () => {
  async function waitingAtW1(): Promise<Started & { readonly waiting: Promise<void> }> {
    const pool = await started({ workers: 2, capacity: 100 });
    const { network, clients, workers } = pool;
    workers[1]?.cluster.setTag('capacity.W', '1');
    await network.advance(2_000);
    workers[0]?.server.registerRaw('W.slow', () => Promise.reject(new RpcError('INTERNAL', 'out of order')));
    clients[0]?.callWorker('W.slow', Buffer.from('60000'), 'label=w1').catch(() => undefined);
    for (let i = 0; i < 5; i++) await assert.rejects(network.run(slow(clients[0], 0)));
    workers[0]?.server.registerRaw('W.slow', () => EMPTY);
    const waiting = slow(clients[0], 10);
    await network.advance(20);
    assert.equal(clients[0]?.stats().waitingCalls, 1);
    return { ...pool, waiting };
  }

  it('go on when the ejection ends', async () => {
    const { network, waiting } = await waitingAtW1();
    await network.run(waiting, 300);
  });

  it('go on when the busy one leaves', async () => {
    const { network, workers, waiting } = await waitingAtW1();
    void workers[1]?.cluster.leave();
    await network.run(waiting, 200);
  });

  it('do not hold up calls of a method that the other one does well', async () => {
    const { network, clients } = await waitingAtW1();
    assert.equal(String(await network.run(clients[0]?.callWorker('W.who', EMPTY) as Promise<unknown>, 100)), 'w0');
  });
});

describe('calls above the capacity of a service', () => {
  for (const isAnnounced of [true, false]) {
    it(`wait, and those of other services do not (capacity ${isAnnounced ? 'announced' : 'unknown'} to callers)`, async () => {
      const { network, clients, counts } = await startedServices({ capacity: 4, isAnnounced });
      const startedAt = network.clock.now();
      const calls = Promise.all(
        clients.flatMap((client) => Array.from({ length: 100 }, () => client.callWorker('Model.run', EMPTY))),
      );
      await network.advance(30);
      const before = network.clock.now();
      await network.run(clients[0]?.callWorker('Other.run', EMPTY) as Promise<unknown>);
      assert.ok(network.clock.now() - before < 10, 'the other service has room');
      await network.run(calls);
      const took = network.clock.now() - startedAt;
      // 200 calls of 20 ms at 2 workers with 4 places each: 500 ms.
      assert.ok(took < 700, `${took} ms`);
      assert.equal(counts.most, 4);
    });
  }
});

describe('a worker that stays full', () => {
  it('does not keep a connection for each time that it comes back', async () => {
    const network = new TestCluster();
    const { cluster } = await network.node('g0');
    const worker = await network.worker('w0', ['g0:1000'], { maxServerCalls: 1 });
    await network.advance(2_000);
    const client = new ClusterClient(new WorkerRegistry(cluster));
    void slow(new ClusterClient(new WorkerRegistry(cluster)), 60_000, { timeoutMs: 0 });
    await network.advance(100);
    void slow(client, 0, { timeoutMs: 0 });
    await network.advance(1_000);
    const before = worker.server.connectionCount;
    for (let life = 0; life < 10; life++) {
      for (const role of ['none', 'worker']) {
        worker.cluster.updateTags({ role });
        await network.advance(1_000);
      }
    }
    // The connection of a sync may happen to be open.
    assert.ok(worker.server.connectionCount <= before + 1, `${worker.server.connectionCount} after ${before}`);
  });
});

describe('a worker that asks for a pause of a day', () => {
  const DAY_MS = 86_400_000;

  async function paused(
    because: 'failing' | 'full',
  ): Promise<{ network: TestCluster; client: ClusterClient; call: Promise<void> }> {
    const network = new TestCluster();
    const { cluster } = await network.node('g0');
    const { server } = await network.worker('w0', ['g0:1000'], {
      maxServerCalls: 1,
      tuning: { overloadRetryAfterMs: DAY_MS },
    });
    server.registerMethod({
      kind: 'serverStreaming',
      method: slotReservationMethod,
      handle: () => assert.fail('no answer about room'),
    });
    await network.advance(2_000);
    if (because === 'full') void slow(new ClusterClient(new WorkerRegistry(cluster)), 500);
    else
      server.registerRaw('W.slow', () =>
        Promise.reject(new RpcError('UNAVAILABLE', 'later', { retryAfterMs: DAY_MS })),
      );
    await network.advance(100);
    const client = new ClusterClient(new WorkerRegistry(cluster));
    const call = slow(client, 0, { idempotent: true, timeoutMs: 0 });
    await network.advance(1_000);
    server.registerRaw('W.slow', () => EMPTY);
    return { network, client, call };
  }

  for (const because of ['failing', 'full'] as const) {
    it(`gets 10 seconds when it is ${because}`, async () => {
      const { network, call } = await paused(because);
      const startedAt = network.clock.now();
      await network.run(call, 10_000);
      assert.ok(network.clock.now() - startedAt > 8_500);
    });
  }

  it('holds up no call of a client that is closed', async () => {
    const { network, client, call } = await paused('failing');
    const cancelled = assert.rejects(call, { code: 'CANCELLED' });
    await client.close();
    await network.run(cancelled, 10);
  });
});

const EMPTY = Buffer.alloc(0);

/** Two clients and two workers, with a service `Model` that takes 20 ms, and a service `Other`. */
async function startedServices({ capacity, isAnnounced }: { capacity: number; isAnnounced: boolean }): Promise<{
  network: TestCluster;
  clients: readonly ClusterClient[];
  counts: { most: number };
}> {
  const network = new TestCluster();
  const gateways = [await network.node('g0'), await network.node('g1', { seeds: ['g0:1000'] })];
  const counts = { most: 0 };
  for (const name of ['w0', 'w1']) {
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host(name) });
    let running = 0;
    const handle = async (): Promise<Uint8Array> => {
      counts.most = Math.max(counts.most, ++running);
      await network.after(20, undefined);
      running--;
      return EMPTY;
    };
    const register = (): unknown =>
      server.register(
        { name: 'Model', methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }] },
        { capacity },
      );
    server.registerRaw('Other.run', () => EMPTY);
    if (isAnnounced) register();
    await network.run(server.listen(`${name}:1000`));
    const cluster = await network.run(
      server.enableCluster({ nodeId: name, seeds: ['g0:1000'], tags: { role: 'worker' } }),
    );
    if (!isAnnounced) {
      register();
      cluster.removeTag('capacity.Model');
    }
    assert.equal(cluster.getTag('capacity.Model'), isAnnounced ? '4' : undefined);
  }
  await network.advance(2_000);
  return { network, counts, clients: gateways.map(({ cluster }) => new ClusterClient(new WorkerRegistry(cluster))) };
}

function slow(client: ClusterClient | undefined, ms: number, options: CallOptions = {}): Promise<void> {
  return (client as ClusterClient)
    .callWorker('W.slow', Buffer.from(String(ms)), undefined, options)
    .then(() => undefined);
}

interface Started {
  readonly network: TestCluster;
  readonly clients: readonly ClusterClient[];
  readonly workers: readonly TestNode[];
}

async function started(pool: {
  workers: number;
  capacity: number;
  clients?: number;
  options?: ClusterClientOptions;
}): Promise<Started> {
  const network = new TestCluster();
  const gateways = [await network.node('g0')];
  for (let i = 1; i < (pool.clients ?? 1); i++) gateways.push(await network.node(`g${i}`, { seeds: ['g0:1000'] }));
  const workers: TestNode[] = [];
  for (let i = 0; i < pool.workers; i++)
    workers.push(await network.worker(`w${i}`, ['g0:1000'], { maxServerCalls: pool.capacity }));
  await network.advance(2_000);
  return {
    network,
    clients: gateways.map(({ cluster }) => new ClusterClient(new WorkerRegistry(cluster), pool.options)),
    workers,
  };
}
