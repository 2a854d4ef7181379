import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { readAny, writeAny } from '../../../../src/codecs/binary/any.ts';
import { jsonCodec } from '../../../../src/codecs/binary/json.ts';
import type { Codec } from '../../../../src/codecs/layout/method.ts';
import { encode } from '../../../support/codec-checks.ts';
import { methodsOf } from '../../../support/emit-model.ts';
import { scalarModel } from '../../../support/model-types.ts';

const text = scalarModel('string');
const methods = await methodsOf([
  { kind: 'record', value: text },
  { kind: 'set', item: text },
  { kind: 'map', key: text, value: text },
]);
const generated = (index: number) => methods[index]?.response as Codec<unknown>;
const any: Codec<unknown> = { encode: (value, writer) => writeAny(writer, value), decode: (reader) => readAny(reader) };
const same = (value: unknown) => value;

const record = (key: string) => ({ [key]: key + key });
const set = (key: string) => new Set([key]);
const map = (key: string) => new Map([[key, key + key]]);

describe('a key that V8 would hash by its length alone', () => {
  for (const [where, codec, make] of [
    ['a generated record', generated(0), record],
    ['a generated set', generated(1), set],
    ['a generated set of many', generated(1), (key: string) => new Set([...Object.keys(Buffer.alloc(40)), key])],
    ['a generated map', generated(2), map],
    ['any object', any, record],
    ['any set', any, set],
    ['any map', any, map],
    ['JSON text', jsonCodec(same, same, { maxBytes: Number.POSITIVE_INFINITY }), record],
  ] as const) {
    it(`is refused in ${where}`, () => {
      const receive = (value: unknown) => codec.decode(new ByteReader(encode(codec, value)));
      const longest = 'x'.repeat(16_383);
      assert.deepEqual(receive(make(longest)), make(longest));
      assert.throws(() => receive(make(`${longest}x`)), /has length 16384, the limit is 16383/);
    });
  }
});
