import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { z as z3 } from 'zod/v3';
import { readQuery } from '../../../../src/codecs/json/read-fields.ts';
import type { StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';
import { JsonMethod } from '../../../../src/gateways/http/json-method.ts';
import { defineService } from '../../../../src/rpc/services/defined-service.ts';

const at = new Date(1_000);
const Day = z.date().meta({ id: 'a/b c' });
const Tags = z.array(z.string()).meta({ id: 'Tags' });
const Booking = z.object({ at: Day, tags: Tags }).meta({ id: 'Booking' });
const Tree: z.ZodType = z.object({ at: z.date(), children: z.array(z.lazy(() => Tree)) });
const Nested: z.ZodType = z.lazy(() => z.union([z.date(), z.array(Nested)]));
const Zone = z.enum(Array.from({ length: 2_000 }, (_, i) => `Continent/City${i}`));
const variant = (kind: string, value: z.ZodType): z.ZodType =>
  z.object({ kind: z.literal(kind).meta({ id: kind }), value }).meta({ id: `V${kind}` });
const methodOf = (input: StandardSchema): JsonMethod<unknown, unknown> =>
  new JsonMethod(defineService('S', { m: { input, output: Booking } }).methods.m as never);

describe('a schema with ids or recursion', () => {
  for (const [name, schema, value] of [
    ['an id at the root', Booking, { at, tags: ['a'] }],
    [
      'ids within',
      z.object({ a: Booking.nullable(), b: Day.describe('x').optional() }),
      { a: { at, tags: [] }, b: at },
    ],
    ['a tree', Tree, { at, children: [{ at, children: [{ at, children: [] }] }] }],
    ['a recursive union', z.object({ n: Nested }), { n: [at, [[at]]] }],
    ['variants', z.array(z.union([variant('s', z.string()), variant('d', Day)])), [{ kind: 'd', value: at }]],
    ['a long enum', z.object({ zone: Zone, at: Day }), { zone: 'Continent/City7', at }],
    ['a preprocessed id', z.object({ at: z.preprocess((text) => new Date((text as string).trim()), Day) }), { at }],
  ] as const) {
    it(`gets dates from JSON for ${name}`, async () => {
      assert.deepEqual(await methodOf(schema).toRequest(JSON.parse(JSON.stringify(value))).received, value);
    });
  }

  const fromQuery = (schema: StandardSchema, query: string): unknown => {
    const method = methodOf(schema);
    return method.toRequest(readQuery(new URLSearchParams(query), method.layout)).received;
  };

  it('gets dates and lists from a query', async () => {
    assert.deepEqual(await fromQuery(Booking, `at=${at.toISOString()}`), { at, tags: [] });
    assert.deepEqual(await fromQuery(z.object({ b: Booking }), `b.at=${at.toISOString()}&b.tags=1`), {
      b: { at, tags: ['1'] },
    });
  });

  it('refuses JSON that is nested too deeply', () => {
    const json = JSON.parse(`${'['.repeat(50_000)}${']'.repeat(50_000)}`);
    assert.throws(() => methodOf(Nested).toRequest(json), { code: 'INVALID_ARGUMENT' });
  });

  it('can convert by itself where it has no description', async () => {
    const tags = z3.preprocess((given) => [given ?? []].flat(), z3.array(z3.coerce.string()));
    const Search = z3.object({ since: z3.coerce.date(), tags, zip: z3.coerce.string() });
    assert.deepEqual(await fromQuery(Search, `since=${at.toISOString()}&tags=a&zip=123`), {
      since: at,
      tags: ['a'],
      zip: '123',
    });
  });
});
