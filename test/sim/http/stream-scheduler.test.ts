import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setImmediate as microtasksDone } from 'node:timers/promises';
import { ScheduledEvents, StreamScheduler } from '../../../src/gateways/http/stream-scheduler.ts';

/** Streams on an event loop whose iterations end only when the test says so. */
function createLoop() {
  let tasks = [];
  let now = 0;
  const clock = { now: () => now, afterInput: (task) => tasks.push(task) };
  let scheduler = new StreamScheduler(clock);
  const loop = {
    /** Streams that are opened from now on belong to another gateway. */
    addGateway: () => (scheduler = new StreamScheduler(clock)),
    /** The writes of each iteration, as `{ stream, value }`. */
    iterations: [[]],
    /** The time that the process's other work takes in each iteration, and that a write takes. */
    otherWorkMs: 0,
    writeMs: 0,
    async step() {
      await microtasksDone();
      now += loop.otherWorkMs;
      const due = tasks;
      tasks = [];
      loop.iterations.push([]);
      for (const task of due) {
        task();
        await microtasksDone();
      }
    },
    async runUntilIdle() {
      do await loop.step();
      while (tasks.length > 0);
    },
    open(source, kind = undefined) {
      const stream = { writes: [], end: undefined, events: new ScheduledEvents(source, scheduler, kind) };
      const write = async () => {
        for (let result = await stream.events.next(); !result.done; result = await stream.events.next()) {
          now += loop.writeMs;
          stream.writes.push(result.value);
          loop.iterations.at(-1).push({ stream, value: result.value });
        }
        return 'done';
      };
      void write()
        .catch((error) => error.message)
        .then((end) => Object.assign(stream, { end }));
      return stream;
    },
    /** Uses up the present iteration, and fills the queue. */
    saturate: () => Array.from({ length: 200 }, () => loop.open(ready(numbers(300)))),
  };
  return loop;
}

const numbers = (count) => Array.from({ length: count }, (_, index) => `${index},`);
const textOf = (events) => events.map((event) => Buffer.from(event).toString()).join('');

/** Yields the events at once. A promise among them is awaited, and an error is thrown. */
async function* ready(events) {
  for (const event of events) {
    if (event instanceof Error) throw event;
    yield event;
  }
}

describe('the stream scheduler of a gateway', () => {
  it('lets each event of a light load be written at once and by itself', async () => {
    const loop = createLoop();
    const senders = [];
    const next = () => new Promise((resolve) => senders.push(resolve));
    const streams = Array.from({ length: 64 }, () => loop.open({ next }));
    for (let count = 1; count <= 10; count++) {
      for (const send of senders.splice(0)) send({ done: false, value: 'token' });
      await microtasksDone();
      assert.ok(streams.every(({ writes }) => writes.length === count));
      await loop.step();
    }
  });

  it('keeps iterations short, however many streams have events ready', async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.runUntilIdle();
    const [first, ...later] = loop.iterations.map((writes) => writes.length);
    assert.ok(first <= 200 + 128 && Math.max(...later) <= 2 * 128, `${first}, ${Math.max(...later)}`);
  });

  it('joins the ready events of a stream that is behind, completely and in order', async () => {
    const loop = createLoop();
    const streams = loop.saturate();
    await loop.runUntilIdle();
    for (const { writes, end } of streams) assert.deepEqual([textOf(writes), end], [textOf(numbers(300)), 'done']);
    assert.ok(streams.flatMap(({ writes }) => writes).length < 200 * 10);
  });

  it('serves the streams that are behind round-robin', async () => {
    const loop = createLoop();
    const streams = loop.saturate();
    await loop.runUntilIdle();
    const order = loop.iterations.slice(1).flatMap((writes) => writes.map(({ stream }) => stream));
    assert.equal(new Set(order.slice(0, streams.length)).size, streams.length);
  });

  it('reads fewer long events than short ones in an iteration, and neither holds nor copies them', async () => {
    const loop = createLoop();
    const long = Buffer.alloc(524_288);
    let readCount = 0;
    const next = async () => (readCount++ < 200 ? { done: false, value: long } : { done: true });
    const streams = Array.from({ length: 20 }, () => loop.open({ next }));
    await microtasksDone();
    assert.equal(loop.iterations[0].length, readCount);
    await loop.runUntilIdle();
    const laterCounts = loop.iterations.slice(1).map((writes) => writes.length);
    assert.ok(Math.max(...laterCounts) <= 8, `${laterCounts}`);
    assert.equal(streams.flatMap(({ writes }) => writes).filter((value) => value === long).length, 200);
  });

  it("holds no full read of a model's stream while that stream waits", async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.step();
    let readCount = 0;
    const next = async () => (++readCount <= 5 ? { done: false, value: 'x'.repeat(11_000) } : { done: true });
    const stream = loop.open({ next });
    await microtasksDone();
    assert.deepEqual([readCount, stream.writes.length], [2, 2]);
    await loop.runUntilIdle();
    assert.deepEqual([stream.writes.length, stream.end], [5, 'done']);
  });

  it("writes a new stream's first event at once, although other streams are behind", async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.step();
    const { writes } = loop.open(ready(numbers(3)));
    await microtasksDone();
    assert.deepEqual(writes, ['0,']);
  });

  it('does not hold a batch back for an event that has not arrived', async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.step();
    let send = (_event) => {};
    const stream = loop.open(ready(['a', 'b', Buffer.from('ü'), new Promise((resolve) => (send = resolve))]));
    await loop.runUntilIdle();
    assert.deepEqual(stream.writes.map(String), ['a', 'bü']);
    send('d');
    await microtasksDone();
    assert.deepEqual([textOf(stream.writes), stream.end], ['abüd', 'done']);
  });

  it('reports an error of the source after the events before it', async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.step();
    const stream = loop.open(ready(['a', 'b', 'c', new Error('broke off')]));
    await loop.runUntilIdle();
    assert.deepEqual([stream.writes, stream.end], [['a', 'bc'], 'broke off']);
  });

  it('ends the source of a stream that is cancelled while it waits', async () => {
    const loop = createLoop();
    loop.saturate();
    await loop.step();
    const stream = loop.open(ready(numbers(10)));
    await microtasksDone();
    await stream.events.return();
    await loop.runUntilIdle();
    assert.deepEqual([stream.writes, stream.end], [['0,', '1,'], 'done']);
  });
});

describe('the stream scheduler in a process with other work', () => {
  /** Opens streams that always have another event of 4 KB, so that joining events gains little. */
  function openEndless(loop, count) {
    const event = { done: false, value: 'x'.repeat(4_000) };
    for (let index = 0; index < count; index++) loop.open({ next: async () => event });
  }

  /** Runs 32 iterations, and returns the most writes that one of them had. */
  async function mostWrites(loop) {
    for (let count = 0; count < 32; count++) await loop.step();
    return Math.max(...loop.iterations.splice(0, Infinity, []).map((writes) => writes.length));
  }

  /** Returns a saturated loop without other work, and its most writes in an iteration. */
  async function saturated() {
    const loop = createLoop();
    openEndless(loop, 500);
    await mostWrites(loop);
    return { loop, usual: await mostWrites(loop) };
  }

  for (const length of [20, 4_000])
    it(`lets 1,000 subscribers keep up with an event of ${length} characters in every third iteration`, async () => {
      const loop = Object.assign(createLoop(), { otherWorkMs: 20 });
      const publishers = [];
      const events = Array.from({ length: 20 }, () => new Promise((resolve) => publishers.push(resolve)));
      const streams = Array.from({ length: 1_000 }, () => loop.open(ready(events)));
      for (const publish of publishers) {
        publish('x'.repeat(length));
        for (let count = 0; count < 3; count++) await loop.step();
      }
      const received = streams.map(({ writes }) => writes.reduce((sum, text) => sum + text.length / length, 0));
      assert.ok(Math.min(...received) >= 19, `${Math.min(...received)} of 20 events`);
    });

  it('writes more in slow iterations, up to a limit, and less again when the other work ends', async () => {
    const { loop, usual } = await saturated();
    loop.otherWorkMs = 1_000;
    const busy = await mostWrites(loop);
    assert.ok(busy > 8 * usual && busy < 16 * usual, `${busy}, ${usual}`);
    loop.otherWorkMs = 0;
    await mostWrites(loop);
    assert.equal(await mostWrites(loop), usual);
  });

  it('does not take its own writes for other work', async () => {
    const { loop, usual } = await saturated();
    loop.writeMs = 1;
    assert.equal(await mostWrites(loop), usual);
  });

  it('does not take the writes of a second gateway for other work', async () => {
    const { loop, usual } = await saturated();
    for (let count = 0; count < 3; count++) await loop.step();
    loop.addGateway();
    openEndless(loop, 500);
    await mostWrites(loop);
    loop.writeMs = 1;
    assert.equal(await mostWrites(loop), 2 * usual);
  });

  it('divides the largest budget among the gateways of a process', async () => {
    const { loop, usual } = await saturated();
    loop.addGateway();
    openEndless(loop, 500);
    await mostWrites(loop);
    loop.otherWorkMs = 1_000;
    const busy = await mostWrites(loop);
    assert.ok(busy > 8 * usual && busy < 16 * usual, `${busy}, ${usual}`);
  });

  it('lets a single fast stream use the whole budget', async () => {
    const loop = Object.assign(createLoop(), { otherWorkMs: 20 });
    const stream = loop.open(ready(numbers(20_000)));
    for (let count = 0; count < 32; count++) await loop.step();
    assert.deepEqual([textOf(stream.writes), stream.end], [textOf(numbers(20_000)), 'done']);
  });

  it('does not keep a large budget for a burst that comes after the other work has ended', async () => {
    const loop = Object.assign(createLoop(), { otherWorkMs: 20 });
    loop.saturate();
    await loop.runUntilIdle();
    const { writes } = loop.open(ready(numbers(1_000)));
    await microtasksDone();
    assert.equal(writes.length, 1 + 128);
  });

  it('does not take a few slow iterations for lasting work', async () => {
    const { loop, usual } = await saturated();
    loop.otherWorkMs = 100;
    for (let count = 0; count < 8; count++) await loop.step();
    loop.otherWorkMs = 0;
    assert.equal(await mostWrites(loop), usual);
  });

  it('does not let a file wait behind the streams of events', async () => {
    const { loop } = await saturated();
    const file = loop.open(ready(new Array(40).fill(Buffer.alloc(65_536))), 'file');
    for (let count = 0; count < 4; count++) await loop.step();
    assert.deepEqual([file.writes.length, file.end], [40, 'done']);
  });
});

describe('the length of an event', () => {
  it('costs more as text, which must be encoded, than as bytes', async () => {
    async function countWritesAtOnce(event) {
      const loop = createLoop();
      loop.open(ready(Array(200).fill(event)));
      await microtasksDone();
      return loop.iterations[0].length;
    }
    const text = 'x'.repeat(12_000);
    const [texts, bytes] = [await countWritesAtOnce(text), await countWritesAtOnce(Buffer.from(text))];
    assert.ok(bytes > 2 * texts, `An iteration wrote ${texts} events of text, and ${bytes} of bytes`);
  });
});
