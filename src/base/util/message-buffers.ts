// A free list of the buffers in which large messages are assembled. A decoded byte array is a copy,
// so its message's buffer can serve the next message. Each byte is then allocated only once, which
// saves more than the copy costs, because V8 counts allocations towards its next full collection.
import type { ByteReader } from './byte-reader.ts';

const spareBuffers: ArrayBufferLike[] = [];
let spareBytes = 0;
/** The buffers that hold one message and nothing else. No other buffer may be reused. */
const MESSAGE_BUFFERS = new WeakSet<ArrayBufferLike>();

/** Returns an uninitialized buffer for one message. */
export function takeMessageBuffer(bytes: number): Buffer {
  if (bytes < MIN_REUSED_BYTES) return Buffer.allocUnsafeSlow(bytes);
  const index = spareBuffers.findLastIndex(
    ({ byteLength: size }) => size >= bytes && size <= bytes * MAX_SPARE_OVERSIZE,
  );
  const [spare] = index < 0 ? [] : spareBuffers.splice(index, 1);
  spareBytes -= spare?.byteLength ?? 0;
  // A codec may return a view, whose `buffer` must not show the end of an earlier message.
  const buffer = spare ? Buffer.from(spare).fill(0, bytes).subarray(0, bytes) : Buffer.allocUnsafeSlow(bytes);
  MESSAGE_BUFFERS.add(buffer.buffer);
  return buffer;
}

/**
 * Call this when a message has been decoded, and will not be read again. Its buffer is reused if
 * most of it was copied out, and no value is a view of it.
 */
export function reuseInput({ bytes, copiedBytes, hasLentView }: ByteReader): void {
  if (copiedBytes < MIN_REUSED_BYTES || copiedBytes * 2 < bytes.length || hasLentView) return;
  if (bytes.buffer.byteLength > MAX_SPARE_BYTES || !MESSAGE_BUFFERS.delete(bytes.buffer)) return;
  spareBuffers.push(bytes.buffer);
  spareBytes += bytes.buffer.byteLength;
  while (spareBytes > MAX_SPARE_BYTES || spareBuffers.length > MAX_SPARE_BUFFERS)
    spareBytes -= (spareBuffers.shift() as ArrayBufferLike).byteLength;
}

/** A smaller message fits into one frame, and needs no assembly. */
const MIN_REUSED_BYTES = 16_384;
const MAX_SPARE_BYTES = 8_388_608;
const MAX_SPARE_BUFFERS = 32;
/** A reused buffer is at most this many times as large as its message. */
export const MAX_SPARE_OVERSIZE = 1.125;
