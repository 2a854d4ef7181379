import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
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
});

/** Writes pieces until the lane says that it is full, and gives how much that was. */
function fill(lane: TlsLane): number {
  const piece = Buffer.alloc(32 * KB);
  for (let bytes = 32 * KB; ; bytes += 32 * KB) if (!lane.write(piece)) return bytes;
}

function laneWithSocket(): {
  lane: TlsLane;
  socket: { readonly writableLength: number };
  drainAfter: (ms: number) => void;
  told: { count: number };
} {
  const socket = Object.assign(new EventEmitter(), {
    writableLength: 0,
    write(bytes: Uint8Array): boolean {
      socket.writableLength += bytes.length;
      return false;
    },
  });
  const told = { count: 0 };
  let now = 0;
  const drainAfter = (ms: number): void => {
    now += ms;
    socket.writableLength = 0;
    socket.emit('drain');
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
