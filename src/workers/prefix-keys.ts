import { MAX_TEXT_LENGTH } from './earlier-turns.ts';

/** What the beginning of a text says about a call. */
export interface PrefixKey {
  readonly key: number;
  /**
   * Whether it shares a beginning with a few earlier calls, such as a document, that is worth going to a busy worker for. What is popular
   * is not, nor what the call just before began with: that may be a new system prompt.
   */
  readonly hasRarePrefix: boolean;
}

/**
 * Finds the affinity key of a text: its beginning, up to just behind what many recent calls share, such as a system prompt.
 *
 * A beginning is shared if it is too popular for one worker, and texts go on from it in at least three ways: two can be one conversation
 * whose end was changed. So all turns of a conversation have one key, and all callers that see similar calls find the same one without
 * knowing of each other. Only hashes of the texts are kept.
 */
export class PrefixKeys {
  /** The block hashes of the latest texts, the oldest first. */
  readonly #recent: Int32Array[] = [];

  /** To be called at most once for each call. `workers` is how many could take it. */
  keyOf(text: string, workers: number): PrefixKey {
    const { blocks, whole } = hashBlocks(text);
    const forks = this.#forks(blocks, workers);
    const shared = forks.find(({ isPopular, ways }) => isPopular && ways.size >= MIN_OTHER_WAYS)?.blocks ?? 0;
    const [longest] = forks;
    const hasRarePrefix = longest !== undefined && !longest.isPopular && !longest.hasLastCall;
    if (this.#recent.push(blocks) > MAX_RECENT) this.#recent.shift();
    return { key: blocks[shared] ?? whole, hasRarePrefix };
  }

  /** The longest common beginning first. */
  #forks(blocks: Int32Array, workers: number): Fork[] {
    const recent = this.#recent;
    const forks = new Map<number, Fork>();
    for (const [index, other] of recent.entries()) {
      const common = commonBlocks(blocks, other);
      if (common === 0) continue;
      const fork = forks.get(common) ?? { blocks: common, calls: 0, latestCalls: 0, hasLastCall: false, isPopular: false, ways: new Set() };
      forks.set(common, fork);
      fork.calls++;
      if (index >= recent.length - LATEST) fork.latestCalls++;
      fork.hasLastCall = index === recent.length - 1;
      if (common < other.length && fork.ways.size < MIN_OTHER_WAYS) fork.ways.add(other[common] as number);
    }
    let [calls, latestCalls] = [0, 0];
    const sorted = [...forks.values()].sort((a, b) => b.blocks - a.blocks);
    for (const fork of sorted) {
      calls += fork.calls;
      latestCalls += fork.latestCalls;
      fork.isPopular = calls > recent.length / (2 * workers) || latestCalls > LATEST / 2;
    }
    return sorted;
  }
}

/** The recent texts that part from a text after the same number of blocks. */
interface Fork {
  readonly blocks: number;
  calls: number;
  latestCalls: number;
  hasLastCall: boolean;
  /** Whether too many calls have these blocks for one worker. */
  isPopular: boolean;
  /** Their next blocks. */
  readonly ways: Set<number>;
}

function commonBlocks(a: Int32Array, b: Int32Array): number {
  if (a[0] !== b[0]) return 0;
  let [low, high] = [0, Math.min(a.length, b.length)];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (a[middle] === b[middle]) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The FNV-1a hash of the text up to the end of each block, and of all that is read of it. */
function hashBlocks(text: string): { readonly blocks: Int32Array; readonly whole: number } {
  const hashes: number[] = [];
  let hash = 0x811c9dc5 | 0;
  for (let i = 0, end = SMALL_BLOCK; i < Math.min(text.length, MAX_TEXT_LENGTH); i++) {
    hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
    if (i + 1 < end) continue;
    hashes.push(hash);
    end += end < SMALL_BLOCKS_UP_TO ? SMALL_BLOCK : LARGE_BLOCK;
  }
  return { blocks: Int32Array.from(hashes), whole: hash };
}

const MAX_RECENT = 512;
/** A beginning that most of these calls have is popular at once. */
const LATEST = 8;
const MIN_OTHER_WAYS = 2;
/** In characters. With these, the hashes of a text take 8 KB at most. */
const SMALL_BLOCK = 16;
const SMALL_BLOCKS_UP_TO = 16_384;
const LARGE_BLOCK = 256;
