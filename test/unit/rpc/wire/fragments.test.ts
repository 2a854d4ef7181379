import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { takePooledBuffer } from '../../../../src/base/util/buffer-pool.ts';
import { Fragments } from '../../../../src/rpc/engine/outbound.ts';
import { FRAME_HEADER_BYTES, FrameBuffer, FrameFlag, MAX_FRAME_PAYLOAD_BYTES } from '../../../../src/rpc/wire/frame.ts';
import { FrameDecoder } from '../../../../src/rpc/wire/frame-decoder.ts';

describe('a buffer for frames', () => {
  it('keeps no memory once it is discarded, and can still be written to', () => {
    const out = new FrameBuffer();
    out.writer.writeString('a'.repeat(100_000));
    out.discard();
    assert.equal(out.take().buffer.byteLength, FRAME_HEADER_BYTES);
    out.writer.writeString('a'.repeat(99));
    assert.equal(out.take().length, 100);
  });
});

describe('the fragments of a message', () => {
  for (const length of [0, 1, MAX_FRAME_PAYLOAD_BYTES, MAX_FRAME_PAYLOAD_BYTES + 1, 200_000]) {
    it(`are the message again when they are put together (${length} bytes)`, () => {
      const message = Buffer.from(Array.from({ length }, (_, i) => i * 31));
      const fragments = new Fragments(Buffer.from(message), 7);
      const pieces: Buffer[] = [];
      const flags: number[] = [];
      const decoder = new FrameDecoder((frame) => {
        assert.equal(frame.callId, 7);
        flags.push(frame.flags);
        pieces.push(Buffer.from(frame.bytes.subarray(frame.start, frame.end)));
      });
      while (!fragments.isEmpty) decoder.push(nextFrame(fragments));
      assert.deepEqual(Buffer.concat(pieces), message);
      assert.deepEqual(flags, [...Array(flags.length - 1).fill(FrameFlag.MORE), 0]);
    });
  }

  it('give up their memory when the last one was made, not before', () => {
    const message = Buffer.alloc(100_000);
    const fragments = new Fragments(message, 1);
    while (!fragments.isEmpty) {
      assert.notEqual(takePooledBuffer(100_000).buffer, message.buffer);
      nextFrame(fragments);
    }
    assert.equal(takePooledBuffer(100_000).buffer, message.buffer);
  });
});

describe('a message that is removed from the buffer of a lane', () => {
  for (const [name, length, room, isCopied] of [
    ['is copied if it is small', 1_000, 0, true],
    ['takes its memory along if it is large', 1_000_000, 0, false],
    ['is copied if most of its memory is unused', 1_000_000, 3_000_000, true],
  ] as const) {
    it(name, () => {
      const out = new FrameBuffer();
      const { writer } = out;
      writer.writeRaw(Buffer.from('before'));
      writer.ensure(room);
      writer.writeRaw(Buffer.alloc(length, 1));
      const removed = writer.view().subarray(6);
      writer.position = 6;
      const kept = out.keep(removed);
      writer.writeRaw(Buffer.from(', after'));
      assert.equal(kept.buffer !== removed.buffer, isCopied);
      assert.ok(kept.equals(Buffer.alloc(length, 1)));
      assert.equal(out.take().toString(), 'before, after');
    });
  }
});

function nextFrame(fragments: Fragments): Buffer {
  const frame = Buffer.alloc(FRAME_HEADER_BYTES + fragments.payloadBytes());
  fragments.write(frame, 0, frame.length);
  return frame;
}
