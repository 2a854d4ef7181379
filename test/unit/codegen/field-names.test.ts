import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import type { Codec } from '../../../src/codecs/layout/method.ts';
import type { TypeModel } from '../../../src/codegen/model/model.ts';
import { encode } from '../../support/codec-checks.ts';
import { codecsOf, fieldModel, structModel } from '../../support/emit-model.ts';
import { scalarModel } from '../../support/model-types.ts';

/** Generated code makes the names of variables and constants from them. */
const NAMES = [
  'статус',
  '状态',
  '1',
  '2fa',
  '_',
  '$',
  '_ID',
  '_id',
  '',
  'a b',
  'STATE',
  'i',
  'key',
  'item',
  'count',
  'value',
  'reader',
];

const state: TypeModel = { kind: 'literals', values: ['new', 'done'] };
const KINDS: readonly (readonly [what: string, type: TypeModel, value: unknown])[] = [
  ['literals', state, 'done'],
  [
    'a pattern',
    { kind: 'limited', inner: scalarModel('string'), limits: { pattern: '^[a-z]+$', maxLength: 9 } },
    'abc',
  ],
  [
    'a map of sets',
    { kind: 'map', key: state, value: { kind: 'set', item: state } },
    new Map([['done', new Set(['done'])]]),
  ],
];

for (const [what, type, value] of KINDS) {
  test(`a field with ${what} arrives, whatever its name is`, async () => {
    for (const names of [NAMES, NAMES.toReversed()]) {
      const fields = names.map((name) => fieldModel(name, type));
      const [codec] = (await codecsOf([structModel('Odd', fields)])) as [Codec<unknown>];
      const sent = Object.fromEntries(names.map((name) => [name, value]));
      assert.deepEqual(codec.decode(new ByteReader(encode(codec, sent))), sent);
    }
  });
}
