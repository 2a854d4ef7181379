import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { MessageAssembler } from '../../../../src/rpc/engine/whole-message.ts';
import { type Frame, FrameFlag, FrameType } from '../../../../src/rpc/wire/frame.ts';

describe('a message that comes in fragments', () => {
  it('is whole, whatever size was foreseen', () => {
    fc.assert(
      fc.property(
        fc.array(fc.uint8Array({ minLength: 1, maxLength: 200 }), { minLength: 1, maxLength: 20 }),
        fc.nat(4_000),
        (parts, foreseen) => {
          const assembler = new MessageAssembler(5_000, () => foreseen);
          for (let round = 0; round < 2; round++) {
            const outcomes = parts.map((part, i) => assembler.add(frameOf(part, i < parts.length - 1)));
            assert.deepEqual(outcomes, [...Array(parts.length - 1).fill('partial'), 'complete']);
            assert.deepEqual(assembler.bytes.subarray(assembler.start, assembler.end), Buffer.concat(parts));
            assert.equal(assembler.isPartial, false);
          }
        },
      ),
    );
  });

  it('is whole when what it came in serves again', () => {
    for (const foreseen of [0, 3, 100]) {
      const assembler = new MessageAssembler(5_000, () => foreseen);
      const frame = frameOf(Buffer.from('abcd'), true);
      frame.isBorrowed = true;
      assembler.add(frame);
      frame.bytes.fill(0xee);
      assembler.add(frameOf(Buffer.from('ef'), false));
      assert.equal(
        assembler.bytes.toString('latin1', assembler.start, assembler.end),
        'abcdef',
        `${foreseen} bytes foreseen`,
      );
    }
  });

  it('is copied if its only frame is borrowed, as when the fragments before it were dropped', () => {
    const assembler = new MessageAssembler(5_000);
    const frame = { ...frameOf(Buffer.from('abcd'), false), isBorrowed: true };
    assert.equal(assembler.isWhole(frame), false);
    assert.equal(assembler.add(frame), 'complete');
    frame.bytes.fill(0xee);
    assert.equal(Buffer.from(assembler.bytes.buffer).toString(), 'abcd');
  });

  it('sets aside at most twice what has arrived, and at most one frame more, if its size is unknown', () => {
    fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 16_384 }), { maxLength: 20 }), (sizes) => {
        const assembler = new MessageAssembler(1_000_000);
        for (const size of sizes) {
          assembler.add({ ...frameOf(Buffer.alloc(size), true), isBorrowed: true });
          const { partialLength } = assembler;
          assert.ok(assembler.partialBytes() <= partialLength + Math.min(Math.max(partialLength, 1_024), 16_384));
        }
      }),
    );
  });

  it('costs no more than its bytes in small fragments, and may have no empty ones', () => {
    const assembler = new MessageAssembler(1_000_000);
    for (let i = 0; i < 100_000; i++) assembler.add(frameOf(Buffer.from([i]), true));
    assert.ok(assembler.partialBytes() < 120_000, `${assembler.partialBytes()} bytes are counted`);
    assert.throws(() => assembler.add(frameOf(new Uint8Array(0), true)), /a fragment without bytes/);
  });

  it('keeps little more memory than it needs', () => {
    const assembler = new MessageAssembler(1_000_000, () => 900_000);
    assembler.add(frameOf(Buffer.alloc(50_000, 1), true));
    assert.ok(assembler.partialBytes(0) >= 900_000, 'what is set aside counts');
    assembler.add(frameOf(Buffer.alloc(50_000, 2), false));
    assert.equal(assembler.end - assembler.start, 100_000);
    assert.ok(assembler.bytes.buffer.byteLength <= 112_500, `${assembler.bytes.buffer.byteLength} bytes`);
  });

  it('is put together in the memory that was foreseen for it', () => {
    const assembler = new MessageAssembler(1_000_000, () => 100_000);
    assembler.add(frameOf(Buffer.alloc(50_000, 1), true));
    assembler.add(frameOf(Buffer.alloc(50_000, 2), false));
    assert.equal(assembler.bytes.length, 100_000);
  });

  it('is followed by nothing that was in that memory before', (t) => {
    t.mock.method(Buffer, 'allocUnsafeSlow', (size: number) => Buffer.alloc(size, 'secret'));
    const assembler = new MessageAssembler(1_000_000, () => 100_006);
    assembler.add(frameOf(Buffer.alloc(50_000, 1), true));
    assembler.add(frameOf(Buffer.alloc(50_000, 2), false));
    assert.deepEqual(assembler.bytes.subarray(assembler.end), Buffer.alloc(6));
  });

  it('sets aside no more than a message may have', () => {
    const assembler = new MessageAssembler(100_000, () => 4_000_000);
    assembler.add(frameOf(Buffer.alloc(50_000), true));
    assert.ok(assembler.partialBytes(0) < 101_000);
    assert.equal(assembler.add(frameOf(Buffer.alloc(50_001), true)), 'tooLarge');
    assert.equal(assembler.partialBytes(0), 0);
  });
});

function frameOf(bytes: Uint8Array, hasMore: boolean): Frame {
  const buffer = Buffer.from(bytes);
  return {
    type: FrameType.MESSAGE,
    flags: hasMore ? FrameFlag.MORE : 0,
    callId: 1,
    isBorrowed: false,
    charge: 0,
    bytes: buffer,
    start: 0,
    end: buffer.length,
  };
}
