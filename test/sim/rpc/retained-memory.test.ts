import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import type { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { readBytes, writeBytes } from '../../../src/codecs/binary/scalars.ts';
import { type AnyMethod, rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, type ClientOptions, type Interceptor, Server, type ServerOptions } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { isCollected } from '../../support/collect-garbage.ts';

describe('the memory of a client without a certificate', () => {
  it('does not keep a message that was read while its stream waits for the next', async () => {
    const { send, serve, network } = await start();
    const method = rawMethod('T.upload', 'clientStreaming');
    const gate = new Deferred<void>();
    let memory: WeakRef<object> | undefined;
    serve(method, async (requests: AsyncIterator<Uint8Array>) => {
      await gate.promise;
      memory = await requests.next().then(({ value }) => new WeakRef(value.buffer));
      while (!(await requests.next()).done);
    });
    send(1, method, async function* () {
      yield Buffer.alloc(100_000);
      await new Promise<void>((resolve) => network.clock.schedule(150, resolve));
      yield EMPTY;
      await NEVER;
    });
    await network.advance(100);
    gate.resolve();
    await network.advance(100);
    assert.ok(memory && (await isCollected(memory)), 'the message is kept');
  });

  for (const [what, decode, bytes] of [
    ['long byte arrays', readBytes, 1_024],
    ['short byte arrays', readBytes, 65],
    ['short raw requests', (reader: ByteReader) => reader.readRest(), 65],
  ] as const) {
    it(`does not include a larger buffer for each of many ${what}`, async () => {
      const { send, serve, network } = await start();
      const method = {
        ...rawMethod('T.keep'),
        request: { encode: (value, writer) => writeBytes(writer, value), decode },
      } as AnyMethod;
      const kept: Uint8Array[] = [];
      serve(method, (request: Uint8Array) => new Promise(() => kept.push(request)));
      const request = Buffer.alloc(bytes, 7);
      send(600, method, () => request);
      await network.advance(1_300);
      const last = kept[599] as Uint8Array;
      assert.deepEqual(Buffer.from(last.subarray(-bytes)), request);
      assert.ok(last.buffer.byteLength <= bytes + 2, `${last.buffer.byteLength} bytes are kept`);
    });
  }

  it('does not include a larger buffer for each request that waits', async () => {
    const { send, serve, network } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.download');
    let keptBytes = 0;
    serve(method, (request: Uint8Array) => {
      keptBytes = request.buffer.byteLength;
      return Buffer.alloc(1_000_000);
    });
    send(20, method, () => Buffer.alloc(100));
    await network.advance(1_000);
    assert.equal(keptBytes, 100);
  });

  for (const interceptors of [[], [(next) => next]] satisfies Interceptor[][]) {
    it(`does not keep an item next to its bytes while it waits, behind ${interceptors.length} interceptors`, async () => {
      const { serve, network, client } = await start({ interceptors });
      const method = rawMethod('T.feed', 'serverStreaming');
      let latest: WeakRef<object> | undefined;
      const next = (): IteratorResult<Uint8Array> => {
        const value = Buffer.alloc(1_000_000);
        latest = new WeakRef(value);
        return { value };
      };
      serve(method, () => ({ [Symbol.iterator]: () => ({ next }) }));
      client.stream(method, EMPTY);
      await network.advance(100);
      assert.ok(latest && (await isCollected(latest)), 'the item is kept');
    });
  }

  it('lets large requests with large answers wait at the client, and refuses none', async () => {
    const { send, serve, network, client } = await start();
    const method = rawMethod('T.convert');
    const large = Buffer.alloc(1_000_000);
    serve(method, () => new Promise((resolve) => network.clock.schedule(200, () => resolve(large))));
    await network.run(client.unary(method, EMPTY));
    const failures = send(150, method, () => large.subarray(0, 600_000));
    await network.advance(3_000);
    assert.deepEqual([client.inFlight, ...failures], [0]);
  });

  it('holds up no upload for waiting requests that needed no credit', async () => {
    const { send, serve, network, client } = await start();
    const [download, upload] = [rawMethod('T.download'), rawMethod('T.upload', 'clientStreaming')];
    const large = Buffer.alloc(1_000_000);
    serve(download, (request: Uint8Array) => (request.length === 0 ? large : NEVER));
    serve(upload, async (parts: AsyncIterable<unknown>) => {
      for await (const _ of parts);
      return EMPTY;
    });
    await network.run(client.unary(download, EMPTY));
    send(100, download, () => Buffer.alloc(5_000));
    await network.run(client.unary(upload, new Array(10).fill(large), { timeoutMs: 500 }));
  });

  it('takes further answers behind a single one that exceeds its share', async () => {
    const { serve, network } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const client = new Client('server:1', { runtime: network.host('reader'), maxMessageBytes: SHARE });
    const method = rawMethod('T.get');
    const ready = new Deferred<void>();
    let calls = 0;
    serve(method, () => ready.promise.then(() => Buffer.alloc(calls++ === 0 ? 10_000_000 : 100_000)));
    const answers = Promise.all([1, 2, 3].map(() => client.unary(method, EMPTY)));
    await network.advance(100);
    ready.resolve();
    assert.deepEqual(
      (await network.run(answers)).map(({ length }) => length),
      [10_000_000, 100_000, 100_000],
    );
  });
});

describe('messages that take long to decode', () => {
  it('stay in order when a handler asks for several at once', async () => {
    const { send, serve, network } = await start();
    const raw = rawMethod('T.upload', 'clientStreaming');
    const firstDecoded = new Deferred<void>();
    const decode = (reader: ByteReader): number => {
      reader.take(0, 20_000_000);
      firstDecoded.resolve();
      return reader.readUint8();
    };
    const method = { ...raw, request: { ...raw.request, decode } } as AnyMethod;
    const received: number[] = [];
    serve(method, async (requests: AsyncIterator<number>) => {
      const ahead = [requests.next(), requests.next()];
      await firstDecoded.promise;
      for (const item of [...ahead, requests.next()]) received.push((await item).value);
      return EMPTY;
    });
    send(1, method, () => [1, 2, 3].map((byte) => Buffer.of(byte)));
    await network.advance(100);
    assert.deepEqual(received, [1, 2, 3]);
  });
});

describe('a stream of tiny items with much credit', () => {
  it('is sent over several turns of the event loop', async () => {
    const { server, network } = await start();
    const method = rawMethod('T.count', 'serverStreaming');
    let [sent, inFirstTurn] = [0, 0];
    function* handle(): Generator<Uint8Array> {
      setImmediate(() => {
        inFirstTurn = sent;
      });
      while (sent++ < 20_000) yield EMPTY;
    }
    server.registerMethod({ kind: 'serverStreaming', method, handle } as never);
    const client = new Client('server:1', { runtime: network.host('reader'), tuning: { callCreditBytes: 4_194_304 } });
    let count = 0;
    const read = async (): Promise<void> => {
      for await (const _ of client.stream(method, EMPTY)) count++;
    };
    await network.run(read());
    assert.equal(count, 20_000);
    assert.ok(inFirstTurn > 0 && inFirstTurn < 6_000, `${inFirstTurn} items in the first turn`);
  });
});

describe('streams that have ended and are never read to their end', () => {
  it('leave the credit of their connection to other calls', async () => {
    const { serve, network, client } = await start();
    const method = rawMethod('T.rows', 'serverStreaming');
    serve(method, () => new Array(10).fill(Buffer.alloc(10_000)));
    const first = client.stream(method, EMPTY);
    await network.run(first.next());
    for (let stream = 0; stream < 60; stream++)
      await network.run(client.stream(method, EMPTY, { timeoutMs: 1_000 }).next());
    for (let item = 1; item < 10; item++) assert.equal((await network.run(first.next())).value.length, 10_000);
    assert.equal((await network.run(first.next())).done, true);
  });
});

describe('a call whose own request closes a connection that is not read', () => {
  it('fails like the others', async () => {
    const tuning = { livenessTimeoutMs: 3_600_000, idleTimeoutMs: 36_000_000, keepAliveMs: 6_000_000 };
    const { send, serve, network } = await start({ tuning }, { tuning });
    const method = rawMethod('T.take');
    serve(method, () => EMPTY);
    const request = Buffer.alloc(14_000);
    network.partition(['server'], ['client']);
    send(1_300, method, () => request);
    await network.advance(3_601_000);
    const failures = send(1, method, () => request);
    await network.advance(100);
    assert.deepEqual([...failures], ['UNAVAILABLE']);
  });
});

describe('a call that ends early', () => {
  for (const [how, code] of [
    ['deadline', 'DEADLINE_EXCEEDED'],
    ['signal', 'CANCELLED'],
    ['connection', 'CANCELLED'],
  ] as const) {
    it(`by its ${how} does not let an upload seem complete that was sent but not read`, async () => {
      const { serve, network, client } = await start();
      const method = rawMethod('T.upload', 'clientStreaming');
      const gate = new Deferred<void>();
      const outcome = new Deferred<unknown>();
      const read = async (requests: AsyncIterable<unknown>): Promise<string> => {
        for await (const _ of requests) await gate.promise;
        return 'complete';
      };
      serve(method, (requests) => read(requests).then(outcome.resolve, outcome.reject));
      const controller = new AbortController();
      const options = { signal: controller.signal, timeoutMs: how === 'deadline' ? 150 : 0 };
      client.unary(method, [EMPTY, EMPTY, EMPTY], options).catch(() => undefined);
      await network.advance(100);
      if (how === 'signal') controller.abort();
      if (how === 'connection') await network.run(client.close());
      await network.advance(100);
      gate.resolve();
      await assert.rejects(outcome.promise, { code });
    });
  }

  it('is neither decoded nor handled if it still waited in an interceptor', async () => {
    const gate = new Deferred<void>();
    const slow: Interceptor = (next) => (call) => gate.promise.then(() => next(call));
    const { send, serve, network, client } = await start({ interceptors: [slow] });
    const seen: string[] = [];
    for (const kind of ['unary', 'clientStreaming'] as const) {
      const method = { ...costing({ onDecoded: () => void seen.push('decoded') }, kind), name: `T.${kind}` };
      serve(method, () => seen.push(kind));
      send(1, method, () => (kind === 'unary' ? EMPTY : [EMPTY]));
    }
    await network.advance(100);
    await network.run(client.close());
    await network.advance(100);
    gate.resolve();
    await network.advance(100);
    assert.deepEqual(seen, []);
  });

  it('because of a malformed item stops its handler, also one that reads in the background', async () => {
    const { server, network, client } = await start();
    const method = costing({ bytes: 1e9 }, 'bidirectional');
    let isStopped = false;
    server.registerMethod({
      kind: 'bidirectional',
      method,
      async *handle(lines: AsyncIterableIterator<unknown>, { signal }) {
        lines.next().catch(() => undefined);
        try {
          await once(signal, 'abort');
          yield EMPTY;
        } finally {
          isStopped = true;
        }
      },
    });
    await assert.rejects(network.run(client.stream(method, [EMPTY]).next()), { code: 'INVALID_ARGUMENT' });
    assert.equal(isStopped, true);
  });
});

const EMPTY = Buffer.alloc(0);
const NEVER = new Promise<never>(() => undefined);
const SHARE = 67_108_864;

/** A method whose requests take so much to decode. */
function costing(
  { bytes = 0, ns = 0, onDecoded = (): void => undefined },
  kind: AnyMethod['kind'] = 'unary',
): AnyMethod {
  const method = rawMethod('T.costly', kind);
  const decode = (reader: ByteReader): void => {
    reader.take(bytes, ns);
    onDecoded();
  };
  return { ...method, request: { ...method.request, decode } };
}

async function start(options: Partial<ServerOptions> = {}, clientOptions: ClientOptions = {}) {
  const network = new TestNetwork({ latencyMs: 0 });
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), ...options });
  await network.run(server.listen('server:1'));
  const client = await network.run(Client.connect('server:1', { runtime: network.host('client'), ...clientOptions }));
  const serve = (method: AnyMethod, handle: (input: never) => unknown): void =>
    void server.registerMethod({ kind: method.kind, method, handle } as never);
  /** Makes calls without a deadline. Returns a set that collects the codes with which they fail. */
  const send = (count: number, method: AnyMethod, request: (index: number) => unknown): Set<string> => {
    const failures = new Set<string>();
    const call = (input: unknown): Promise<unknown> =>
      method.kind === 'serverStreaming'
        ? client.stream(method, input).next()
        : client.unary(method, input, { timeoutMs: 0 });
    for (let i = 0; i < count; i++) call(request(i)).catch(({ code }) => failures.add(code));
    return failures;
  };
  let encoded = 0;
  /** Lets the answers of `count` calls become ready together. Returns how many were encoded, and the codes with which calls failed. */
  const answerAtOnce = async (kind: 'unary' | 'serverStreaming', count: number, bytes: number): Promise<unknown[]> => {
    const plain = rawMethod('T.feed', kind);
    const encode: AnyMethod['response']['encode'] = (value, writer) => {
      encoded++;
      plain.response.encode(value as never, writer);
    };
    const method = { ...plain, response: { ...plain.response, encode } };
    const ready = new Deferred<Uint8Array>();
    serve(method, () => ready.promise.then((answer) => (kind === 'unary' ? answer : [answer])));
    const failures = send(count, method, () => EMPTY);
    await network.advance(1_000);
    encoded = 0;
    ready.resolve(Buffer.alloc(bytes));
    await network.advance(1_000);
    return [encoded, ...failures];
  };
  return { network, server, client, serve, send, answerAtOnce };
}
