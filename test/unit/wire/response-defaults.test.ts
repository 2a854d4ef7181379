import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { z as z3 } from 'zod/v3';
import { defineService, stream } from '../../../src/index.ts';
import { collect } from '../../support/mesh.ts';
import { startPair } from '../../support/test-pair.ts';

const fee = z.number().default(0);
const Price = z.object({ cents: z.number().transform((euros) => euros * 100) });

describe("a default that only the caller's schema has", () => {
  for (const [where, schema, around] of [
    ['a response', (one) => one, (one) => one],
    ['an asynchronous schema', (one) => one.refine(async () => true), (one) => one],
    ['a list in an object', (one) => z.object({ all: z.array(one.nullable()) }), (one) => ({ all: [null, one] })],
    ['a record', (one) => z.record(z.string(), one), (one) => ({ key: one })],
    ['a Map', (one) => z.map(z.string(), one), (one) => new Map([['key', one]])],
    ['a Set', (one) => z.set(one), (one) => new Set([one])],
  ])
    it(`arrives in ${where}, and a transformation applies once`, async () => {
      assert.deepEqual(await received(around({ cents: 5 }), schema(Price), schema(Price.extend({ fee }))), around({ cents: 500, fee: 0 }));
    });

  it('arrives in the right item of a list that the caller sorts, and in place of a renamed field', async () => {
    const sorted = z.array(z.object({ id: z.number(), fee })).transform((rows) => rows.toSorted((a, b) => a.id - b.id));
    assert.deepEqual(await received([{ id: 2 }, { id: 1, fee: 9 }], z.any(), sorted), [
      { id: 2, fee: 0 },
      { id: 1, fee: 9 },
    ]);
    assert.deepEqual(await received({ cost: 0 }, z.any(), z.object({ fee })), { cost: 0, fee: 0 });
  });

  it('arrives in place of undefined, if no transformation comes after it', async () => {
    const at = new Date(0);
    assert.deepEqual(await received({ at, cents: 1, fee: undefined }, z.any(), Price.extend({ at: z.date(), fee })), {
      at,
      cents: 1,
      fee: 0,
    });
  });

  it('arrives however zod declares it', async () => {
    const n = z.number();
    for (const field of [
      fee,
      n.prefault(0),
      n.catch(0),
      fee.transform(Math.abs).pipe(n),
      n.optional().transform((given) => given ?? 0),
      z.lazy(() => fee),
    ])
      assert.deepEqual(await received({}, z.object({}), z.object({ fee: field })), { fee: 0 });
  });

  it('arrives with valibot, arktype and zod 3, and for a whole response', async () => {
    for (const schema of [
      v.object({ fee: v.optional(v.number(), 0) }),
      type({ fee: 'number = 0' }),
      z3.object({ fee: z3.number().default(0) }),
    ])
      assert.deepEqual(await received({}, z.object({}), schema), { fee: 0 });
    assert.equal(await received(undefined, z.number().optional(), fee), 0);
  });
});

describe('a transformation that both sides have', () => {
  it('keeps the undefined that it has made of a value with a default', async () => {
    const limit = z
      .number()
      .default(60)
      .transform((given) => given || undefined);
    for (const field of [limit, limit.pipe(z.number().optional())])
      for (const [schema, around] of [
        [field, (one) => one],
        [z.object({ field, fee }), (one) => ({ field: one, fee: 1 })],
        [z.array(field), (one) => [one]],
        [z.map(z.string(), field), (one) => new Map([['key', one]])],
      ])
        assert.deepEqual(await received(around(0), schema, schema), around(undefined));
    const valibot = v.object({
      limit: v.pipe(
        v.optional(v.number(), 60),
        v.transform((given) => given || undefined),
      ),
    });
    assert.deepEqual(await received({ limit: 0 }, valibot, valibot), { limit: undefined });
  });

  it('adds nothing if it reorders a list', async () => {
    const schema = z.array(z.object({ id: z.number(), note: z.string().optional() })).transform((rows) => rows.toReversed());
    assert.deepEqual(await received([{ id: 1 }, { id: 2, note: 'b' }], schema, schema), [{ id: 2, note: 'b' }, { id: 1 }]);
  });

  it('adds nothing that only its second run would add', async () => {
    const schema = z
      .object({ id: z.number(), hash: z.string().optional() })
      .transform(({ id, hash }) => (hash ? { id } : { id, isNew: true }));
    assert.deepEqual(await received({ id: 1, hash: 'x' }, schema, schema), { id: 1 });
  });

  it('adds nothing if it renames the keys of a record', async () => {
    const prefixed = (all) => Object.fromEntries(Object.entries(all).map(([key, item]) => [`x-${key}`, item]));
    const schema = z.record(z.string(), z.number()).transform(prefixed);
    assert.deepEqual(await received({ a: 1 }, schema, schema), { 'x-a': 1 });
  });
});

/** What the caller gets, as a response and as an item alike. */
async function received(value, ...schemas) {
  const [worker, caller] = schemas.map((output) => defineService('Prices', { one: { output }, many: { output: stream(output) } }));
  const { network, client } = await startPair(worker.implement({ one: () => value, many: () => [value] }).methods);
  const response = await network.run(caller.client(client).one());
  assert.deepEqual(await network.run(collect(caller.client(client).many())), [response]);
  return response;
}
