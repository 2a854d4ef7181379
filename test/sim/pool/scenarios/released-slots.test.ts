import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient, type ClusterClientOptions } from '../../../../src/pool/client/cluster-client.ts';
import type { Strategy } from '../../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions } from '../../../../src/rpc/calls/channel.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import type { Metadata } from '../../../../src/rpc/wire/metadata.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { seed } from '../../../support/seed.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a stream that is not read again gives its place at the worker back', () => {
  const cases: readonly [string, Plan, CallOptions, readonly string[]][] = [
    ['at its deadline', { end: 'never' }, { timeoutMs: 50 }, ['DEADLINE_EXCEEDED']],
    ['when it is complete', { gapMs: 10 }, {}, ['2', '3', 'done']],
    ['when it came all at once', {}, {}, ['2', '3', 'done']],
    ['when it fails', { gapMs: 10, end: 'NOT_FOUND' }, {}, ['2', '3', 'NOT_FOUND']],
    ['when it failed right after its first item', { end: 'NOT_FOUND' }, {}, ['2', '3', 'NOT_FOUND']],
  ];
  for (const [name, plan, options, rest] of cases)
    it(`${name}, and can still be read`, async () => {
      const { network, open, held } = await started();
      const items = open(plan, options);
      await network.run(items.next());
      await network.advance(100);
      assert.equal(held(), 0);
      assert.deepEqual(await network.run(read(items)), rest);
      assert.equal(held(), 0);
    });

  it('when it is aborted, so that a waiting call goes on', async () => {
    const { network, open } = await started();
    const caller = new AbortController();
    const streams = Array.from({ length: 2 * CAPACITY }, () => open({ end: 'never' }, { signal: caller.signal }));
    for (const items of streams) await network.run(items.next());
    const waiting = read(open({}));
    await network.advance(50);
    caller.abort();
    assert.deepEqual(await network.run(waiting, 1_000), ['1', '2', '3', 'done']);
    for (const items of streams) assert.deepEqual(await network.run(read(items)), ['CANCELLED']);
  });

  it('when it is aborted, and its items come from an interceptor', async () => {
    const cached: Interceptor = () => async () =>
      (async function* () {
        yield* [Buffer.from('1'), Buffer.from('2')];
      })();
    const { network, open, held } = await started({ connection: { interceptors: [cached] } });
    const caller = new AbortController();
    await network.run(open({}, { signal: caller.signal }).next());
    caller.abort();
    await network.advance(1);
    assert.equal(held(), 0);
  });

  it('when its worker stops', async () => {
    const { network, open, held, workers } = await started();
    const items = open({ end: 'never' });
    await network.run(items.next());
    await network.run(Promise.all(workers.map(({ server }) => server.close({ graceMs: 0 }))));
    await network.advance(100);
    assert.equal(held(), 0);
    assert.equal((await network.run(read(items))).at(-1), 'UNAVAILABLE');
  });
});

describe('a hedged call whose attempts answer in the same turn', () => {
  for (const kind of ['unary', 'stream'] as const)
    it(`gives both places back, and keeps the first answer (${kind})`, async () => {
      let gate: Promise<void> | undefined;
      const together: Interceptor = (next) => async (call) => (await Promise.all([next(call), gate]))[0];
      const { network, client, open, ask, held } = await started({
        hedging: true,
        connection: { interceptors: [together] },
      });
      const call = (plan: Plan): Promise<unknown> =>
        kind === 'unary' ? ask(plan, IDEMPOTENT) : read(open(plan, IDEMPOTENT));
      for (let i = 0; i < 150; i++) await network.run(call({}));
      const { hedge } = client.stats().attempts;
      gate = network.after(100, undefined);
      assert.deepEqual(await network.run(call({ gapMs: 200 })), kind === 'unary' ? 'done' : ['1', '2', '3', 'done']);
      assert.equal(client.stats().attempts.hedge, hedge + 1);
      assert.equal(held(), 0);
    });
});

describe('the second attempt of a hedged call', () => {
  it('does not add its metadata to the answer of the first', async () => {
    let gate: Promise<void> | undefined;
    const together: Interceptor = (next) => async (call) => (await Promise.all([next(call), gate]))[0];
    const { network, client, workers } = await started({ hedging: true, connection: { interceptors: [together] } });
    for (const [index, { server }] of workers.entries())
      server.registerRaw('W.name', async (_, context) => {
        if (gate !== undefined) await network.after(50, undefined);
        context.setResponseMetadata({ name: String(index) });
        return Buffer.from(String(index));
      });
    for (let i = 0; i < 150; i++)
      await network.run(client.callWorker('W.name', Buffer.alloc(0), undefined, IDEMPOTENT));
    gate = network.after(200, undefined);
    const names: unknown[] = [];
    const options = { ...IDEMPOTENT, onResponseMetadata: ({ name }: Metadata) => void names.push(name) };
    const answer = await network.run(client.callWorker('W.name', Buffer.alloc(0), undefined, options));
    assert.ok(client.stats().attempts.hedge > 0, 'no call was hedged');
    assert.deepEqual(names, [String(answer)]);
  });

  it('is made in the async context of its caller', async () => {
    const user = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    const note: Interceptor = (next) => (call) => {
      seen.push(user.getStore());
      return next(call);
    };
    const { network, ask } = await started({ hedging: true, connection: { interceptors: [note] } });
    for (let i = 0; i < 150; i++) await network.run(ask({}, IDEMPOTENT));
    seen.length = 0;
    await network.run(user.run('alice', () => ask({ waitMs: 200 }, IDEMPOTENT)));
    assert.deepEqual(seen, ['alice', 'alice']);
  });
});

describe('a stream that is read in another async context', () => {
  for (const options of [{}, { resume: (request: unknown) => request }])
    it(`is opened in that of its caller (${'resume' in options ? 'with' : 'without'} resume)`, async () => {
      const user = new AsyncLocalStorage<string>();
      const seen: unknown[] = [];
      const note: Interceptor = (next) => (call) => {
        seen.push(user.getStore());
        return next(call);
      };
      const { network, open } = await started({ connection: { interceptors: [note] } });
      const items = user.run('alice', () => open({}, options as CallOptions));
      await network.run(user.run('bob', () => read(items)));
      assert.deepEqual(seen, ['alice']);
    });
});

describe('a call that waits for a worker', () => {
  it('runs the strategy in the async context of its caller', async () => {
    const user = new AsyncLocalStorage<string>();
    const seen = new Set<unknown>();
    const strategy: Strategy = {
      name: 'first',
      pick: (workers) => {
        seen.add(user.getStore());
        return workers[0] as never;
      },
    };
    const { network, ask } = await started({}, strategy);
    const first = user.run('alice', () => Array.from({ length: 2 * CAPACITY }, () => ask({ waitMs: 50 })));
    const waiting = user.run('bob', () => ask({}));
    seen.clear();
    await network.run(Promise.all([...first, waiting]));
    assert.deepEqual([...seen], ['bob']);
  });
});

describe('waiting calls with different filters', () => {
  it('share a queue if they match the same workers', async () => {
    const { network, client } = await started();
    const order: number[] = [];
    const call = (priority: number, waitMs: number): Promise<unknown> =>
      client.callWorker('W.ask', Buffer.from(JSON.stringify({ waitMs })), (tags) => tags.role === 'worker', {
        priority,
      });
    const first = [10, 500, 500, 500].map((waitMs) => call(0, waitMs));
    await network.run(
      Promise.all([...first, ...[1, 2, 3].map((priority) => call(priority, 10).then(() => order.push(priority)))]),
    );
    assert.deepEqual(order, [3, 2, 1]);
  });

  it('part when a worker matches only the one behind', async () => {
    const { network, client, workers } = await started();
    const call = (model: string): Promise<string> =>
      client.callWorker('W.ask', Buffer.from('{}'), { model }).then(String);
    const [ahead, behind] = [call('x'), call('y')];
    workers[0]?.cluster.setTag('model', 'y');
    assert.equal(await network.run(behind, 3_000), 'done');
    await assert.rejects(network.run(ahead), { code: 'UNAVAILABLE' });
  });
});

describe('the places at workers', () => {
  it('stay taken when tags change, and follow a new capacity', async () => {
    const { network, ask, held, workers } = await started();
    const calls = Array.from({ length: 10 }, () => ask({ waitMs: 5_000 }));
    workers[0]?.cluster.setTag('memory', '1');
    await network.advance(2_000);
    assert.equal(held(), 2 * CAPACITY);
    workers[0]?.cluster.setTag('capacity.W', String(CAPACITY + 1));
    await network.advance(2_000);
    assert.equal(held(), 2 * CAPACITY + 1);
    await network.run(Promise.all(calls));
  });

  it('are given back when no client for the worker can be made', async () => {
    const { network, ask, held } = await started({ connection: { connectTimeoutMs: -1 } });
    await assert.rejects(network.run(ask({})));
    assert.equal(held(), 0);
  });

  it(`are all free after calls that end in every way (seed ${seed})`, async () => {
    const random = seededRandom(seed);
    const pick = <T>(...values: readonly T[]): T => values[Math.floor(random.next() * values.length)] as T;
    // Outcomes come in bursts, as after a pause of the process.
    let burst: Promise<void> | undefined;
    const inBursts: Interceptor = (next) => (call) => next(call).finally(() => burst);
    const { network, client, open, ask, held, workers } = await started({
      hedging: true,
      connection: { interceptors: [inBursts] },
    });
    for (let i = 0; i < 150; i++) await network.run(Promise.all([ask({}), read(open({}))]));
    const play = async (): Promise<unknown> => {
      const caller = new AbortController();
      const end = pick<Plan['end']>(undefined, undefined, 'NOT_FOUND', 'UNAVAILABLE', 'never');
      const plan = { waitMs: pick(0, 0, 30), gapMs: pick(0, 10), end };
      const timeoutMs = end === 'never' ? 80 : pick(0, 0, 20);
      const options = { signal: caller.signal, timeoutMs, idempotent: pick(true, true, false) };
      network.clock.schedule(pick(0, 10, 30, 60_000, 60_000, 60_000), () => caller.abort());
      if (pick(true, false)) return ask(plan, options);
      const items = open(plan, options);
      const leave = (): Promise<unknown> =>
        Promise.all([items.next(), network.after(pick(0, 30), 0).then(() => items.return?.())]);
      return pick<() => Promise<unknown>>(
        () => read(items),
        () => items.next(),
        leave,
      )();
    };
    for (let round = 0; round < 100; round++) {
      burst = pick(true, false) ? network.after(60, undefined) : undefined;
      await network.run(Promise.allSettled(Array.from({ length: pick(1, 2, 6) }, play)));
      await network.advance(200);
      assert.deepEqual([held(), client.stats().waitingCalls], [0, 0], `round ${round}`);
    }
    await network.advance(60_000);
    burst = undefined;
    for (let i = 0; i < 2 * CAPACITY; i++) await network.run(open({ end: 'never' }).next(), 1_000);
    assert.deepEqual(
      workers.map(({ server }) => server.inFlight),
      [CAPACITY, CAPACITY],
    );
  });
});

/** What a worker does: it waits, sends three items if the call is a stream, and ends. */
interface Plan {
  readonly waitMs?: number;
  readonly gapMs?: number;
  readonly end?: 'NOT_FOUND' | 'UNAVAILABLE' | 'never' | undefined;
}

/** The remaining items, and how the stream ended. */
async function read(items: AsyncIterable<Uint8Array>): Promise<string[]> {
  const seen: string[] = [];
  try {
    for await (const item of items) seen.push(String(item));
    return [...seen, 'done'];
  } catch (error) {
    return [...seen, RpcError.from(error).code];
  }
}

async function started(options?: ClusterClientOptions, strategy?: Strategy) {
  const network = new TestCluster();
  const { cluster } = await network.node('g');
  const workers = [await startWorker(network, 'a'), await startWorker(network, 'b')];
  await network.advance(2_000);
  const registry = new CountingRegistry(cluster, strategy);
  const client = new ClusterClient(registry, options);
  const open = (plan: Plan, call?: CallOptions) =>
    client.channel().stream(FEED, Buffer.from(JSON.stringify(plan)), call);
  const ask = (plan: Plan, call?: CallOptions) =>
    client.callWorker('W.ask', Buffer.from(JSON.stringify(plan)), undefined, call).then(String);
  return { network, client, workers, open, ask, held: () => registry.held };
}

async function startWorker(network: TestCluster, nodeId: string): Promise<TestNode> {
  const node = await network.node(nodeId, {
    seeds: ['g:1000'],
    tags: { role: 'worker', 'capacity.W': String(CAPACITY) },
  });
  const follow = async function* (request: Uint8Array, items: readonly string[]): AsyncGenerator<Uint8Array> {
    const { waitMs, gapMs, end }: Plan = JSON.parse(String(request));
    if (waitMs) await network.after(waitMs, undefined);
    for (const item of items) {
      yield Buffer.from(item);
      if (gapMs) await network.after(gapMs, undefined);
    }
    if (end === 'never') await network.after(30_000, undefined);
    else if (end) throw new RpcError(end, 'As planned');
  };
  node.server.registerMethod({
    kind: 'serverStreaming',
    method: FEED,
    handle: (request: Uint8Array) => follow(request, ['1', '2', '3']),
  });
  node.server.registerRaw('W.ask', (request) =>
    follow(request, [])
      .next()
      .then(() => Buffer.from('done')),
  );
  return node;
}

/** Counts every release, also a second one of the same call. */
class CountingRegistry extends WorkerRegistry {
  held = 0;

  override acquire(nodeId: string): ReturnType<WorkerRegistry['acquire']> {
    const token = super.acquire(nodeId);
    this.held++;
    return {
      release: () => {
        this.held--;
        token.release();
      },
    };
  }
}

const FEED = rawMethod('W.feed', 'serverStreaming');
const CAPACITY = 2;
const IDEMPOTENT = { idempotent: true };
