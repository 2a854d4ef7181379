import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import fc from 'fast-check';
import { ByteReader, MalformedBytesError } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { isLongerThan, isShorterThan, readText, writeText } from '../../../../src/codecs/binary/text.ts';

const texts = fc.array(
  fc.oneof(
    fc.string({ unit: 'grapheme', maxLength: 80 }),
    fc.string({ unit: 'binary', maxLength: 20 }),
    fc.string({ unit: 'grapheme-ascii', maxLength: 300 }),
    fc.string({ unit: fc.constantFrom('\ud83c', '\udf89', '🎉', 'é', '\ufffd', '\ud7ff', 'a'), maxLength: 40 }),
    fc.constantFrom('\ufffd', 'ASCII up to here, then \u00e9', 'a'.repeat(64), 'a'.repeat(65)),
  ),
  { maxLength: 40 },
);

describe('text', () => {
  test('cannot have so many halves of emojis that they fill the budget', () => {
    assert.throws(() => void readText(new ByteReader(write(['\ud83c'.repeat(1_000_000)]))), /too much memory or time/);
  });

  test('of the largest size is within the budget, also when it ends in half an emoji', () => {
    for (const text of ['中'.repeat(1_390_000), `${'é'.repeat(2_090_000)}\ud83c`])
      assert.ok(readText(new ByteReader(write([text]))) === text);
  });

  test('keeps byte order marks and halves when it is long, and is still validated', () => {
    const long = `\ufeff${'é'.repeat(40_000)}\ufffd`;
    const ascii = 'a'.repeat(70_000);
    for (const text of [long, ascii, ascii + long, 'aé中😀'.repeat(7_000), `${long}\ud83c${long}`]) {
      const bytes = write([text]);
      assert.equal(readText(new ByteReader(bytes)), text);
      assert.throws(() => readText(new ByteReader(bytes.fill(0xff, 100, 101))), /not UTF-8/);
    }
  });

  test('is refused when it is long and has an overlong, cut or too high character', () => {
    // The beginning of a long text decides how it is decoded.
    for (const ending of [
      [0xc0, 0x80],
      [0xe4, 0xb8],
      [0xf4, 0x90, 0x80, 0x80],
      [0xed, 0xa0, 0xbc, 0xed, 0xbe, 0x89],
    ])
      for (const beginning of ['a', 'é']) {
        const bytes = write([beginning.padEnd(70_000, 'a')]);
        bytes.set(ending, bytes.length - ending.length);
        assert.throws(() => readText(new ByteReader(bytes)), /not UTF-8/);
      }
  });

  test('arrives as it was, whatever is before and after it', () => {
    fc.assert(
      fc.property(texts, (values) => {
        const bytes = write(values);
        const reader = new ByteReader(bytes);
        assert.deepEqual(
          values.map(() => readText(reader)),
          values,
        );
        assert.equal(reader.remaining, 0);
      }),
    );
  });

  test('comes from the bytes that the reader was pointed at last', () => {
    const reader = new ByteReader(write(['twenty characters ...', 'and twenty more .....']));
    readText(reader);
    const others = write(['TWENTY CHARACTERS ...', 'AND TWENTY MORE .....']);
    reader.reset(others, 0, others.length);
    assert.deepEqual([readText(reader), readText(reader)], ['TWENTY CHARACTERS ...', 'AND TWENTY MORE .....']);
  });

  test('is read right when the reader goes back', () => {
    const values = ['a first text of some length', 'x'.repeat(300), 'a last text of some length'];
    const reader = new ByteReader(write(values));
    for (const value of values) assert.equal(readText(reader), value);
    reader.position = 0;
    for (const value of values) assert.equal(readText(reader), value);
  });

  test('that was cut anywhere, also in the middle of an emoji, can be put together again', () => {
    const answer = 'Congratulations! 🎉🚀 It will arrive on Tuesday …';
    for (let size = 1; size < answer.length; size++) {
      const pieces = Array.from({ length: Math.ceil(answer.length / size) }, (_, i) =>
        answer.slice(i * size, (i + 1) * size),
      );
      const reader = new ByteReader(write(pieces));
      assert.equal(pieces.map(() => readText(reader)).join(''), answer);
    }
  });

  test('that is long and ends in the middle of a character is malformed', () => {
    const bytes = write([`${'é'.repeat(40_000)}a`]);
    assert.throws(() => readText(new ByteReader(bytes.fill(0xc3, bytes.length - 1))), /not UTF-8/);
  });

  test('that is not UTF-8 is malformed, at any length', () => {
    for (const length of [1, 12, 13, 40, 64, 65, 500]) {
      const bytes = write(['a'.repeat(length)]);
      bytes[bytes.length - 1] = 0x80;
      assert.throws(() => readText(new ByteReader(bytes)), MalformedBytesError, `${length} bytes`);
    }
  });

  test('that ends too soon is malformed, at any length', () => {
    for (const length of [1, 12, 13, 40, 64, 65, 500]) {
      const bytes = write(['a'.repeat(length)]);
      assert.throws(() => readText(new ByteReader(bytes, 0, bytes.length - 1)), MalformedBytesError, `${length} bytes`);
    }
  });
});

function write(values: readonly string[]): Buffer {
  const writer = new ByteWriter();
  for (const value of values) assert.ok(writeText(writer, value));
  return writer.take();
}

describe('the length of a text', () => {
  test('counts code points', () => {
    fc.assert(
      fc.property(fc.string({ unit: fc.constantFrom('a', '😀', '\ud83d', '\ude00') }), fc.nat(12), (text, limit) => {
        const { length } = [...text];
        assert.deepEqual([isLongerThan(text, limit), isShorterThan(text, limit)], [length > limit, length < limit]);
      }),
    );
  });
});
