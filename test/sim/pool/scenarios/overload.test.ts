import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions } from '../../../../src/rpc/calls/channel.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a worker that refuses calls because it is full', () => {
  it('is left alone until it has room, and its calls go to another', async () => {
    const { network, client, workers } = await started([{ maxServerCalls: 1 }, {}]);
    const busy = await occupy(network, workers[0]);
    const asked = countCalls(workers[0]);
    for (let i = 0; i < 20; i++) {
      assert.equal(String(await network.run(client.callWorker('W.who', EMPTY, 'role=worker'))), 'w1');
    }
    await busy.end();
    assert.equal(asked.count, 0);
    const who = new Set<string>();
    for (let i = 0; i < 10; i++) who.add(String(await network.run(client.callWorker('W.who', EMPTY, 'role=worker'))));
    assert.deepEqual([...who].sort(), ['w0', 'w1'], 'and then it gets calls again');
  });

  it('and is the only one gets the call as soon as it has room', async () => {
    const { network, client, workers } = await started([
      { maxServerCalls: 1, tuning: { overloadRetryAfterMs: 2_000 } },
    ]);
    const busy = await occupy(network, workers[0]);
    const begun = network.clock.now();
    const call = client.callWorker('W.who', EMPTY, 'role=worker');
    await network.advance(500);
    await busy.end();
    assert.equal(String(await network.run(call)), 'w0');
    const tookMs = network.clock.now() - begun;
    assert.ok(tookMs <= 700, `${tookMs} ms`);
  });

  for (const [when, { timeoutMs = 1_000, firstMs = 100, tenants = 1 }] of Object.entries<Overload>({
    'there are too many for long': {},
    'their timeout is little more than they take': { timeoutMs: 150 },
    'each has its own tenant': { tenants: 600 },
    'they have become slower': { firstMs: 30 },
  })) {
    it(`goes on answering calls in time when ${when}`, async () => {
      const { network, client } = await started([{ maxServerCalls: 4 }]);
      const calls = [];
      for (let i = 0; i < 600; i++) {
        const request = Buffer.from(String(i < 50 ? firstMs : 100));
        calls.push(
          client
            .callWorker('W.slow', request, 'role=worker', { timeoutMs, tenant: String(i % tenants) })
            .catch(() => undefined),
        );
        await network.advance(15);
      }
      const answered = (await network.run(Promise.all(calls))).slice(300).filter((answer) => answer !== undefined);
      assert.ok(answered.length > 150, `${answered.length} of the last 300, with room for 175`);
    });
  }

  it('still gets calls whose time is short if no others wait', async () => {
    const { network, client } = await started([{ maxServerCalls: 1 }]);
    const call = (ms: number): Promise<Uint8Array> =>
      client.callWorker('W.slow', Buffer.from(String(ms)), 'role=worker', { timeoutMs: 1_000 });
    for (let i = 0; i < 30; i++) await network.run(call(500));
    await network.run(Promise.all([700, 10, 10, 10].map(call)));
  });

  it('gets the calls of a method whose first one was slow, while others keep a queue', async () => {
    const { network, client } = await started([{ maxServerCalls: 2 }]);
    const call = (ms: number, timeoutMs: number): Promise<Uint8Array> =>
      client.callWorker('W.slow', Buffer.from(String(ms)), 'role=worker', { timeoutMs });
    await network.run(call(1_900, 2_000));
    const keepCalling = (): Promise<unknown> => call(100, 0).then(keepCalling);
    for (let i = 0; i < 6; i++) void keepCalling();
    for (let i = 0; i < 5; i++) await network.run(call(100, 2_000));
  });

  it('gets an important call first, also if its time is short', async () => {
    const { network, client } = await started([{ maxServerCalls: 1 }]);
    const call = (options: CallOptions): Promise<Uint8Array> =>
      client.callWorker('W.slow', Buffer.from(options.priority ? '10' : '700'), 'role=worker', options);
    const calls = [call({})];
    await network.advance(50);
    calls.push(call({ priority: 10, timeoutMs: 1_000 }));
    await network.advance(50);
    await network.run(Promise.all([...calls, call({}), call({})]));
  });

  it('fails the call with the hint when there is no time to wait for it', async () => {
    const { network, client, workers } = await started([
      { maxServerCalls: 1, tuning: { overloadRetryAfterMs: 2_000 } },
    ]);
    const busy = await occupy(network, workers[0]);
    await assert.rejects(
      network.run(client.callWorker('W.who', EMPTY, 'role=worker', { timeoutMs: 500 })),
      (error: RpcError) => {
        assert.deepEqual([error.code, error.notTaken], ['RESOURCE_EXHAUSTED', true]);
        assert.ok((error.retryAfterMs ?? 0) >= 1_000, String(error.retryAfterMs));
        return true;
      },
    );
    await busy.end();
  });

  it('does not make a call safe to repeat that it may have run before', async () => {
    const { network, client, workers } = await started([{ maxServerCalls: 1 }]);
    workers[0]?.server.registerRaw('W.sick', () => Promise.reject(new RpcError('UNAVAILABLE', 'no GPU')));
    const call = client.callWorker('W.sick', EMPTY, undefined, { idempotent: true, timeoutMs: 1_000 });
    const failed = assert.rejects(call, (error: RpcError) => {
      assert.deepEqual(
        [...error.attempts.map(({ code }) => code), error.notTaken],
        ['UNAVAILABLE', 'RESOURCE_EXHAUSTED', false],
      );
      return true;
    });
    await network.advance(50);
    const busy = await occupy(network, workers[0]);
    await network.run(failed);
    await busy.end();
  });

  it('still takes newcomers into the cluster', async () => {
    const { network, registry, workers } = await started([{ maxServerCalls: 1 }]);
    const busy = await occupy(network, workers[0]);
    await network.worker('newcomer', ['w0:1000']);
    await network.advance(1_000);
    assert.equal(registry.workerCount(), 2);
    assert.equal(workers[0]?.server.inFlight, 1, 'although it is full');
    await busy.end();
  });
});

describe('a handler that says when to try again', () => {
  it('keeps its worker for all other calls', async () => {
    const { network, client, workers } = await started([{}, {}]);
    for (const { server } of workers) {
      server.registerRaw('W.quota', () => {
        throw new RpcError('RESOURCE_EXHAUSTED', 'ten a minute', { retryAfterMs: 60_000 });
      });
    }
    for (let i = 0; i < 4; i++)
      await assert.rejects(network.run(client.callWorker('W.quota', EMPTY)), { retryAfterMs: 60_000 });
    const who = new Set<string>();
    for (let i = 0; i < 10; i++) who.add(String(await network.run(client.callWorker('W.who', EMPTY))));
    assert.deepEqual([...who].sort(), ['w0', 'w1']);
  });
});

interface Overload {
  readonly timeoutMs?: number;
  /** How long the first calls take. */
  readonly firstMs?: number;
  readonly tenants?: number;
}

const EMPTY = Buffer.alloc(0);

async function started(
  options: readonly Partial<ServerOptions>[],
): Promise<{ network: TestCluster; client: ClusterClient; registry: WorkerRegistry; workers: readonly TestNode[] }> {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers: TestNode[] = [];
  for (const [i, option] of options.entries()) workers.push(await network.worker(`w${i}`, ['director:1000'], option));
  const registry = new WorkerRegistry(director.cluster, 'roundRobin');
  await network.advance(1_000);
  return { network, client: new ClusterClient(registry), registry, workers };
}

/** Has a client outside the cluster hold a call on the worker. */
async function occupy(network: TestCluster, worker: TestNode | undefined): Promise<{ end(): Promise<void> }> {
  assert.ok(worker);
  worker.server.registerRaw('W.hold', (_, { signal }) => once(signal, 'abort').then(() => EMPTY));
  const runtime = network.host('stranger');
  const stranger = new Client(worker.server.address ?? '', { runtime });
  const held = assert.rejects(stranger.callRaw('W.hold', EMPTY, { timeoutMs: 0 }), { code: 'CANCELLED' });
  await network.advance(100);
  assert.equal(worker.server.inFlight, 1);
  return {
    end: async () => {
      await stranger.close();
      await held;
      await network.advance(100);
    },
  };
}

/** Counts the calls of `W.who` that reach the worker's handler. */
function countCalls(worker: TestNode | undefined): { readonly count: number } {
  const calls = { count: 0 };
  worker?.server.registerRaw('W.who', () => {
    calls.count++;
    return Buffer.from(worker.nodeId);
  });
  return calls;
}
