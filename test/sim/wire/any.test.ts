import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { readAny, writeAny } from '../../../src/codecs/binary/any.ts';
import type { Codec } from '../../../src/codecs/layout/method.ts';
import { requestCodec, type StandardSchema } from '../../../src/codecs/schemas/standard-schema.ts';
import { decodesOrIsMalformed, encode } from '../../support/codec-checks.ts';
import { collidingNumbers } from '../../support/colliding-keys.ts';

const any: Codec<unknown> = { encode: (value, writer) => writeAny(writer, value), decode: (reader) => readAny(reader) };
const roundTrip = (value: unknown): unknown => any.decode(new ByteReader(encode(any, value)));

describe('a value that describes itself', () => {
  it('arrives as it was sent, also what JSON loses', () => {
    const value = {
      at: new Date(1),
      big: -(2n ** 100n),
      bytes: new Uint8Array([1, 2]),
      none: undefined,
      list: [undefined, null, -0, Number.NaN],
    };
    const keyed = {
      tags: new Set(['a', 1n, undefined]),
      scores: new Map<unknown, unknown>([
        [1, new Map()],
        ['1', value],
      ]),
    };
    assert.deepStrictEqual(roundTrip({ ...value, ...keyed }), { ...value, ...keyed });
  });

  it('arrives as it was sent, whatever it is', () => {
    const anything = fc.anything({
      withBigInt: true,
      withDate: true,
      withMap: true,
      withSet: true,
      withNullPrototype: false,
      maxDepth: 5,
    });
    fc.assert(fc.property(anything, (value) => assert.deepStrictEqual(roundTrip(value), value)));
  });

  it('is read from any bytes, or they are malformed', () => {
    const kinds = fc.oneof(fc.nat(15), fc.constantFrom(128, 129), fc.nat(255));
    fc.assert(
      fc.property(fc.array(kinds, { maxLength: 80 }), (bytes) => decodesOrIsMalformed(any, Uint8Array.from(bytes))),
      { numRuns: 2_000 },
    );
  });

  it('has the keys of alike objects once, also when there are many sorts of them', () => {
    const rows = Array.from({ length: 1_000 }, (_, id) => ({ id, [`nameOfTheCustomer${id % 3}`]: '' }));
    assert.ok(encode(any, rows).length < 8_000);
    const sorts = Array.from({ length: 1_000 }, (_, id) => ({ [`key${id % 100}`]: id }));
    assert.deepStrictEqual(roundTrip(sorts), sorts);
  });

  for (const [what, value, message] of [
    ['a function', { run: [() => 1] }, 'A.b: request.run[0]: expected plain data, got a function'],
    [
      'a promise that was not awaited',
      Promise.resolve(1),
      'A.b: request: expected plain data, got an instance of Promise',
    ],
    ['an invalid date', [new Date(Number.NaN)], 'A.b: request[0]: expected plain data, got an invalid Date'],
    [
      'a bigint without end',
      1n << 600_000n,
      'A.b: request: expected a bigint of at most 65536 bytes, got a longer one',
    ],
    ['an object that contains itself', itself(), /expected at most 64 levels of nesting/],
  ] as const) {
    it(`is not ${what}`, () => {
      const codec = requestCodec('A.b', ANYTHING);
      assert.throws(() => encode(codec, value), { code: 'INVALID_ARGUMENT', message });
    });
  }

  it('takes little memory for keys that are numbers', () => {
    const rows = Array(4_000).fill({ 1023: 1, 4294967294: 2 });
    const small = encode(any, Array(4_000).fill({ 1023: 1 }));
    const before = process.memoryUsage().heapUsed;
    const decoded = any.decode(new ByteReader(small)) as unknown[];
    assert.ok((process.memoryUsage().heapUsed - before) / decoded.length < 4_000);
    assert.deepStrictEqual(roundTrip(rows), rows);
  });

  const withKeys = (count: number, prefix = 'k'): object =>
    Object.fromEntries(Array.from({ length: count }, (_, i) => [prefix + i, null]));
  for (const [what, kinds, create] of [
    ['repeat a long key', 'json', () => Array(10_000).fill({ ['k'.repeat(16_000)]: 1 })],
    ['repeat many keys', 'json', () => Array(1_000).fill(withKeys(1_000))],
    ['all have other keys', 'json', () => Array.from({ length: 32_000 }, (_, i) => withKeys(16, `${i.toString(36)}-`))],
    ['have large numbers as keys', 'json', () => Array(60_000).fill(withKeys(16, '1000'))],
    ['a schema would copy with room for all lower numbers', 'all', () => Array(6_000).fill({ 1023: 1 })],
  ] as const) {
    it(`cannot have very many objects that ${what}`, () => {
      assert.throws(() => void readAny(new ByteReader(encode(any, create())), kinds), /too much memory or time/);
    });
  }

  for (const [what, create] of [
    ['an object with 300,000 keys', () => withKeys(300_000)],
    ['an object with 300,000 numbers as keys', () => withKeys(300_000, '1')],
    ['50,000 rows with years as keys', () => Array(50_000).fill({ 2023: 1, 2024: 2, 2025: 3 })],
    ['2 million small numbers', () => Array(2_000_000).fill(1)],
  ] as const) {
    it(`can be ${what}`, () => {
      const value = create();
      assert.equal(JSON.stringify(roundTrip(value)), JSON.stringify(value));
    });
  }

  it('cannot have keys that were chosen to collide', () => {
    const keys = new Set(collidingNumbers(20_000));
    assert.throws(() => roundTrip(keys), { name: 'MalformedBytesError', message: /colliding keys/ });
  });
});

const ANYTHING: StandardSchema = { '~standard': { version: 1, validate: (value) => ({ value }) } };

function itself(): object {
  const value: Record<string, unknown> = {};
  value.self = value;
  return value;
}
