import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { dateJson, toDate } from '../../../../src/codecs/json/json-dates.ts';
import { toJson } from '../../../../src/codecs/json/json-scalars.ts';

const between = (min, max) => fc.date({ min: new Date(min), max: new Date(max), noInvalidDate: true });
const dates = fc.oneof(
  fc.date({ noInvalidDate: true }),
  between('-000001-01-01', '+010001-01-01'),
  between('1969-01-01', '2101-01-01'),
);

/** The plainest way to write a value as the manual describes it. */
function reference(value) {
  if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value))) return String(value);
  if (typeof value !== 'object' || value === null) return value;
  if (value instanceof Date) return value.toISOString();
  if (value instanceof Uint8Array) return Buffer.from(value).toString('base64');
  const isObject =
    value instanceof Map ? [...value.keys()].every((key) => typeof key === 'string') : !(Symbol.iterator in value);
  if (!isObject) return Array.from(value, reference);
  return Object.fromEntries(
    (value instanceof Map ? [...value] : Object.entries(value)).map(([key, item]) => [key, reference(item)]),
  );
}

describe('a date in JSON', () => {
  it('is the text of toISOString in any year, and is read back', () => {
    const edges = ['0100', '1000', '1970', '+010000'].flatMap((year) =>
      [-1, 0].map((ms) => [new Date(Date.parse(`${year}-01-01`) + ms)]),
    );
    const property = fc.property(dates, (date) => {
      assert.equal(dateJson(date), date.toISOString());
      assert.deepEqual(toDate(date.toISOString()), date);
    });
    fc.assert(property, { numRuns: 5_000, examples: edges });
  });

  it('must exist', () => {
    assert.throws(() => dateJson(new Date(Number.NaN)), RangeError);
    for (const start of [
      '2026-02-29T00',
      '2100-02-29T00',
      '2026-04-31T00',
      '2026-13-01T00',
      '2026-01-00T00',
      '2026-01-01T24',
    ])
      assert.equal(toDate(`${start}:00:00.000Z`), `${start}:00:00.000Z`);
  });
});

describe('toJson', () => {
  it('writes any plain data as the reference does, and leaves it unchanged', () => {
    const values = fc.anything({
      key: fc.oneof(fc.string(), fc.constantFrom('__proto__', 'toJSON', '0', '900')),
      values: [dates, fc.double(), fc.bigInt(), fc.string(), fc.boolean(), fc.constantFrom(null, undefined)],
      withMap: true,
      withSet: true,
      withTypedArray: true,
      withNullPrototype: true,
      withSparseArray: true,
    });
    const property = fc.property(values, (value) => {
      const before = fc.stringify(value);
      assert.equal(JSON.stringify(toJson(value)), JSON.stringify(reference(value)));
      assert.equal(fc.stringify(value), before);
    });
    fc.assert(property, { numRuns: 2_000 });
  });
});
