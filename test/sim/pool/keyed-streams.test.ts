import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { ClusterClient, createPool, joinCluster, WorkerRegistry } from '../../../src/cluster.ts';
import { defineService, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const Feed = defineService('Feed', {
  /** Yields the name of its worker `count` times, and then stays open. It is not idempotent. */
  watch: { input: z.object({ key: z.string(), count: z.number() }), output: stream(z.string()), ownerOf: 'key' },
});
const RESUME = { resume: (same) => same };

/** The gateway `g` and some workers. Streams are opened through the gateway, or through a pool that follows it. */
class FeedCluster {
  network = new TestNetwork({ seed: 1, latencyMs: 1 });
  nodes = new Map();
  /** The worker of each run of the handler. */
  runs = [];
  onRun = (_nodeId: string) => {};
  caller;

  static async start(callerKind: string, workers: Iterable<string>) {
    const feeds = new FeedCluster();
    const gateway = await feeds.join('g');
    for (const nodeId of workers) await feeds.startWorker(nodeId);
    await feeds.network.advance(2_000);
    feeds.caller = callerKind === 'pool' ? createPool({ seeds: ['g:1'], runtime: feeds.network.host('web') }) : gateway;
    return feeds;
  }

  get workers() {
    return this.caller.workers ?? this.caller;
  }

  async join(nodeId: string, options = {}) {
    const runtime = this.network.host(nodeId);
    const node = await this.network.run(
      joinCluster({ nodeId, listen: `${nodeId}:1`, seeds: ['g:1'], runtime, ...options }),
    );
    this.nodes.set(nodeId, node);
    return node;
  }

  startWorker(nodeId: string, options = {}) {
    const noteRun = () => {
      this.runs.push(nodeId);
      this.onRun(nodeId);
    };
    const service = Feed.implement({
      async *watch({ count }, { signal }) {
        noteRun();
        for (let sent = 0; sent < count; sent++) yield nodeId;
        await new Promise((resolve) => signal.addEventListener('abort', resolve));
      },
    });
    return this.join(nodeId, { tags: { role: 'worker' }, services: [service], ...options });
  }

  async keyOf(nodeId: string) {
    for (let index = 0; ; index++)
      if ((await this.network.run(this.workers.ownerOf('Feed', `${index}`))).nodeId === nodeId) return `${index}`;
  }

  /** Opens a stream for a key of this worker. The result's `error` is set when the stream fails. */
  async subscribe(nodeId: string, options = {}, count = 1) {
    const items = this.caller.client(Feed).watch({ key: await this.keyOf(nodeId), count }, options);
    const subscriber = { error: undefined };
    (async () => {
      for await (const _ of items);
    })().catch((error) => Object.assign(subscriber, { error }));
    await this.network.advance(1_000);
    return subscriber;
  }

  async untilFailed(nodeId: string) {
    while (this.nodes.get('g').cluster.node(nodeId).state !== 'failed') await this.network.advance(50);
  }
}

for (const callerKind of ['member', 'pool']) {
  describe(`a stream with @ownerOf, opened by a ${callerKind}`, () => {
    for (const [when, count] of [
      ['before', 0],
      ['after', 1],
    ] as const) {
      it(`follows its key when the owner is declared failed ${when} the first item`, async () => {
        const feeds = await FeedCluster.start(callerKind, 'ab');
        const subscriber = await feeds.subscribe('a', RESUME, count);
        feeds.network.crash('a');
        await feeds.untilFailed('a');
        await feeds.network.advance(1_000);
        assert.deepEqual([feeds.runs, subscriber.error], [['a', 'b'], undefined]);
      });

      it(`fails without resume, and runs only once, when the owner is declared failed ${when} the first item`, async () => {
        const feeds = await FeedCluster.start(callerKind, 'ab');
        const subscriber = await feeds.subscribe('a', {}, count);
        feeds.network.crash('a');
        await feeds.untilFailed('a');
        await feeds.network.advance(1_000);
        assert.deepEqual([subscriber.error?.code, subscriber.error?.notTaken], ['UNAVAILABLE', false]);
        assert.match(subscriber.error.message, /the owner of this call's key, has failed/);
        await feeds.network.advance(30_000);
        assert.deepEqual(feeds.runs, ['a']);
      });

      it(`ends after two workers when its handler freezes them ${when} the first item`, async () => {
        const feeds = await FeedCluster.start(callerKind, 'abcde');
        feeds.onRun = (nodeId) => feeds.network.clock.schedule(100, () => feeds.network.freeze(nodeId));
        const subscriber = await feeds.subscribe('a', RESUME, count);
        await feeds.network.advance(60_000);
        assert.equal(feeds.runs.length, 2);
        assert.match(subscriber.error.message, /2 workers broke down/);
      });
    }

    it('delivers the items that had arrived before it fails', async () => {
      const feeds = await FeedCluster.start(callerKind, 'ab');
      const items = feeds.caller.client(Feed).watch({ key: await feeds.keyOf('a'), count: 2 });
      await feeds.network.run(items.next());
      await feeds.network.advance(100);
      feeds.network.crash('a');
      await feeds.untilFailed('a');
      await feeds.network.advance(1_000);
      assert.equal((await feeds.network.run(items.next())).value, 'a');
      await assert.rejects(feeds.network.run(items.next()), /has failed/);
    });

    it('follows its key when two workers fail together', async () => {
      const feeds = await FeedCluster.start(callerKind, 'abcd');
      for (const nodeId of 'ab') await feeds.subscribe(nodeId, RESUME);
      for (const nodeId of 'ab') feeds.network.crash(nodeId);
      for (const nodeId of 'ab') await feeds.untilFailed(nodeId);
      await feeds.network.advance(3_000);
      assert.equal(feeds.runs.length, 4);
    });

    for (const listen of ['a:1', 'a2:1'])
      it(`follows its key to an owner that restarts under the same id at ${listen}`, async () => {
        const feeds = await FeedCluster.start(callerKind, 'ab');
        const subscriber = await feeds.subscribe('a', RESUME);
        feeds.network.crash('a');
        await feeds.startWorker('a', { listen, runtime: feeds.network.host(listen.split(':')[0]) });
        await feeds.network.advance(9_000);
        assert.deepEqual([feeds.runs.length > 1, feeds.runs.at(-1), subscriber.error], [true, 'a', undefined]);
      });

    it('counts a kill and a quick restart as one crash', async () => {
      const feeds = await FeedCluster.start(callerKind, 'a');
      const subscriber = await feeds.subscribe('a', RESUME);
      feeds.network.kill('a');
      await feeds.startWorker('a');
      await feeds.network.advance(30_000);
      assert.deepEqual([feeds.runs, subscriber.error], [['a', 'a'], undefined]);
    });

    it('stays at a failed owner until another worker joins', async () => {
      const feeds = await FeedCluster.start(callerKind, 'a');
      const subscriber = await feeds.subscribe('a', RESUME);
      feeds.network.crash('a');
      await feeds.untilFailed('a');
      await feeds.network.advance(2_000);
      await feeds.startWorker('b');
      await feeds.network.advance(3_000);
      assert.deepEqual([feeds.runs, subscriber.error], [['a', 'b'], undefined]);
    });

    it('survives a freeze of the only worker, even without resume', async () => {
      const feeds = await FeedCluster.start(callerKind, 'a');
      const subscriber = await feeds.subscribe('a');
      feeds.network.freeze('a');
      await feeds.untilFailed('a');
      await feeds.network.advance(2_000);
      feeds.network.thaw('a');
      await feeds.network.advance(30_000);
      assert.deepEqual([feeds.runs, subscriber.error], [['a'], undefined]);
    });

    it('survives the pause of its next owner, which begins before the first owner is back', async () => {
      const feeds = await FeedCluster.start(callerKind, 'abc');
      const subscriber = await feeds.subscribe('a', RESUME);
      feeds.network.freeze('a');
      await feeds.untilFailed('a');
      await feeds.network.advance(1_000);
      const second = feeds.runs.at(-1);
      feeds.network.freeze(second);
      await feeds.network.advance(1_000);
      feeds.network.thaw('a');
      await feeds.untilFailed(second);
      await feeds.network.advance(3_000);
      assert.deepEqual([subscriber.error, feeds.runs], [undefined, ['a', second, 'a']]);
    });

    it('follows its key when the owner fails after most nodes, which only made calls, have crashed', async () => {
      const feeds = await FeedCluster.start(callerKind, 'ab');
      const callers = ['c1', 'c2', 'c3', 'c4'];
      for (const nodeId of callers) await feeds.join(nodeId);
      const subscriber = await feeds.subscribe('a', RESUME);
      await feeds.network.advance(5_000);
      for (const nodeId of callers) feeds.network.crash(nodeId);
      await feeds.network.advance(30_000);
      feeds.network.crash('a');
      await feeds.untilFailed('a');
      await feeds.network.advance(2_000);
      assert.deepEqual([subscriber.error, feeds.runs], [undefined, ['a', 'b']]);
    });

    it('does not count the pauses of an owner that comes back as crashes', async () => {
      const feeds = await FeedCluster.start(callerKind, 'ab');
      const subscriber = await feeds.subscribe('a', RESUME);
      for (let pause = 0; pause < 3; pause++) {
        feeds.network.freeze('a');
        await feeds.untilFailed('a');
        await feeds.network.advance(2_000);
        feeds.network.thaw('a');
        await feeds.network.advance(20_000);
      }
      assert.deepEqual([feeds.runs.join(''), subscriber.error], ['abababa', undefined]);
    });

    for (const cutMs of [5_500, 7_000, 12_000])
      it(`survives when the gateway is cut off for ${cutMs} ms`, async () => {
        const feeds = await FeedCluster.start(callerKind, 'ab');
        const subscribers = [await feeds.subscribe('a'), await feeds.subscribe('b')];
        feeds.network.partition(['g'], ['a', 'b']);
        await feeds.network.advance(cutMs);
        feeds.network.heal();
        await feeds.network.advance(30_000);
        assert.deepEqual(subscribers, [{ error: undefined }, { error: undefined }]);
      });
  });
}

describe('a stream with @ownerOf whose caller hears late of a restart', () => {
  it('stays at the new process that it has already reached', async () => {
    const feeds = await FeedCluster.start('member', 'a');
    const { cluster } = feeds.nodes.get('g');
    const delayed = (listener) => (event) => feeds.network.clock.schedule(3_000, () => listener(event));
    const subscribe = (listener, options) => cluster.subscribe(delayed(listener), options);
    const workers = new ClusterClient(
      new WorkerRegistry({ nodes: () => cluster.nodes(), subscribe, poolHost: cluster.poolHost }),
    );
    feeds.caller = { workers, client: (service) => service.client(workers.channel()) };
    const subscriber = await feeds.subscribe('a', RESUME);
    feeds.network.kill('a');
    await feeds.startWorker('a');
    await feeds.network.advance(30_000);
    assert.deepEqual([feeds.runs, subscriber.error], [['a', 'a'], undefined]);
  });
});

describe('the streams with @ownerOf of a pool', () => {
  it('survive when the node that the pool follows is cut off from a large cluster', async () => {
    const workers = [...'abcdefhijklm'];
    const feeds = await FeedCluster.start('pool', workers);
    const subscribers = [];
    for (const nodeId of workers) subscribers.push(await feeds.subscribe(nodeId));
    const [followed] = [...feeds.nodes].find(([, { server }]) => server.serviceMeters.outside.callerCount > 0);
    // A worker that is cut off does lose its keys.
    if (followed !== 'g') subscribers.splice(workers.indexOf(followed), 1);
    feeds.network.partition(
      [followed],
      [...feeds.nodes.keys()].filter((nodeId) => nodeId !== followed),
    );
    await feeds.network.advance(60_000);
    assert.deepEqual(
      subscribers.filter(({ error }) => error),
      [],
    );
  });

  it('survive when the pool loses its view, or gets one that lacks their worker', async () => {
    const feeds = await FeedCluster.start('pool', 'ab');
    const subscriber = await feeds.subscribe('a');
    feeds.network.kill('g');
    feeds.network.partition(['g'], ['a', 'b']);
    await feeds.startWorker('g');
    await feeds.network.advance(30_000);
    assert.deepEqual([feeds.runs, subscriber.error], [['a'], undefined]);
  });
});
