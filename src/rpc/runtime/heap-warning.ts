import { warnOnce } from './mistakes.ts';
import type { Runtime } from './runtime.ts';

/**
 * Warns before buffered messages fill the heap, which a large `maxBufferedBytes` allows in a
 * small container. Returns a function to call with the buffered bytes whenever they have grown, or
 * undefined if the limit fits the heap. `option` is the name under which the user sets the limit.
 */
export function watchHeap(
  { logger, heapLimitBytes = Number.POSITIVE_INFINITY }: Pick<Runtime, 'logger' | 'heapLimitBytes'>,
  limitBytes: number,
  option: string,
): ((bufferedBytes: number) => void) | undefined {
  // A quarter of the heap, rounded down to a power of two. `docs/reference/limits.md` has the measurements.
  const advisedMib = Math.max(MIN_MIB, 2 ** Math.floor(Math.log2(heapLimitBytes / 4 / MIB)));
  if (limitBytes <= Math.max(heapLimitBytes / 2, advisedMib * MIB)) return undefined;
  const message = `buffered messages could soon fill this process's heap of ${Math.round(heapLimitBytes / MIB)} MiB and crash it: set ${option} to ${advisedMib * MIB} (${advisedMib} MiB), or give the process more memory`;
  return (bufferedBytes) => {
    // A decoded string can take twice its size on the wire, so half of the heap would be too late.
    if (bufferedBytes > heapLimitBytes / 3) warnOnce(logger, message, 'buffered messages near the heap limit');
  };
}

const MIB = 2 ** 20;
/** The lowest value that `maxBufferedBytes` accepts. */
const MIN_MIB = 64;
