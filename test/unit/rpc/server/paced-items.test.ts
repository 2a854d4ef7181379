import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { setImmediate as promisesSettled } from 'node:timers/promises';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ItemPace } from '../../../../src/rpc/server/item-pace.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';
import type { FakeLane } from '../../../support/fake-wire.ts';

const feed = rawMethod('T.feed', 'serverStreaming');
const EMPTY = Buffer.alloc(0);

for (const metrics of [false, true]) {
  describe(`the items of streams, ${metrics ? 'with' : 'without'} metrics`, () => {
    it('share one write when each comes from a task of its own in one event-loop iteration', async () => {
      const { rpc, writes, release, received } = await waitingStreams(20, metrics);
      for (const go of release) {
        go();
        await promisesSettled();
        rpc.wire.endTick();
      }
      assert.equal(writes().length, 0);
      await rpc.until(received);
      assert.equal(writes().length, 1);
    });

    it('do not wait for the end of an iteration that takes long', async () => {
      const { rpc, writes, release } = await waitingStreams(3, metrics);
      const startedAt = rpc.wire.clock.now();
      const counts = [];
      for (const [index, go] of release.entries()) {
        mock.method(rpc.wire.clock, 'now', () => startedAt + 0.6 * index);
        go();
        await promisesSettled();
        rpc.wire.endTick();
        counts.push(writes().length);
      }
      assert.deepEqual(counts, [0, 0, 1]);
    });

    it('leave before their handler computes the next one', async () => {
      const wasSent: boolean[] = [];
      const { rpc, client, writes } = await started(metrics, async function* () {
        for (const token of ['first', 'second', 'third']) {
          yield Buffer.from(token);
          wasSent.push(Buffer.concat(writes()).includes(token));
          const now = rpc.wire.clock.now() + 30;
          mock.method(rpc.wire.clock, 'now', () => now);
        }
      });
      assert.equal(await rpc.until(count(client.stream(feed, EMPTY))), 3);
      assert.deepEqual(wasSent, [true, true, true]);
    });

    it('share one write with their end, after a stream that took no time', async () => {
      const { rpc, client, writes } = await started(metrics, async function* () {
        yield Buffer.from('x');
      });
      const counts = [];
      for (let index = 0; index < 4; index++) {
        const before = writes().length;
        assert.equal(await rpc.until(count(client.stream(feed, EMPTY))), 1);
        counts.push(writes().length - before);
      }
      assert.deepEqual(counts, [2, 1, 1, 1]);
    });

    it('wait only once behind a handler that blocks, and never in a method whose streams are paced', async () => {
      const wasSent: boolean[] = [];
      let blockMs = 0;
      const { rpc, client, writes } = await started(metrics, async function* () {
        const token = `token ${wasSent.length}`;
        yield Buffer.from(token);
        wasSent.push(Buffer.concat(writes()).includes(token));
        const now = rpc.wire.clock.now() + blockMs;
        mock.method(rpc.wire.clock, 'now', () => now);
      });
      for (blockMs of [0, 30, 30, 30, 30]) await rpc.until(count(client.stream(feed, EMPTY)));
      assert.deepEqual(wasSent, [true, false, true, true, true]);
    });

    it('leave together when they follow each other at once', async () => {
      const { rpc, client, writes } = await started(metrics, async function* () {
        for (let index = 0; index < 100; index++) yield Buffer.from('x');
      });
      assert.equal(await rpc.until(count(client.stream(feed, EMPTY))), 100);
      assert.ok(writes().length <= 3, `${writes().length} writes`);
    });
  });
}

describe('the pace of items', () => {
  const clock = { ms: 0, now: () => clock.ms };
  const after = (pace: ItemPace, ms: number) => {
    clock.ms += ms;
    return pace.recordItem();
  };

  it('is slow for the first item, and for those that took a millisecond', () => {
    const pace = new ItemPace(clock, {});
    assert.deepEqual(
      [0, 0, 0.75, 1, 0, 20].map((ms) => after(pace, ms)),
      [true, false, false, true, false, true],
    );
  });

  it('leaves out the time for which the handler was held back', () => {
    const pace = new ItemPace(clock, {});
    pace.recordItem();
    clock.ms += 50;
    pace.restart();
    assert.equal(after(pace, 0), false);
  });

  it('is slow again within 32 items after a burst of any length', () => {
    for (let length = 20; length < 100; length++) {
      const pace = new ItemPace(clock, {});
      for (let index = 0; index < length; index++) pace.recordItem();
      const verdicts = Array.from({ length: 37 }, () => after(pace, 20));
      assert.deepEqual(verdicts.slice(32), [true, true, true, true, true]);
    }
  });

  it('is slow at once when the handler has waited after a burst', () => {
    const pace = new ItemPace(clock, {});
    for (let index = 0; index < 40; index++) pace.recordItem();
    clock.ms += 20;
    assert.deepEqual([pace.recordItem(true), after(pace, 20)], [true, true]);
  });

  it('judges the first item by its own time only while the streams of its method are bursts or take no time', () => {
    const method = {};
    const firstOfStream = (length: number, ms = 0) => {
      const pace = new ItemPace(clock, method);
      const isSlow = after(pace, ms);
      for (let index = 1; index < length; index++) pace.recordItem();
      pace.recordEnd();
      return isSlow;
    };
    const verdicts = [
      firstOfStream(100),
      firstOfStream(100),
      firstOfStream(100, 5),
      firstOfStream(3),
      firstOfStream(3, 5),
    ];
    assert.deepEqual([...verdicts, firstOfStream(3), firstOfStream(3)], [true, false, true, false, true, true, false]);
  });

  const isNextFirstItemSlow = (run: (pace: ItemPace) => void) => {
    const method = {};
    const quick = new ItemPace(clock, method);
    quick.recordItem();
    quick.recordEnd();
    const pace = new ItemPace(clock, method);
    assert.equal(pace.recordItem(), false, 'the method is expected to burst');
    clock.ms += 20;
    run(pace);
    return new ItemPace(clock, method).recordItem();
  };

  for (const [what, run] of [
    ['has a slow item, and goes on', (pace) => pace.recordItem()],
    [
      'blocks after its header, and ends in a burst',
      (pace) => {
        for (let row = 0; row < 100; row++) pace.recordItem();
        pace.recordEnd();
      },
    ],
    ['ends late', (pace) => pace.recordEnd()],
    ['fails, is left or waits for ever', () => undefined],
  ] as [string, (pace: ItemPace) => void][])
    it(`lets only one first item wait if a stream of a quick method ${what}`, () => {
      assert.equal(isNextFirstItemSlow(run), true);
    });

  it('learns nothing from an empty stream', () => {
    const method = {};
    new ItemPace(clock, method).recordEnd();
    assert.equal(new ItemPace(clock, method).recordItem(), true);
  });
});

/** `writes` gives what the server has written since the connection was opened. */
async function started(metrics: boolean, handle: () => AsyncIterable<Buffer>) {
  const rpc = new FakeRpc();
  const server = rpc.server({ metrics });
  server.registerRaw('T.echo', (bytes) => bytes);
  server.registerMethod({ kind: 'serverStreaming', method: feed, handle });
  await server.listen('server:1');
  const client = rpc.client();
  await rpc.until(client.callRaw('T.echo', EMPTY));
  const spy = mock.method(rpc.connections[0]?.other.lanes[0] as FakeLane, 'write');
  return { rpc, client, writes: () => spy.mock.calls.map((call) => call.arguments[0] as Uint8Array) };
}

/** Streams whose handlers each yield one token when they are released. */
async function waitingStreams(streams: number, metrics: boolean) {
  const release: (() => void)[] = [];
  const { rpc, client, writes } = await started(metrics, async function* () {
    await new Promise<void>((resolve) => release.push(resolve));
    yield Buffer.from('token');
    await new Promise(() => undefined);
  });
  const received = Promise.all(Array.from({ length: streams }, () => client.stream(feed, EMPTY).next()));
  await rpc.settle();
  assert.equal(release.length, streams);
  return { rpc, writes, release, received };
}

async function count(items: AsyncIterable<unknown>) {
  let total = 0;
  for await (const _ of items) total++;
  return total;
}
