import { z } from 'zod';
import { responseCodec } from '../../../src/codecs/schemas/standard-schema.ts';
import { rowSchema } from '../../shared/row-schema.ts';
import { type CodecContender, forEachMessage } from '../codec-contender.ts';
import type { MessageName } from '../messages.ts';
import { takenAlone } from './rpcnet.ts';

const text = z.string();
const number = z.number();

const schemas = {
  small: z.object({ id: text, name: text, email: text, age: z.uint32(), score: number, active: z.boolean() }),
  nested: z.object({
    id: text,
    revision: z.int64(),
    customer: z.object({
      name: text,
      email: text,
      address: z.object({ street: text, city: text, postalCode: text, country: text }),
      phones: z.array(text),
    }),
    lines: z.array(
      z.object({ sku: text, title: text, quantity: z.uint32(), price: number, discount: z.nullable(number) }),
    ),
    tags: z.array(text),
    note: z.optional(text),
  }),
  nums: z.object({ values: z.array(number) }),
  objs: z.object({ items: z.array(z.object({ id: z.uint32(), name: text, value: number, active: z.boolean() })) }),
  rows: z.object({ rows: z.array(rowSchema) }),
  blob: z.object({ data: z.instanceof(Uint8Array) }),
} satisfies Record<MessageName, z.ZodType>;

/** Services without generated code. */
export const rpcnetSchemas: CodecContender = {
  name: 'RpcNet without the generator',
  note: 'the same messages with schemas of zod, which are applied on both sides',
  packages: [],
  role: 'variant',
  messages: forEachMessage((name) => takenAlone(responseCodec('SampleService', schemas[name]))),
};
