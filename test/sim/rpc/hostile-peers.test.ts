import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { CallLimit } from '../../../src/rpc/engine/call-limit.ts';
import { FrameFlag, FrameType } from '../../../src/rpc/wire/frame.ts';
import type { HelloMethod } from '../../../src/rpc/wire/hello.ts';
import { type Metadata, writeMetadata } from '../../../src/rpc/wire/metadata.ts';
import { FakeClock } from '../../../src/testing/fake-clock.ts';
import { FuzzCall } from '../../fuzz/fuzz-calls.ts';
import { CallPair, creditFrame, frameOf, helloFrame, requestFrame } from '../../support/call-pair.ts';

const echo = rawMethod('T.echo');
const hold = rawMethod('T.hold');
const feed = rawMethod('T.feed', 'serverStreaming');
const collect = rawMethod('T.collect', 'clientStreaming');
const large = rawMethod('T.large');
const page = rawMethod('T.page');

describe('a client that sends each request in a large chunk of input', () => {
  it('makes the server keep only a few of the chunks', async () => {
    const kept: Uint8Array[] = [];
    const pair = new CallPair({
      isClientRaw: true,
      handlers: [
        { kind: 'unary', method: hold, handle: (request: Uint8Array) => new Promise(() => kept.push(request)) },
      ],
    });
    pair.toServer(helloFrame());
    for (let id = 1; id <= 200; id++) {
      const chunk = Buffer.alloc(262_144);
      pair.toServer(chunk.subarray(0, requestFrame(hold, [id, FrameFlag.DATA], Buffer.alloc(1_100)).copy(chunk)));
      await pair.settle(1);
      pair.wire.clock.advance(10);
    }
    await pair.settle();
    assert.equal(kept.length, 200);
    const bytes = kept.reduce((sum, { buffer }) => sum + buffer.byteLength, 0);
    assert.ok(bytes < 20_000_000, `${bytes} bytes are kept`);
  });
});

describe('a client that sends credit without end', () => {
  it('of zero bytes changes nothing', async () => {
    const pair = connected();
    pair.toServer(requestFrame(feed, [1, FrameFlag.DATA]));
    await pair.settle();
    const before = pair.server.connection.sending.creditBytes;
    for (let i = 0; i < 20_000; i++) pair.toServer(creditFrame(i & 1, 0));
    await pair.settle();
    assert.equal(pair.serverClosed, undefined);
    assert.equal(pair.server.connection.sending.creditBytes, before);
  });

  it('for the connection is cut off before the sum is more than can be counted', async () => {
    const pair = connected();
    for (let i = 0; i < 3; i++) pair.toServer(creditFrame(0, Number.MAX_SAFE_INTEGER));
    assert.match(pair.serverClosed?.reason ?? '', /protocol error: .*credit/);
    assert.ok(Number.isSafeInteger(pair.server.connection.sending.creditBytes));
  });

  it('for a call is cut off before the sum is more than can be counted', async () => {
    const pair = connected();
    pair.toServer(requestFrame(feed, [1, FrameFlag.DATA]));
    await pair.settle();
    for (let i = 0; i < 3; i++) pair.toServer(creditFrame(1, Number.MAX_SAFE_INTEGER));
    assert.match(pair.serverClosed?.reason ?? '', /protocol error: .*credit/);
  });
});

describe('a client that sends messages as if they were pulled', () => {
  it('is cut off if they were not', () => {
    const pair = connected();
    pair.toServer(requestFrame(collect, [1, 0]));
    pair.toServer(frameOf([FrameType.MESSAGE, FrameFlag.PULLED, 1]));
    assert.match(pair.serverClosed?.reason ?? '', /protocol error: more bytes than T.collect has credit for/);
  });

  it('is not asked for those that no handler waits for', async () => {
    const pair = connected({ maxBufferedBytes: 1_500_000, settings: { connectionCreditBytes: 65_536 } });
    const send = async (frame: Buffer): Promise<void> => {
      pair.toServer(frame);
      pair.wire.pass(10);
      await pair.settle(1);
    };
    const ids = Array.from({ length: 200 }, (_, index) => index + 2);
    for (const id of ids)
      await send(Buffer.concat([requestFrame(collect, [id, 0]), frameOf([FrameType.MESSAGE, FrameFlag.MORE, id])]));
    await send(requestFrame(collect, [1, 0]));
    for (let i = 0; i < 3; i++) await send(frameOf([FrameType.MESSAGE, 0, 1], Buffer.alloc(16_384)));
    let peakBytes = 0;
    for (const id of ids) {
      await send(frameOf([FrameType.MESSAGE, FrameFlag.PULLED, id], Buffer.alloc(16_384)));
      peakBytes = Math.max(peakBytes, pair.load.memory.bytes);
    }
    assert.match(pair.serverClosed?.reason ?? '', /more bytes than T.collect has credit for/);
    assert.ok(peakBytes < 1_500_000, `${peakBytes} bytes were kept`);
  });
});

describe('a client that hides small fragments in much padding', () => {
  const padding = frameOf([200, 0, 0], Buffer.alloc(16_384));
  const chunkWith = (frame: Buffer): Buffer => Buffer.concat([frame, padding, padding, padding]);

  it('of a request does not have the padding kept', async () => {
    const pair = connected();
    pair.toServer(requestFrame(echo, [1, FrameFlag.DATA | FrameFlag.MORE]));
    const grown = memoryGrownBy(() => {
      for (let i = 0; i < 2_000; i++)
        pair.toServer(chunkWith(frameOf([FrameType.MESSAGE, FrameFlag.MORE, 1], Buffer.from([i]))));
    });
    assert.equal(pair.server.inFlight, 1);
    assert.ok(grown < 10_000_000, `${grown} bytes were kept for 2,000 fragments of one byte`);
  });

  it('of a stream does not have the padding kept', async () => {
    const pair = connected();
    pair.toServer(requestFrame(collect, [1, 0]));
    const grown = memoryGrownBy(() => {
      for (let i = 0; i < 2_000; i++)
        pair.toServer(chunkWith(frameOf([FrameType.MESSAGE, FrameFlag.MORE, 1], Buffer.from([i]))));
    });
    assert.equal(pair.serverClosed, undefined);
    assert.ok(grown < 10_000_000, `${grown} bytes were kept for 2,000 fragments of one byte`);
  });
});

describe('a client that asks without end and reads nothing', () => {
  it('has no more of its requests read, costs little memory, and is cut off after a minute', () => {
    const pair = connected();
    pair.wire.laneRoom = 1_000;
    for (const lane of pair.wire.server.lanes) lane.deliver = () => false;
    served = 0;
    for (let id = 1; id < 10_000; id++) {
      pair.toServer(requestFrame(large, [id, FrameFlag.DATA]), id % 8);
      pair.wire.endTick();
    }
    assert.ok(served < 100, `${served} handlers ran`);
    assert.ok(pair.wire.server.lanes.every((lane) => lane.isPaused));
    assert.ok(pair.load.memory.bytes < 6_000_000, `${pair.load.memory.bytes} bytes are held`);
    for (let s = 0; s < 75; s += 5) {
      for (let lane = 0; lane < 8; lane++) pair.toServer(creditFrame(0, 0), lane);
      pair.wire.clock.advance(5_000);
    }
    pair.wire.endTick();
    assert.match(pair.serverClosed?.reason ?? '', /bytes wait to be read/);
    assert.equal(pair.load.memory.bytes, 0);
  });

  it('is served the rest when it begins to read', async () => {
    const pair = connected();
    pair.wire.laneRoom = 1_000;
    served = 0;
    for (let id = 1; id <= 1_000; id++) pair.toServer(requestFrame(large, [id, FrameFlag.DATA]));
    assert.ok(served < 100, `${served} handlers ran`);
    await pair.settle(60);
    assert.deepEqual([served, pair.server.inFlight, pair.load.memory.bytes], [1_000, 0, 0]);
    assert.ok(pair.wire.server.lanes.every((lane) => !lane.isPaused));
  });

  it('is cut off when it only sends PING', async () => {
    const pair = connected();
    pair.wire.laneRoom = 1_000;
    const pings = Buffer.concat(Array.from({ length: 4_000 }, () => frameOf([FrameType.PING, 0, 0], Buffer.alloc(8))));
    for (let i = 0; i < 50; i++) {
      pair.toServer(pings);
      pair.wire.endTick();
    }
    for (let s = 0; s < 75; s += 5) pair.wire.clock.advance(5_000);
    pair.wire.endTick();
    assert.match(pair.serverClosed?.reason ?? '', /bytes wait to be read/);
  });

  it('and never gives credit has its streams held, and its small calls served', async () => {
    const pair = connected();
    for (let id = 1; id <= 100; id++) pair.toServer(requestFrame(feed, [id, FrameFlag.DATA]));
    await pair.settle();
    assert.equal(pair.server.inFlight, 100);
    assert.ok(pair.server.connection.sending.creditBytes < 16_384 + 32);
    const before = bytesTo(pair);
    await pair.settle();
    assert.equal(bytesTo(pair), before);
    pair.toServer(requestFrame(echo, [101, FrameFlag.DATA], Buffer.from('hi')));
    await pair.settle();
    assert.equal(pair.server.inFlight, 100);
  });
});

describe('a server that sends PING without end and reads nothing', () => {
  it('gets no more answers once the buffer is full', () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.toClient(helloFrame());
    pair.wire.laneRoom = 1_000;
    for (let i = 0; i < 1_000; i++) {
      pair.toClient(frameOf([FrameType.PING, 0, 0], Buffer.alloc(8)));
      pair.wire.endTick();
    }
    assert.equal(pair.client.connection.backlogBytes, 16);
  });
});

describe('a client that gives no credit for a large answer', () => {
  const ask = async (pair: CallPair): Promise<void> => {
    pair.toServer(requestFrame(page, [1, FrameFlag.DATA]));
    await pair.settle();
  };
  const pass = (pair: CallPair, seconds: number, credit = 0): void => {
    for (let s = 0; s < seconds; s += 5) {
      for (let lane = 0; lane < 8; lane++) pair.toServer(creditFrame(1, credit), lane);
      pair.wire.run();
      pair.wire.clock.advance(5_000);
    }
  };

  it('keeps no place in the capacity of the service', async () => {
    const limit = new CallLimit(1, new FakeClock());
    const pair = connected({ limit });
    await ask(pair);
    assert.deepEqual([pair.server.inFlight, limit.inFlight], [1, 0]);
    pair.toServer(creditFrame(1, 1_000_000));
    await pair.settle();
    assert.deepEqual([pair.server.inFlight, limit.inFlight], [0, 0]);
  });

  it('is closed after a minute', async () => {
    const pair = connected();
    await ask(pair);
    pass(pair, 60);
    assert.equal(pair.server.inFlight, 1);
    pass(pair, 25);
    assert.deepEqual([pair.server.inFlight, pair.load.memory.bytes], [0, 0]);
    assert.match(pair.serverClosed?.reason ?? '', /did not read the response/);
  });

  it('keeps the call while it reads slowly', async () => {
    const pair = connected();
    await ask(pair);
    pass(pair, 200, 2_000);
    assert.equal(pair.server.inFlight, 1);
  });

  it('loses only that call while it has a stream open', async () => {
    const pair = connected();
    pair.toServer(requestFrame(feed, [2, FrameFlag.DATA]));
    await ask(pair);
    pass(pair, 200);
    assert.deepEqual([pair.server.all().map(({ id }) => id), pair.serverClosed], [[2], undefined]);
  });
});

describe('a client that starts calls and cancels them at once', () => {
  it('cannot have more handlers at work than calls it may have in flight', async () => {
    const pair = connected({ settings: { maxCalls: 50 } });
    for (let id = 1; id <= 1_000; id++) {
      pair.toServer(requestFrame(hold, [id, FrameFlag.DATA]));
      pair.toServer(frameOf([FrameType.CANCEL, 0, id]));
    }
    await pair.settle();
    assert.equal(pair.server.inFlight, 0);
    assert.equal(held.length, 50);
    for (const release of held.splice(0)) release();
    await pair.settle();
    pair.toServer(requestFrame(hold, [1_001, FrameFlag.DATA]));
    await pair.settle();
    assert.equal(held.splice(0).length, 1);
  });

  it('or cancels what there is not changes nothing', async () => {
    const pair = connected();
    for (let id = 1; id <= 20_000; id++) pair.toServer(frameOf([FrameType.CANCEL, 0, id]));
    await pair.settle();
    assert.equal(pair.serverClosed, undefined);
  });
});

describe('a client that begins large messages and never ends them', () => {
  it('has as many calls as it may, and memory near the budget', async () => {
    const pair = connected({ settings: { maxCalls: 200, connectionCreditBytes: 65_536, callCreditBytes: 65_536 } });
    const fragment = Buffer.alloc(15_000);
    for (let id = 1; id <= 400; id++)
      pair.toServer(requestFrame(echo, [id, FrameFlag.DATA | FrameFlag.MORE], fragment));
    for (let id = 1; id <= 200; id++) pair.toServer(frameOf([FrameType.MESSAGE, FrameFlag.MORE, id], fragment));
    await pair.settle();
    assert.equal(pair.server.inFlight, 200);
    assert.ok(
      pair.server.connection.unfinished.bytes <= 200 * (2 * 15_100 + 1_024),
      `${pair.server.connection.unfinished.bytes}`,
    );
    for (let i = 0; i < 10 && !pair.serverClosed; i++)
      for (let id = 2; id <= 200; id++) pair.toServer(frameOf([FrameType.MESSAGE, FrameFlag.MORE, id], fragment));
    assert.match(pair.serverClosed?.reason ?? '', /more bytes than T.echo has credit for/);
  });
});

describe('a server that begins large responses and never ends them', () => {
  it('gets no more than the first credit for each once the budget is used', () => {
    const pair = new CallPair({
      isServerRaw: true,
      settings: { connectionCreditBytes: 65_536, callCreditBytes: 65_536 },
    });
    pair.toClient(helloFrame());
    for (let i = 0; i < 50; i++)
      pair.client.start(new FuzzCall(echo, 'all'), { request: Buffer.alloc(0), metadata: {}, timeoutMs: 0 });
    const fragment = Buffer.alloc(16_000);
    const send = (type: number, id: number): void => {
      pair.toClient(frameOf([type, FrameFlag.MORE, id], fragment));
      pair.wire.run();
    };
    for (let id = 1; id <= 50; id++) {
      send(FrameType.RESPONSE, id);
      for (let i = 0; i < 4; i++) send(FrameType.MESSAGE, id);
    }
    assert.equal(pair.client.inFlight, 50);
    assert.ok(pair.client.connection.unfinished.bytes <= 4 * 65_536 + 50 * (65_536 + 16_384));
    send(FrameType.MESSAGE, 50);
    assert.match(pair.clientClosed?.reason ?? '', /more bytes than T.echo has credit for/);
  });
});

describe('a peer that sends a large message, and then only begins others', () => {
  const { DATA, MORE } = FrameFlag;
  const byte = Buffer.alloc(1);
  const rest = (id: number): Buffer =>
    Buffer.concat(
      Array.from({ length: 10 }, (_, i) => frameOf([FrameType.MESSAGE, i < 9 ? MORE : 0, id], Buffer.alloc(16_000))),
    );
  const endings: Record<string, (id: number) => Buffer> = {
    cancels: (id) => frameOf([FrameType.CANCEL, 0, id]),
    completes: (id) => frameOf([FrameType.MESSAGE, 0, id], byte),
    keeps: () => Buffer.alloc(0),
  };

  for (const [name, ending] of Object.entries(endings))
    it(`which it ${name}, has a server set aside no more than it has sent`, () => {
      const pair = connected();
      const { unfinished } = pair.server.connection;
      pair.toServer(Buffer.concat([requestFrame(echo, [1, DATA | MORE], byte), rest(1)]));
      let setAside = 0;
      for (let id = 2; id <= 20; id++) {
        const before = unfinished.bytes;
        pair.toServer(requestFrame(echo, [id, DATA | MORE], byte));
        setAside += unfinished.bytes - before;
        pair.toServer(ending(id));
      }
      assert.ok(setAside > 160_000 && setAside < 220_000, `${setAside} bytes were set aside`);
    });

  it('has a client set aside no more than it has sent', () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.toClient(helloFrame());
    for (let id = 1; id <= 20; id++) {
      pair.client.start(new FuzzCall(echo, 'all'), { request: byte, metadata: {}, timeoutMs: 0 });
      pair.toClient(frameOf([FrameType.RESPONSE, MORE, id], byte));
      if (id === 1) pair.toClient(rest(id));
    }
    const { bytes } = pair.client.connection.unfinished;
    assert.ok(bytes > 160_000 && bytes < 220_000, `${bytes} bytes were set aside`);
  });

  it('has room set aside for each one that it sends in full', () => {
    const pair = connected();
    for (let id = 1; id <= 5; id++) {
      pair.toServer(requestFrame(echo, [id, DATA | MORE], byte));
      assert.equal(pair.server.connection.unfinished.bytes > 160_000, id > 1);
      pair.toServer(rest(id));
    }
  });
});

describe('a client that begins requests and never ends them', () => {
  it('has them fail after a minute, and those that go on served', async () => {
    const pair = connected();
    for (let id = 1; id <= 100; id++) pair.toServer(requestFrame(echo, [id, FrameFlag.DATA | FrameFlag.MORE]));
    for (let s = 0; s < 90; s += 10) {
      pair.wire.pass(10_000);
      for (let lane = 0; lane < 8; lane++) pair.toServer(creditFrame(0, 0), lane);
      pair.toServer(frameOf([FrameType.MESSAGE, FrameFlag.MORE, 100], Buffer.alloc(2_000)));
    }
    assert.deepEqual([pair.serverClosed, pair.server.inFlight], [undefined, 1]);
    pair.toServer(frameOf([FrameType.MESSAGE, 0, 100]));
    await pair.settle();
    assert.deepEqual([pair.server.inFlight, pair.load.memory.bytes, pair.serverClosed], [0, 0, undefined]);
  });

  it('has new ones refused at twice the memory limit', async () => {
    const pair = connected({ settings: { maxCalls: 10_000 }, maxBufferedBytes: 4_180_000 });
    const fragment = Buffer.alloc(15_000);
    for (let id = 1; id <= 2_000; id++)
      pair.toServer(requestFrame(echo, [id, FrameFlag.DATA | FrameFlag.MORE], fragment));
    assert.ok(pair.load.memory.bytes < 8_400_000, `${pair.load.memory.bytes} bytes are held`);
    assert.ok(pair.server.inFlight > 300 && pair.server.inFlight < 600, `${pair.server.inFlight}`);
    assert.equal(pair.serverClosed, undefined);
  });
});

describe('a client whose requests become very large when they are decoded', () => {
  it('has the next ones wait until handlers have ended', async () => {
    let running = 0;
    const method = {
      ...hold,
      name: 'T.list',
      request: { ...hold.request, decode: (reader: ByteReader) => reader.take(16_000_000, 0) },
    };
    const handle = (): Promise<Uint8Array> =>
      new Promise((resolve) => {
        running++;
        held.push(() => resolve(Buffer.alloc(running--)));
      });
    const pair = connected({
      handlers: [...handlers, { kind: 'unary', method, handle }],
      maxBufferedBytes: 15_000_000,
    });
    for (let id = 1; id <= 5; id++) pair.toServer(requestFrame(method, [id, FrameFlag.DATA], Buffer.alloc(5_000)));
    await pair.settle();
    assert.deepEqual([running, pair.server.inFlight], [1, 5]);
    for (let left = 4; left >= 0; left--) {
      for (const release of held.splice(0)) release();
      await pair.settle();
      assert.deepEqual([running, pair.server.inFlight], [Math.min(left, 1), left]);
    }
    assert.equal(pair.load.memory.bytes, 0);
  });
});

describe('a client with much metadata', () => {
  const metadata = (pairs: Metadata): Buffer => {
    const writer = new ByteWriter();
    writeMetadata(pairs, writer);
    return writer.take();
  };

  it('has it counted as memory until its calls have ended', async () => {
    const pair = connected({ maxBufferedBytes: 480_000 });
    const payload = metadata({ note: 'x'.repeat(8_000) });
    for (let id = 1; id <= 100; id++)
      pair.toServer(requestFrame(hold, [id, FrameFlag.DATA | FrameFlag.METADATA], payload));
    await pair.settle();
    const usedBytes = pair.load.memory.bytes;
    assert.ok(usedBytes > 800_000 && usedBytes < 1_000_000, `${usedBytes}`);
    assert.ok(pair.server.inFlight < 70, `${pair.server.inFlight} calls were accepted`);
    while (held.length > 0) {
      for (const release of held.splice(0)) release();
      await pair.settle();
    }
    assert.equal(pair.load.memory.bytes, 0);
  });

  it('loses its connection above 128 pairs, which would take long to read', () => {
    const pair = connected();
    const many = Buffer.concat([Buffer.from([200, 1]), Buffer.alloc(1_000)]);
    pair.toServer(requestFrame(echo, [1, FrameFlag.DATA | FrameFlag.METADATA], many));
    assert.match(pair.serverClosed?.reason ?? '', /metadata has 200 pairs, the limit is 128/);
  });
});

describe('a client that stops in the middle of a frame', () => {
  for (const kept of [1, 7, 8, 20]) {
    it(`after ${kept} bytes is noticed as silent while its call is in flight`, async () => {
      const pair = connected();
      pair.toServer(requestFrame(hold, [1, FrameFlag.DATA]));
      pair.toServer(frameOf([FrameType.MESSAGE, 0, 1], Buffer.alloc(100)).subarray(0, kept));
      pair.wire.pass(32_000);
      assert.match(pair.serverClosed?.reason ?? '', /no sign of life/);
      held.splice(0);
    });
  }
});

describe('a client with a HELLO full of methods', () => {
  it('has none of them read', async () => {
    const methods: HelloMethod[] = Array.from({ length: 1_000 }, (_, i) => ({
      name: `a${i}`,
      kind: 'unary',
      fingerprint: '',
    }));
    const pair = new CallPair({ isClientRaw: true });
    pair.toServer(helloFrame({ methods }));
    assert.ok(pair.server.connection.isOpen);
    assert.equal(pair.server.connection.hello?.methods.length, 0);
  });

  it('loses its connection when they do not fit a frame', async () => {
    const pair = new CallPair({ isClientRaw: true });
    const fragment = Buffer.concat([helloFrame().subarray(8), Buffer.alloc(10_000)]);
    for (let i = 0; i < 2; i++) pair.toServer(frameOf([FrameType.HELLO, FrameFlag.MORE, 0], fragment));
    assert.match(pair.serverClosed?.reason ?? '', /a HELLO of more than 16384 bytes/);
  });
});

describe('a peer that lies about counts', () => {
  const liar = Buffer.from([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f]);

  it('of metadata pairs is cut off before anything is made of them', () => {
    const pair = connected();
    pair.toServer(requestFrame(echo, [1, FrameFlag.METADATA | FrameFlag.DATA], liar));
    assert.match(pair.serverClosed?.reason ?? '', /protocol error: REQUEST: /);
  });

  it('of methods is cut off before anything is made of them', () => {
    const pair = new CallPair({ isServerRaw: true });
    const hello = helloFrame();
    const lying = Buffer.concat([hello.subarray(8, hello.length - 1), liar]);
    pair.toClient(frameOf([FrameType.HELLO, 0, 0], lying));
    assert.match(pair.clientClosed?.reason ?? '', /protocol error: HELLO: .*claims/);
  });
});

/** How many calls of `T.large` were served. */
let served = 0;

/** Releases of the calls of `T.hold` that wait. */
const held: (() => void)[] = [];

const handlers = [
  { kind: 'unary', method: page, handle: () => Buffer.alloc(1_000_000) },
  { kind: 'unary', method: echo, handle: (bytes: Uint8Array) => bytes },
  {
    kind: 'unary',
    method: large,
    handle: () => {
      served++;
      return Buffer.alloc(16_000);
    },
  },
  {
    kind: 'unary',
    method: hold,
    handle: () => new Promise<Uint8Array>((resolve) => held.push(() => resolve(Buffer.alloc(0)))),
  },
  {
    kind: 'serverStreaming',
    method: feed,
    async *handle() {
      for (;;) yield Buffer.alloc(10_000);
    },
  },
  { kind: 'clientStreaming', method: collect, handle: () => new Promise<Uint8Array>(() => undefined) },
] as const;

/** A server with a client of which the test writes the bytes, after HELLO. */
function connected(options: ConstructorParameters<typeof CallPair>[0] = {}): CallPair {
  const pair = new CallPair({ handlers, isClientRaw: true, ...options });
  for (let lane = 0; lane < 8; lane++) pair.toServer(lane === 0 ? helloFrame() : Buffer.alloc(0), lane);
  pair.wire.endTick();
  return pair;
}

/** What the server has handed to its lanes in total. */
function bytesTo(pair: CallPair): number {
  return pair.wire.server.lanes.reduce((sum, lane) => sum + lane.writtenBytes, 0);
}

/** External memory that a task leaves behind, as far as the engine accounts for it. */
function memoryGrownBy(task: () => void): number {
  gc();
  const before = process.memoryUsage().arrayBuffers;
  task();
  gc();
  return process.memoryUsage().arrayBuffers - before;
}

function gc(): void {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  // Memory of buffers is given back by the collection after the one that found them unused.
  for (let i = 0; i < 3; i++) collect();
}
