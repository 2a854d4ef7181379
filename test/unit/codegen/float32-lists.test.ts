import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import { encode } from '../../support/codec-checks.ts';
import { versionOf } from '../../support/two-versions.ts';

describe('a list of float32', async () => {
  const { methods } = await versionOf(`
    import type { float32 } from 'rpcnet';
    export interface Embedding { name: string; values: float32[]; last: boolean }
    export interface Limited { /** @maxLength 100 */ values: float32[] }
    export interface TestService extends Service {
      list(): Promise<float32[]>;
      embedding(): Promise<Embedding>;
      limited(): Promise<Limited>;
    }`);
  const [list, embedding, limited] = [methods.list.response, methods.embedding.response, methods.limited.response];
  const SAMPLES = [0.1, -0, Number.NaN, Infinity, -Infinity, 3.4028235e38, 1e-46, 7];
  const samples = (length: number) => Array.from({ length }, (_, index) => SAMPLES[index % SAMPLES.length]);

  for (const length of [1, 47, 48, 1_536]) {
    it(`of ${length} is sent as its count and four little-endian bytes for each item`, () => {
      const expected = new ByteWriter(10_000);
      expected.writeVarint(length);
      for (const item of samples(length)) expected.position = expected.buffer.writeFloatLE(item, expected.position);
      assert.deepEqual(Buffer.from(encode(list, samples(length))), expected.view());
    });

    it(`of ${length} arrives rounded, at any offset, and independent of the input`, () => {
      const value = { name: 'ab', values: samples(length), last: true };
      const bytes = Buffer.concat([Buffer.alloc(3), encode(embedding, value)]).subarray(3);
      const received = embedding.decode(new ByteReader(bytes));
      bytes.fill(0);
      assert.deepEqual(received, { ...value, values: value.values.map(Math.fround) });
    });

    it(`of ${length} names an item that is too large, missing or not a number`, () => {
      for (const last of [[1e39], ['1'], [1n], new Array(1)])
        assert.throws(() => encode(embedding, { name: '', values: samples(length - 1).concat(last), last: true }), {
          message: new RegExp(`values\\[${length - 1}]: expected a number in the range of float32`),
        });
    });

    it(`of ${length} is charged to the decode budget as any list is`, () => {
      const reader = new ByteReader(encode(list, samples(length)));
      list.decode(reader);
      assert.equal(reader.memoryTaken, (length + 6) * 8);
    });

    it(`of ${length} is malformed if it ends early, whatever follows it in memory`, () => {
      const bytes = encode(list, samples(length));
      assert.throws(() => list.decode(new ByteReader(bytes, 0, bytes.length - 1)), { name: 'MalformedBytesError' });
    });
  }

  it('is refused by both sides if it exceeds its limit', () => {
    assert.throws(() => encode(limited, { values: samples(101) }), /at most 100 items/);
    assert.throws(() => limited.decode(new ByteReader(encode(list, samples(101)))), /at most 100 items/);
  });
});
