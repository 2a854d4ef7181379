import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { mayHaveString } from '../../../../src/base/util/json-size.ts';

describe('the search for a long string in JSON', () => {
  const LIMIT = 16;
  const text = (minLength: number, maxLength: number) =>
    fc.string({ unit: fc.constantFrom('a', '"', '\\', ','), minLength, maxLength });

  it('never misses one, wherever it is and whatever it holds', () => {
    fc.assert(
      fc.property(fc.array(text(0, 5)), text(LIMIT + 1, 3 * LIMIT), (before, key) => {
        assert.ok(mayHaveString(Buffer.from(JSON.stringify([before, { [key]: 1 }])), LIMIT));
      }),
    );
  });

  it('finds none among ordinary rows', () => {
    const rows = Array.from({ length: 2_000 }, (_, id) => ({ id, name: `row ${id}` }));
    assert.equal(mayHaveString(Buffer.from(JSON.stringify(rows)), 16_384), false);
  });
});
