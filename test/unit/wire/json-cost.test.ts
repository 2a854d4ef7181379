import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { toDynamicMethod } from '../../../src/wire/dynamic/dynamic-method.ts';
import { encode } from '../../support/codec-checks.ts';

describe('converting JSON into a request', () => {
  it('does not parse more digits than a bigint can have', (t) => {
    const parse = t.mock.method(globalThis, 'BigInt');
    assert.throws(() => convert('int64', '7'.repeat(200_000)), /got a string/);
    assert.equal(parse.mock.callCount(), 0);
  });

  for (const type of 'int8 int32 uint8 uint32 int64 uint64 bigint number float32 string boolean bytes date null 1|2n'.split(' ')) {
    it(`does not turn a list into text to see whether it is ${type}`, () => {
      const list = Object.assign([], { toString: () => assert.fail('the list was turned into text') });
      assert.throws(() => convert(type, list), /got an array/);
    });
  }

  it('makes no errors while it looks for the member of a union', (t) => {
    // Each error about a number has the number in its text.
    const toText = t.mock.method(globalThis, 'String');
    convert('list(choice(boolean,number))', [4_711]);
    assert.ok(toText.mock.calls.every((call) => call.arguments[0] !== 4_711));
  });
});

function convert(request: string, value: unknown): Buffer {
  const method = toDynamicMethod({ method: { name: 'Test.take', kind: 'unary', fingerprint: '1' }, layout: { request, shapes: [] } });
  return encode(method.request, value);
}
