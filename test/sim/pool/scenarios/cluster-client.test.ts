import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { dynamicMethod } from '../../../../src/rpc/services/reflection.ts';
import { ComputeClient, computeMethods } from '../../../golden/codegen/generated/compute/index.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

const seeds = ['director:1000'];

describe('a cluster client', () => {
  it('spreads calls over the workers that match, and follows their tags', async () => {
    const { network, client, registry, workers } = await started(3);
    const counts = new Map<string, number>();
    for (let i = 0; i < 30; i++) {
      const who = String(await network.run(client.callWorker('W.who', EMPTY, 'role=worker')));
      counts.set(who, (counts.get(who) ?? 0) + 1);
    }
    assert.deepEqual([...counts.keys()].sort(), ['w0', 'w1', 'w2']);
    workers[1]?.cluster.setTag('zone', 'eu');
    await network.advance(1_000);
    assert.equal(String(await network.run(client.callWorker('W.who', EMPTY, { zone: 'eu' }))), 'w1');
    workers[1]?.cluster.setTag('role', 'retired');
    await network.advance(1_000);
    assert.deepEqual(
      registry.workers().map((worker) => worker.label),
      ['w0', 'w2'],
    );
  });

  it('says clearly when no worker matches', async () => {
    const { network, client } = await started(1);
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY, 'role=worker,zone=mars')), {
      code: 'UNAVAILABLE',
      message: /zone=mars/,
    });
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY, 'role==')), { code: 'INVALID_ARGUMENT' });
  });

  it('finds the definition of a method at a worker', async () => {
    const { network, client } = await started(1);
    const method = await network.run(dynamicMethod(client.channel('role=worker'), 'W.who'));
    assert.equal(method.name, 'W.who');
  });

  it('does not lend the node’s certificate to calls of internal methods', async () => {
    const { network, client } = await started(1);
    const refusal = { code: 'INVALID_ARGUMENT', message: /not an internal one of the cluster/ };
    for (const name of ['rpcnet.cluster.security', 'rpcnet.admin.drill', 'rpcnet.room']) {
      await assert.rejects(network.run(client.callWorker(name, EMPTY)), refusal);
      await assert.rejects(network.run(client.callAllWorkers(name, EMPTY)), refusal);
    }
    await assert.rejects(
      network.run(client.channel().stream(rawMethod('rpcnet.admin.tap', 'serverStreaming'), EMPTY).next()),
      refusal,
    );
  });

  it('asks all workers at once and gives each one’s answer or error', async () => {
    const { network, client, workers } = await started(3);
    workers[2]?.server.registerRaw('W.who', () => {
      throw new RpcError('NOT_FOUND', 'no name');
    });
    const outcomes = await network.run(client.callAllWorkers('W.who', EMPTY));
    assert.deepEqual(
      outcomes.map((outcome) => (outcome.ok ? String(outcome.value) : outcome.error.code)),
      ['w0', 'w1', 'NOT_FOUND'],
    );
  });

  it('loses no idempotent call when a worker is killed under load, and calls it no more afterwards', async () => {
    const { network, client, workers } = await started(4);
    const results: string[] = [];
    const failures: RpcError[] = [];
    let isRunning = true;
    const load = Array.from({ length: 20 }, async () => {
      while (isRunning) {
        await client.callWorker('W.slow', Buffer.from('20'), 'role=worker', { idempotent: true }).then(
          (who) => results.push(String(who)),
          (error: RpcError) => failures.push(error),
        );
      }
    });
    await network.advance(1_000);
    network.crash('w1');
    await network.advance(3_500);
    results.length = 0;
    await network.advance(1_000);
    isRunning = false;
    await network.run(Promise.all(load));
    assert.deepEqual(failures, []);
    assert.ok(results.length > 200, `${results.length}`);
    assert.ok(!results.includes('w1'));
    assert.ok(workers.length === 4);
  });

  it('fails a call that may have run and is not idempotent, and says so', async () => {
    const { network, client } = await started(2);
    const call = client.callWorker('W.slow', Buffer.from('60000'), 'role=worker');
    await network.advance(100);
    network.crash('w0');
    network.crash('w1');
    await assert.rejects(network.run(call), { code: 'UNAVAILABLE', notTaken: false });
  });

  it('moves calls of any kind when a worker drains: none fails', async () => {
    const { network, client, workers } = await started(3);
    const failures: unknown[] = [];
    let done = 0;
    let isRunning = true;
    const load = Array.from({ length: 10 }, async () => {
      while (isRunning) {
        await client.callWorker('W.slow', Buffer.from('15'), 'role=worker').then(
          () => done++,
          (error: unknown) => failures.push(error),
        );
      }
    });
    await network.advance(500);
    await network.run((workers[0] as TestNode).server.close());
    await network.run((workers[1] as TestNode).server.close());
    await network.advance(500);
    isRunning = false;
    await network.run(Promise.all(load));
    assert.deepEqual(failures, []);
    assert.ok(done > 100);
  });

  it('gives up after the attempts allowed when every worker fails, with the reason', async () => {
    const { network, client, workers } = await started(3);
    let calls = 0;
    for (const { server } of workers) {
      server.registerRaw('W.sick', () => {
        calls++;
        throw new RpcError('UNAVAILABLE', 'no GPU');
      });
    }
    const call = client.callWorker('W.sick', EMPTY, 'role=worker', { idempotent: true });
    await assert.rejects(network.run(call), { code: 'UNAVAILABLE', message: /no GPU \(gave up: 3 attempts\)/ });
    assert.equal(calls, 3);
    await assert.rejects(network.run(client.callWorker('W.sick', EMPTY)), { message: 'no GPU' });
    assert.equal(calls, 4);
  });

  it('says what was tried where, and that a handler may have received the call', async () => {
    const { network, client, workers } = await started(2);
    let calls = 0;
    for (const { server } of workers) {
      server.registerRaw('W.sick', async () => {
        calls++;
        await network.after(50, undefined);
        // The second time it seems that no handler received the call.
        throw new RpcError('UNAVAILABLE', 'no GPU', { notTaken: calls > 1 });
      });
    }
    const error = await network.run(
      client.callWorker('W.sick', EMPTY, undefined, { idempotent: true }).catch(RpcError.from),
    );
    assert.ok(error instanceof RpcError);
    assert.equal(error.notTaken, false);
    assert.deepEqual([...new Set(error.attempts.map(({ worker }) => worker))].sort(), ['w0', 'w1']);
    for (const { ms, code } of error.attempts)
      assert.ok(code === 'UNAVAILABLE' && ms >= 50 && ms < 60, `${code} after ${ms} ms`);
  });

  it('keeps what was tried from the callers of a handler', async () => {
    const { network, client, workers } = await started(2);
    const inner = new ClusterClient(new WorkerRegistry((workers[0] as TestNode).cluster));
    workers[1]?.server.registerRaw('W.sick', () => Promise.reject(new RpcError('UNAVAILABLE', 'no GPU')));
    workers[0]?.server.registerRaw('W.front', () => inner.callWorker('W.sick', EMPTY));
    workers[0]?.cluster.setTag('isFront', 'yes');
    await network.advance(1_000);
    const error = await network.run(client.callWorker('W.front', EMPTY, 'isFront=yes').catch(RpcError.from));
    assert.ok(error instanceof RpcError);
    assert.deepEqual(
      error.attempts.map(({ worker, code }) => [worker, code]),
      [['w0', 'UNAVAILABLE']],
    );
    assert.doesNotMatch(JSON.stringify(error) + error.message, /w1|GPU/);
  });

  it('tries a call as often as its method says', async () => {
    const { network, client, workers } = await started(2);
    for (const { server } of workers)
      server.registerRaw('W.sick', () => Promise.reject(new RpcError('UNAVAILABLE', 'no GPU')));
    const method = rawMethod('W.sick', 'unary', { idempotent: true, maxAttempts: 5 });
    const error = await network.run(client.channel().unary(method, EMPTY).catch(RpcError.from));
    assert.equal(error instanceof RpcError && error.attempts.length, 5);
  });

  it('keeps calls with one key on one worker', async () => {
    const { network, client } = await started(3);
    const seen = new Set<string>();
    for (let i = 0; i < 10; i++)
      seen.add(String(await network.run(client.callWorker('W.who', EMPTY, undefined, { affinity: 'session-7' }))));
    assert.equal(seen.size, 1);
  });

  it("keeps a key on its worker when a load report of the caller's own call arrives after the response", async () => {
    const { network, client } = await started(3);
    network.setConditions({ latencyMs: 1, jitterMs: 20 });
    const seen = new Set<string>();
    for (let i = 0; i < 400; i++) {
      seen.add(String(await network.run(client.callWorker('W.slow', Buffer.from('30'), undefined, { affinity: 'a' }))));
      await network.advance(30);
    }
    assert.equal(seen.size, 1);
  });

  it('keeps calls of a generated client with one key on one worker, streams included', async () => {
    const { network, client, workers } = await started(5);
    const seen = new Set<string>();
    for (const { server, nodeId } of workers) {
      server.registerMethod({ kind: 'unary', method: computeMethods.ping, handle: () => void seen.add(nodeId) });
      server.registerMethod({
        kind: 'bidirectional',
        method: computeMethods.chat,
        async *handle() {
          yield nodeId;
        },
      });
    }
    // A key may move when a further worker announces the service, so wait for all announcements.
    await network.advance(1_000);
    const compute = new ComputeClient(client.channel('role=worker'));
    for (let i = 0; i < 10; i++) {
      await network.run(compute.ping({ affinity: 'user-7' }));
      await network.run(chat());
    }
    assert.equal(seen.size, 1);
    for (let i = 0; i < 10; i++) await network.run(compute.ping({ affinity: `user-${i}` }));
    assert.ok(seen.size > 1);

    async function chat(): Promise<void> {
      for await (const name of compute.chat([], { affinity: 'user-7' })) seen.add(name);
    }
  });

  it('serves generated clients, streams included, through a caller', async () => {
    const { network, client, workers } = await started(2);
    const count = rawMethod('W.count', 'serverStreaming');
    const echo = rawMethod('W.echo', 'bidirectional');
    for (const { server } of workers) {
      server.registerMethod({
        kind: 'serverStreaming',
        method: count,
        async *handle() {
          for (let i = 0; i < 5; i++) yield Buffer.from(String(i));
        },
      });
      server.registerMethod({
        kind: 'bidirectional',
        method: echo,
        handle: (requests: AsyncIterable<Uint8Array>) => requests,
      });
    }
    const caller = client.channel('role=worker');
    assert.deepEqual(await network.run(collect(caller.stream(count, EMPTY))), ['0', '1', '2', '3', '4']);
    assert.deepEqual(await network.run(collect(caller.stream(echo, [Buffer.from('a'), Buffer.from('b')]))), ['a', 'b']);
  });

  it('lets a stream be left while it waits for an item, and its handler hears of it', async () => {
    const { network, client, workers } = await started(1);
    const silent = rawMethod('W.silent', 'serverStreaming');
    const server = (workers[0] as TestNode).server;
    server.registerMethod({
      kind: 'serverStreaming',
      method: silent,
      async *handle(_: Uint8Array, { signal }: CallContext) {
        await new Promise((resolve) => signal.addEventListener('abort', resolve));
        yield EMPTY;
      },
    });
    const stream = client.channel().stream(silent, EMPTY);
    const waiting = stream.next();
    await network.advance(50);
    assert.equal(server.inFlight, 1);
    await network.run(stream.return?.() as Promise<unknown>);
    assert.equal((await network.run(waiting)).done, true);
    await network.advance(50);
    assert.equal(server.inFlight, 0);
  });

  it('fails with the real error when the next attempt would come too late', async () => {
    const { network, client, workers } = await started(1);
    workers[0]?.server.registerRaw('W.sick', () => {
      throw new RpcError('UNAVAILABLE', 'the database is down');
    });
    const call = client.callWorker('W.sick', EMPTY, undefined, { idempotent: true, timeoutMs: 50 });
    await assert.rejects(network.run(call), { code: 'UNAVAILABLE', message: /the database is down/ });
  });

  it('does not fail calls that wait for a connection when their worker is no worker any more', async () => {
    const { network, client, workers } = await started(2);
    network.setConditions({ latencyMs: 300 });
    const calls = Array.from({ length: 10 }, () =>
      client.callWorker('W.who', EMPTY, 'role=worker', { idempotent: true }),
    );
    await network.advance(50);
    workers[1]?.cluster.setTag('role', 'retired');
    const names = await network.run(Promise.all(calls));
    assert.equal(names.length, 10);
  });

  it('uses a worker again as soon as its new process has joined, although calls on the old one still hang', async () => {
    const { network, client } = await started(2);
    let isRunning = true;
    const names: string[] = [];
    const load = Array.from({ length: 8 }, async () => {
      while (isRunning)
        names.push(String(await client.callWorker('W.slow', Buffer.from('20'), 'role=worker', { idempotent: true })));
    });
    await network.advance(300);
    network.crash('w1');
    await network.advance(100);
    await network.worker('w1', seeds);
    await network.advance(4_000);
    names.length = 0;
    await network.advance(2_000);
    isRunning = false;
    await network.run(Promise.all(load));
    assert.ok(names.includes('w1'), 'the new process got no call');
  });

  it('aborts a call that waits between two attempts', async () => {
    const { network, client, workers } = await started(1);
    workers[0]?.server.registerRaw('W.sick', () => {
      throw new RpcError('UNAVAILABLE', 'sick');
    });
    const controller = new AbortController();
    const call = client.callWorker('W.sick', EMPTY, undefined, { idempotent: true, signal: controller.signal });
    const failed = assert.rejects(call, { code: 'CANCELLED' });
    await network.advance(20);
    controller.abort();
    await network.run(failed);
  });

  it('refuses unknown options, and a registry that is not one of a cluster', async () => {
    const { registry } = await started(0);
    assert.throws(() => new ClusterClient(registry, { retries: 3 } as object), /Unknown option `retries`/);
    const source = { nodes: () => [], subscribe: () => () => undefined };
    const strategy = { name: 'first', pick: <T>([first]: readonly T[]): T => first as T };
    assert.throws(() => new ClusterClient(new WorkerRegistry(source, strategy)), {
      code: 'INVALID_ARGUMENT',
      message: /registry/,
    });
  });

  it('leaves nothing open when it is closed', async () => {
    const { network, client, workers } = await started(2);
    await network.run(client.callAllWorkers('W.who', EMPTY));
    await client.close();
    await network.advance(100);
    for (const { server } of workers) assert.equal(server.inFlight, 0);
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY)), { code: 'CANCELLED' });
  });
});

describe('the load of a worker', () => {
  it('reaches the director with gossip, also when the calls are somebody else’s', async () => {
    const { network, registry, workers } = await started(2);
    const other = await network.node('other', { seeds });
    const stranger = new ClusterClient(new WorkerRegistry(other.cluster));
    const calls = Array.from({ length: 4 }, () =>
      stranger.callWorker('W.slow', Buffer.from('8000'), undefined, { affinity: 'one' }),
    );
    await network.advance(3_000);
    const loads = registry.workers().map((worker) => worker.callsInFlight);
    assert.deepEqual(loads.sort(), [0, 4]);
    const idle = workers.find(({ server }) => server.inFlight === 0);
    assert.equal(registry.selectWorker().nodeId, idle?.nodeId);
    await network.run(Promise.all(calls));
    await network.advance(3_000);
    assert.deepEqual(
      registry.workers().map((worker) => worker.callsInFlight),
      [0, 0],
    );
  });
});

const EMPTY = Buffer.alloc(0);

async function started(
  count: number,
): Promise<{ network: TestCluster; client: ClusterClient; registry: WorkerRegistry; workers: readonly TestNode[] }> {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers: TestNode[] = [];
  for (let i = 0; i < count; i++) workers.push(await network.worker(`w${i}`, seeds));
  const registry = new WorkerRegistry(director.cluster);
  await network.advance(1_000);
  assert.equal(registry.workerCount(), count);
  return { network, client: new ClusterClient(registry), registry, workers };
}

async function collect(stream: AsyncIterable<Uint8Array>): Promise<string[]> {
  const items: string[] = [];
  for await (const item of stream) items.push(String(item));
  return items;
}
