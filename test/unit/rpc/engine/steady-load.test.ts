import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClientCall } from '../../../../src/rpc/engine/client-calls.ts';
import { CloseCode } from '../../../../src/rpc/engine/close-code.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { CallPair, helloFrame } from '../../../support/call-pair.ts';

describe('a client that keeps more small requests in flight than its transport takes', () => {
  it('keeps its connection, and its requests arrive in order', () => {
    const { pair, received, pass } = loaded(100);
    pass(90_000);
    assert.equal(pair.clientClosed?.reason, undefined);
    assert.ok(pair.client.connection.backlogBytes < 101 * SMALL_BYTES);
    assert.ok(received.length > 1_000);
    assert.deepEqual(received, [...received.keys()]);
  });

  it('gets a large request through as well', () => {
    const { send, pass } = loaded(100);
    let isAnswered = false;
    send(200_000, () => {
      isAnswered = true;
    });
    pass(20_000);
    assert.ok(isAnswered);
  });

  it('does so also when the transport drains many times in a tick, as QUIC does', () => {
    const { pair, send } = loaded(1_000);
    const { wire, client } = pair;
    send(50_000, () => undefined);
    wire.endTick();
    for (let i = 0; i < 100; i++) client.connection.lanes[0]?.onDrain();
    wire.endTick();
    assert.equal(client.connection.sending.waitingBytes, 0);
  });

  it('keeps the connection for as long as the server reads', () => {
    const { pair, pass } = loaded(8_000);
    pass(65_000);
    assert.equal(pair.client.isUsable, true);
  });
});

describe('a client that needs 30 s for 20 MB of small answers', () => {
  for (const certificate of [{}, undefined])
    it(`loses its connection after a minute, ${certificate ? 'with' : 'without'} a certificate`, () => {
      const pair = new CallPair({ isClientRaw: true });
      pair.toServer(helloFrame());
      const { wire, server } = pair;
      Object.assign(wire.server.peer, { certificate });
      wire.run();
      wire.laneRoom = 0;
      const lane = server.connection.lanes[0] ?? assert.fail('no lane');
      for (let i = 0; i < 20; i++) {
        lane.out.writer.writeRaw(Buffer.alloc(1_000_000));
        lane.endTick();
      }
      wire.clock.advance(30_000);
      wire.endTick();
      assert.equal(pair.serverClosed?.code, undefined);
      wire.clock.advance(45_000);
      wire.endTick();
      assert.equal(pair.serverClosed?.code, CloseCode.NOT_READING);
    });
});

/** Each answer sets off the next request. The server reads one write every 50 ms. */
function loaded(inFlight: number) {
  const received: number[] = [];
  const handle = (request: Uint8Array): Uint8Array => {
    received.push(Buffer.from(request).readUInt32LE());
    return new Uint8Array();
  };
  const pair = new CallPair({ settings: { maxLanes: 1 }, handlers: [{ kind: 'unary', method: store, handle }] });
  const { wire } = pair;
  wire.run();
  wire.laneRoom = 65_536;
  let sent = 0;
  const send = (bytes: number, onAnswer: () => void): void => {
    const request = Buffer.alloc(bytes);
    request.writeUInt32LE(sent++);
    pair.client.start(new StoreCall(onAnswer), { request, metadata: NO_METADATA, timeoutMs: 0 });
  };
  const sendNext = (): void => send(SMALL_BYTES, sendNext);
  for (let i = 0; i < inFlight; i++) {
    sendNext();
    wire.endTick();
  }
  const pass = (ms: number): void => {
    for (let rest = ms; rest > 0; rest -= 50) {
      wire.client.lanes[0]?.deliver(1);
      wire.endTick();
      wire.server.deliver();
      wire.endTick();
      wire.clock.advance(50);
    }
  };
  return { pair, received, send, pass };
}

class StoreCall extends ClientCall {
  readonly #onAnswer: () => void;

  constructor(onAnswer: () => void) {
    super(store);
    this.#onAnswer = onAnswer;
  }

  override onResponse(): void {
    this.#onAnswer();
  }

  override onEnded(): void {}
}

const store = rawMethod('T.store');
const SMALL_BYTES = 4_000;
