/**
 * A process-wide buffer pool for large messages. Large buffers are expensive to allocate, and
 * discarding them makes the garbage collector run more often.
 *
 * V8 starts a full collection when its heap is above 8 MB and external memory, such as buffers, has
 * grown by 8 MB, or by 0.7 times the heap size if that is more. Each message needs twice its size
 * in external memory. The heap threshold is also the reason why an entry point loads no code that
 * it does not need.
 */
const pooledBuffers: ArrayBufferLike[] = [];
let pooledBytes = 0;

/**
 * Returns an uninitialized buffer of at least `bytes` bytes. It is the smallest pooled buffer that
 * fits and is not much too large, or a newly allocated buffer if there is none.
 */
export function takePooledBuffer(bytes: number): Buffer {
  let bestFitIndex = -1;
  for (let i = 0; i < pooledBuffers.length; i++) {
    const { byteLength } = pooledBuffers[i] as ArrayBufferLike;
    if (byteLength < bytes || byteLength > bytes * MAX_OVERSIZE_FACTOR) continue;
    // Among buffers of equal size, prefer the most recently released, which may still be in the CPU
    // cache.
    if (bestFitIndex < 0 || byteLength <= (pooledBuffers[bestFitIndex] as ArrayBufferLike).byteLength) bestFitIndex = i;
  }
  if (bestFitIndex < 0) return Buffer.allocUnsafeSlow(roundUpToSizeClass(bytes));
  const [memory] = pooledBuffers.splice(bestFitIndex, 1) as [ArrayBufferLike];
  pooledBytes -= memory.byteLength;
  return Buffer.from(memory);
}

/**
 * Gives the whole `ArrayBuffer` that underlies `buffer` to the pool. The caller must not read or
 * write that memory afterwards. The pool accepts buffers from {@link MIN_POOLED_BYTES} to 2 MiB,
 * and keeps the most recent 8 MiB.
 */
export function releaseToBufferPool(buffer: Buffer): void {
  const memory = buffer.buffer;
  if (memory.byteLength < MIN_POOLED_BYTES || memory.byteLength > MAX_POOLED_BYTES) return;
  pooledBuffers.push(memory);
  pooledBytes += memory.byteLength;
  while (pooledBytes > MAX_TOTAL_BYTES) pooledBytes -= (pooledBuffers.shift() as ArrayBufferLike).byteLength;
}

const freeBlocks: Buffer[] = [];

/**
 * Returns an uninitialized block of {@link BLOCK_BYTES} bytes from a free list. Blocks hold data
 * whose final size is not known yet. Growing block by block wastes less than one block.
 */
export function takeBlock(): Buffer {
  return freeBlocks.pop() ?? Buffer.allocUnsafeSlow(BLOCK_BYTES);
}

/** Returns a block to the free list, which keeps up to 4 MiB. The caller must not use it again. */
export function releaseBlock(block: Buffer): void {
  if (freeBlocks.length < MAX_FREE_BLOCKS) freeBlocks.push(block);
}

/**
 * Rounds a size up by at most a sixteenth, so that messages of similar size can reuse the same
 * buffer.
 */
function roundUpToSizeClass(bytes: number): number {
  const stepBytes = 2 ** (Math.floor(Math.log2(bytes)) - 4);
  return Math.ceil(bytes / stepBytes) * stepBytes;
}

/**
 * The smallest buffer that is pooled. From this size on, an allocation gets its memory from the
 * operating system, which is expensive.
 */
export const MIN_POOLED_BYTES = 65_536;
const MAX_POOLED_BYTES = 2_097_152;
/** The most memory that the pool retains, for example after a burst of large messages. */
const MAX_TOTAL_BYTES = 8_388_608;
const MAX_OVERSIZE_FACTOR = 4;

/** The size of every block from {@link takeBlock}. */
export const BLOCK_BYTES = 16_384;
const MAX_FREE_BLOCKS = 256;
