import { crc32 } from '../../base/util/hash-text.ts';
import { partitionPoint } from '../../base/util/lists.ts';

/** The hash of the first `length` bytes of a prompt. */
export interface Prefix {
  readonly length: number;
  readonly hash: number;
}

/**
 * A prompt, represented by the hashes of its prefixes. Each list begins with the shortest prefix.
 */
export interface Prompt {
  readonly whole: Prefix;
  /**
   * Prefixes at fixed lengths that are the same for every prompt. Each is about 3 % longer than the
   * previous one, so a prompt of 1 MiB has 280 of them.
   */
  readonly prefixes: readonly Prefix[];
  /**
   * Additional prefixes that end close to the end of the prompt. They distinguish conversations
   * that differ only in a few short turns after a long system prompt.
   */
  readonly tail: readonly Prefix[];
  /**
   * A hash of one early message, which identifies the conversation. It is the same for all turns
   * and at every caller. A plain text has no key.
   */
  readonly key?: number;
  /** The byte offset at which the message that `key` was computed from ends. */
  readonly keyEnd?: number;
  /**
   * A worker that has received a shorter prefix of the prompt than this counts as having nothing
   * cached. Default 0.
   */
  readonly minCacheLength?: number;
  /**
   * 0 for the first turn of a conversation, and positive for later turns. If the prompt has a
   * `key`, this is a lower bound on the bytes that the worker of the previous turn has cached.
   */
  readonly earlierLength: number;
}

/**
 * Hashes the prefixes of a prompt, which is the concatenation of `parts`, up to its first MiB.
 * `tailLengths` are the lengths of the `tail` prefixes, in ascending order. Callers may pass the
 * faster `crc32` of Node.js as `extend`.
 */
export function hashPrompt(
  parts: readonly Uint8Array[],
  tailLengths: readonly number[],
  extend: typeof crc32 = crc32,
): Prompt {
  const [prefixes, tailPrefixes]: [Prefix[], Prefix[]] = [[], []];
  let [crc, hashedBytes, nextPrefixLength] = [0, 0, MIN_PREFIX_STEP_BYTES];
  for (const promptPart of parts)
    for (let byteOffset = 0; byteOffset < promptPart.length && (prefixes.at(-1)?.length ?? 0) < MAX_PROMPT_BYTES; ) {
      const bytesToHash = promptPart.subarray(
        byteOffset,
        byteOffset + Math.min(nextPrefixLength, tailLengths[tailPrefixes.length] ?? nextPrefixLength) - hashedBytes,
      );
      crc = extend(bytesToHash, crc);
      byteOffset += bytesToHash.length;
      hashedBytes += bytesToHash.length;
      // Shorten the hash to 31 bits, so that V8 stores it as a small integer without an allocation.
      if (hashedBytes === tailLengths[tailPrefixes.length]) tailPrefixes.push({ length: hashedBytes, hash: crc >> 1 });
      if (hashedBytes < nextPrefixLength) continue;
      prefixes.push({ length: hashedBytes, hash: crc >> 1 });
      nextPrefixLength += Math.max(MIN_PREFIX_STEP_BYTES, nextPrefixLength >> 5);
    }
  return { whole: { length: hashedBytes, hash: crc >> 1 }, prefixes, tail: tailPrefixes, earlierLength: 0 };
}

/**
 * Remembers the prompt prefixes that were recently sent to each worker, as an estimate of the
 * worker's prefix cache. To bound memory, the hashes are kept in two generations of at most
 * {@link MAX_PREFIX_HASHES} each, and the older generation is dropped when the newer one is full.
 */
export class SentPrompts {
  #recentHashes = new Map<string, Set<number>>();
  #olderHashes = new Map<string, Set<number>>();
  #hashCount = 0;
  /** The prompts that were most recently sent to any worker, the newest first. */
  #latestPrompts: readonly (Pick<Prompt, 'whole' | 'earlierLength'> & { readonly hashes: readonly number[] })[] = [];

  /**
   * Hashes a plain text as a prompt. A plain text has no message boundaries, so it is recognized as
   * a later turn of a conversation only if it extends the most recently sent prompt.
   */
  read(text: string): Prompt {
    const promptBytes = Buffer.from(text.slice(0, MAX_PROMPT_BYTES));
    const stepBytes = Math.max(1, 2 ** Math.floor(Math.log2(promptBytes.length / 512)));
    const stepCount = Math.floor(promptBytes.length / stepBytes);
    const tailLengths = Array.from(
      { length: Math.min(stepCount, MAX_TAIL_PREFIXES) },
      (_, back) => (stepCount - back) * stepBytes,
    ).reverse();
    const { length, hash } = this.#latestPrompts[0]?.whole ?? { length: 0 };
    const continuesLastPrompt =
      text.length > MAX_PROMPT_BYTES ||
      (promptBytes.length > length && crc32(promptBytes.subarray(0, length)) >> 1 === hash);
    return { ...hashPrompt([promptBytes], tailLengths), earlierLength: continuesLastPrompt ? text.length : 0 };
  }

  lengthAt(nodeId: string, prompt: Prompt): number {
    const [recentHashes, olderHashes] = [this.#recentHashes.get(nodeId), this.#olderHashes.get(nodeId)];
    return longestKnownPrefix(
      prompt,
      ({ hash }) => recentHashes?.has(hash) === true || olderHashes?.has(hash) === true,
    );
  }

  /**
   * Estimates the length of the prefix that many conversations share, such as a system prompt. The
   * estimate is the longer of these two:
   * - If this prompt starts a new conversation, the prefix that it shares with the previous prompt.
   * - A prefix at whose end at least three recent prompts diverge from this prompt.
   */
  sharedPrefixLength(prompt: Prompt): number {
    const isNewPrompt = prompt.earlierLength === 0;
    // A prompt with few-shot examples looks like a later turn of a conversation. Unlike real turns,
    // the examples always end at the same offset, so compare prompts with the same `earlierLength`.
    const otherPrompts = this.#latestPrompts.filter(
      ({ earlierLength }) => isNewPrompt || earlierLength === prompt.earlierLength,
    );
    const sharedLengths = otherPrompts.map(({ hashes }) =>
      longestKnownPrefix(prompt, ({ hash }) => hashes.includes(hash)),
    );
    return Math.max(
      0,
      ...sharedLengths.filter(
        (length, age) => (isNewPrompt && age === 0) || sharedLengths.filter((other) => other === length).length >= 3,
      ),
    );
  }

  add(nodeId: string, prompt: Prompt): void {
    if (this.#hashCount >= MAX_PREFIX_HASHES)
      [this.#olderHashes, this.#recentHashes, this.#hashCount] = [this.#recentHashes, new Map(), 0];
    const sentHashes = this.#recentHashes.get(nodeId) ?? new Set();
    const { size } = sentHashes;
    const { prefixes, tail, whole, earlierLength } = prompt;
    const hashes = [...prefixes, ...tail, whole].map(({ hash }) => hash);
    for (const hash of hashes) sentHashes.add(hash);
    this.#recentHashes.set(nodeId, sentHashes);
    this.#hashCount += sentHashes.size - size;
    this.#latestPrompts = [{ whole, earlierLength, hashes }, ...this.#latestPrompts.slice(0, MAX_LATEST_PROMPTS - 1)];
  }

  /**
   * Undoes {@link add}. The hashes of the first `keptLength` bytes are kept, because the worker had
   * already received those bytes with earlier prompts.
   */
  remove(nodeId: string, { prefixes, tail, whole }: Prompt, keptLength: number): void {
    const sentHashes = this.#recentHashes.get(nodeId);
    for (const { length, hash } of [...prefixes, ...tail, whole])
      if (length > keptLength && sentHashes?.delete(hash)) this.#hashCount--;
    this.#latestPrompts = this.#latestPrompts.filter((latest) => latest.whole !== whole);
  }
}

function longestKnownPrefix({ prefixes, tail }: Prompt, isKnown: (prefix: Prefix) => boolean): number {
  const knownPrefixCount = partitionPoint(prefixes, isKnown);
  const [knownLength, firstUnknownLength] = [
    prefixes[knownPrefixCount - 1]?.length ?? 0,
    prefixes[knownPrefixCount]?.length ?? Number.POSITIVE_INFINITY,
  ];
  return (
    tail.findLast((prefix) => prefix.length > knownLength && prefix.length < firstUnknownLength && isKnown(prefix))
      ?.length ?? knownLength
  );
}

/** Only this many leading bytes of a prompt are hashed. */
export const MAX_PROMPT_BYTES: number = 1024 * 1024;
const MAX_LATEST_PROMPTS = 9;
const MIN_PREFIX_STEP_BYTES = 16;
const MAX_TAIL_PREFIXES = 48;
const MAX_PREFIX_HASHES = 250_000;
