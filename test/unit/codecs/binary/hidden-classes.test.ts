import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { readJson, writeJson } from '../../../../src/codecs/binary/json.ts';
import type { Codec } from '../../../../src/codecs/layout/method.ts';
import { encode } from '../../../support/codec-checks.ts';
import { codecsOf, NOWHERE, structModel } from '../../../support/emit-model.ts';
import { scalarModel } from '../../../support/model-types.ts';

setFlagsFromString('--allow-natives-syntax');
const haveSameClass = new Function('a', 'b', 'return %HaveSameMap(a, b)') as (a: unknown, b: unknown) => boolean;

const json: Codec<unknown> = { encode: (value, writer) => writeJson(writer, value), decode: readJson };
const field = { name: 'unheardOf', type: scalarModel('boolean'), optional: true, allowsUndefined: false, at: NOWHERE };
const [struct] = (await codecsOf([structModel('Rare', [field])])) as [Codec<unknown>];
const roundTrip = (codec: Codec<unknown>, value: unknown): unknown =>
  codec.decode(new ByteReader(encode(codec, value)));

describe('after thousands of objects with different keys', () => {
  const different = Array.from({ length: 4_000 }, (_, i) => ({ [`k${i}`]: null }));

  it('JSON objects that are alike share their hidden class, and are plain objects', () => {
    const sent = [...different, ...new Array(3).fill({ first: null, second: null })];
    const received = roundTrip(json, sent) as unknown[];
    assert.ok(haveSameClass(received.at(-1), received.at(-2)));
    assert.deepStrictEqual(received, sent);
  });

  it('structs with only optional fields do too', () => {
    const received = [1, 2].map(() => roundTrip(struct, { unheardOf: true }));
    assert.ok(haveSameClass(received[0], received[1]));
    assert.deepStrictEqual(received[0], { unheardOf: true });
  });
});
