import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { FakeClock } from '../../../src/testing/fake-clock.ts';
import { ByteReader } from '../../../src/util/byte-reader.ts';
import { requestCodec } from '../../../src/wire/standard-schema.ts';
import { type StandardSchema, Validator } from '../../../src/wire/validator.ts';
import { encode } from '../../support/codec-checks.ts';

const bytes = Buffer.alloc(20_000, 7);
const hash = (data: Uint8Array): string => createHash('sha256').update(data).digest('hex');

function receive(schema: StandardSchema, value: unknown): unknown {
  const codec = requestCodec('T.f', new Validator(schema, new FakeClock()));
  return codec.decode(new ByteReader(encode(codec, value)).restrict(4_194_304));
}

describe('many bytes from a client without a certificate', () => {
  for (const [what, schema, value] of [
    ['a strict object', z.strictObject({}), bytes],
    ['a loose object after real bytes', z.tuple([z.instanceof(Uint8Array), z.looseObject({})]), [bytes, bytes]],
    ['many objects', z.array(z.looseObject({})), Array(100).fill(Buffer.alloc(200))],
    ['a record of valibot', v.record(v.string(), v.number()), bytes],
    ['a record of arktype behind a transformation', type('unknown').pipe((value) => value, type('Record<string, number>')), bytes],
  ] as const) {
    it(`are not listed as the keys of ${what}`, () => {
      assert.throws(() => receive(schema, value), /too much memory or time/);
    });
  }

  it('do not reach a handler as an object of arktype whose properties are optional', () => {
    const patch = type({ 'name?': 'string' });
    for (const schema of [patch, type('Record<string, unknown>')])
      assert.throws(() => receive(schema, bytes), /request: expected an object, got bytes/);
    assert.throws(() => receive(patch.or('null').array(), Array(100).fill(Buffer.alloc(200))), /request\[0\]: expected an object/);
    assert.equal(hash(receive(patch.or('TypedArray.Uint8'), bytes) as Uint8Array), hash(bytes));
  });

  it('are not turned into text', () => {
    assert.throws(() => receive(z.coerce.number(), Buffer.alloc(1_000_000)), /too much memory or time/);
  });

  it('are changed only once by a transformation that works in place', () => {
    const reversed = z.instanceof(Uint8Array).transform((data) => data.reverse());
    assert.equal((receive(reversed, Buffer.concat([bytes, Buffer.of(1)])) as Uint8Array)[0], 1);
  });

  it('do not keep a much larger part of their message in memory', () => {
    const { data } = receive(z.object({ data: z.any() }), { data: bytes, junk: 'x'.repeat(100_000) }) as { data: Uint8Array };
    assert.equal(data.buffer.byteLength, bytes.length);
  });

  it('reach schemas that expect them as real bytes', () => {
    for (const schema of [z.instanceof(Uint8Array), z.unknown(), v.instance(Uint8Array), type.instanceOf(Uint8Array)])
      assert.equal(hash(receive(schema, bytes) as Uint8Array), hash(bytes));
    assert.equal(receive(z.instanceof(Uint8Array).transform(hash), bytes), hash(bytes));
  });
});

describe('bytes that are sent in place of an object', () => {
  const file = z.object({ buffer: z.any() });
  const codec = requestCodec('T.f', new Validator(file, new FakeClock()));

  for (const length of [70, 1_500, 16_000]) {
    it(`have nothing else in their buffer (${length} bytes)`, () => {
      const sent = new Uint8Array(length);
      for (const request of [receive(file, sent), codec.decode(new ByteReader(encode(codec, sent)))])
        assert.equal((request as { buffer: ArrayBuffer }).buffer.byteLength, length);
    });
  }
});
