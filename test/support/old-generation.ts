import { GCProfiler, getHeapSpaceStatistics } from 'node:v8';

/** Returns how many bytes `run` puts into the old generation of the heap, including those that a full collection frees meanwhile. */
export async function promotedBytes(run: () => Promise<void>): Promise<number> {
  // Compiled code and its feedback stay too, so they must be there first.
  await run();
  const profiler = new GCProfiler();
  profiler.start();
  const before = oldBytes();
  await run();
  let grown = oldBytes() - before;
  for (const { beforeGC, afterGC } of profiler.stop().statistics) {
    const [from = 0, to = 0] = [beforeGC, afterGC].map(
      (heap) => heap.heapSpaceStatistics.find((space) => space.spaceName === 'old_space')?.spaceUsedSize,
    );
    grown += Math.max(0, from - to);
  }
  return grown;
}

function oldBytes(): number {
  return getHeapSpaceStatistics().find((space) => space.space_name === 'old_space')?.space_used_size ?? Number.NaN;
}
