import type { Clock } from '../../../base/interfaces/environment.ts';
import { partitionPoint } from '../../../base/util/lists.ts';
import { crc32 } from '../dialects/checksum.ts';

/**
 * Remembers, by prompt, which servers failed a request whose error reached the client. When the
 * client retries, prefix-aware routing would otherwise send the retry back to those servers,
 * because they have the prompt in their cache. Each entry is used for only one retry, so that many
 * clients with the same prompt do not all avoid a server.
 */
export class FailedPrompts {
  readonly #clock: Pick<Clock, 'now'>;
  /**
   * Sorted by prompt length, shortest first, so that a single pass of hashing over a new prompt
   * compares it with all entries.
   */
  #entries: FailedPrompt[] = [];

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock;
  }

  add(prompt: Uint8Array, nodeIds: readonly string[]): void {
    const { length } = prompt;
    const entries = this.#entries;
    if (entries.length >= MAX_FAILED_PROMPTS)
      entries.splice(entries.indexOf(entries.reduce((a, b) => (b.failedAt < a.failedAt ? b : a))), 1);
    const index = partitionPoint(entries, (entry) => entry.length < length);
    entries.splice(index, 0, { length, hash: crc32(prompt), nodeIds, failedAt: this.#clock.now() });
  }

  /**
   * Returns the node ids of the servers that recently failed with this prompt, and removes that
   * entry. An entry also matches if it is only a prefix of the prompt, because agents append the
   * partial reply that they received before they retry.
   */
  take(prompt: Uint8Array): readonly string[] {
    if (this.#entries.length === 0) return [];
    const now = this.#clock.now();
    this.#entries = this.#entries.filter(({ failedAt }) => now - failedAt < FAILED_PROMPT_TTL_MS);
    let [hash, hashedLength] = [0, 0];
    for (const [index, entry] of this.#entries.entries()) {
      if (entry.length > prompt.length) break;
      if (entry.length > hashedLength) hash = crc32(prompt.subarray(hashedLength, entry.length), hash);
      hashedLength = entry.length;
      if (hash !== entry.hash) continue;
      this.#entries.splice(index, 1);
      return entry.nodeIds;
    }
    return [];
  }
}

interface FailedPrompt {
  readonly length: number;
  readonly hash: number;
  readonly nodeIds: readonly string[];
  readonly failedAt: number;
}

const MAX_FAILED_PROMPTS = 1_000;
const FAILED_PROMPT_TTL_MS = 120_000;
