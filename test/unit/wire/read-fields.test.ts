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

  it('adds fields to the objects of other fields, but not to a value that was given as JSON', () => {
    const read = (query: string): unknown => readFields(new URLSearchParams(query), { request: 'any', shapes: [] }, String);
    assert.deepEqual(read('a.b.c=1&a.b.d=2'), { a: { b: { c: 1, d: 2 } } });
    for (const query of ['a=[]&a.4294967294=x', 'a={"b":[]}&a.b.4294967294=x', 'a=[]&a.length=4294967295'])
      assert.throws(() => read(query), { code: 'INVALID_ARGUMENT', message: /is given twice/ });
  });
});
