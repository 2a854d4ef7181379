import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { fileChunks, readChecked } from '../../bench/shared/checked-file.ts';

const BYTES = 1_000_000;

describe('the file of the stream benchmarks', () => {
  it('is accepted in pieces of any size', async () => {
    const file = await buffer(fileChunks(BYTES));
    assert.equal(await readChecked(fileChunks(BYTES)), BYTES);
    assert.equal(
      await readChecked(Readable.from([file.subarray(0, 1), file.subarray(1, 200_000), file.subarray(200_000)])),
      BYTES,
    );
  });

  it('is refused when one byte differs', async () => {
    const file = await buffer(fileChunks(BYTES));
    file[BYTES - 1] ^= 1;
    await assert.rejects(readChecked(Readable.from([file])), /differs/);
  });

  it('is refused when two chunks are swapped', async () => {
    const [first, second, third] = await Readable.from(fileChunks(BYTES)).toArray();
    await assert.rejects(readChecked(Readable.from([first, third, second])), /between bytes 65536 and 131072/);
  });
});
