import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type AnyMethod, rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { MethodRegistration } from '../../../../src/rpc/services/service.ts';
import { FrameFlag, FrameType } from '../../../../src/rpc/wire/frame.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { FuzzCall } from '../../../fuzz/fuzz-calls.ts';
import { CallPair, frameOf, helloFrame, requestFrame } from '../../../support/call-pair.ts';

const work = rawMethod('Slow.work', 'unary');

/** A server to which each call costs some time, and one of its clients. */
function busyServer(callMs = 0.1): { readonly pair: CallPair; readonly handled: number[] } {
  const handled: number[] = [];
  const handle = (request: Uint8Array): Uint8Array => {
    pair.wire.workedMs += callMs;
    handled.push(Buffer.from(request).readUInt32LE(0));
    return request;
  };
  const pair = new CallPair({
    isClientRaw: true,
    handlers: [{ kind: 'unary', method: work, handle } as MethodRegistration],
  });
  pair.toServer(helloFrame());
  return { pair, handled };
}

function requests(first: number, count: number): Buffer {
  return Buffer.concat(
    Array.from({ length: count }, (_, i) => requestFrame(work, [first + i, FrameFlag.DATA], numbered(first + i))),
  );
}

function numbered(id: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(id);
  return bytes;
}

describe('a connection that sends much at once', () => {
  it('cannot have many handlers run in one turn by completing their requests with empty frames', () => {
    const { pair, handled } = busyServer(20);
    const ids = Array.from({ length: 30 }, (_, index) => index + 1);
    for (const id of ids) pair.toServer(requestFrame(work, [id, FrameFlag.DATA | FrameFlag.MORE], numbered(id)));
    pair.wire.pass(100);
    pair.toServer(Buffer.concat(ids.map((id) => frameOf([FrameType.MESSAGE, 0, id]))));
    assert.ok(handled.length <= 2, `${handled.length} calls were handled at once`);
    pair.wire.pass(100);
    assert.deepEqual(handled, ids);
  });

  it('has one slow handler run in each turn, however small its requests are', () => {
    const { pair, handled } = busyServer(2_000);
    // Otherwise it is slowed down for the large answers that a new client may get.
    pair.toServer(requests(1, 14));
    assert.deepEqual(handled, [1]);
    const counts: number[] = [];
    const count = (): void => void (counts.push(handled.length) < 14 && pair.wire.clock.afterInput(count));
    count();
    pair.wire.run();
    assert.equal(handled.length, 14);
    assert.ok(
      counts.every((handledCount, turn) => handledCount <= turn + 1),
      `${counts}`,
    );
  });

  it('is handled for a few milliseconds in each turn of the event loop, and in order', () => {
    const { pair, handled } = busyServer();
    pair.toServer(requests(1, 1_000));
    pair.toServer(requests(1_001, 1_000), 1);
    assert.ok(handled.length > 0 && handled.length < 200, `${handled.length} calls were handled at once`);
    const turns: number[] = [];
    const measure = (): void => {
      const before = pair.wire.workedMs;
      pair.wire.clock.afterInput(() => {
        turns.push(pair.wire.workedMs - before);
        if (handled.length < 2_000) measure();
      });
    };
    measure();
    pair.wire.run();
    assert.equal(handled.length, 2_000);
    assert.ok(turns.length > 10 && Math.max(...turns) < 15, `turns of ${turns} ms`);
    const byLane = [handled.filter((id) => id <= 1_000), handled.filter((id) => id > 1_000)];
    assert.deepEqual(
      byLane.flat(),
      Array.from({ length: 2_000 }, (_, i) => i + 1),
    );
  });

  it('has its turn end also when the bytes come one by one', () => {
    const { pair } = busyServer();
    const lane = pair.wire.server.lanes[0];
    assert.ok(lane);
    const bytes = frameOf([99, 0, 0], Buffer.alloc(1_000));
    let came = 0;
    for (; came < bytes.length && !lane.isPaused; came++) {
      pair.toServer(bytes.subarray(came, came + 1));
      pair.wire.workedMs += 0.1;
    }
    assert.ok(came < 100, `${came} bytes were taken`);
  });

  it('is not read meanwhile', () => {
    const { pair, handled } = busyServer();
    const lane = pair.wire.server.lanes[0];
    assert.ok(lane);
    pair.toServer(requests(1, 1_000));
    assert.equal(lane.isPaused, true);
    pair.wire.run();
    assert.deepEqual([lane.isPaused, handled.length], [false, 1_000]);
  });

  it('has its waiting input counted as memory', () => {
    const { pair } = busyServer();
    const { memory } = pair.server.connection;
    const [first, second] = [requests(1, 1_000), requests(1_001, 1_000)];
    pair.toServer(first);
    pair.toServer(second, 1);
    assert.ok(memory.bytes >= first.length + second.length, `${memory.bytes} bytes`);
    pair.wire.run();
    assert.equal(memory.bytes, 0);
  });

  it('is read again only when all that came before is handled', (t) => {
    const { pair, handled } = busyServer();
    const lane = pair.wire.server.lanes[0];
    assert.ok(lane);
    const handledAtResume = new Set<number>();
    t.mock.method(lane, 'resume', () => handledAtResume.add(handled.length));
    pair.toServer(requests(1, 1_000));
    pair.wire.run();
    assert.deepEqual([...handledAtResume], [1_000]);
  });

  it('still has the answers handled that came before its end', () => {
    const pair = new CallPair({ isServerRaw: true });
    pair.toClient(helloFrame());
    const calls = Array.from({ length: 1_000 }, () => new SlowCall(work, pair));
    for (const call of calls)
      pair.client.start(call, { request: Buffer.alloc(0), metadata: NO_METADATA, timeoutMs: 0 });
    pair.toClient(Buffer.concat(calls.map(({ id }) => frameOf([FrameType.RESPONSE, 0, id], numbered(id)))));
    pair.wire.client.lose();
    assert.ok(pair.client.inFlight > 0);
    pair.wire.run();
    assert.deepEqual(new Set(calls.map(({ error }) => error)), new Set([undefined]));
    assert.deepEqual([pair.client.inFlight, pair.clientClosed?.reason], [0, 'lost']);
  });
});

/** Its answer keeps the client busy for a tenth of a millisecond. */
class SlowCall extends FuzzCall {
  readonly #pair: CallPair;

  constructor(method: AnyMethod, pair: CallPair) {
    super(method, 'nothing');
    this.#pair = pair;
  }

  override onResponse(bytes: Buffer, start: number, end: number): void {
    this.#pair.wire.workedMs += 0.1;
    super.onResponse(bytes, start, end);
  }
}
