import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { requestCodec, type StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';
import { encode } from '../../../support/codec-checks.ts';

const bytes = Buffer.alloc(20_000, 7);
const hash = (data: Uint8Array): string => createHash('sha256').update(data).digest('hex');

function receive(schema: StandardSchema, value: unknown): unknown {
  const codec = requestCodec('T.f', schema);
  return codec.decode(new ByteReader(encode(codec, value)));
}

describe('many bytes in a request', () => {
  it('are changed only once by a transformation that works in place', () => {
    const reversed = z.instanceof(Uint8Array).transform((data) => data.reverse());
    assert.equal((receive(reversed, Buffer.concat([bytes, Buffer.of(1)])) as Uint8Array)[0], 1);
  });

  it('do not keep a much larger part of their message in memory', () => {
    const { data } = receive(z.object({ data: z.any() }), { data: bytes, junk: 'x'.repeat(100_000) }) as {
      data: Uint8Array;
    };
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
  const codec = requestCodec('T.f', file);

  for (const length of [70, 1_500, 16_000]) {
    it(`have nothing else in their buffer (${length} bytes)`, () => {
      const sent = new Uint8Array(length);
      for (const request of [receive(file, sent), codec.decode(new ByteReader(encode(codec, sent)))])
        assert.equal((request as { buffer: ArrayBuffer }).buffer.byteLength, length);
    });
  }
});
