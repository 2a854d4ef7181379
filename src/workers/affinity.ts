import { hashText } from '../util/hash-text.ts';
import { keepRecent } from '../util/lists.ts';
import { PrefixKeys } from './prefix-keys.ts';
import type { Candidate } from './strategies.ts';

/** What a call belongs with: other calls with the same key, or calls whose text begins like `prefixOf`. */
export type Affinity = string | { readonly prefixOf: string };

/**
 * Sends calls that belong together to the same worker, for example because it has a cache that they can use.
 *
 * Each key has an order of the workers, which is the same in every process; when a worker goes away, only its own keys move. A worker that
 * is not idle takes keys up to 1.25 times its share of the calls, and passes the others on. Keys have ranks for that, so that it is always
 * the same ones that move, at every caller, and they find their cache at the next worker.
 */
export class AffinityChoice {
  readonly #prefixes = new PrefixKeys();
  /** A call may look for a worker many times. */
  readonly #prefixKeys = new WeakMap<object, { readonly text: string; readonly key: number }>();
  /** Where the last call with a key went. */
  readonly #lastWorkers = new Map<string, string>();
  /** By node id. */
  readonly #recent = new Map<string, RecentCalls>();
  #counted = 0;

  /** Returns the index of the worker for a call. `poolSize` includes the workers that are full. */
  choose(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): number {
    const key = this.#keyOf(affinity, poolSize);
    const index = this.#place(candidates, key);
    const { nodeId } = candidates[index] as Candidate;
    keepRecent(this.#lastWorkers, { key: String(key), value: nodeId, limit: MAX_KEYS });
    this.#count(nodeId, poolSize);
    return index;
  }

  /** The worker that is most likely to have the cache for a call: the one that had its key last, else the first in the key's order. */
  homeOf(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): string | undefined {
    const key = this.#keyOf(affinity, poolSize);
    return this.#lastWorkers.get(String(key)) ?? candidates[chooseByHash(candidates, key, NONE)]?.nodeId;
  }

  #keyOf(affinity: Affinity, poolSize: number): number {
    if (typeof affinity === 'string') return hashText(affinity);
    const text = affinity.prefixOf;
    const known = this.#prefixKeys.get(affinity);
    if (known?.text === text) return known.key;
    const key = this.#prefixes.keyOf(text, poolSize);
    this.#prefixKeys.set(affinity, { text, key });
    return key;
  }

  /** The first worker in the key's order that takes it. A key that is too popular for all of them goes to the one with the fewest calls. */
  #place(candidates: readonly Candidate[], key: number): number {
    const hasWeights = candidates.every(({ capacity }) => Number.isFinite(capacity));
    const weightOf = ({ capacity }: Candidate): number => (hasWeights ? capacity : 1);
    const takenBy = ({ nodeId }: Candidate): number => this.#recent.get(nodeId)?.taken ?? 0;
    let weights = 0;
    let inFlight = 0;
    let taken = 0;
    for (const candidate of candidates) {
      weights += weightOf(candidate);
      inFlight += candidate.callsInFlight;
      taken += takenBy(candidate);
    }
    const rank = mix(key) % RANKS;
    const passed = new Set<number>();
    while (passed.size < Math.min(candidates.length, MAX_PASSED)) {
      const index = chooseByHash(candidates, key, passed);
      const candidate = candidates[index] as Candidate;
      const share = weightOf(candidate) / weights;
      const fits = this.#recentAt(candidate.nodeId).offer(rank, Math.max(MAX_LOAD_FACTOR * share * taken, share * taken + FEW_CALLS / 2));
      // A slow worker has no more than its share of the calls, and still falls behind.
      const isBehind = candidate.callsInFlight >= 2 * share * inFlight + FEW_CALLS;
      if (candidate.callsInFlight === 0 || (fits && !isBehind)) return index;
      passed.add(index);
    }
    const loads = candidates.map((candidate) => (takenBy(candidate) + candidate.callsInFlight) / weightOf(candidate));
    return loads.indexOf(Math.min(...loads));
  }

  #recentAt(nodeId: string): RecentCalls {
    const recent = this.#recent.get(nodeId) ?? new RecentCalls();
    this.#recent.set(nodeId, recent);
    return recent;
  }

  #count(nodeId: string, workers: number): void {
    this.#recentAt(nodeId).taken++;
    this.#counted++;
    if (this.#counted < COUNTED_PER_WORKER * workers) return;
    this.#counted /= 2;
    for (const [id, recent] of this.#recent) if (recent.halve() < 1) this.#recent.delete(id);
  }
}

/** The latest calls with an affinity at one worker. Older ones count less and less. */
class RecentCalls {
  taken = 0;
  /** Those that were offered to it, by the rank of their key. */
  readonly #offered = new Float32Array(RANKS);

  /** Counts a call. Returns whether all of its rank fit into `limit` calls, after the lower ranks that do. */
  offer(rank: number, limit: number): boolean {
    let left = limit;
    for (const calls of this.#offered.subarray(0, rank)) if (calls <= left) left -= calls;
    const calls = (this.#offered[rank] as number) + 1;
    this.#offered[rank] = calls;
    return calls <= left;
  }

  /** Returns how many calls still count as taken. */
  halve(): number {
    for (const [rank, calls] of this.#offered.entries()) this.#offered[rank] = calls / 2;
    this.taken /= 2;
    return this.taken;
  }
}

/** Rendezvous hashing: the index of the worker whose id hashes highest together with the key, without those that were passed. */
function chooseByHash(candidates: readonly Candidate[], keyHash: number, passed: ReadonlySet<number>): number {
  let best = 0;
  let bestScore = -1;
  for (let i = 0; i < candidates.length; i++) {
    const candidate = candidates[i] as Candidate;
    const score = mix(keyHash ^ (candidate.idHash ?? hashText(candidate.nodeId)));
    if (score <= bestScore || passed.has(i)) continue;
    best = i;
    bestScore = score;
  }
  return best;
}

/**
 * The last step of MurmurHash3, shortened: makes the score depend on all bits of both hashes. Otherwise similar hashes would get uneven
 * shares.
 */
function mix(hash: number): number {
  const mixed = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35) >>> 0;
}

/** Below the 1.25 that is promised, because an idle worker takes any call. */
const MAX_LOAD_FACTOR = 1.2;
/** Of fewer calls, shares say little. */
const FEW_CALLS = 6;
const RANKS = 64;
const MAX_PASSED = 4;
const NONE: ReadonlySet<number> = new Set();
const COUNTED_PER_WORKER = 200;
const MAX_KEYS = 50_000;
