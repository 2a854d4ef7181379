import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { type AnyMethod, rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClientCall } from '../../../../src/rpc/engine/client-calls.ts';
import { FrameFlag, FrameType } from '../../../../src/rpc/wire/frame.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { CallPair, frameOf, helloFrame, requestFrame } from '../../../support/call-pair.ts';
import type { FakeLane } from '../../../support/fake-wire.ts';

const LARGE = 100_000;
/** Requests begin with the size of the response. */
const get = rawMethod('T.get');
/** Sends items of 1, LARGE and 2 bytes, and then fails if its request is not empty. */
const feed = rawMethod('T.feed', 'serverStreaming');
const sink = rawMethod('T.sink', 'clientStreaming');

describe('while the bulk lane delivers nothing', () => {
  for (const [what, side, begin] of [
    ['response', 'server', (scene: Scene) => scene.get(4, LARGE)],
    ['request', 'client', (scene: Scene) => scene.get(LARGE, 1)],
    ['item of a server', 'server', (scene: Scene) => scene.start(feed, Buffer.alloc(0))],
    ['item of a client', 'client', (scene: Scene) => scene.upload()],
  ] as const)
    it(`a small call passes a large ${what}, which arrives later`, async () => {
      const scene = await Scene.create();
      const release = hold(scene.pair.wire[side].lanes[1]);
      const large = begin(scene);
      await scene.pair.settle();
      const small = scene.get(4, 3);
      await scene.pair.settle();
      assert.deepEqual([small.result, large.result], [3, undefined]);
      release();
      await scene.pair.settle();
      assert.equal(typeof large.result, 'number');
    });

  it('the small response to a large request arrives', async () => {
    const scene = await Scene.create();
    hold(scene.pair.wire.server.lanes[1]);
    const call = scene.get(LARGE, 1);
    await scene.pair.settle();
    assert.equal(call.result, 1);
  });

  it('an error does not overtake the large item before it', async () => {
    const scene = await Scene.create();
    const release = hold(scene.pair.wire.server.lanes[1]);
    const call = scene.start(feed, Buffer.alloc(1));
    await scene.pair.settle();
    assert.equal(call.result, undefined);
    release();
    await scene.pair.settle();
    assert.deepEqual([call.inbound?.queue.length, call.result], [3, 'ABORTED']);
  });

  it('a cancellation does not overtake its large request', async () => {
    const scene = await Scene.create();
    const release = hold(scene.pair.wire.client.lanes[1]);
    scene.get(LARGE, 1).cancel(new RpcError('CANCELLED', 'enough'));
    await scene.pair.settle();
    release();
    await scene.pair.settle();
    assert.equal(scene.pair.server.inFlight, 0);
  });
});

describe('a stream that moves to the bulk lane', () => {
  it('keeps its order when its first lane is the slower one', async () => {
    const scene = await Scene.create();
    const release = hold(scene.pair.wire.client.lanes[0]);
    scene.upload();
    await scene.pair.settle();
    release();
    await scene.pair.settle();
    assert.deepEqual(scene.uploaded, [1, LARGE, 2]);
  });

  it('counts as unread while its client does not answer MOVE', async () => {
    const { pair } = new Scene(true);
    pair.toServer(helloFrame());
    pair.toServer(frameOf([FrameType.BULK, 0, 0]), 1);
    pair.toServer(requestFrame(feed, [1, FrameFlag.DATA]));
    await pair.settle();
    assert.equal(pair.server.find(1)?.outbound?.countUnreadCheck(), 1);
  });
});

describe('a peer that knows no bulk lane', () => {
  it('is a server for which the client opens none', () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.wire.run();
    pair.toClient(helloFrame());
    assert.equal(pair.client.connection.lanes.length, 1);
  });

  it('is a client that gets a large item on the lane of its call', async () => {
    const { pair } = new Scene(true);
    pair.toServer(helloFrame());
    pair.toServer(requestFrame(feed, [1, FrameFlag.DATA]));
    await pair.settle();
    assert.ok((pair.wire.server.lanes[0]?.writtenBytes ?? 0) > LARGE);
  });
});

describe('BULK on the first lane', () => {
  it('breaks the protocol', () => {
    const { pair } = new Scene(true);
    pair.toServer(helloFrame());
    pair.toServer(frameOf([FrameType.BULK, 0, 0]));
    assert.match(pair.serverClosed?.reason ?? '', /BULK/);
  });
});

class Scene {
  readonly pair: CallPair;
  readonly uploaded: number[] = [];

  constructor(isClientRaw: boolean) {
    async function* items(request: Uint8Array): AsyncGenerator<Uint8Array> {
      for (const bytes of [1, LARGE, 2]) yield Buffer.alloc(bytes);
      if (request.length > 0) throw new RpcError('ABORTED', 'as asked');
    }
    const store = async (chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> => {
      for await (const { length } of chunks) this.uploaded.push(length);
      return new Uint8Array();
    };
    this.pair = new CallPair({
      isClientRaw,
      handlers: [
        {
          kind: 'unary',
          method: get,
          handle: (request: Uint8Array) => Buffer.alloc(Buffer.from(request).readUInt32LE()),
        },
        { kind: 'serverStreaming', method: feed, handle: items },
        { kind: 'clientStreaming', method: sink, handle: store },
      ],
    });
  }

  static async create(): Promise<Scene> {
    const scene = new Scene(false);
    await scene.pair.settle();
    return scene;
  }

  start(method: AnyMethod, request?: Buffer): TestCall {
    const call = new TestCall(method);
    this.pair.client.start(call, { request, metadata: NO_METADATA, timeoutMs: 0 });
    return call;
  }

  get(requestBytes: number, responseBytes: number): TestCall {
    const request = Buffer.alloc(requestBytes);
    request.writeUInt32LE(responseBytes);
    return this.start(get, request);
  }

  upload(): TestCall {
    const call = this.start(sink);
    for (const bytes of [1, LARGE, 2]) call.sendMessage(Buffer.alloc(bytes));
    call.endMessages();
    return call;
  }
}

class TestCall extends ClientCall {
  /** The size of the response, the number of items, or the code of the error. */
  result: number | string | undefined;

  override onResponse(_: Buffer, start: number, end: number): void {
    this.result = end - start;
  }

  override onEnded(error: RpcError | undefined): void {
    this.result = error?.code ?? this.inbound?.queue.length;
  }
}

/** Stops the delivery of what is written to a lane. Returns what lets it go on. */
function hold(lane: FakeLane | undefined): () => void {
  assert.ok(lane);
  const { deliver } = lane;
  lane.deliver = () => false;
  return () => {
    lane.deliver = deliver;
  };
}
