import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { Client, type ClientOptions, defineService, type Interceptor, Server, type ServerOptions } from '../../../src/index.ts';
import type { CallContext } from '../../../src/rpc/service.ts';
import { TestNetwork } from '../../../src/testing.ts';
import type { ByteReader } from '../../../src/util/byte-reader.ts';
import { Deferred } from '../../../src/util/wait.ts';
import { type AnyMethod, rawMethod } from '../../../src/wire/method.ts';
import { readBytes, writeBytes } from '../../../src/wire/values/scalars.ts';
import { readText, writeText } from '../../../src/wire/values/text.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';

describe('the memory of a client without a certificate', () => {
  it('includes unary calls that run, with their small requests', async () => {
    const { send, serve, network, server } = await start({ tuning: { maxBufferedBytes: 64 * 1024 * 1024 } });
    const method = rawMethod('T.poll');
    serve(method, (request: Uint8Array) => (request.length === 0 ? EMPTY : new Promise(() => undefined)));
    send(1, method, () => EMPTY);
    await network.advance(100);
    const failures = send(3_000, method, () => new Uint8Array(600));
    await network.advance(5_000);
    assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED']);
    assert.ok(server.inFlight < 1_900, `${server.inFlight} calls`);
  });

  it('has less room for later messages while many tiny calls run', async () => {
    const { send, serve, network, server } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const [poll, upload] = [rawMethod('T.poll'), costing({ bytes: 100_000 }, 'clientStreaming')];
    serve(poll, (request: Uint8Array) => (request.length === 0 ? EMPTY : NEVER));
    serve(upload, (requests: AsyncIterator<unknown>) => requests.next().then(() => NEVER));
    send(1, poll, () => EMPTY);
    await network.advance(100);
    const failures = send(30, upload, async function* () {
      await new Promise<void>((resolve) => network.clock.schedule(3_000, resolve));
      yield EMPTY;
    });
    const pollFailures = send(1_800, poll, () => new Uint8Array(1));
    await network.advance(5_000);
    assert.deepEqual([[...failures], [...pollFailures]], [['RESOURCE_EXHAUSTED'], []]);
    assert.ok(server.inFlight > 1_805 && server.inFlight < 1_820, `${server.inFlight} calls`);
  });

  it('includes small requests that become large', async () => {
    const { send, serve, network } = await start();
    const method = costing({ bytes: 200_000 });
    let running = 0;
    serve(method, () => new Promise(() => running++));
    const failures = send(1_000, method, () => EMPTY);
    await network.advance(1_000);
    assert.ok(running > 200 && running * 200_000 < SHARE, `${running} run`);
    assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED']);
  });

  it('includes two bytes for each character of text that is not ASCII', async () => {
    const { send, serve, network } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const method = {
      ...rawMethod('T.keep'),
      request: { encode: (value, writer) => writeText(writer, value), decode: readText },
    } as AnyMethod;
    let running = 0;
    serve(method, () => new Promise(() => running++));
    send(500, method, () => `€${'x'.repeat(15_000)}`);
    await network.advance(20_000);
    assert.ok(running > 200 && running * 30_000 < SHARE / 8, `${running} run`);
  });

  for (const [count, bytes] of [
    [300, 400_000],
    [1_000, 100_000],
    [40, 4_000_000],
  ] as const) {
    it(`lets ${count} requests of ${bytes} bytes wait for each other, and refuses none`, async () => {
      const { send, serve, network } = await start();
      const method = rawMethod('T.work');
      const atWork: Deferred<Uint8Array>[] = [];
      serve(method, () => (atWork[atWork.push(new Deferred()) - 1] as Deferred<Uint8Array>).promise);
      const request = Buffer.alloc(bytes);
      const failures = send(count, method, () => request);
      for (let done = 0; done < count; ) {
        // Longer than a request may stand still.
        await network.advance(100_000);
        assert.deepEqual([...failures], []);
        assert.ok(atWork.length > 0 && atWork.length * bytes < SHARE / 2, `${atWork.length} run`);
        done += atWork.length;
        for (const work of atWork.splice(0)) work.resolve(EMPTY);
      }
    });
  }

  for (const isRead of [true, false]) {
    it(`includes the messages of its streams that handlers ${isRead ? 'work on' : 'have not read'}`, async () => {
      const { send, serve, network, server } = await start({ tuning: { maxBufferedBytes: SHARE } });
      const method = rawMethod('T.upload', 'clientStreaming');
      serve(method, async (requests: AsyncIterator<unknown>) => {
        if (isRead) await requests.next();
        await NEVER;
      });
      const failures = send(20, method, async function* (index) {
        await new Promise<void>((resolve) => network.clock.schedule(index * 10, resolve));
        yield Buffer.alloc(1_000_000);
      });
      await network.advance(1_000);
      // A handler's loop may keep two messages.
      const [least, most] = isRead ? [3, 4] : [5, 8];
      assert.ok(server.inFlight >= least && server.inFlight <= most, `${server.inFlight} run`);
      assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED']);
    });
  }

  it('is not filled by answers at once, because few of its first calls begin in one turn', async () => {
    const { send, serve, network } = await start();
    const method = rawMethod('T.download');
    let [begun, inFirstTurn] = [0, 0];
    serve(method, () => {
      begun++;
      network.clock.afterInput(() => {
        inFirstTurn ||= begun;
      });
      return NEVER;
    });
    send(200, method, () => EMPTY);
    await network.advance(300);
    assert.equal(begun, 200);
    assert.ok(inFirstTurn < 10, `${inFirstTurn} began at once`);
  });

  for (const [how, kind, bytes, expected] of [
    ['large', 'unary', 1_000_000, []],
    ['too large for it', 'unary', 4_200_000, ['RESOURCE_EXHAUSTED']],
    ['too large for its streams', 'serverStreaming', 4_200_000, ['RESOURCE_EXHAUSTED']],
  ] as const) {
    it(`is not filled by later answers that are ${how}, because few calls begin in one turn`, async () => {
      const { send, serve, network } = await start();
      const method = rawMethod('T.download', kind);
      let answer = EMPTY;
      let [inTurn, most] = [0, 0];
      serve(method, async () => {
        most = Math.max(most, ++inTurn);
        network.clock.afterInput(() => {
          inTurn = 0;
        });
        return kind === 'unary' ? answer : [answer];
      });
      // After these the server expects small answers.
      send(500, method, () => EMPTY);
      await network.advance(100);
      answer = Buffer.alloc(bytes);
      send(1, method, () => EMPTY);
      await network.advance(100);
      most = 0;
      const failures = send(15, method, () => EMPTY);
      await network.advance(100);
      assert.deepEqual([...failures], expected);
      assert.ok(most > 0 && most < 10, `${most} began at once`);
    });
  }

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
    garbageCollector()();
    assert.ok(memory && !memory.deref(), 'the message is kept');
  });

  it('includes the metadata of calls that have ended, until their handlers end', async () => {
    const { serve, network, client } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.slow');
    const done = new Deferred<Uint8Array>();
    serve(method, () => done.promise);
    const options = { metadata: { note: 'x'.repeat(8_000) }, timeoutMs: 10 };
    const call = (): Promise<unknown> =>
      client.unary(method, EMPTY, options).then(
        () => 'OK',
        ({ code }) => code,
      );
    for (let calls = 0; calls < 600; calls++) await network.run(call());
    await network.advance(100);
    assert.equal(await network.run(call()), 'RESOURCE_EXHAUSTED');
    done.resolve(EMPTY);
    await network.advance(100);
    assert.equal(await network.run(call()), 'OK');
  });

  it('includes 200 bytes for each binary value in metadata', async () => {
    const { serve, network, client, server } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.slow');
    serve(method, () => NEVER);
    const metadata = Object.fromEntries(Array.from({ length: 128 }, (_, index) => [`k${index}`, EMPTY]));
    void Promise.allSettled(Array.from({ length: 400 }, () => client.unary(method, EMPTY, { metadata })));
    await network.advance(2_100);
    assert.ok(server.inFlight > 100 && server.inFlight * 128 * 200 < SHARE / 8, `${server.inFlight} run`);
  });

  for (const [what, decode, bytes] of [
    ['long byte arrays', readBytes, 1_024],
    ['short byte arrays', readBytes, 65],
    ['short raw requests', (reader: ByteReader) => reader.readRest(), 65],
  ] as const) {
    it(`does not include a larger buffer for each of many ${what}`, async () => {
      const { send, serve, network } = await start();
      const method = { ...rawMethod('T.keep'), request: { encode: (value, writer) => writeBytes(writer, value), decode } } as AnyMethod;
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

  it('lets small requests pass a large one that waits for handlers', async () => {
    const { send, serve, network, client } = await start({ tuning: { maxBufferedBytes: SHARE } });
    const [work, download] = [rawMethod('T.work'), rawMethod('T.download')];
    const large = Buffer.alloc(1_000_000);
    serve(work, () => NEVER);
    serve(download, () => large);
    for (let i = 0; i < 4; i++) {
      send(1, work, () => large);
      await network.advance(100);
    }
    const failures = send(20, download, () => EMPTY);
    await network.advance(1_000);
    assert.deepEqual([client.inFlight, ...failures], [4]);
  });

  for (const kind of ['unary', 'serverStreaming'] as const) {
    it(`takes no ${kind} answers beyond its share when many become ready at once`, async () => {
      const { server, answerAtOnce } = await start({ tuning: { maxBufferedBytes: SHARE } });
      assert.deepEqual(await answerAtOnce(kind, 20, 1_000_000), [8, 'RESOURCE_EXHAUSTED']);
      assert.equal(server.connectionCount, 1);
    });

    it(`counts ${kind} answers that are too large for the client as unread, for one turn`, async () => {
      const { client, answerAtOnce } = await start({}, { maxMessageBytes: 1_024 });
      const [encoded, ...codes] = await answerAtOnce(kind, 400, 1_000_000);
      assert.ok(Number(encoded) < 64, `${encoded} were encoded`);
      assert.deepEqual(codes, ['RESOURCE_EXHAUSTED']);
      assert.equal(client.inFlight, 0);
      assert.deepEqual(await answerAtOnce(kind, 3, 100), [3]);
    });

    it(`still encodes a ${kind} answer after ten huge ones in the same turn`, async () => {
      const { answerAtOnce } = await start({}, { maxMessageBytes: 1_024 });
      assert.deepEqual(await answerAtOnce(kind, 11, 9_000_000), [11, 'RESOURCE_EXHAUSTED']);
    });
  }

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
      garbageCollector()();
      assert.ok(latest && !latest.deref(), 'the item is kept');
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

  it('is named in the log when its large requests wait for subscriptions that do not end', async () => {
    const { send, serve, network } = await start();
    const method = rawMethod('T.watch', 'serverStreaming');
    serve(method, () => NEVER);
    const warnings = (): number => network.logs.filter((line) => line.includes('large requests are waiting')).length;
    send(30, method, () => Buffer.alloc(1_000_000));
    await network.advance(9_000);
    assert.equal(warnings(), 0);
    await network.advance(30_000);
    assert.equal(warnings(), 1);
  });

  it('is not filled by the first large answers of a new server', async () => {
    const { send, serve, network, client } = await start();
    const method = rawMethod('T.download');
    const large = Buffer.alloc(1_000_000);
    serve(method, () => new Promise((resolve) => network.clock.schedule(200, () => resolve(large))));
    const failures = send(100, method, () => EMPTY);
    await network.advance(1_000);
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

  it('is protected by what others got, however long it has waited for other methods', async () => {
    const { send, serve, network, server } = await start();
    const [wait, download] = [rawMethod('T.wait'), rawMethod('T.download')];
    serve(wait, () => NEVER);
    serve(download, (request: Uint8Array) => (request.length === 0 ? NEVER : Buffer.alloc(1_000_000)));
    await network.run(new Client('server:1', { runtime: network.host('other') }).unary(download, Buffer.alloc(1)));
    send(2_000, wait, () => EMPTY);
    await network.advance(5_000);
    send(100, download, () => EMPTY);
    await network.advance(100);
    assert.ok(server.inFlight - 2_000 <= 10, `${server.inFlight - 2_000} run`);
  });

  it('is not judged by the answers that another client gets', async () => {
    const { send, serve, network, client, server } = await start();
    const method = rawMethod('T.get');
    serve(method, (request: Uint8Array) => (request.length === 0 ? NEVER : Buffer.alloc(request.length * 2_000)));
    await network.run(client.unary(method, Buffer.alloc(1)));
    const stranger = new Client('server:1', { runtime: network.host('stranger') });
    await network.run(stranger.unary(method, Buffer.alloc(2_000)));
    send(200, method, () => EMPTY);
    await network.advance(100);
    assert.equal(server.inFlight, 200);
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

  it('lets large answers that take time wait for each other once their size is known, and small ones pass', async () => {
    const { send, serve, network, client } = await start();
    const [download, ask] = [rawMethod('T.download'), rawMethod('T.ask')];
    const large = Buffer.alloc(1_000_000);
    let [running, most] = [0, 0];
    serve(ask, () => EMPTY);
    serve(download, async () => {
      most = Math.max(most, ++running);
      await new Promise<void>((resolve) => network.clock.schedule(200, resolve));
      running--;
      return large;
    });
    await network.run(Promise.all([client.unary(download, EMPTY), client.unary(ask, EMPTY)]));
    const failures = send(120, download, () => EMPTY);
    for (const bytes of [8, 5_000]) await network.run(client.unary(ask, Buffer.alloc(bytes), { timeoutMs: 100 }));
    assert.ok(most <= 10, `${most} ran at first`);
    await network.advance(1_500);
    assert.deepEqual([client.inFlight, ...failures], [0]);
    assert.ok(most > 20 && most <= 44, `${most} ran at once`);
  });
});

describe('the unfinished requests of one address', () => {
  for (const [how, tuning, isRefused] of [
    ['are refused above half of the memory, and no connection is closed', {}, true],
    ['may use more through a proxy, and promise no memory that they do not need', { maxConnectionsPerAddress: 10_000 }, false],
  ] as const) {
    it(how, async () => {
      const { serve, network, server, client } = await start({ tuning: { maxBufferedBytes: SHARE, ...tuning } });
      serve(rawMethod('T.take'), () => EMPTY);
      network.setConditions({ latencyMs: 10 });
      const request = Buffer.alloc(700_000);
      const failures = new Set<string>();
      const runtime = network.host('greedy');
      const calls = Array.from({ length: 70 }, () =>
        new Client('server:1', { runtime }).callRaw('T.take', request).catch(({ code }) => failures.add(code)),
      );
      await network.run(Promise.all([...calls, client.callRaw('T.take', Buffer.alloc(4_000_000))]));
      assert.deepEqual([...failures], isRefused ? ['RESOURCE_EXHAUSTED'] : []);
      assert.equal(server.connectionCount, 71);
    });
  }
});

describe('the calls of one address', () => {
  for (const [how, options, most] of [
    ['half of a server without a certificate', {}, 4],
    ['all of it with one', { ca: 'ca' }, 8],
    ['all of it through a proxy', { tuning: { maxConnectionsPerAddress: 10_000 } }, 8],
  ] as const) {
    it(`can fill ${how}`, async () => {
      const { serve, network, server } = await start({ maxCalls: 2, maxServerCalls: 8, ...options });
      serve(rawMethod('T.hold'), () => NEVER);
      const callFrom = (host: string): void =>
        void new Client('server:1', { runtime: network.host(host) }).callRaw('T.hold', EMPTY).catch(() => undefined);
      // The second time, the first calls have timed out.
      for (let round = 0; round < 2; round++) {
        for (let i = 0; i < 10; i++) callFrom('greedy');
        await network.advance(100);
        assert.equal(server.inFlight, most);
        callFrom('other');
        await network.advance(100);
        assert.equal(server.inFlight, Math.min(8, most + 1));
        await network.advance(31_000);
      }
    });
  }
});

describe('messages that take long to decode', () => {
  it('are accepted only from clients with a certificate', async () => {
    const method = costing({ ns: 100_000_000 });
    for (const [options, expected] of [
      [{}, ['INVALID_ARGUMENT']],
      [{ ca: 'ca' }, []],
    ] as const) {
      const { send, serve, network, client } = await start(options);
      serve(method, () => EMPTY);
      const failures = send(1, method, () => EMPTY);
      await network.advance(100);
      assert.deepEqual([client.inFlight, ...failures], [0, ...expected]);
    }
  });

  it('have a turn of the event loop each when their patterns take longer than estimated', async () => {
    const { send, serve, network } = await start();
    const raw = rawMethod('T.upload', 'clientStreaming');
    let order = '';
    const decode = (reader: ByteReader): void => {
      reader.overrunNs = 20_000_000;
      order += 'decoded ';
      network.clock.afterInput(() => {
        order += 'turn ';
      });
    };
    const method = { ...raw, request: { ...raw.request, decode } } as AnyMethod;
    serve(method, async (requests: AsyncIterable<unknown>) => {
      for await (const _ of requests);
      return EMPTY;
    });
    send(1, method, () => new Array(10).fill(EMPTY));
    await network.advance(100);
    assert.equal(order, 'decoded turn '.repeat(10));
  });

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

  for (const where of [
    'arrive together',
    'leave an interceptor together',
    'are read by a second interceptor',
    'have piled up in a stream',
  ] as const) {
    it(`have a turn of the event loop each when they ${where}`, async () => {
      const gate = new Deferred<void>();
      const waiting: Interceptor = (next) => (call) => gate.promise.then(() => next(call));
      const reading: Interceptor = (next) => (call) => next(where === 'are read by a second interceptor' ? { ...call } : call);
      const { send, serve, network } = await start({ interceptors: where === 'arrive together' ? [] : [waiting, reading] });
      const isStream = where === 'have piled up in a stream';
      let order = '';
      const onDecoded = (): void => {
        order += 'decoded ';
        network.clock.afterInput(() => {
          order += 'turn ';
        });
      };
      const method = costing({ ns: 20_000_000, onDecoded }, isStream ? 'clientStreaming' : 'unary');
      serve(method, async (requests: AsyncIterable<unknown>) => {
        if (isStream) for await (const _ of requests);
        return EMPTY;
      });
      send(isStream ? 1 : 10, method, () => (isStream ? new Array(10).fill(EMPTY) : EMPTY));
      await network.advance(100);
      gate.resolve();
      await network.advance(100);
      assert.equal(order, 'decoded turn '.repeat(10));
    });
  }

  for (const [what, ns, bytes, decodedCount] of [
    ['large and costly', 10_000_000, 40_000, 3],
    ['small and costly', 1_000_000, 500, 35],
    ['large and cheap', 10_000, 40_000, 100],
  ] as const) {
    it(`that an interceptor reads at the same moment are decoded as far as a turn allows, and later ones as they arrive: ${what}`, async () => {
      let gate = new Deferred<void>();
      const reading: Interceptor = (next) => (call) => gate.promise.then(() => next({ ...call }));
      const { send, serve, network } = await start({ interceptors: [reading] });
      let decoded = 0;
      const method = costing({ ns, onDecoded: () => void decoded++ }, 'serverStreaming');
      serve(method, () => []);
      const burst = async (): Promise<Set<string>> => {
        gate = new Deferred<void>();
        const failures = send(100, method, () => Buffer.alloc(bytes));
        await network.advance(100);
        gate.resolve();
        await network.advance(100);
        return failures;
      };
      const failures = await burst();
      assert.equal(decoded, decodedCount);
      assert.deepEqual([...failures], decodedCount < 100 ? ['RESOURCE_EXHAUSTED'] : []);
      assert.equal(network.logs.filter((line) => line.includes('after an await')).length, failures.size);
      assert.deepEqual([[...(await burst())], decoded], [[], decodedCount + 100]);
    });
  }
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
    for (let stream = 0; stream < 60; stream++) await network.run(client.stream(method, EMPTY, { timeoutMs: 1_000 }).next());
    for (let item = 1; item < 10; item++) assert.equal((await network.run(first.next())).value.length, 10_000);
    assert.equal((await network.run(first.next())).done, true);
  });
});

describe('a call whose own request closes a connection that is not read', () => {
  it('fails like the others', async () => {
    const tuning = { livenessTimeoutMs: 3_600_000, idleTimeoutMs: 3_600_000, keepAliveMs: 600_000 };
    const { send, serve, network } = await start({ tuning }, { tuning });
    const method = rawMethod('T.take');
    serve(method, () => EMPTY);
    const request = Buffer.alloc(14_000);
    network.partition(['server'], ['client']);
    send(1_300, method, () => request);
    await network.advance(61_000);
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
function costing({ bytes = 0, ns = 0, onDecoded = (): void => undefined }, kind: AnyMethod['kind'] = 'unary'): AnyMethod {
  const method = rawMethod('T.costly', kind);
  const decode = (reader: ByteReader): void => {
    reader.take(bytes, ns);
    onDecoded();
  };
  return { ...method, request: { ...method.request, decode } };
}

describe('the large requests of a client with a certificate', () => {
  const watch = costing({ bytes: 1_000_000 }, 'serverStreaming');
  const request = Buffer.alloc(20_000);
  const costly = { ...watch, request: { ...watch.request, encode: rawMethod('T.any').request.encode } } as AnyMethod;

  it('may take a quarter of the memory of a server, and then wait', async () => {
    const { send, serve, network, server } = await start({ ca: 'ca' });
    serve(costly, () => NEVER);
    const failures = send(200, costly, () => request);
    await network.advance(1_000);
    assert.deepEqual([...failures], []);
    assert.ok(server.inFlight > 120 && server.inFlight < 140, `${server.inFlight} run`);
  });

  it('are refused then if it is a gateway, and hold up none of its other calls', async () => {
    const { serve, network, client, server } = await start({ ca: 'ca' });
    const ask = defineService('Model', { ask: { input: z.object({ prompt: z.string(), junk: z.unknown() }) } }).methods.ask;
    serve(costly, () => NEVER);
    serve(ask, () => undefined);
    const failures = new Set<string>();
    for (let i = 0; i < 200; i++)
      client
        .stream(costly, request, { isRelaying: () => true })
        .next()
        .catch(({ code }) => failures.add(code));
    await network.advance(1_000);
    assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED']);
    assert.ok(server.inFlight > 120 && server.inFlight < 140, `${server.inFlight} run`);
    const gateway = new HttpGateway(client, { runtime: network.host('client') }).route('/ask', ask);
    const post = async (body: object): Promise<number> => {
      const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
      return (await network.run(gateway.fetch(new Request('http://gateway/ask', init)))).status;
    };
    assert.equal(await post({ prompt: 'a'.repeat(100_000), junk: 0 }), 204);
    assert.equal(await post({ prompt: 'a'.repeat(2_000), junk: new Array(3_000).fill({}) }), 429);
  });

  it('are refused if it is a gateway, also when they are tiny until they are decoded', async () => {
    const { serve, network, client, server } = await start({ ca: 'ca' });
    const watch = defineService('Board', { watch: { input: z.array(z.unknown()) } }).methods.watch;
    serve(watch, () => NEVER);
    const failures = new Set<string>();
    const rows = new Array(500).fill({ 1023: 1 });
    for (let i = 0; i < 40; i++) client.unary(watch, rows, { isRelaying: () => true }).catch(({ code }) => failures.add(code));
    await network.advance(1_000);
    assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED']);
    assert.ok(server.inFlight < 25, `${server.inFlight} run`);
  });

  it('are refused while the handlers of cancelled ones keep much, unless they are far smaller', async () => {
    const { serve, network, client } = await start({ ca: 'ca', tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.work');
    const done = new Deferred<Uint8Array>();
    let running = 0;
    serve(method, (request: Uint8Array) => (request[0] === 1 && ++running ? done.promise : EMPTY));
    for (let i = 0; i < 20; i++) await assert.rejects(network.run(client.unary(method, Buffer.alloc(1_000_000, 1), { timeoutMs: 50 })));
    assert.equal(running, 17);
    const ask = (bytes: number): Promise<unknown> => network.run(client.unary(method, Buffer.alloc(bytes)));
    await assert.rejects(ask(200_000), { message: /Cancelled calls of T.work still run and hold 17\d{6} bytes/, notTaken: false });
    serve(rawMethod('T.other'), () => EMPTY);
    await network.run(client.unary(rawMethod('T.other'), Buffer.alloc(1_000_000)));
    await network.run(new Client('server:1', { runtime: network.host('other') }).unary(method, Buffer.alloc(1_000_000)));
    await ask(100_000);
    done.resolve(EMPTY);
    await ask(1_000_000);
  });

  it('keep at most half of the budget after a cancel, however small they become', async () => {
    const { serve, network, client } = await start({ ca: 'ca', tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.work');
    let [keptBytes, count] = [0, 0];
    serve(method, (request: Uint8Array) => {
      keptBytes += request.length;
      return new Promise(() => count++);
    });
    for (let i = 0; i < 500; i++) {
      const bytes = keptBytes < SHARE / 4 ? 4_000_000 : Math.floor(keptBytes / count / 8) - 300;
      await assert.rejects(network.run(client.unary(method, Buffer.alloc(bytes), { timeoutMs: 50 })));
    }
    assert.ok(Math.abs(keptBytes - SHARE / 2) < 200_000, `${keptBytes} bytes are kept`);
  });

  it('have one limit after a cancel, for all methods together', async () => {
    const { serve, network, client } = await start({ ca: 'ca', tuning: { maxBufferedBytes: SHARE } });
    let running = 0;
    for (const method of ['T.a', 'T.b', 'T.c'].map((name) => ({ ...costing({ bytes: 1_000_000 }), name }))) {
      serve(method, () => new Promise(() => running++));
      for (let i = 0; i < 20; i++) await assert.rejects(network.run(client.unary(method, EMPTY, { timeoutMs: 50 })));
    }
    assert.equal(running, 19);
  });

  it('count after a cancel by what they take when decoded, however few bytes were sent', async () => {
    const { serve, network, client } = await start({ ca: 'ca', tuning: { maxBufferedBytes: SHARE } });
    const method = costing({ bytes: 1_000_000 });
    let running = 0;
    serve(method, () => new Promise(() => running++));
    for (let i = 0; i < 20; i++) await assert.rejects(network.run(client.unary(method, EMPTY, { timeoutMs: 50 })));
    assert.equal(running, 17);
  });

  it('cannot pile up in an interceptor beyond half of the memory', async () => {
    let waiting = 0;
    const slow: Interceptor = () => () => {
      waiting++;
      return NEVER;
    };
    const { serve, network, client } = await start({ ca: 'ca', interceptors: [slow], tuning: { maxBufferedBytes: SHARE } });
    const method = rawMethod('T.work');
    serve(method, () => EMPTY);
    for (let i = 0; i < 50; i++) {
      client.unary(method, Buffer.alloc(1_000_000), { isRelaying: () => true }).catch(() => undefined);
      await network.advance(20);
    }
    assert.ok(waiting > 30 && waiting < 36, `${waiting} wait`);
  });
});

describe('the silent streams of a client without a certificate', () => {
  const method = rawMethod('T.watch', 'serverStreaming');
  const tuning = { maxBufferedBytes: 64 * 1024 * 1024 };

  it('count more if their handlers watch for the close of the server', async () => {
    const countAdmitted = async (signal: 'signal' | 'closing'): Promise<number> => {
      const { network, server, send } = await start({ tuning });
      server.registerMethod({
        kind: method.kind,
        method,
        handle: (_: unknown, context: CallContext) => once(context[signal], 'abort'),
      } as never);
      send(3_000, method, () => EMPTY);
      await network.advance(1_000);
      return server.inFlight;
    };
    assert.ok((await countAdmitted('closing')) < 0.7 * (await countAdmitted('signal')));
  });

  it('are not said to be untaken if they fail after their handlers began', async () => {
    const { network, server, client } = await start({ tuning });
    const handle = async (_: unknown, context: CallContext): Promise<never> => {
      await new Promise<void>((resolve) => network.clock.schedule(3_000, resolve));
      context.closing.throwIfAborted();
      return NEVER;
    };
    server.registerMethod({ kind: method.kind, method, handle } as never);
    const failures = new Set<string>();
    for (let i = 0; i < 1_800; i++)
      client
        .stream(method, EMPTY)
        .next()
        .catch(({ code, notTaken }) => failures.add(`${code} ${notTaken}`));
    await network.advance(5_000);
    assert.deepEqual([...failures], ['RESOURCE_EXHAUSTED false']);
  });

  it('have less room for items that are not read while many unary calls run', async () => {
    const { network, server, serve } = await start({ tuning });
    const poll = rawMethod('T.poll');
    serve(poll, (request: Uint8Array) => (request.length === 0 ? EMPTY : NEVER));
    serve(method, async function* () {
      await new Promise<void>((resolve) => network.clock.schedule(3_000, resolve));
      for (;;) yield new Uint8Array(50_000);
    });
    const credits = { callCreditBytes: 65_536, connectionCreditBytes: 65_536 };
    const client = new Client('server:1', { runtime: network.host('reader'), tuning: credits });
    await network.run(client.unary(poll, EMPTY));
    for (let i = 0; i < 100; i++) client.stream(method, EMPTY);
    for (let i = 0; i < 1_800; i++) client.unary(poll, new Uint8Array(1)).catch(() => undefined);
    await network.advance(2_000);
    assert.equal(server.inFlight, 1_900);
    await network.advance(3_000);
    assert.ok(server.inFlight > 1_800 && server.inFlight < 1_860, `${server.inFlight} calls`);
  });

  it('leave less room for items that are not read', async () => {
    const { network, server, serve } = await start({ tuning });
    serve(method, async function* () {
      await new Promise<void>((resolve) => network.clock.schedule(500, resolve));
      for (;;) yield new Uint8Array(2_000);
    });
    const credits = { callCreditBytes: 65_536, connectionCreditBytes: 65_536 };
    const client = new Client('server:1', { runtime: network.host('reader'), tuning: credits });
    for (let i = 0; i < 2_000; i++) client.stream(method, EMPTY);
    await network.advance(400);
    assert.equal(server.inFlight, 2_000);
    await network.advance(1_000);
    assert.ok(server.inFlight < 1_500, `${server.inFlight} streams`);
  });
});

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
      method.kind === 'serverStreaming' ? client.stream(method, input).next() : client.unary(method, input, { timeoutMs: 0 });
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
