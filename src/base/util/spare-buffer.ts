/**
 * Reused memory for large messages: it is expensive to get from the system, and throwing it away
 * makes the garbage collector run sooner. One store for the process.
 *
 * V8 starts a full collection when its heap is above 8 MB and memory outside of it has grown by 8
 * MB, or 0.7 times the heap if that is more. Each message needs twice its size in such memory. For
 * the same reason, an entry point loads no code that it does not need.
 */
const spares: ArrayBufferLike[] = [];
let spareBytes = 0;

/**
 * Returns memory of at least `bytes` bytes, not cleared: a piece from {@link leaveSpare} if one
 * fits and is not far too large, otherwise a new one.
 */
export function takeSpare(bytes: number): Buffer {
  let best = -1;
  for (let i = 0; i < spares.length; i++) {
    const { byteLength } = spares[i] as ArrayBufferLike;
    if (byteLength < bytes || byteLength > bytes * MAX_EXCESS) continue;
    // Of equal ones the latest, which may still be in the processor's cache.
    if (best < 0 || byteLength <= (spares[best] as ArrayBufferLike).byteLength) best = i;
  }
  if (best < 0) return Buffer.allocUnsafeSlow(roundUp(bytes));
  const [memory] = spares.splice(best, 1) as [ArrayBufferLike];
  spareBytes -= memory.byteLength;
  return Buffer.from(memory);
}

/**
 * Offers all the memory behind a buffer for reuse; it must not be read or written any more. Keeps
 * the last 8 MiB, in pieces from {@link MIN_SPARE_BYTES} to 2 MiB.
 */
export function leaveSpare(buffer: Buffer): void {
  const memory = buffer.buffer;
  if (memory.byteLength < MIN_SPARE_BYTES || memory.byteLength > MAX_SPARE_BYTES) return;
  spares.push(memory);
  spareBytes += memory.byteLength;
  while (spareBytes > MAX_TOTAL_BYTES) spareBytes -= (spares.shift() as ArrayBufferLike).byteLength;
}

const blocks: Buffer[] = [];

/**
 * Returns a block of {@link BLOCK_BYTES} bytes from a free list, not cleared. Blocks hold data
 * whose final size is unknown: they all have the same size, so less than one block is ever unused.
 */
export function takeBlock(): Buffer {
  return blocks.pop() ?? Buffer.allocUnsafeSlow(BLOCK_BYTES);
}

/** Returns a block to the free list, which keeps up to 4 MiB. The caller must not use it again. */
export function leaveBlock(block: Buffer): void {
  if (blocks.length < MAX_BLOCKS) blocks.push(block);
}

/** By a sixteenth at most, so that messages of similar size can use the same piece. */
function roundUp(bytes: number): number {
  const step = 2 ** (Math.floor(Math.log2(bytes)) - 4);
  return Math.ceil(bytes / step) * step;
}

/** From this size on, memory comes from the system. */
export const MIN_SPARE_BYTES = 65_536;
const MAX_SPARE_BYTES = 2_097_152;
/** How much a process keeps after it has sent many large messages at once. */
const MAX_TOTAL_BYTES = 8_388_608;
const MAX_EXCESS = 4;

/** The size of every block from {@link takeBlock}. */
export const BLOCK_BYTES = 16_384;
const MAX_BLOCKS = 256;
