import { MAX_TEXT_LENGTH } from './earlier-turns.ts';
import { commonBlocks, type Fork, PrefixTree } from './prefix-tree.ts';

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
  readonly #recent = new PrefixTree(MAX_RECENT);
  /** The block hashes of the latest texts, the oldest first. */
  readonly #latest: Int32Array[] = [];

  /** To be called at most once for each call. `workers` is how many could take it. */
  keyOf(text: string, workers: number): PrefixKey {
    const { blocks, whole } = hashBlocks(text);
    const halfShare = this.#recent.size / (2 * workers);
    const forks = this.#recent.add(blocks);
    const commonWithLatest = this.#latest.map((other) => commonBlocks(blocks, other));
    if (this.#latest.push(blocks) > LATEST) this.#latest.shift();
    const isPopular = (fork: Fork): boolean =>
      fork.texts > halfShare || commonWithLatest.filter((common) => common >= fork.blocks).length > LATEST / 2;
    const shared = forks.findLast((fork) => fork.otherWays >= MIN_OTHER_WAYS && isPopular(fork))?.blocks ?? 0;
    const longest = forks.at(-1);
    const hasRarePrefix = longest !== undefined && !isPopular(longest) && commonWithLatest.at(-1) !== longest.blocks;
    return { key: blocks[shared] ?? whole, hasRarePrefix };
  }
}

/** The FNV-1a hash of the text up to the end of each block, and of all that is read of it. */
function hashBlocks(text: string): { readonly blocks: Int32Array; readonly whole: number } {
  const length = Math.min(text.length, MAX_TEXT_LENGTH);
  const inSmallBlocks = Math.min(length, SMALL_BLOCKS_UP_TO);
  const blocks = new Int32Array(Math.floor(inSmallBlocks / SMALL_BLOCK) + Math.floor((length - inSmallBlocks) / LARGE_BLOCK));
  let hash = 0x811c9dc5 | 0;
  for (let i = 0, block = 0, end = SMALL_BLOCK; i < length; i++) {
    hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
    if (i + 1 < end) continue;
    blocks[block++] = hash;
    end += end < SMALL_BLOCKS_UP_TO ? SMALL_BLOCK : LARGE_BLOCK;
  }
  return { blocks, whole: hash };
}

const MAX_RECENT = 512;
/** A beginning that most of these calls have is popular at once. */
const LATEST = 8;
const MIN_OTHER_WAYS = 2;
/** In characters. With these, the hashes of a text take 8 KB at most. */
const SMALL_BLOCK = 16;
const SMALL_BLOCKS_UP_TO = 16_384;
const LARGE_BLOCK = 256;
