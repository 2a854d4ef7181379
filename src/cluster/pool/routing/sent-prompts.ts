import { crc32 } from '../../../base/util/hash-text.ts';
import { partitionPoint } from '../../../base/util/lists.ts';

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
  const [prefixes, tail]: [Prefix[], Prefix[]] = [[], []];
  let [crc, length, next] = [0, 0, MIN_STEP];
  for (const part of parts)
    for (let at = 0; at < part.length && (prefixes.at(-1)?.length ?? 0) < MAX_PROMPT_BYTES; ) {
      const piece = part.subarray(at, at + Math.min(next, tailLengths[tail.length] ?? next) - length);
      crc = extend(piece, crc);
      at += piece.length;
      length += piece.length;
      // Shorten the hash to 31 bits, so that V8 stores it as a small integer without an allocation.
      if (length === tailLengths[tail.length]) tail.push({ length, hash: crc >> 1 });
      if (length < next) continue;
      prefixes.push({ length, hash: crc >> 1 });
      next += Math.max(MIN_STEP, next >> 5);
    }
  return { whole: { length, hash: crc >> 1 }, prefixes, tail, earlierLength: 0 };
}

/**
 * Remembers the prompt prefixes that were recently sent to each worker, as an estimate of the
 * worker's prefix cache. To bound memory, the hashes are kept in two generations of at most
 * {@link MAX_HASHES} each, and the older generation is dropped when the newer one is full.
 */
export class SentPrompts {
  #recentHashes = new Map<string, Set<number>>();
  #olderHashes = new Map<string, Set<number>>();
  #size = 0;
  /** The prompts that were most recently sent to any worker, the newest first. */
  #latestPrompts: readonly (Pick<Prompt, 'whole' | 'earlierLength'> & { readonly hashes: readonly number[] })[] = [];

  /**
   * Hashes a plain text as a prompt. A plain text has no message boundaries, so it is recognized as
   * a later turn of a conversation only if it extends the most recently sent prompt.
   */
  read(text: string): Prompt {
    const bytes = Buffer.from(text.slice(0, MAX_PROMPT_BYTES));
    const step = Math.max(1, 2 ** Math.floor(Math.log2(bytes.length / 512)));
    const steps = Math.floor(bytes.length / step);
    const tail = Array.from({ length: Math.min(steps, TAIL_STEPS) }, (_, back) => (steps - back) * step).reverse();
    const { length, hash } = this.#latestPrompts[0]?.whole ?? { length: 0 };
    const continuesLast =
      text.length > MAX_PROMPT_BYTES || (bytes.length > length && crc32(bytes.subarray(0, length)) >> 1 === hash);
    return { ...hashPrompt([bytes], tail), earlierLength: continuesLast ? text.length : 0 };
  }

  /**
   * Returns the length in bytes of the longest prefix of the prompt that was sent to this worker.
   */
  lengthAt(nodeId: string, prompt: Prompt): number {
    const [recent, older] = [this.#recentHashes.get(nodeId), this.#olderHashes.get(nodeId)];
    return longestKnown(prompt, ({ hash }) => recent?.has(hash) === true || older?.has(hash) === true);
  }

  /**
   * Estimates the length of the prefix that many conversations share, such as a system prompt. That
   * is the prefix that a new conversation shares with the previous prompt, or the point at which at
   * least three recent prompts diverge from this one.
   */
  sharedPrefixLength(prompt: Prompt): number {
    const isNew = prompt.earlierLength === 0;
    // A prompt with few-shot examples looks like a later turn of a conversation. Unlike real turns,
    // the examples always end at the same offset, so compare prompts with the same `earlierLength`.
    const others = this.#latestPrompts.filter(({ earlierLength }) => isNew || earlierLength === prompt.earlierLength);
    const shared = others.map(({ hashes }) => longestKnown(prompt, ({ hash }) => hashes.includes(hash)));
    return Math.max(
      0,
      ...shared.filter((length, age) => (isNew && age === 0) || shared.filter((other) => other === length).length >= 3),
    );
  }

  add(nodeId: string, prompt: Prompt): void {
    if (this.#size >= MAX_HASHES)
      [this.#olderHashes, this.#recentHashes, this.#size] = [this.#recentHashes, new Map(), 0];
    const sent = this.#recentHashes.get(nodeId) ?? new Set();
    const { size } = sent;
    const { prefixes, tail, whole, earlierLength } = prompt;
    const hashes = [...prefixes, ...tail, whole].map(({ hash }) => hash);
    for (const hash of hashes) sent.add(hash);
    this.#recentHashes.set(nodeId, sent);
    this.#size += sent.size - size;
    this.#latestPrompts = [{ whole, earlierLength, hashes }, ...this.#latestPrompts.slice(0, MAX_LATEST_PROMPTS - 1)];
  }

  /**
   * Undoes {@link add}. The hashes of the first `keptLength` bytes are kept, because the worker had
   * already received those bytes with earlier prompts.
   */
  remove(nodeId: string, { prefixes, tail, whole }: Prompt, keptLength: number): void {
    const sent = this.#recentHashes.get(nodeId);
    for (const { length, hash } of [...prefixes, ...tail, whole])
      if (length > keptLength && sent?.delete(hash)) this.#size--;
    this.#latestPrompts = this.#latestPrompts.filter((latest) => latest.whole !== whole);
  }
}

function longestKnown({ prefixes, tail }: Prompt, isKnown: (prefix: Prefix) => boolean): number {
  const count = partitionPoint(prefixes, isKnown);
  const [known, unknown] = [prefixes[count - 1]?.length ?? 0, prefixes[count]?.length ?? Number.POSITIVE_INFINITY];
  return (
    tail.findLast((prefix) => prefix.length > known && prefix.length < unknown && isKnown(prefix))?.length ?? known
  );
}

/** Only this many leading bytes of a prompt are hashed. */
export const MAX_PROMPT_BYTES: number = 1024 * 1024;
const MAX_LATEST_PROMPTS = 9;
const MIN_STEP = 16;
const TAIL_STEPS = 48;
const MAX_HASHES = 250_000;
