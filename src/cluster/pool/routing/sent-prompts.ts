import { crc32 } from '../../../base/util/hash-text.ts';
import { partitionPoint } from '../../../base/util/lists.ts';

/** The first `length` bytes of a prompt. */
export interface Prefix {
  readonly length: number;
  readonly hash: number;
}

/** A prompt as the hashes of its prefixes, the shortest first. */
export interface Prompt {
  readonly whole: Prefix;
  /**
   * At the same lengths for every prompt, each 3 % longer than the one before: 1 MiB has 280 of
   * them.
   */
  readonly prefixes: readonly Prefix[];
  /** Further ones near its end, which tell short turns behind a long system prompt apart. */
  readonly tail: readonly Prefix[];
  /** The same for all turns of a conversation, at every caller. A plain text has none. */
  readonly key?: number;
  /** Where the message of the key ends. */
  readonly keyEnd?: number;
  /** A worker that has got fewer bytes of the prompt counts as having none. Default 0. */
  readonly minCacheLength?: number;
  /**
   * 0 for a first turn. With a key: how many bytes the worker of the previous turn has at least.
   */
  readonly earlierLength: number;
}

/**
 * Hashes the first MiB of `parts`. `tailLengths` are in ascending order. `extend` can be the faster
 * `crc32` of Node.js.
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
      // With 31 bits, a hash takes no memory of its own in a set.
      if (length === tailLengths[tail.length]) tail.push({ length, hash: crc >> 1 });
      if (length < next) continue;
      prefixes.push({ length, hash: crc >> 1 });
      next += Math.max(MIN_STEP, next >> 5);
    }
  return { whole: { length, hash: crc >> 1 }, prefixes, tail, earlierLength: 0 };
}

/**
 * What each worker was sent lately: a guess at its prefix cache. It has two generations of at most
 * {@link MAX_HASHES} hashes each.
 */
export class SentPrompts {
  #recent = new Map<string, Set<number>>();
  #older = new Map<string, Set<number>>();
  #size = 0;
  /** The newest first. */
  #latest: readonly (Pick<Prompt, 'whole' | 'earlierLength'> & { readonly hashes: readonly number[] })[] = [];

  /**
   * A plain text has no messages. It is known to be a later turn only if it continues the last one.
   */
  read(text: string): Prompt {
    const bytes = Buffer.from(text.slice(0, MAX_PROMPT_BYTES));
    const step = Math.max(1, 2 ** Math.floor(Math.log2(bytes.length / 512)));
    const steps = Math.floor(bytes.length / step);
    const tail = Array.from({ length: Math.min(steps, TAIL_STEPS) }, (_, back) => (steps - back) * step).reverse();
    const { length, hash } = this.#latest[0]?.whole ?? { length: 0 };
    const continuesLast =
      text.length > MAX_PROMPT_BYTES || (bytes.length > length && crc32(bytes.subarray(0, length)) >> 1 === hash);
    return { ...hashPrompt([bytes], tail), earlierLength: continuesLast ? text.length : 0 };
  }

  /** How many bytes of a prompt a worker has got. */
  lengthAt(nodeId: string, prompt: Prompt): number {
    const [recent, older] = [this.#recent.get(nodeId), this.#older.get(nodeId)];
    return longestKnown(prompt, ({ hash }) => recent?.has(hash) === true || older?.has(hash) === true);
  }

  /**
   * The length of the system prompt: what a new conversation shares with the last prompt, or where
   * three of the latest ones part from it.
   */
  popularLength(prompt: Prompt): number {
    const isNew = prompt.earlierLength === 0;
    // Fixed examples look like earlier turns, but always end at the same place.
    const others = this.#latest.filter(({ earlierLength }) => isNew || earlierLength === prompt.earlierLength);
    const shared = others.map(({ hashes }) => longestKnown(prompt, ({ hash }) => hashes.includes(hash)));
    return Math.max(
      0,
      ...shared.filter((length, age) => (isNew && age === 0) || shared.filter((other) => other === length).length >= 3),
    );
  }

  add(nodeId: string, prompt: Prompt): void {
    if (this.#size >= MAX_HASHES) [this.#older, this.#recent, this.#size] = [this.#recent, new Map(), 0];
    const sent = this.#recent.get(nodeId) ?? new Set();
    const { size } = sent;
    const { prefixes, tail, whole, earlierLength } = prompt;
    const hashes = [...prefixes, ...tail, whole].map(({ hash }) => hash);
    for (const hash of hashes) sent.add(hash);
    this.#recent.set(nodeId, sent);
    this.#size += sent.size - size;
    this.#latest = [{ whole, earlierLength, hashes }, ...this.#latest.slice(0, LATEST - 1)];
  }

  /**
   * Undoes {@link add}. The worker keeps the first `keptLength` bytes, which it got with earlier
   * prompts.
   */
  remove(nodeId: string, { prefixes, tail, whole }: Prompt, keptLength: number): void {
    const sent = this.#recent.get(nodeId);
    for (const { length, hash } of [...prefixes, ...tail, whole])
      if (length > keptLength && sent?.delete(hash)) this.#size--;
    this.#latest = this.#latest.filter((latest) => latest.whole !== whole);
  }
}

function longestKnown({ prefixes, tail }: Prompt, isKnown: (prefix: Prefix) => boolean): number {
  const count = partitionPoint(prefixes, isKnown);
  const [known, unknown] = [prefixes[count - 1]?.length ?? 0, prefixes[count]?.length ?? Number.POSITIVE_INFINITY];
  return (
    tail.findLast((prefix) => prefix.length > known && prefix.length < unknown && isKnown(prefix))?.length ?? known
  );
}

export const MAX_PROMPT_BYTES: number = 1024 * 1024;
const LATEST = 9;
const MIN_STEP = 16;
const TAIL_STEPS = 48;
const MAX_HASHES = 250_000;
