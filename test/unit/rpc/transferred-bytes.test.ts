import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readBytes, writeBytes } from '../../../src/codecs/binary/scalars.ts';
import { bytesCodec, type Codec, rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, type Interceptor, RpcError, Server } from '../../../src/index.ts';
import { InboundQueue } from '../../../src/rpc/engine/inbound.ts';
import { FrameType } from '../../../src/rpc/wire/frame.ts';
import { FrameDecoder } from '../../../src/rpc/wire/frame-decoder.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { frameOf } from '../../support/call-pair.ts';

const typed: Codec<Uint8Array> = { encode: (value, writer) => void writeBytes(writer, value), decode: readBytes };
const passOn: Interceptor = (next) => async (call) => next(call);

describe('received bytes that the application transfers', () => {
  for (const [what, codec, size, interceptors] of [
    ['short values', typed, 100, []],
    ['short values behind an interceptor', typed, 100, [passOn]],
    ['longer values', typed, 3_000, []],
    ['large values behind an interceptor', typed, 70_001, [passOn]],
    ['raw messages', bytesCodec, 100, []],
    ['short raw messages', bytesCodec, 5, []],
    ['large raw messages', bytesCodec, 70_001, []],
  ] as const) {
    it(`have a buffer of exactly their own bytes, at server and client: ${what}`, async () => {
      const { network, server, client } = await start(interceptors);
      const seen: Uint8Array[] = [];
      const take = (bytes: Uint8Array): Uint8Array => {
        seen.push(Buffer.from(transfer(bytes).buffer));
        return Buffer.alloc(size, 7);
      };
      const unary = { ...rawMethod('T.take'), request: codec, response: codec };
      const stream = { ...unary, name: 'T.stream', kind: 'bidirectional' } as const;
      server.registerMethod({ kind: 'unary', method: unary, handle: take });
      server.registerMethod({
        kind: 'bidirectional',
        method: stream,
        async *handle(items: AsyncIterable<Uint8Array>) {
          for await (const item of items) yield take(item);
        },
      });
      const requests = Array.from({ length: 3 }, () => Buffer.alloc(size, 7));
      await network.run(Promise.all(requests.map((request) => client.unary(unary, request).then(take))));
      const readAll = async (): Promise<void> => {
        for await (const item of client.stream(stream, requests)) take(item);
      };
      await network.run(readAll());
      assert.deepEqual(seen, Array(12).fill(Buffer.alloc(size, 7)));
    });
  }

  it('move without a copy when they are large', async () => {
    const { network, server, client } = await start();
    server.registerRaw('T.take', (bytes) => Buffer.from(`${transfer(bytes)?.length} ${bytes.length}`));
    assert.equal(String(await network.run(client.callRaw('T.take', Buffer.alloc(200_000)))), '200000 0');
  });

  it('move without a copy also when they would fit into the pool of Node.js', async (test) => {
    const { poolSize } = Buffer;
    test.after(() => Object.assign(Buffer, { poolSize }));
    // As in Node.js 26.
    Buffer.poolSize = 65_536;
    const { network, server, client } = await start();
    server.registerRaw('T.take', (bytes) => Buffer.from(`${transfer(bytes)?.length} ${bytes.length}`));
    for (const size of [30_000, 17_000])
      assert.equal(String(await network.run(client.callRaw('T.take', Buffer.alloc(size)))), `${size} 0`);
  });

  it('share no memory with a small item when they are large and wait behind it', () => {
    const queue = new InboundQueue();
    for (const size of [2_000, 100_000, 2_000]) queue.push(Buffer.alloc(size), 0, size, size);
    queue.compact();
    const sizes: number[] = [];
    while (queue.take()) sizes.push(queue.bytes.buffer.byteLength);
    assert.deepEqual(sizes, [2_000, 100_000, 2_000]);
  });

  it('have memory of their own in the details of an error', async () => {
    const { network, server, client } = await start();
    server.registerRaw('T.fail', () => Promise.reject(new RpcError('ABORTED', 'no', { details: Buffer.alloc(100) })));
    const { details } = await network.run(client.callRaw('T.fail', Buffer.alloc(0)).catch((error) => error));
    assert.equal(details.buffer.byteLength, 100);
  });
});

describe('the buffer of a large message', () => {
  it('is not reused while a decoded value is a view of it', async () => {
    const { network, server, client } = await start();
    const kept: Uint8Array[] = [];
    const request = {
      encode: (value, writer) => writeBytes(writer, value) && writeBytes(writer, value.subarray(0, 10)),
      decode: (reader) => readBytes(reader) && reader.readBytesView(),
    };
    const method = { ...rawMethod('T.keep'), request };
    server.registerMethod({ kind: 'unary', method, handle: (view) => Buffer.of(kept.push(view)) });
    for (const fill of [1, 2, 3]) await network.run(client.unary(method, Buffer.alloc(70_000, fill)));
    assert.deepEqual(kept, [Buffer.alloc(10, 1), Buffer.alloc(10, 2), Buffer.alloc(10, 3)]);
  });
});

describe('input that is detached through a view of a codec', () => {
  for (const isPaused of [false, true]) {
    it(`ends the connection if frames in it ${isPaused ? 'waited' : 'were still to be read'}`, () => {
      const ping = frameOf([FrameType.PING, 0, 0], Buffer.alloc(8));
      const chunk = Buffer.alloc(ping.length * 10, ping);
      const decoder: FrameDecoder = new FrameDecoder(() => (isPaused ? decoder.pause() : transfer(chunk)));
      const violation = decoder.push(chunk);
      if (isPaused) transfer(chunk);
      assert.match(violation ?? decoder.resume() ?? '', /the application detached/);
    });
  }

  it('does not make the queue of a stream throw', () => {
    const queue = new InboundQueue();
    const chunk = Buffer.alloc(200);
    queue.push(chunk, 100, 200, 100);
    transfer(chunk);
    queue.push(Buffer.alloc(10), 0, 10, 10);
    queue.compact();
    assert.equal(queue.unreadCharge, 110);
    queue.clear();
  });
});

describe('bytes that were transferred before they are sent', () => {
  const gone = new Uint8Array(100);
  transfer(gone);

  it('fail only their call as a request or response', async () => {
    const { network, server, client } = await start();
    server.registerRaw('T.gone', () => gone).registerRaw('T.echo', (bytes) => bytes);
    await assert.rejects(network.run(client.callRaw('T.echo', gone)), RpcError);
    await assert.rejects(network.run(client.callRaw('T.gone', Buffer.alloc(1))), { code: 'INTERNAL' });
    assert.equal(String(await network.run(client.callRaw('T.echo', Buffer.from('well')))), 'well');
  });

  it('are empty in metadata and details, and do not hide the error', async () => {
    const { network, server, client } = await start();
    server.registerRaw('T.fail', () =>
      Promise.reject(new RpcError('ABORTED', 'no', { details: gone, metadata: { gone } })),
    );
    await assert.rejects(network.run(client.callRaw('T.fail', Buffer.alloc(0), { metadata: { gone } })), {
      code: 'ABORTED',
    });
  });
});

function transfer(bytes: Uint8Array): Uint8Array {
  return structuredClone(bytes, { transfer: [bytes.buffer as ArrayBuffer] });
}

async function start(interceptors: readonly Interceptor[] = []) {
  const network = new TestNetwork();
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors });
  await network.run(server.listen('server:1'));
  return {
    network,
    server,
    client: await network.run(Client.connect('server:1', { runtime: network.host('client') })),
  };
}
