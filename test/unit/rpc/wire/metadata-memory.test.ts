import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { readMetadata, writeMetadata } from '../../../../src/rpc/wire/metadata.ts';

describe('received metadata', () => {
  it('has its own keys after similar ones, which share a place in the cache of keys', () => {
    const toBytes = (metadata) => {
      const writer = new ByteWriter();
      writeMetadata(metadata, writer);
      return writer.take();
    };
    for (const key of ['tenant-a', 'tenent-a', 'tenant-a', 'tenant-i', 'a', 'a'.repeat(65), 'a'.repeat(128), 'a'])
      for (const _ of [1, 2])
        assert.deepEqual({ ...readMetadata(new ByteReader(toBytes({ [key]: 'x' }))) }, { [key]: 'x' });
    const bytes = toBytes({ trace: 'x' });
    readMetadata(new ByteReader(bytes));
    assert.throws(() => readMetadata(new ByteReader(bytes, 0, 4)), { name: 'MalformedBytesError' });
    bytes.write('T', 2);
    assert.throws(() => readMetadata(new ByteReader(bytes)), /"Trace" is not a valid metadata key/);
  });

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
