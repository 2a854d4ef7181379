import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { runInNewContext } from 'node:vm';
import * as v from 'valibot';
import { z } from 'zod';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { requestCodec, responseCodec, type StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';
import { encode } from '../../../support/codec-checks.ts';

function receive(schema: StandardSchema, value: unknown): unknown {
  const codec = requestCodec('T.f', schema);
  return codec.decode(new ByteReader(encode(codec, value)));
}

const schemaOf = (validate: StandardSchema['~standard']['validate']): StandardSchema => ({
  '~standard': { version: 1, validate },
});
const times = <T>(length: number, create: (index: number) => T): T[] => Array.from({ length }, (_, i) => create(i));

describe('a valid request within the size limit', () => {
  const row = (id: number): object => ({
    id,
    name: `Customer ${id}`,
    email: `user${id}@example.com`,
    country: 'DE',
    price: id * 1.25,
    quantity: id % 10,
    active: true,
    createdAt: '2026-01-02T03:04:05Z',
  });
  const fields = <T>(text: T, number: T, boolean: T): Record<string, T> => ({
    id: number,
    name: text,
    email: text,
    country: text,
    price: number,
    quantity: number,
    active: boolean,
    createdAt: text,
  });
  for (const [what, schema, create] of [
    [
      '20,000 rows with zod',
      z.array(z.object(fields<z.ZodType>(z.string(), z.number(), z.boolean()))),
      () => times(20_000, row),
    ],
    [
      '20,000 rows with valibot',
      v.array(v.object(fields<v.GenericSchema>(v.string(), v.number(), v.boolean()))),
      () => times(20_000, row),
    ],
    ['64 embeddings', z.array(z.array(z.number())), () => times(64, (i) => times(1_536, (j) => Math.sin(i + j)))],
    ['10,000 URLs', z.array(z.url()), () => times(10_000, (i) => `https://example.com/item-${i}?from=list`)],
  ] as const) {
    it(`can be ${what}`, () => {
      const value = create();
      assert.deepEqual(receive(schema, value), value);
    });
  }
});

describe('a schema', () => {
  it('is called once, with the value only', () => {
    const calls: unknown[][] = [];
    const request = { data: new Uint8Array(20_000) };
    receive(
      schemaOf((...args) => ({ value: calls.push(args) })),
      request,
    );
    assert.deepEqual(calls, [[request]]);
  });

  it('may return a promise of another realm', async () => {
    assert.equal(
      await receive(
        schemaOf(() => runInNewContext('Promise.resolve({ value: 7 })')),
        'a',
      ),
      7,
    );
  });

  it('is not quoted in full', () => {
    const wordy = schemaOf((value) => ({ issues: [{ message: String(value) }] }));
    assert.throws(() => receive(wordy, 'x'.repeat(100_000)), { message: `request: ${'x'.repeat(1_000)}` });
  });

  it('cannot be skipped by encoding a response without waiting for it', () => {
    const codec = responseCodec(
      'T.f',
      schemaOf(() => Promise.reject(new Error('no'))),
    );
    assert.throws(() => encode(codec, 'a'), { code: 'INVALID_ARGUMENT', message: /its schema is asynchronous/ });
  });
});

describe('a check that throws', () => {
  const fail = (): never => assert.fail('the password is swordfish');
  for (const [library, schema] of [
    ['zod', z.string().refine(fail)],
    ['valibot', v.pipe(v.string(), v.check(fail))],
    ['a promise', schemaOf(async () => fail())],
  ] as const) {
    it(`in ${library} does not show its text to the peer`, async () => {
      await assert.rejects(async () => receive(schema, 'a'), {
        message: /^request: does not match its schema; validate it at the caller/,
      });
    });
  }
});
