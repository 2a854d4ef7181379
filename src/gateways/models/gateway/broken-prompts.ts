import { crc32 } from 'node:zlib';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { partitionPoint } from '../../../base/util/lists.ts';

/**
 * Remembers which servers have failed a request whose client got the error. The client's retry
 * would otherwise follow its cache back to them. Each entry serves one retry, so that many clients
 * with one prompt do not all shun a server.
 */
export class BrokenPrompts {
  readonly #clock: Pick<Clock, 'now'>;
  /** The shortest first, so that one pass over a prompt compares it with all. */
  #entries: Entry[] = [];

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock;
  }

  add(prompt: Uint8Array, nodeIds: readonly string[]): void {
    const { length } = prompt;
    const entries = this.#entries;
    if (entries.length >= MAX_ENTRIES)
      entries.splice(entries.indexOf(entries.reduce((a, b) => (b.at < a.at ? b : a))), 1);
    const index = partitionPoint(entries, (entry) => entry.length < length);
    entries.splice(index, 0, { length, hash: crc32(prompt), nodeIds, at: this.#clock.now() });
  }

  /**
   * Returns the node ids to avoid. A retry may be longer than the broken prompt: agents append what
   * they had received.
   */
  take(prompt: Uint8Array): readonly string[] {
    if (this.#entries.length === 0) return [];
    const now = this.#clock.now();
    this.#entries = this.#entries.filter(({ at }) => now - at < REMEMBERED_MS);
    let [hash, hashed] = [0, 0];
    for (const [index, entry] of this.#entries.entries()) {
      if (entry.length > prompt.length) break;
      if (entry.length > hashed) hash = crc32(prompt.subarray(hashed, entry.length), hash);
      hashed = entry.length;
      if (hash !== entry.hash) continue;
      this.#entries.splice(index, 1);
      return entry.nodeIds;
    }
    return [];
  }
}

interface Entry {
  readonly length: number;
  readonly hash: number;
  readonly nodeIds: readonly string[];
  readonly at: number;
}

const MAX_ENTRIES = 1_000;
const REMEMBERED_MS = 120_000;
