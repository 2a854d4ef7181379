import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { readMetadata, writeMetadata } from '../../../../src/rpc/wire/metadata.ts';

describe('received metadata', () => {
  it('takes little memory for keys that are numbers', () => {
    const metadata = { 1000: 'a', 2000: 'b', 3300: 'c' };
    const writer = new ByteWriter();
    writeMetadata(metadata, writer);
    const before = process.memoryUsage().heapUsed;
    const all = Array.from({ length: 8_000 }, () => readMetadata(new ByteReader(writer.view())));
    // An array with room for all lower numbers has 39 KB.
    assert.ok((process.memoryUsage().heapUsed - before) / all.length < 10_000);
    assert.deepEqual({ ...all[0] }, metadata);
  });
});
