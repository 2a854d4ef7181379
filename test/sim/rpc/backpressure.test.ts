import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { Deferred, waitFor } from '../../../src/base/util/wait.ts';
import { type AnyMethod, rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, HealthClient, type Interceptor, Server, type ServerOptions } from '../../../src/index.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../src/testing.ts';

const CALL = rawMethod('T.call');
const UPLOAD = rawMethod('T.upload', 'clientStreaming');
const DOWNLOAD = rawMethod('T.download', 'serverStreaming');
const EMPTY = new Uint8Array(0);
const MEGABYTE = new Uint8Array(1_000_000);
const NEVER = new Promise<never>(() => undefined);
const LIMIT = 4_000_000;

for (const clientAuth of ['none', 'require'] as const) {
  describe(`a server above maxBufferedBytes, with clientAuth ${clientAuth}`, () => {
    it('makes large requests wait for its handlers', async () => {
      const { serve, client, outcomes, sleep, peak } = await start({ clientAuth });
      serve(CALL, () => sleep(100).then(() => EMPTY));
      const request = new Uint8Array(2_000_000);
      assert.deepEqual(await outcomes(times(40, () => client.unary(CALL, request))), { ok: 40 });
      assert.ok(peak() > LIMIT && peak() < 2 * LIMIT, `${peak()} bytes`);
    });

    it('throws away none of the responses and items that are ready together', async () => {
      const { serve, client, outcomes, sleep } = await start({ clientAuth });
      const ready = sleep(1_000);
      serve(CALL, () => ready.then(() => MEGABYTE));
      serve(DOWNLOAD, () => ready.then(() => [MEGABYTE, MEGABYTE]));
      const calls = [
        ...times(20, () => client.unary(CALL, EMPTY)),
        ...times(10, () => expectItems(client.stream(DOWNLOAD, EMPTY), 2)),
      ];
      assert.deepEqual(await outcomes(calls), { ok: 30 });
    });
  });
}

describe('a server above maxBufferedBytes', () => {
  it('completes the oldest message when unfinished ones of many connections fill it', async () => {
    const { serve, connect, outcomes } = await start();
    serve(CALL, () => EMPTY);
    assert.deepEqual(await outcomes(times(10, () => connect().unary(CALL, MEGABYTE))), { ok: 10 });
  });

  it('continues uploads whose handlers keep their last message', async () => {
    const { serve, client, outcomes, sleep } = await start();
    serve(UPLOAD, async (chunks: AsyncIterable<unknown>) => {
      for await (const _ of chunks) await sleep(20);
      return EMPTY;
    });
    assert.deepEqual(
      await outcomes(
        times(9, () =>
          client.unary(
            UPLOAD,
            times(4, () => MEGABYTE.subarray(500_000)),
          ),
        ),
      ),
      { ok: 9 },
    );
  });

  for (const clients of [1, 10]) {
    it(`finishes uploads before it begins others, from ${clients} clients`, async () => {
      const { serve, connect, outcomes, sleep } = await start();
      serve(UPLOAD, async (chunks: AsyncIterable<unknown>) => {
        for await (const _ of chunks) await sleep(200);
        return EMPTY;
      });
      const file = [EMPTY, ...times(3, () => MEGABYTE.subarray(500_000))];
      const calls = times(clients, connect).flatMap((client) => times(20 / clients, () => client.unary(UPLOAD, file)));
      assert.deepEqual(await outcomes(calls), { ok: 20 });
    });

    it(`continues uploads that are read while others wait for a pool, from ${clients} clients`, async () => {
      const { serve, connect, outcomes } = await start();
      let last: Promise<unknown> = Promise.resolve();
      serve(UPLOAD, (chunks: AsyncIterable<unknown>) => {
        last = last.then(() => expectItems(chunks, 2));
        return last.then(() => EMPTY);
      });
      const calls = times(clients, connect).flatMap((client) =>
        times(20 / clients, () => client.unary(UPLOAD, [MEGABYTE, MEGABYTE])),
      );
      assert.deepEqual(await outcomes(calls), { ok: 20 });
    });
  }

  it('continues a download that is read while others of its connection pause', async () => {
    const { serve, client, network } = await start();
    serve(DOWNLOAD, () => times(4, () => MEGABYTE));
    for (const stream of times(8, () => client.stream(DOWNLOAD, EMPTY)))
      await network.run(expectItems(stream, 4), 10_000);
  });

  it('closes a client that never ends the oldest message, and then serves the others', async () => {
    const { serve, connect, outcomes, network } = await start({
      tuning: { livenessTimeoutMs: 60_000, idleTimeoutMs: 600_000, callCreditBytes: 65_536 },
    });
    serve(CALL, () => EMPTY);
    const stalled = new Client('server:1', { runtime: network.host('stalled') });
    await network.run(stalled.connect());
    void Promise.allSettled(times(16, () => stalled.unary(CALL, MEGABYTE, { timeoutMs: 0 })));
    await network.advance(15);
    network.partition(['stalled'], ['server']);
    const calls = times(3, () => connect().unary(CALL, MEGABYTE, { timeoutMs: 0 }));
    await network.advance(30_000);
    assert.deepEqual(await outcomes(calls), { ok: 3 });
  });

  for (const seed of [1, 2, 3]) {
    it(`completes any mix of calls, and then holds nothing (seed ${seed})`, async () => {
      const { serve, connect, outcomes, sleep, memory, network } = await start();
      const random = seededRandom(seed);
      const some = (): Uint8Array => MEGABYTE.subarray(0, Math.floor(random.next() ** 3 * 600_000));
      serve(CALL, () => sleep(random.next() * 200).then(some));
      serve(DOWNLOAD, () => times(3, some));
      serve(UPLOAD, async (chunks: AsyncIterable<unknown>) => {
        for await (const _ of chunks) await sleep(random.next() * 50);
        return some();
      });
      const clients = times(3, () => connect());
      const calls = clients.flatMap((client) => [
        ...times(30, () => client.unary(CALL, some())),
        ...times(10, () => expectItems(client.stream(DOWNLOAD, some()), 3)),
        ...times(2, () => client.unary(UPLOAD, times(3, some))),
      ]);
      assert.deepEqual(await outcomes(calls), { ok: calls.length });
      await network.advance(100);
      assert.deepEqual(
        [
          memory.bytes,
          memory.inputBytes,
          memory.keptBytes,
          memory.outputBytes,
          memory.beginning.size,
          memory.continuing.size,
        ],
        [0, 0, 0, 0, 0, 0],
      );
    });
  }

  it('fails streams that are not read for a minute, and then serves the calls that waited', async () => {
    const { serve, connect, outcomes, network } = await start();
    serve(DOWNLOAD, () => times(9, () => MEGABYTE));
    serve(CALL, () => EMPTY);
    const idle = connect();
    const unread = times(5, () => idle.stream(DOWNLOAD, EMPTY));
    await network.advance(1_000);
    const call = connect().unary(CALL, EMPTY, { timeoutMs: 0 });
    await network.advance(50_000);
    assert.match(network.logs.join(), /calls are waiting for memory: raise maxBufferedBytes/);
    assert.deepEqual(await outcomes([call]), { ok: 1 });
    await assert.rejects(network.run(expectItems(unread[0]!, 9)), /did not read the stream of T.download for 60000 ms/);
  });

  it('still responds to health checks', async () => {
    const { serve, client, connect, network } = await start();
    serve(CALL, () => NEVER);
    void Promise.allSettled(times(9, () => client.unary(CALL, MEGABYTE)));
    await network.advance(1_000);
    assert.equal(await network.run(new HealthClient(connect()).check()), 'SERVING');
  });
});

describe('a stream below maxBufferedBytes', () => {
  it('may stay unread for as long as its reader likes', async () => {
    const { serve, client, network } = await start();
    serve(DOWNLOAD, () => times(4, () => MEGABYTE));
    const stream = client.stream(DOWNLOAD, EMPTY);
    await network.advance(200_000);
    await network.run(expectItems(stream, 4));
  });
});

describe('the memory of a server stays bounded', () => {
  it('with small requests that become large when they are decoded behind a slow interceptor', async () => {
    const slow: Interceptor = (next) => (call) => sleep(100).then(() => next(call));
    const { serve, client, outcomes, sleep, peak } = await start({ interceptors: [slow] });
    const method = {
      ...CALL,
      request: { ...CALL.request, decode: (reader: ByteReader) => reader.take(3_000_000) },
    } as AnyMethod;
    serve(method, () => sleep(1_000).then(() => EMPTY));
    const { ok, ...refusals } = await outcomes(times(40, () => client.unary(CALL, EMPTY)));
    assert.equal(ok, 3);
    for (const message of Object.keys(refusals)) assert.match(message, /over twice its limit .*maxBufferedBytes/);
    assert.ok(peak() < 3 * LIMIT, `${peak()} bytes`);
  });

  const growing = { encode() {}, decode: (reader: ByteReader) => reader.take(200_000) };
  const stuck: Interceptor = () => () => NEVER;
  const cases = [
    ['small requests that become large', { method: { ...CALL, request: growing }, request: EMPTY, bytes: 200_000 }],
    ['requests of handlers that ignore their signal', { method: CALL, request: new Uint8Array(12_000), bytes: 12_000 }],
    ['metadata', { method: CALL, request: EMPTY, metadata: { note: 'x'.repeat(8_000) }, bytes: 16_000 }],
    ['calls that have nothing but their handlers', { method: CALL, request: EMPTY, bytes: 4_096 }],
    [
      'requests in an interceptor',
      { method: CALL, request: new Uint8Array(12_000), interceptors: [stuck], bytes: 12_000 },
    ],
  ] as const;
  for (const [what, { method, request, bytes, ...more }] of cases) {
    it(`with ${what}, also after their connections have closed`, async () => {
      let begun = 0;
      const count: Interceptor = (next) => (call) => {
        begun++;
        return next(call);
      };
      const { serve, connect, network } = await start({
        interceptors: [count, ...('interceptors' in more ? more.interceptors : [])],
      });
      serve(method as AnyMethod, () => NEVER);
      for (let round = 0; round < 15; round++) {
        const client = connect();
        void Promise.allSettled(
          times(100, () => client.unary(method as AnyMethod, request, 'metadata' in more ? more : {})),
        );
        await network.advance(100);
        await client.close();
        await network.advance(100);
      }
      assert.ok(begun * bytes > LIMIT / 2 && begun * bytes < LIMIT * 1.2, `${begun} have begun`);
    });
  }

  it('with streams that each send one large message and then nothing', async () => {
    const { serve, client, network, peak } = await start();
    serve(UPLOAD, async (chunks: AsyncIterable<unknown>) => {
      for await (const _ of chunks);
    });
    async function* once(): AsyncGenerator<Uint8Array> {
      yield MEGABYTE;
      await NEVER;
    }
    const failures: string[] = [];
    void Promise.all(times(30, () => client.unary(UPLOAD, once()).catch((error) => failures.push(error.message))));
    await network.advance(5_000);
    assert.ok(peak() < 2.5 * LIMIT, `${peak()} bytes`);
    assert.deepEqual(failures, []);
  });

  it('with more unread responses than its ceiling', async () => {
    const { serve, client, network, memory, sleep } = await start();
    const ready = sleep(1_000);
    serve(CALL, () => ready.then(() => MEGABYTE));
    const calls = Promise.allSettled(times(10, () => client.unary(CALL, EMPTY)));
    await network.advance(500);
    memory.outputBytes += 2 ** 30 - 3_500_000;
    const failures = (await network.run(calls)).flatMap((result) =>
      result.status === 'rejected' ? [result.reason] : [],
    );
    assert.ok(failures.length >= 6 && failures.length < 10, `${failures.length} failed`);
    assert.match(
      failures[0].message,
      /T.call ran, but its response was dropped: \d+ bytes of responses are unread \(maxBufferedBytes\)/,
    );
  });
});

describe('a client with more calls than maxCalls', () => {
  for (const idempotent of [false, true]) {
    it(`lets them wait, also before it has connected${idempotent ? ' and when they go early' : ''}`, async () => {
      const { serve, connect, outcomes, sleep } = await start({ maxCalls: 10 });
      const order: number[] = [];
      let [running, most] = [0, 0];
      serve(CALL, async ([index]: Uint8Array) => {
        order.push(index!);
        most = Math.max(most, ++running);
        await sleep(50);
        running--;
        return EMPTY;
      });
      const client = connect();
      assert.deepEqual(
        await outcomes(times(200, (index) => client.unary(CALL, Uint8Array.of(index), { idempotent }))),
        { ok: 200 },
      );
      assert.deepEqual([most, order], [10, times(200, (index) => index)]);
    });
  }

  it('fails one that waits at its deadline, at its signal, or when it closes', async () => {
    const { serve, client, network } = await start({ maxCalls: 1 });
    serve(CALL, () => NEVER);
    client.unary(CALL, EMPTY).catch(() => undefined);
    const late = {
      code: 'DEADLINE_EXCEEDED',
      notTaken: true,
      message: /1 calls are in flight to server:1, which is its limit \(maxCalls\)/,
    };
    await assert.rejects(network.run(client.unary(CALL, EMPTY, { timeoutMs: 100 })), late);
    const abort = new AbortController();
    const calls = [client.unary(CALL, EMPTY, { signal: abort.signal }), client.unary(CALL, EMPTY)];
    assert.equal(client.inFlight, 3);
    abort.abort();
    await assert.rejects(network.run(calls[0]!), { code: 'CANCELLED' });
    await client.close();
    await assert.rejects(network.run(calls[1]!), { code: 'CANCELLED', notTaken: true });
  });

  it('loses none to the handler of a stream that it has just left', async () => {
    const { serve, client, outcomes, sleep } = await start({ maxCalls: 2 });
    serve(DOWNLOAD, async function* () {
      for (;;) yield await sleep(30).then(() => EMPTY);
    });
    const first = async (): Promise<void> => {
      for await (const _ of client.stream(DOWNLOAD, EMPTY)) break;
    };
    assert.deepEqual(await outcomes(times(20, first)), { ok: 20 });
  });

  it('sends those that wait to the next server when this one closes', async () => {
    const { serve, client, server, listen, outcomes, network } = await start({ maxCalls: 1 });
    const done = new Deferred<Uint8Array>();
    serve(CALL, () => done.promise);
    const calls = times(3, () => client.unary(CALL, EMPTY));
    await network.advance(100);
    const closing = server.close();
    await network.advance(100);
    done.resolve(EMPTY);
    await network.run(closing);
    (await listen()).registerRaw(CALL.name, () => EMPTY);
    assert.deepEqual(await outcomes(calls), { ok: 3 });
  });
});

function times<T>(count: number, make: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => make(index));
}

async function expectItems(stream: AsyncIterable<unknown>, expected: number): Promise<void> {
  let count = 0;
  for await (const _ of stream) count++;
  assert.equal(count, expected);
}

/** A server with a small limit, below the least that its options allow, and credits to match. */
async function start(options: Partial<ServerOptions> = {}) {
  const network = new TestNetwork({ latencyMs: 2 });
  const identity = { cert: 'cert', key: 'key', ca: 'ca' };
  const tuning = { callCreditBytes: 65_536, connectionCreditBytes: 262_144 };
  const listen = async (): Promise<Server> => {
    const server = new Server({
      ...identity,
      clientAuth: 'none',
      health: true,
      tuning,
      ...options,
      runtime: network.host('server'),
    });
    await network.run(server.listen('server:1'));
    return server;
  };
  const server = await listen();
  const connect = (): Client => new Client('server:1', { ...identity, runtime: network.host('client') });
  const client = connect();
  await network.run(client.connect());
  const { memory } = server.admission;
  let peakBytes = 0;
  const add = memory.add.bind(memory);
  Object.assign(memory, {
    limitBytes: LIMIT,
    add(bytes: number): void {
      add(bytes);
      peakBytes = Math.max(peakBytes, memory.bytes);
    },
  });
  return {
    network,
    server,
    client,
    memory,
    listen,
    connect,
    peak: () => peakBytes,
    sleep: (ms: number) => waitFor(undefined, { clock: network.clock, ms }),
    serve: (method: AnyMethod, handle: (input: never) => unknown): void =>
      void server.registerMethod({ kind: method.kind, method, handle } as never),
    /** How many calls succeed, and how many fail with each message. */
    async outcomes(calls: Promise<unknown>[]): Promise<Record<string, number>> {
      const counts: Record<string, number> = {};
      for (const result of await network.run(Promise.allSettled(calls))) {
        const outcome = result.status === 'fulfilled' ? 'ok' : result.reason.message;
        counts[outcome] = (counts[outcome] ?? 0) + 1;
      }
      return counts;
    },
  };
}
