import { hashText } from '../util/hash-text.ts';
import { keepRecent } from '../util/lists.ts';
import type { Candidate } from './strategies.ts';

/** What a call belongs with: other calls with the same key, or calls whose text begins like `prefixOf`. */
export type Affinity = string | { readonly prefixOf: string };

/**
 * Sends calls that belong together to the same worker, for example because it has a cache that they can use.
 *
 * Under load, no worker gets more than 1.25 times its share of these calls, nor any while it has twice as many in flight as the average:
 * the next worker in the order of the key takes them. The order is the same in every process, and when a worker goes away, only its own
 * keys move.
 */
export class AffinityChoice {
  /** Which worker has seen which beginning, by the hash of the text up to some length. */
  readonly #seen = new Map<string, string>();
  /** How many of the latest calls each worker got. */
  #shares = new Map<string, number>();
  #counted = 0;

  /** Returns the index of the worker for a call. */
  choose(candidates: readonly Candidate[], affinity: Affinity): number {
    const isFree = this.#limitFor(candidates);
    const beginnings = typeof affinity === 'string' ? [] : hashBeginnings(affinity.prefixOf);
    let index = -1;
    for (let i = beginnings.length - 1; i >= 0 && index < 0; i--) {
      const nodeId = this.#seen.get(beginnings[i] as string);
      if (nodeId !== undefined) index = candidates.findIndex((candidate) => candidate.nodeId === nodeId && isFree(candidate));
    }
    if (index < 0) index = chooseByHash(candidates, hashText(typeof affinity === 'string' ? affinity : (beginnings[0] as string)), isFree);
    const { nodeId } = candidates[index] as Candidate;
    for (const key of beginnings) keepRecent(this.#seen, { key, value: nodeId, limit: MAX_BEGINNINGS });
    this.#count(nodeId, candidates.length);
    return index;
  }

  /** Returns what says whether a worker may get a call by affinity. */
  #limitFor(candidates: readonly Candidate[]): (candidate: Candidate) => boolean {
    let sum = 0;
    for (const { callsInFlight } of candidates) sum += callsInFlight;
    const average = sum / candidates.length;
    const maxCalls = (MAX_LOAD_FACTOR * this.#counted) / candidates.length;
    return ({ nodeId, callsInFlight }) =>
      callsInFlight < MIN_LIMIT || callsInFlight <= average || (callsInFlight < 2 * average && (this.#shares.get(nodeId) ?? 0) < maxCalls);
  }

  #count(nodeId: string, workers: number): void {
    this.#shares.set(nodeId, (this.#shares.get(nodeId) ?? 0) + 1);
    this.#counted++;
    if (this.#counted < COUNTED_PER_WORKER * workers) return;
    // Older calls count less and less.
    this.#counted /= 2;
    this.#shares = new Map([...this.#shares].filter(([, calls]) => calls >= 2).map(([id, calls]) => [id, calls / 2]));
  }
}

/** Rendezvous hashing: the worker whose id hashes highest together with the key, among those that are free. */
function chooseByHash(candidates: readonly Candidate[], keyHash: number, isFree: (candidate: Candidate) => boolean): number {
  let best = 0;
  let bestScore = -1;
  for (let i = 0; i < candidates.length; i++) {
    const candidate = candidates[i] as Candidate;
    const score = mix(keyHash ^ (candidate.idHash ?? hashText(candidate.nodeId)));
    if (score <= bestScore || !isFree(candidate)) continue;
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

/** Names for the first 64, 128, 256 ... characters of a text, the shortest first; for a short text, one for all of it. */
function hashBeginnings(text: string): string[] {
  const names: string[] = [];
  let low = 0x811c9dc5;
  let high = 0x9e3779b9;
  let next = FIRST_LENGTH;
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    low = Math.imul(low ^ code, 0x01000193);
    high = Math.imul(high ^ code, 0x85ebca6b) ^ (high >>> 15);
    if (i + 1 !== next) continue;
    names.push(`${next} ${low} ${high}`);
    next *= 2;
    if (next > MAX_LENGTH) break;
  }
  return names.length > 0 ? names : [`${text.length} ${low} ${high}`];
}

const MAX_LOAD_FACTOR = 1.25;
/** With few calls in flight, shares say little. */
const MIN_LIMIT = 4;
const COUNTED_PER_WORKER = 200;
const FIRST_LENGTH = 64;
const MAX_LENGTH = 32_768;
const MAX_BEGINNINGS = 50_000;
