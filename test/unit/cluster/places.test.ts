import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ClusterClient, type ClusterClientOptions } from '../../../src/cluster/client/cluster-client.ts';
import { RpcError } from '../../../src/errors/rpc-error.ts';
import type { CallOptions } from '../../../src/rpc/channel.ts';
import type { Interceptor } from '../../../src/rpc/interceptors.ts';
import { rawMethod } from '../../../src/wire/method.ts';
import { WorkerRegistry } from '../../../src/workers/worker-registry.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';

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

async function started(options?: ClusterClientOptions) {
  const network = new TestCluster();
  const { cluster } = await network.node('g');
  const workers = [await startWorker(network, 'a'), await startWorker(network, 'b')];
  await network.advance(2_000);
  const registry = new CountingRegistry(cluster);
  const client = new ClusterClient(registry, options);
  const open = (plan: Plan, call?: CallOptions) => client.channel().stream(FEED, Buffer.from(JSON.stringify(plan)), call);
  return { network, client, workers, open, held: () => registry.held };
}

async function startWorker(network: TestCluster, nodeId: string): Promise<TestNode> {
  const node = await network.node(nodeId, { seeds: ['g:1000'], tags: { role: 'worker', 'capacity.W': String(CAPACITY) } });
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
  node.server.registerMethod({ kind: 'serverStreaming', method: FEED, handle: (request: Uint8Array) => follow(request, ['1', '2', '3']) });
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
