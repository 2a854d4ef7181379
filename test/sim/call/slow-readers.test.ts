import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import type { Lane } from '../../../src/base/interfaces/transport.ts';
import { writeText } from '../../../src/codecs/binary/text.ts';
import { type Codec, rawMethod } from '../../../src/codecs/layout/method.ts';
import { type InboundMessages, InboundQueue } from '../../../src/rpc/engine/inbound.ts';
import { FrameLane, type LaneOwner } from '../../../src/rpc/engine/lane.ts';
import { MemoryAccount, MemoryBudget } from '../../../src/rpc/engine/memory-budget.ts';
import type { MethodRegistration } from '../../../src/rpc/services/service.ts';
import { MessageReader } from '../../../src/rpc/streams/message-reader.ts';
import { FrameFlag, FrameType } from '../../../src/rpc/wire/frame.ts';
import { NO_METADATA } from '../../../src/rpc/wire/metadata.ts';
import { FuzzCall } from '../../fuzz/fuzz-calls.ts';
import { memoryInUse } from '../../soak/memory.ts';
import { CallPair, frameOf, helloFrame } from '../../support/call-pair.ts';

const MEGABYTE = 1_000_000;
const feed = rawMethod('Slow.feed', 'serverStreaming');
const sink = rawMethod('Slow.sink', 'clientStreaming');

describe('a reader that reads nothing for ten seconds', () => {
  it('of a gigabyte from the server costs both sides together a few hundred KB', async () => {
    const { pair, grown } = await stalled({ streams: 1, itemBytes: 65_536 });
    assert.ok(given < MEGABYTE, `the handler was asked for ${given} bytes`);
    assert.ok(grown < 2 * MEGABYTE, `${grown} bytes are kept`);
    assert.deepEqual([pair.clientClosed, pair.serverClosed], [undefined, undefined]);
  });

  it('of a gigabyte from the client costs both sides together a few hundred KB', async () => {
    const pair = new CallPair({ handlers });
    await pair.settle();
    const before = await memoryInUse();
    const call = new FuzzCall(sink, 'nothing');
    pair.client.start(call, { metadata: NO_METADATA, timeoutMs: 0 });
    let sent = 0;
    while (sent < 1_000 * MEGABYTE && call.sendMessage(Buffer.alloc(65_536))) sent += 65_536;
    await pair.settle();
    pair.wire.pass(10_000);
    const grown = (await memoryInUse()).used - before.used;
    assert.ok(sent < MEGABYTE, `${sent} bytes were taken from the caller`);
    assert.ok(grown < 2 * MEGABYTE, `${grown} bytes are kept`);
    assert.equal(pair.clientClosed, undefined);
  });

  it('on a thousand streams costs the credit of the connection, and a few KB a stream', async () => {
    const { pair, grown } = await stalled({ streams: 1_000, itemBytes: 1_000 });
    assert.ok(given < 8 * MEGABYTE, `the handlers were asked for ${given} bytes`);
    assert.ok(grown < 16 * MEGABYTE, `${grown} bytes are kept by both sides`);
    assert.deepEqual([pair.client.inFlight, pair.server.inFlight], [1_000, 1_000]);
    assert.ok(pair.client.connection.receiving.availableBytes >= 0);
  });
});

describe('messages that come one by one', () => {
  it('wait together, however small they are, and are read in order', () => {
    const queue = new InboundQueue();
    for (let i = 0; i < 5_000; i++) {
      queue.push(Buffer.from([7, i & 0xff, 7]), 1, 2, 33);
      queue.compact();
      if (i % 10 !== 9) continue;
      assert.ok(queue.take());
      assert.equal(queue.bytes[queue.start], Math.floor(i / 10) & 0xff);
    }
    assert.equal(queue.length, 4_500);
    const buffers = new Set<ArrayBufferLike>();
    for (let i = 500; queue.take(); i++) {
      assert.deepEqual([queue.bytes[queue.start], queue.end - queue.start, queue.charge], [i & 0xff, 1, 33]);
      buffers.add(queue.bytes.buffer);
    }
    assert.ok(buffers.size < 100, `${buffers.size} buffers for 4,500 messages`);
  });

  it('do not each cause an allocation, and show no foreign bytes in their buffer', (t) => {
    const allocate = t.mock.method(Buffer, 'allocUnsafeSlow', (length) => Buffer.alloc(length, 9));
    const queue = new InboundQueue();
    for (let i = 0; i < 100; i++) {
      queue.push(Buffer.alloc(30, 9).fill(1, 5, 25), 5, 25, 52);
      queue.compact();
    }
    assert.ok(allocate.mock.callCount() < 10, `${allocate.mock.callCount()} allocations`);
    while (queue.take()) assert.ok(!queue.bytes.includes(9));
  });

  it('cost a slow reader little more than the credit they hold', async () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.toClient(helloFrame());
    const calls = Array.from({ length: 16 }, () => new FuzzCall(feed, 'nothing'));
    for (const call of calls)
      pair.client.start(call, { request: Buffer.alloc(0), metadata: NO_METADATA, timeoutMs: 0 });
    const before = await memoryInUse();
    for (let i = 0; i < 7_900; i++) {
      for (const call of calls) pair.toClient(frameOf([FrameType.MESSAGE, 0, call.id], Buffer.from([i])));
      pair.wire.run();
    }
    const grown = (await memoryInUse()).used - before.used;
    assert.equal(pair.clientClosed, undefined);
    assert.ok(pair.client.connection.receiving.availableBytes < 100_000);
    assert.ok(grown < 8 * MEGABYTE, `${grown} bytes are kept for 4 MiB of credit`);
  });
});

describe('a reader that stops half way', () => {
  const batches = [
    { what: 'large messages before a tiny one', sizes: [16_000, 16_000, 16_000, 1], unread: 1 },
    { what: 'empty messages before another', sizes: Array.from({ length: 1_500 }, () => 0), unread: 1 },
    { what: 'all that came', sizes: [16_000, 16_000, 16_000], unread: 0 },
  ];
  for (const { what, sizes, unread } of batches)
    it(`keeps nothing of ${what} once it has read them`, async () => {
      const pair = new CallPair({ isServerRaw: true });
      pair.toClient(helloFrame());
      const before = await memoryInUse();
      const streams = Array.from({ length: 200 }, () => {
        const call = new FuzzCall(feed, 'nothing');
        pair.client.start(call, { request: Buffer.alloc(0), metadata: NO_METADATA, timeoutMs: 0 });
        pair.toClient(
          Buffer.concat(sizes.map((size) => frameOf([FrameType.MESSAGE, 0, call.id], Buffer.alloc(size, 7)))),
        );
        pair.wire.run();
        const inbound = call.inbound as InboundMessages;
        while (inbound.queue.length > unread) inbound.take();
        pair.wire.run();
        return inbound;
      });
      const grown = (await memoryInUse()).used - before.used;
      assert.ok(grown < 3 * MEGABYTE, `${grown} bytes are kept for 200 streams`);
      assert.equal(pair.clientClosed, undefined);
      for (const { queue } of streams) {
        assert.equal(queue.length, unread);
        if (queue.take())
          assert.deepEqual(queue.bytes.subarray(queue.start, queue.end), Buffer.alloc(sizes.at(-1) as number, 7));
      }
    });
});

describe('fragments behind an unread message', () => {
  it('count with the chunks of input that they keep, until their call ends', async () => {
    const pair = new CallPair({ handlers });
    await pair.settle();
    const call = new FuzzCall(sink, 'nothing');
    pair.client.start(call, { metadata: NO_METADATA, timeoutMs: 0 });
    call.sendMessage(Buffer.alloc(1));
    await pair.settle();
    const lane = call.lane?.index;
    const fragment = frameOf([FrameType.MESSAGE, FrameFlag.MORE, call.id], Buffer.alloc(4_096));
    const chunk = Buffer.concat([fragment, frameOf([200, 0, 0], Buffer.alloc(12_000))]);
    // Not from Node's pool, whose size depends on the version.
    for (let i = 0; i < 10; i++) pair.toServer(Buffer.alloc(chunk.length, chunk), lane);
    assert.ok(pair.load.memory.bytes > 160_000, `${pair.load.memory.bytes} bytes are counted`);
    pair.toServer(frameOf([FrameType.CANCEL, 0, call.id]), lane);
    assert.deepEqual([pair.server.connection.memory.bytes, pair.serverClosed], [0, undefined]);
  });
});

describe('frames that a client does not take', () => {
  it('keep little more memory than is counted for them', () => {
    const kept = new Set<ArrayBufferLike>();
    let isReading = false;
    const write = (bytes: Uint8Array): boolean => kept.add(bytes.buffer) && isReading;
    const { clock } = new CallPair().client.connection;
    const memory = new MemoryAccount(new MemoryBudget(), () => undefined);
    const owner = {
      isServer: true,
      clock,
      memory,
      traffic: { sentBytes: 0 },
      onDirty() {},
      onBacklog() {},
      onDrain() {},
    };
    const lane = new FrameLane({ setHandler() {}, write } as unknown as Lane, 0, owner as unknown as LaneOwner);
    for (let i = 0; i < 200; i++) {
      const start = lane.out.begin(FrameType.RESPONSE, 0, i);
      // Room for three bytes a character is set aside first.
      writeText(lane.out.writer, 'x'.repeat(16_000));
      lane.out.finish(start);
      lane.endTick();
    }
    const { backlogBytes } = lane;
    isReading = true;
    lane.onDrain();
    const keptBytes = [...kept].reduce((sum, { byteLength }) => sum + byteLength, 0);
    assert.ok(kept.size > 100 && keptBytes < backlogBytes * 1.3, `${keptBytes} bytes are kept for ${backlogBytes}`);
  });
});

describe('streams on which little comes', () => {
  it('do not keep the chunks in memory in which their last message came', async () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.toClient(helloFrame());
    const before = await memoryInUse();
    const readers = Array.from({ length: 400 }, () => {
      const call = new FuzzCall(feed, 'nothing');
      pair.client.start(call, { request: Buffer.alloc(0), metadata: NO_METADATA, timeoutMs: 0 });
      const events = { onAbandoned: () => undefined, onMalformed: () => new RpcError('INTERNAL', 'malformed') };
      const reader = new MessageReader<number>(call.inbound as InboundMessages, sizeCodec, events);
      return { call, reader };
    });
    const padding = frameOf([200, 0, 0], Buffer.alloc(16_384));
    for (const { call, reader } of readers) {
      const next = reader.next();
      pair.toClient(
        Buffer.concat([padding, padding, padding, frameOf([FrameType.MESSAGE, 0, call.id], Buffer.from('news'))]),
      );
      assert.equal((await next).value, 4);
    }
    const grown = (await memoryInUse()).used - before.used;
    assert.ok(grown < 4 * MEGABYTE, `${grown} bytes are kept for 400 idle streams`);
    assert.ok(readers.every(({ call }) => !call.isDone));
  });
});

/** Gives the length of the bytes, and with it nothing that keeps them. */
const sizeCodec: Codec<number> = { encode: () => undefined, decode: (reader) => reader.remaining };

let given = 0;

const handlers: readonly MethodRegistration[] = [
  {
    kind: 'serverStreaming',
    method: feed,
    async *handle(request: Uint8Array) {
      const itemBytes = Buffer.from(request).readUInt32LE(0);
      for (let sent = 0; sent < 1_000 * MEGABYTE; sent += itemBytes) {
        given += itemBytes;
        yield Buffer.alloc(itemBytes);
      }
    },
  },
  { kind: 'clientStreaming', method: sink, handle: () => new Promise<never>(() => undefined) },
];

/** Streams of a gigabyte each from the server, of which nothing is read for ten seconds of virtual time. */
async function stalled(options: {
  readonly streams: number;
  readonly itemBytes: number;
}): Promise<{ pair: CallPair; grown: number }> {
  const pair = new CallPair({ handlers });
  await pair.settle();
  given = 0;
  const before = await memoryInUse();
  const request = Buffer.alloc(4);
  request.writeUInt32LE(options.itemBytes);
  for (let i = 0; i < options.streams; i++)
    pair.client.start(new FuzzCall(feed, 'nothing'), { request, metadata: NO_METADATA, timeoutMs: 0 });
  await pair.settle(40);
  pair.wire.pass(10_000);
  await pair.settle();
  return { pair, grown: (await memoryInUse()).used - before.used };
}
