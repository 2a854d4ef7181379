import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { readAny, writeAny } from '../../../../src/codecs/binary/any.ts';
import { KeyListCache } from '../../../../src/codecs/binary/known-keys.ts';

/** Few keys, so that messages often have the keys of the one before, or some of them. */
const key = fc.constantFrom('a', 'ab', 'b', '7', '__proto__', 'größe', '\ud83d', 'k'.repeat(300));
const record = (value: fc.Arbitrary<unknown>) =>
  fc.array(fc.tuple(key, value), { maxLength: 3 }).map((entries) => Object.fromEntries(entries));
const message = fc.oneof(
  record(fc.nat(3)),
  record(record(fc.nat(3))),
  fc.array(record(fc.nat(3)), { maxLength: 12, size: 'max' }),
);
const messages = fc
  .array(fc.tuple(message, fc.integer({ min: 1, max: 2 })), { maxLength: 12 })
  .map((all) => all.flatMap(([value, times]) => Array(times).fill(value)));

describe('the self-describing format, which knows the keys of recent messages', () => {
  it('gives the same bytes, values and charges for a message that comes again', () => {
    fc.assert(
      fc.property(messages, (values) => {
        for (const value of values) {
          const [bytes, again] = [1, 2].map(() => bytesOf((writer) => writeAny(writer, value))) as [Buffer, Buffer];
          assert.deepEqual(again, bytes);
          const outcome = outcomeOf(bytes, readAny);
          assert.deepEqual(outcome[0], value);
          assert.deepEqual(outcomeOf(bytes, readAny), outcome);
        }
      }),
    );
  });

  it('writes and reads fixed bytes, also for lists that take the same slot in the cache', () => {
    // The cache hashes only the length and the last character of each key.
    const fixed = [
      [{ id: 1, name: 'a' }, '07 02 026964 046e616d65 0401 050161'],
      [{ od: 1, game: 'a' }, '07 02 026f64 0467616d65 0401 050161'],
      [{ name: 'a', id: 1 }, '07 02 046e616d65 026964 050161 0401'],
      [{ id: { id: null } }, '07 01 026964 80 00'],
      [[{ ß: true }, {}, { ß: false }], '06 03 07 01 02c39f 02 07 00 80 01'],
    ] as const;
    // A used slot accepts only every 31st miss, so each list is cached at some time.
    for (let round = 0; round < 200; round++)
      for (const [value, hex] of fixed) {
        const bytes = Buffer.from(hex.replaceAll(' ', ''), 'hex');
        assert.deepEqual(
          bytesOf((writer) => writeAny(writer, value)),
          bytes,
        );
        assert.equal(JSON.stringify(readAny(new ByteReader(bytes))), JSON.stringify(value));
      }
  });

  it('refuses a message that ends inside the known keys, whatever follows it in memory', () => {
    const bytes = bytesOf((writer) => writeAny(writer, { orderId: 1, item: 'lamp' }));
    readAny(new ByteReader(bytes));
    for (let end = 1; end < bytes.length; end++)
      assert.throws(() => readAny(new ByteReader(bytes, 0, end)), { name: 'MalformedBytesError' });
  });

  it('keeps no view of its input, which is used again', () => {
    const bytes = bytesOf((writer) => writeAny(writer, { a: 1 }));
    readAny(new ByteReader(bytes));
    bytes.set(bytesOf((writer) => writeAny(writer, { b: 1 })));
    assert.deepEqual(readAny(new ByteReader(bytes)), { b: 1 });
  });
});

describe('the cache of key lists', () => {
  /** Returns a function that writes and reads each key as a list, and counts the cache's misses. */
  function missCounter() {
    let misses = 0;
    const cache = new KeyListCache(
      (writer, [key]) => {
        misses++;
        writer.writeString(key);
      },
      (reader) => {
        misses++;
        return { keys: [reader.readString()], recordMemory: 0, hasSpecialKey: false };
      },
    );
    return (keys: string[]) => {
      misses = 0;
      for (const key of keys)
        assert.deepEqual(cache.read(new ByteReader(bytesOf((writer) => cache.write(writer, [key])))).keys, [key]);
      return misses;
    };
  }
  const manyKeys = Array.from(
    { length: 2_000 },
    (_, index) => 'k'.repeat(index % 100) + String.fromCharCode(65 + index / 100),
  );

  it('finds a list in whatever order the lists come', () => {
    const countMisses = missCounter();
    countMisses(['a', 'b', 'c']);
    assert.equal(countMisses(['c', 'a', 'b', 'b']), 0);
  });

  it('keeps only some hundred lists, and no long one', () => {
    const countMisses = missCounter();
    assert.equal(countMisses(Array(2).fill('k'.repeat(3_000))), 4);
    countMisses(manyKeys);
    assert.ok(countMisses(manyKeys) >= 2 * (manyKeys.length - 600));
  });

  it('learns a frequent list after it was filled with others', () => {
    const countMisses = missCounter();
    countMisses([...manyKeys, ...Array(100).fill('frequent')]);
    assert.equal(countMisses(['frequent']), 0);
  });
});

function bytesOf(write: (writer: ByteWriter) => void): Buffer {
  const writer = new ByteWriter();
  write(writer);
  return Buffer.from(writer.take());
}

function outcomeOf(bytes: Buffer, read: (reader: ByteReader) => unknown) {
  const reader = new ByteReader(bytes);
  return [read(reader), reader.remaining, reader.memoryTaken, reader.wideTextBytes];
}
