import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { PassThrough, Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, intercept, RpcError, stream } from '../../../src/index.ts';
import { followCall } from '../../../src/observability/opentelemetry/follow-call.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { isCollected } from '../../support/collect-garbage.ts';

const rows = stream(z.string());
const Store = defineService('Store', {
  put: { input: rows, output: z.int() },
  putAs: { input: [z.string(), rows], output: z.int() },
  sum: { input: rows, output: stream(z.int()) },
});
const REFUSED = 'refused';

async function* generate(count) {
  for (let row = 0; row < count; row++) yield 'row';
}

/** An iterator whose `return()` does nothing, and which has items again when `left` is raised. */
function feedOf(left) {
  const feed = {
    left,
    next: () => (feed.left > 0 ? { value: `${feed.left--}`, done: false } : { done: true }),
    return: () => ({ done: true }),
    [Symbol.iterator]: () => feed,
  };
  return feed;
}

/** A queue that is its own iterator. A read waits for the next row, and only the latest read gets it. */
function createOutbox() {
  const results = [];
  let wake = null;
  function add(result) {
    if (wake) wake(result);
    if (!wake || result.done) results.push(result);
    wake = null;
  }
  const outbox = {
    send: (value) => add({ done: false, value }),
    close: () => add({ done: true }),
    next: async () => (results[0]?.done ? results[0] : (results.shift() ?? new Promise((resolve) => (wake = resolve)))),
    [Symbol.asyncIterator]: () => outbox,
  };
  return outbox;
}

const SOURCES = {
  'a generator': () => generate(5),
  'a web stream': () => ReadableStream.from(generate(5)),
  'a Node.js stream': () => Readable.from(generate(5)),
  "an array's iterator": () => Array(5).fill('row').values(),
  'an iterable that keeps its iterator': () => {
    const iterator = generate(5);
    return { [Symbol.asyncIterator]: () => iterator };
  },
};

const CALLS = {
  put: (client, source, options) => client.put(source, options),
  putAs: (client, source, options) => client.putAs('name', source, options),
  async sum(client, source, options) {
    for await (const count of client.sum(source, options)) return count;
  },
};

const counting = (next) => (call) => followCall(call, next, { run: (task) => task(), onEnd() {} });
const retrying = (next) => (call) => next(call).catch(() => next(call));
/** Reads the requests through a stream of its own, as tracing and progress bars do. */
const wrapping = (next) => (call) => {
  async function* wrap() {
    yield* call.request;
  }
  return next({ ...call, request: wrap() });
};

/** A handler reads all rows, and then fails while `worker.failures` is above 0. */
async function start(via, { outer = [], inner = [] } = {}) {
  const network = new TestNetwork();
  const worker = { failures: 0, readsRows: Number.POSITIVE_INFINITY };
  async function put(items) {
    let count = 0;
    for await (const _ of items) if (++count >= worker.readsRows && worker.failures > 0) break;
    if (worker.failures-- > 0) throw new RpcError('FAILED_PRECONDITION', 'The disk is full');
    return count;
  }
  async function* sum(items) {
    yield await put(items);
    await new Promise(() => {});
  }
  const services = [Store.implement({ put, putAs: (_, items) => put(items), sum })];
  await network.run(
    joinCluster({ runtime: network.host('worker'), listen: 'worker:4001', tags: { role: 'worker' }, services }),
  );
  const runtime = network.host('caller');
  const channel =
    via === 'a client'
      ? new Client('worker:4001', { runtime, interceptors: inner })
      : createPool({ seeds: ['worker:4001'], runtime, connection: { interceptors: inner } }).workers.channel();
  const client = Store.client(outer.length > 0 ? intercept(channel, outer) : channel);
  const codeOf = (error) =>
    /already used by a call.*pass each call a new stream/u.test(error.message) ? REFUSED : error.code;
  const send = (method, source, options) => network.run(CALLS[method](client, source, options).catch(codeOf));
  return { network, worker, client, send };
}

for (const via of ['a client', 'a pool'])
  describe(`a stream of requests that is sent again through ${via}`, () => {
    for (const [kind, open] of Object.entries(SOURCES))
      it(`is refused each time after a failed call: ${kind}`, async () => {
        const { worker, send } = await start(via);
        for (const method of Object.keys(CALLS)) {
          const source = open();
          worker.failures = 1;
          const outcomes = [await send(method, source), await send(method, source), await send(method, source)];
          assert.deepEqual(outcomes, ['FAILED_PRECONDITION', REFUSED, REFUSED], method);
        }
      });

    it('is refused after a call that was never sent, whatever kind of iterator that call has closed', async () => {
      const { send } = await start(via);
      for (const method of Object.keys(CALLS)) {
        const cursor = feedOf(5);
        cursor.return = () => Object.assign(cursor, { left: 0 }).next();
        assert.equal(await send(method, cursor, { timeoutMs: -1 }), 'INVALID_ARGUMENT');
        assert.equal(await send(method, cursor), REFUSED, method);
      }
    });

    for (const place of ['outer', 'inner']) {
      it(`is refused after a call that was aborted while it waited for a row: ${place} interceptor`, async () => {
        const { network, send } = await start(via, { [place]: [(next) => next] });
        for (const method of Object.keys(CALLS)) {
          const [source, leave] = [new ReadableStream(), new AbortController()];
          network.clock.schedule(1_000, () => leave.abort());
          assert.equal(await send(method, source, { signal: leave.signal }), 'CANCELLED');
          await network.advance(10);
          assert.equal(await send(method, source), REFUSED, method);
        }
      });

      it(`is refused although an ${place} interceptor wraps it`, async () => {
        const { worker, send } = await start(via, { [place]: [wrapping] });
        for (const method of Object.keys(CALLS)) {
          const source = generate(5);
          worker.failures = 1;
          assert.deepEqual([await send(method, source), await send(method, source)], ['FAILED_PRECONDITION', REFUSED]);
        }
      });

      for (const [what, interceptors] of [
        ['retries', [retrying]],
        ['retries, and the next one wraps it', [retrying, wrapping]],
      ])
        it(`is refused when an ${place} interceptor ${what}`, async () => {
          const { worker, send } = await start(via, { [place]: interceptors });
          for (const method of ['put', 'putAs'])
            for (const count of [5, 100_000]) {
              Object.assign(worker, { failures: 1, readsRows: 10 });
              assert.equal(await send(method, generate(count)), REFUSED, `${method}, ${count} rows`);
            }
        });

      for (const interceptors of [[], [wrapping]])
        it(`is refused after a successful call, with ${interceptors.length} ${place} interceptors`, async () => {
          const { send } = await start(via, { [place]: interceptors });
          for (const method of Object.keys(CALLS)) {
            const source = generate(5);
            const counts = [await send(method, source), await send(method, source), await send(method, source)];
            assert.deepEqual(counts, [5, REFUSED, REFUSED], method);
          }
        });
    }

    it('may be replaced with an empty stream by an interceptor that tries again with the missing rows', async () => {
      const sendRest = (next) => (call) => next(call).catch(() => next({ ...call, request: generate(0) }));
      const { worker, send } = await start(via, { outer: [sendRest, wrapping] });
      worker.failures = 1;
      assert.equal(await send('put', generate(5)), 0);
    });

    it('is refused after an intercepted call that was aborted and left before its first response', async () => {
      const { network, client, send } = await start(via, { outer: [(next) => next] });
      for (const isConnected of [false, true]) {
        if (isConnected) await send('put', []);
        const [source, leave] = [generate(5), new AbortController()];
        const counts = client.sum(source, { signal: leave.signal });
        leave.abort();
        await network.run(counts.return());
        assert.equal(await send('sum', source), REFUSED);
      }
    });

    it('is refused after an intercepted call that has closed it unread, and was left twice', async () => {
      const { network, client, send } = await start(via, { outer: [(next) => next] });
      const source = generate(5);
      const counts = client.sum(source);
      await network.run(counts.return().then(() => counts.return()));
      assert.equal(await send('sum', source), REFUSED);
    });

    it('is refused if a failed call has left items in it, which would pass for the whole stream', async () => {
      const { worker, send } = await start(via);
      for (const method of Object.keys(CALLS)) {
        const source = Array(100_000).fill('row').values();
        Object.assign(worker, { failures: 1, readsRows: 10 });
        assert.deepEqual([await send(method, source), await send(method, source)], ['FAILED_PRECONDITION', REFUSED]);
      }
    });

    it('goes to the first of two calls at once', async () => {
      const { network, client } = await start(via);
      for (const [kind, open] of Object.entries(SOURCES)) {
        const source = open();
        const calls = [1, 2].map(() => client.put(source).catch(({ code }) => code));
        assert.deepEqual(await network.run(Promise.all(calls)), [5, 'INVALID_ARGUMENT'], kind);
      }
    });

    it('loses none of the lines that readline emits while its call waits', async () => {
      const { send } = await start(via);
      const input = new PassThrough();
      const count = send('put', createInterface({ input }));
      input.end('a\nb\nc\n');
      assert.equal(await count, 3);
    });

    it('is refused although tracing counts its rows', async () => {
      const { worker, send } = await start(via, { outer: [counting] });
      for (const [kind, open] of Object.entries(SOURCES)) {
        const source = open();
        worker.failures = 1;
        assert.deepEqual(
          [await send('put', source), await send('put', source)],
          ['FAILED_PRECONDITION', REFUSED],
          kind,
        );
      }
    });

    it('is refused if it is a cursor whose call failed while it was sending', async () => {
      const { worker, send } = await start(via);
      for (const method of Object.keys(CALLS)) {
        let rowsLeft = 5_000;
        const cursor = {
          next: async () => (rowsLeft-- > 0 ? { value: 'x'.repeat(1_000) } : { done: true }),
          [Symbol.asyncIterator]: () => cursor,
        };
        Object.assign(worker, { failures: 1, readsRows: 100 });
        assert.deepEqual([await send(method, cursor), await send(method, cursor)], ['FAILED_PRECONDITION', REFUSED]);
      }
    });

    it('goes on after a failed call if it is an outbox with new rows', async () => {
      const { worker, send } = await start(via);
      for (const method of Object.keys(CALLS)) {
        const outbox = createOutbox();
        const feed = feedOf(5);
        outbox.next = async () => feed.next();
        worker.failures = 1;
        assert.equal(await send(method, outbox), 'FAILED_PRECONDITION');
        feed.left = 3;
        assert.deepEqual([await send(method, outbox), await send(method, outbox)], [3, REFUSED], method);
      }
    });

    for (const [what, interceptors] of [
      ['without interceptors', {}],
      ['with tracing', { outer: [counting] }],
      ['with tracing of each attempt', { inner: [counting] }],
    ])
      it(`may end without a row if it is an outbox that was idle when a call failed, ${what}`, async () => {
        const { network, worker, send } = await start(via, interceptors);
        for (const method of Object.keys(CALLS)) {
          const outbox = createOutbox();
          Object.assign(worker, { failures: 1, readsRows: 2 });
          ['first', 'second'].forEach(outbox.send);
          assert.equal(await send(method, outbox), 'FAILED_PRECONDITION');
          network.clock.schedule(1_000, outbox.close);
          assert.equal(await send(method, outbox), 0, method);
        }
      });

    it('is refused if it is an outbox that was idle once, and that a later failed call has read to its end', async () => {
      const { worker, send } = await start(via);
      const outbox = createOutbox();
      Object.assign(worker, { failures: 2, readsRows: 2 });
      ['first', 'second'].forEach(outbox.send);
      assert.equal(await send('put', outbox), 'FAILED_PRECONDITION');
      worker.readsRows = 5;
      const rest = feedOf(2);
      outbox.next = async () => rest.next();
      assert.deepEqual([await send('put', outbox), await send('put', outbox)], ['FAILED_PRECONDITION', REFUSED]);
    });

    it('is refused if it is a queue that wakes its reader soon after it was closed', async () => {
      const { network, worker, send } = await start(via);
      const queue = createOutbox();
      queue.return = () => void network.clock.schedule(1, queue.close);
      Object.assign(worker, { failures: 1, readsRows: 2 });
      ['first', 'second'].forEach(queue.send);
      assert.equal(await send('put', queue), 'FAILED_PRECONDITION');
      await network.advance(10);
      assert.equal(await send('put', queue), REFUSED);
    });

    it("is refused if it is an outbox that has given its last row to the failed call's read", async () => {
      const { network, worker, send } = await start(via);
      const [rows, readers] = [['first', 'second'], []];
      const outbox = {
        next: () => (rows.length > 0 ? { value: rows.shift() } : new Promise((resolve) => readers.push(resolve))),
        [Symbol.asyncIterator]: () => outbox,
      };
      Object.assign(worker, { failures: 1, readsRows: 2 });
      assert.equal(await send('put', outbox), 'FAILED_PRECONDITION');
      network.clock.schedule(1_000, () => {
        readers[0]({ value: 'third' });
        readers[1]({ done: true });
      });
      assert.equal(await send('put', outbox), REFUSED);
    });

    it('does not keep its last iterator in memory', async () => {
      const { network, send } = await start(via);
      const iterators = [];
      const document = {
        [Symbol.asyncIterator]() {
          const iterator = generate(5);
          iterators.push(new WeakRef(iterator));
          return iterator;
        },
      };
      assert.equal(await send('put', document), 5);
      await network.advance(60_000);
      assert.ok(await isCollected(iterators[0]));
      assert.equal(await send('put', document), 5);
    });

    it('may be empty after a failed call if it is a collection, which starts again', async () => {
      const { worker, send } = await start(via);
      const pending = ['row'];
      const collection = { [Symbol.iterator]: () => pending.values() };
      worker.failures = 1;
      assert.equal(await send('put', collection), 'FAILED_PRECONDITION');
      pending.length = 0;
      assert.equal(await send('put', collection), 0);
    });
  });
