import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { TLSSocket } from 'node:tls';
import { TlsLane } from '../../../../src/transports/tls/tls-lane.ts';

const KB = 1024;

describe('the buffer of a connection on TLS', () => {
  it('is 256 KiB at first, 1 MiB while it is emptied quickly, and 256 KiB again when that takes long', () => {
    const { lane, drainAfter } = laneWithSocket();
    assert.equal(fill(lane), 256 * KB);
    drainAfter(5);
    assert.equal(fill(lane), 1024 * KB);
    drainAfter(5);
    assert.equal(fill(lane), 1024 * KB);
    drainAfter(500);
    assert.equal(fill(lane), 256 * KB);
    drainAfter(500);
    assert.equal(fill(lane), 256 * KB);
  });

  it('says once that it has room again', () => {
    const { lane, drainAfter, told } = laneWithSocket();
    drainAfter(1);
    assert.equal(told.count, 0, 'nobody waits');
    fill(lane);
    drainAfter(1);
    drainAfter(1);
    assert.equal(told.count, 1);
  });

  it('hands lent memory to an idle socket only, in order, and returns it when it was sent', () => {
    const { lane, socket, drainAfter } = laneWithSocket();
    const returned: string[] = [];
    for (const text of ['a', 'B', 'c', 'D', 'E'])
      lane.write(Buffer.from(text), text < 'a' ? { onWritten: () => returned.push(text) } : undefined);
    const steps = Array.from({ length: 5 }, () => {
      const step = [socket.written, returned.join('')];
      drainAfter(1);
      return step.join(' ');
    });
    assert.deepEqual(steps, ['a ', 'aBc ', 'aBcD B', 'aBcDE BD', 'aBcDE BDE']);
  });

  for (const ending of ['reads on', 'is closed']) {
    it(`joins tiny writes while the peer does not read, and keeps their order when it ${ending}`, () => {
      const { lane, socket, drainAfter } = laneWithSocket();
      const texts = Array.from({ length: 20_000 }, (_, index) => `${index},`.repeat(index % 5_000 === 0 ? 500 : 1));
      for (const text of texts) lane.write(Buffer.from(text));
      if (ending === 'is closed') lane.end(Buffer.alloc(0));
      drainAfter(1);
      assert.equal(socket.written, texts.join(''));
      assert.ok(socket.writes < 300, `${socket.writes} writes`);
    });
  }

  it('sends all that waits before it ends', () => {
    const { lane, socket, drainAfter } = laneWithSocket();
    for (const text of ['A', 'B', 'C']) lane.write(Buffer.from(text), { onWritten: () => undefined });
    lane.end(Buffer.from('.'));
    drainAfter(1);
    assert.equal(socket.written, 'ABC.');
  });
});

/** Writes pieces until the lane says that it is full, and gives how much that was. */
function fill(lane: TlsLane): number {
  const piece = Buffer.alloc(32 * KB);
  for (let bytes = 32 * KB; ; bytes += 32 * KB) if (!lane.write(piece)) return bytes;
}

function laneWithSocket(): {
  lane: TlsLane;
  socket: { readonly written: string; readonly writes: number };
  drainAfter: (ms: number) => void;
  told: { count: number };
} {
  const callbacks: ((() => void) | undefined)[] = [];
  const socket = {
    writableLength: 0,
    written: '',
    writes: 0,
    write(bytes: Uint8Array, onWritten?: () => void): void {
      socket.writableLength += bytes.length;
      socket.written += Buffer.from(bytes).toString();
      socket.writes++;
      callbacks.push(onWritten);
    },
    end: (bytes: Uint8Array) => socket.write(bytes),
  };
  const told = { count: 0 };
  let now = 0;
  const drainAfter = (ms: number): void => {
    now += ms;
    socket.writableLength = 0;
    for (const onWritten of callbacks.splice(0)) onWritten?.();
  };
  const lane = new TlsLane(socket as unknown as TLSSocket, () => now);
  lane.setHandler({
    onData: () => undefined,
    onDrain: () => {
      told.count += 1;
    },
    onEnd: () => undefined,
  });
  return { lane, socket, drainAfter, told };
}
