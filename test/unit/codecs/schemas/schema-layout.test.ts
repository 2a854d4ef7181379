import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { methodText } from '../../../../src/cli/calls/layout-text.ts';
import { layoutOf } from '../../../../src/codecs/schemas/schema-layout.ts';
import type { StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';

describe('the types of a service without generated code', () => {
  const scalars = {
    id: z.int(),
    name: z.string().default('x'),
    isNew: z.boolean(),
    at: z.date(),
    none: z.null(),
    anything: z.unknown(),
  };
  const unions = {
    note: z.string().nullable(),
    size: z.enum(['s', 'm']).or(z.literal(3)),
    key: z.union([z.string(), z.number()]),
  };
  const lists = {
    tags: z.array(z.string()),
    pair: z.tuple([z.string(), z.number()]),
    scores: z.record(z.string(), z.number()),
  };
  const tree = z.object({
    get next() {
      return tree.optional();
    },
  });

  for (const [schema, text] of [
    [z.string(), 'string'],
    [z.object(scalars), '{ id: number, name?: string, isNew: boolean, at: Date, none: null, anything: any }'],
    [z.object(unions), '{ note: string | null, size: "s" | "m" | 3, key: string | number }'],
    [z.object(lists), '{ tags: string[], pair: [string, number], scores: Record<string, number> }'],
    [z.union([z.object({ a: z.string() }), z.literal(1), z.null()]), '{ a: string } | 1 | null'],
    [z.union([z.enum(['a', 'b']), z.number()]), '"a" | "b" | number'],
    [tree, '{ next?: { next?: … } }'],
    [z.object(Object.fromEntries(Array.from({ length: 2_000 }, (_, i) => [`field${i}`, z.string()]))), 'any'],
    [
      type({ id: 'number.integer', 'at?': 'Date', size: "'s' | 'm'", note: 'string | null' }),
      '{ id: number, note: string | null, size: "m" | "s", at?: Date }',
    ],
    [v.string(), 'any'],
  ] as const satisfies readonly (readonly [StandardSchema, string])[]) {
    it(`are shown as ${text.slice(0, 120)}`, () => {
      assert.equal(methodText(layoutOf({ request: schema, response: undefined, error: undefined })).request, text);
    });
  }
});
