import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { releaseToBufferPool, takePooledBuffer } from '../../../../src/base/util/buffer-pool.ts';

const MB = 1_048_576;

describe('the buffer pool', () => {
  it('is taken once, by whoever it is large enough for', () => {
    const left = takePooledBuffer(2 * MB);
    releaseToBufferPool(left);
    assert.notEqual(takePooledBuffer(2 * MB + 1).buffer, left.buffer);
    assert.equal(takePooledBuffer(2 * MB - 5).buffer, left.buffer);
    assert.notEqual(takePooledBuffer(2 * MB - 5).buffer, left.buffer);
  });

  it('is the smallest piece that fits, and none that is more than four times too large', () => {
    const large = takePooledBuffer(2 * MB);
    const small = takePooledBuffer(MB);
    releaseToBufferPool(large);
    releaseToBufferPool(small);
    assert.equal(takePooledBuffer(MB - 1).buffer, small.buffer);
    assert.notEqual(takePooledBuffer(MB / 2 - 1).buffer, large.buffer);
    assert.equal(takePooledBuffer(MB / 2).buffer, large.buffer);
  });

  it('is made little larger than what was asked for, because all of it counts as memory of a client', () => {
    assert.equal(takePooledBuffer(65_600).length, 69_632);
  });

  it('is left whole, also by whoever used a part of it', () => {
    const memory = takePooledBuffer(MB);
    releaseToBufferPool(memory.subarray(5, 70_000));
    const again = takePooledBuffer(MB);
    assert.equal(again.buffer, memory.buffer);
    assert.equal(again.length, MB);
  });

  it('is kept up to 8 MiB in all and 2 MiB a piece, the last ones that were left', () => {
    const pieces = Array.from({ length: 9 }, () => Buffer.allocUnsafeSlow(MB));
    releaseToBufferPool(Buffer.allocUnsafeSlow(2 * MB + 1));
    for (const piece of pieces) releaseToBufferPool(piece);
    const kept = new Set<ArrayBufferLike>(pieces.slice(1).map((piece) => piece.buffer));
    for (let i = 0; i < 8; i++) assert.ok(kept.delete(takePooledBuffer(MB).buffer), `piece ${i}`);
    assert.equal(
      pieces.some((piece) => piece.buffer === takePooledBuffer(MB).buffer),
      false,
    );
  });
});
