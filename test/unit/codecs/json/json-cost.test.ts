import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { methodText } from '../../../../src/cli/calls/layout-text.ts';
import { toDynamicMethod } from '../../../../src/codecs/json/dynamic-method.ts';
import { encode } from '../../../support/codec-checks.ts';

describe('converting JSON into a request', () => {
  it('tries a value that fits no member of a union once, whatever unions are around it', () => {
    let reads = 0;
    let value: unknown = Object.defineProperty([], 0, { enumerable: true, get: () => ++reads });
    const layout = { request: '{kids:#0}', shapes: ['{kids:choice(list(#0),set(#0))}'] };
    for (let level = 0; level < 8; level++) value = [{ kids: value }];
    const { request } = toDynamicMethod({ method: { name: 'Test.take', kind: 'unary', fingerprint: '1' }, layout });
    assert.throws(() => encode(request, { kids: { kids: value } }), /got an array/);
    assert.equal(reads, 2);
  });

  it('does not search again for the member that a value fits, whatever unions are around it', () => {
    let reads = 0;
    let value: unknown = {
      kids: [],
      get end() {
        return ++reads > 0;
      },
    };
    const layout = {
      request: '#0',
      shapes: ['{kids:choice(tuple(#0,number),tuple(#0,string),list(#0)),end?:boolean}'],
    };
    for (let level = 0; level < 20; level++) value = { kids: [value, 'a'] };
    encode(toDynamicMethod({ method: { name: 'Test.take', kind: 'unary', fingerprint: '1' }, layout }).request, value);
    assert.ok(reads < 100, `${reads} reads`);
  });

  it('takes thousands of values that fit only the second member of a union', () => {
    assert.equal(
      convert(
        'list(choice(list(number),list(string)))',
        Array.from({ length: 5_000 }, () => ['a']),
      ).length,
      2 + 5_000 * 4,
    );
  });

  it('does not parse more digits than a bigint can have', (t) => {
    const parse = t.mock.method(globalThis, 'BigInt');
    assert.throws(() => convert('int64', '7'.repeat(200_000)), /got a string/);
    assert.equal(parse.mock.callCount(), 0);
  });

  for (const type of 'int8 int32 uint8 uint32 int64 uint64 bigint number float32 string boolean bytes date null 1|2n'.split(
    ' ',
  )) {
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

describe('a layout from a hostile server', () => {
  const long = 'x'.repeat(16_000);

  it('may have a literal of 256 bits, but none of thousands of digits', () => {
    assert.deepEqual(readList(`${2n ** 256n}n`, 1, [0]), [String(2n ** 256n)]);
    assert.throws(() => readList(`${'7'.repeat(60_000)}n`, 1, [0]), /a number of at most 100 characters/);
  });

  for (const [what, type, item] of [
    ['literal', `"${long}"`, [0]],
    ['field name', `{${long}:boolean}`, [1, 0]],
    ['optional field name', `{${long}?:boolean}`, [2, 1, 0]],
    ['discriminant', `<${long}:1{}>`, [1, 0]],
    ['tag', `<kind:"${long}"{}>`, [1, 0]],
  ] as const) {
    it(`cannot make hundreds of megabytes of text with a long ${what}`, () => {
      assert.equal(readList(type, 10, item).length, 10);
      assert.throws(() => readList(type, 10_000, item), /too much memory or time/);
    });
  }

  it('is described without repeating a long discriminant', () => {
    const { request } = methodText({ request: `<${long}:${Array(1_000).fill('1{}').join('|')}>`, shapes: [] });
    assert.ok(request.length < 200_000, `${request.length} characters`);
  });
});

function readList(type: string, count: number, item: readonly number[]): unknown[] {
  const layout = { request: `list(${type})`, shapes: [] };
  const { request } = toDynamicMethod({ method: { name: 'Test.take', kind: 'unary', fingerprint: '1' }, layout });
  const writer = new ByteWriter();
  writer.writeVarint(count);
  for (let i = 0; i < count; i++) for (const byte of item) writer.writeUint8(byte);
  return request.decode(new ByteReader(writer.view())) as unknown[];
}

function convert(request: string, value: unknown): Buffer {
  const method = toDynamicMethod({
    method: { name: 'Test.take', kind: 'unary', fingerprint: '1' },
    layout: { request, shapes: [] },
  });
  return encode(method.request, value);
}
