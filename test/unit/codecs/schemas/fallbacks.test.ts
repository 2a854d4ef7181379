import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import * as v from 'valibot';
import { z } from 'zod';
import { z as z3 } from 'zod/v3';
import { defineService } from '../../../../src/index.ts';
import { yup } from '../../../support/schema-libraries.ts';
import { startPair } from '../../../support/test-pair.ts';

const state = z.enum(['open', 'unknown']).catch('unknown');
const cents = z.number().transform((euros) => euros * 100);
const at = z.string().transform((text) => new Date(text));
const yupCents = yup({ isType: Number.isFinite, cast: (value) => Number(value) * 100 });

async function received(value, atServer, atCaller) {
  const define = (output) => defineService('Orders', { find: { output } });
  const { network, client } = await startPair(define(atServer).implement({ find: () => value }).methods);
  return network.run(define(atCaller).client(client).find());
}

describe("a value outside the caller's type", () => {
  const Item = z.object({ state, cents });
  const [newItem, item] = ['new', 'unknown'].map((name) => ({ state: name, cents: 1 }));
  for (const [how, schema, sent, expected] of [
    ['catch()', state, 'new', 'unknown'],
    ['an asynchronous schema', state.refine(async () => true), 'new', 'unknown'],
    ['a coercion', z.array(z.coerce.number()), ['12', 1], [12, 1]],
    ['a coercion before a pipe', z.coerce.number().pipe(z.int()), '12', 12],
    ['a coercion of a missing property', z3.object({ isNew: z3.coerce.boolean() }), {}, { isNew: false }],
    ["valibot's fallback()", v.object({ n: v.fallback(v.number(), 0) }), { n: undefined }, { n: 0 }],
    ['catch() beside a transformation', Item, { ...newItem, more: 1 }, { ...item, more: 1 }],
    ['catch() around a record', z.record(z.string(), z.number()).catch({}), { key: 'a' }, {}],
    ['catch() around trim()', z.string().trim().catch(''), null, ''],
    ['catch() in a Set', z.set(state), new Set(['a', 'b']), new Set(['unknown'])],
    ['catch() in the keys of a Map', z.map(state, z.int()), new Map([['new', 1]]), new Map([['unknown', 1]])],
    ['catch() in a Map with a transformation', z.map(z.int(), Item), new Map([[1, newItem]]), new Map([[1, item]])],
    ["yup's cast", yup({ fields: { a: yupCents, b: yupCents } }), { a: '1', b: 1, c: 1 }, { a: 100, b: 1, c: 1 }],
  ])
    it(`is replaced by ${how}`, async () => assert.deepEqual(await received(sent, z.any(), schema), expected));

  it('fails the call if yup cannot cast it', async () => {
    await assert.rejects(received('a', z.any(), yupCents), /does not match the caller's schema/);
  });
});

describe('a valid value that the server has transformed', () => {
  const row = { id: 7, at: '2030-01-01T00:00:00.000Z' };
  const Row = z.object({ id: z.int().catch(0), at });
  const doubled = v.pipe(
    v.number(),
    v.transform((number) => number * 2),
  );
  const exclaimed = z.string().transform((key) => `${key}!`);
  const smallCents = z
    .number()
    .max(10)
    .overwrite((euros) => euros * 100);
  for (const [where, schema, value] of [
    ['catch() around a list', z.array(Row).catch([]), [row]],
    ['catch() around an object', Row.catch({ id: -1, at: new Date(0) }), row],
    ['a union with a coercion', z.union([Row, z.coerce.string()]), row],
    ['catch() around a number', cents.catch(0), 1],
    ['catch() around overwrite()', smallCents.catch(0), 5],
    ['catch(null) around overwrite()', smallCents.nullable().catch(null), 5],
    ['catch() around transformed keys', z.record(exclaimed, z.int()).catch({}), { key: 1 }],
    ['catch() inside a transformation', z.object({ state }).transform(() => ({ state: 'Open' })), { state: 'open' }],
    [
      'fallback() around a lazy schema',
      v.fallback(
        v.lazy((input) => (input ? doubled : v.null())),
        0,
      ),
      1,
    ],
  ])
    it(`arrives unchanged despite ${where}`, async () => {
      assert.deepEqual(await received(value, schema, schema), schema['~standard'].validate(value).value);
    });
});
