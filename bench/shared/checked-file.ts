// The file that benchmarks of large streams send. Its content is known in every process, so a
// receiver can compare each byte.
import { createHash } from 'node:crypto';

const CHUNK_BYTES = 65_536;
/** The file repeats these chunks. They differ, so that swapped or repeated chunks are noticed. */
const CHUNKS = Array.from({ length: 7 }, (_, index) =>
  createHash('shake256', { outputLength: CHUNK_BYTES }).update(`${index}`).digest(),
);

/** Yields a file of `bytes` bytes in chunks of 64 KiB, without allocating memory for them. */
export async function* fileChunks(bytes: number): AsyncGenerator<Buffer<ArrayBuffer>> {
  for (let offset = 0; offset < bytes; offset += CHUNK_BYTES) {
    const chunk = chunkAt(offset);
    yield bytes - offset < CHUNK_BYTES ? chunk.subarray(0, bytes - offset) : chunk;
  }
}

/**
 * Reads a file of {@link fileChunks}, in pieces of any size, and returns its length.
 * @throws Error when a byte differs
 */
export async function readChecked(pieces: AsyncIterable<Uint8Array>): Promise<number> {
  let offset = 0;
  for await (const piece of pieces) {
    for (let at = 0; at < piece.length; ) {
      const start = offset % CHUNK_BYTES;
      const length = Math.min(piece.length - at, CHUNK_BYTES - start);
      if (chunkAt(offset).compare(piece, at, at + length, start, start + length) !== 0)
        throw new Error(`The received file differs from the sent one between bytes ${offset} and ${offset + length}`);
      at += length;
      offset += length;
    }
  }
  return offset;
}

function chunkAt(offset: number): Buffer<ArrayBuffer> {
  return CHUNKS[Math.floor(offset / CHUNK_BYTES) % CHUNKS.length] as Buffer<ArrayBuffer>;
}
