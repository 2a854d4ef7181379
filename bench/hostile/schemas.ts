import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { defineService } from '../../src/index.ts';

const filter: v.GenericSchema = v.lazy(() =>
  v.union([v.string(), ...['and', 'or'].map((kind) => v.object({ of: v.array(filter), kind: v.literal(kind) }))]),
);

/** The victim's service without generated code. */
export const schemas = defineService('Schemas', {
  zod: { input: z.array(z.object({ a: z.string(), b: z.string(), c: z.string() })) },
  checks: { input: z.array(z.string().min(1)) },
  bounded: { input: z.array(z.string().min(1)).max(1_000) },
  optional: { input: z.array(z.object(Object.fromEntries([...'abcdefghijklmnopqrst'].map((key) => [key, z.string().optional()])))) },
  record: { input: z.record(z.string(), z.object({ a: z.string(), b: z.string() })) },
  coerced: { input: z.coerce.number() },
  valibot: { input: v.array(v.object({ a: v.string(), b: v.string(), c: v.string() })) },
  urls: { input: v.array(v.pipe(v.string(), v.url())) },
  filter: { input: filter },
  parsed: { input: type('string.json.parse').to('string[]') },
  arktype: { input: type({ a: 'string', b: 'string', c: 'string' }).array() },
});
