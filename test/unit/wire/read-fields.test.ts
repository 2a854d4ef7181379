import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readFields } from '../../../src/wire/dynamic/read-fields.ts';

describe('a request that is made from fields', () => {
  it('parses its layout once, however many fields there are', () => {
    let reads = 0;
    const layout = {
      shapes: [],
      get request() {
        reads++;
        return 'any';
      },
    };
    const fields = { a: 'one', b: 'two', c: 'three' };
    assert.deepEqual(readFields(Object.entries(fields), layout, String), fields);
    assert.equal(reads, 1);
  });
});
