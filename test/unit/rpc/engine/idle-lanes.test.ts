import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type AnyMethod, rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { CallConnection } from '../../../../src/rpc/engine/connection.ts';
import { FrameBuffer, FrameFlag } from '../../../../src/rpc/wire/frame.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { FuzzCall } from '../../../fuzz/fuzz-calls.ts';
import { CallPair, helloFrame, requestFrame } from '../../../support/call-pair.ts';
import { isCollected } from '../../../support/collect-garbage.ts';

const echo = rawMethod('T.echo');
const feed = rawMethod('T.feed', 'serverStreaming');
const sink = rawMethod('T.sink', 'clientStreaming');
const LARGE = Buffer.alloc(3_000_000);

describe('a lane that has nothing more to send keeps no large buffer', () => {
  it("after an item of a server's stream", async () => {
    async function* handle(): AsyncGenerator<Uint8Array> {
      yield LARGE;
    }
    const pair = new CallPair({ isClientRaw: true, handlers: [{ kind: 'serverStreaming', method: feed, handle }] });
    pair.toServer(helloFrame());
    await pair.settle();
    pair.toServer(requestFrame(feed, [1, FrameFlag.DATA]));
    await pair.settle();
    assertSmall(pair.server.connection);
  });

  it("after an item of a client's stream", () => {
    const pair = greeted();
    const call = start(pair, sink);
    pair.wire.run();
    call.sendMessage(LARGE);
    pair.wire.run();
    assertSmall(pair.client.connection);
  });

  it('after a request that was too large', () => {
    const pair = greeted(1_000_000);
    assert.throws(() => start(pair, echo), { code: 'RESOURCE_EXHAUSTED' });
    pair.wire.run();
    assertSmall(pair.client.connection);
  });

  it('after a request that could not be encoded', () => {
    const pair = greeted();
    const encode: AnyMethod['request']['encode'] = (_, writer) => {
      writer.writeRaw(LARGE);
      throw new Error('the last field is wrong');
    };
    assert.throws(() => start(pair, { ...echo, request: { ...echo.request, encode } }), /the last field/);
    pair.wire.run();
    assertSmall(pair.client.connection);
  });

  it('after a message with floats', async () => {
    const out = new FrameBuffer();
    out.writer.writeRaw(LARGE);
    out.writer.writeFloat64(0.5);
    const large = new WeakRef(out.writer.buffer.buffer);
    out.writer.position = 0;
    out.release();
    assert.deepEqual([await isCollected(large), out.pendingBytes], [true, 0]);
  });
});

function greeted(maxMessageBytes = 4_194_304): CallPair {
  const pair = new CallPair({ isServerRaw: true });
  pair.toClient(helloFrame({ maxMessageBytes }));
  pair.wire.run();
  return pair;
}

function start(pair: CallPair, method: AnyMethod): FuzzCall {
  const call = new FuzzCall(method, 'all');
  pair.client.start(call, { request: LARGE, metadata: NO_METADATA, timeoutMs: 0 });
  return call;
}

function assertSmall({ lanes }: CallConnection): void {
  const bytes = Math.max(...lanes.map(({ out }) => out.writer.buffer.length));
  assert.ok(bytes <= 65_536, `${bytes} bytes are kept`);
}
