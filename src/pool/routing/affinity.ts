import { hashText } from '../../util/hash-text.ts';
import { keepRecent } from '../../util/lists.ts';
import { type EarlierTurn, EarlierTurns } from './earlier-turns.ts';
import { type PrefixKey, PrefixKeys } from './prefix-keys.ts';
import type { Candidate } from './strategies.ts';

/** What a call belongs with: other calls with the same key, or calls whose text begins like `prefixOf`. */
export type Affinity = string | { readonly prefixOf: string };

/**
 * Sends calls that belong together to the same worker, for example because it has a cache that they can use.
 *
 * Each key has an order of the workers, which is the same in every process; when a worker goes away, only its own keys move. A worker that
 * is not idle takes keys up to 1.25 times its share of the calls, and passes the others on. Keys have ranks for that, so that it is always
 * the same ones that move, at every caller, and they find their cache at the next worker.
 *
 * With `prefixOf`, a later turn goes where the turn before went, unless that worker is overloaded. A new conversation goes to the least
 * busy worker; its key's order decides among equals, and lets several callers agree on a conversation that only one of them has seen.
 */
export class AffinityChoice {
  readonly #prefixes = new PrefixKeys();
  #turns: EarlierTurns | undefined;
  /** A call may look for a worker many times. */
  readonly #prompts = new WeakMap<object, Prompt>();
  /** Where the last call with a key went. */
  readonly #lastWorkers = new Map<string, string>();
  /** By node id. */
  readonly #recent = new Map<string, RecentCalls>();
  #counted = 0;

  /** Returns the index of the worker for a call. `poolSize` includes the workers that are full. */
  choose(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): number {
    if (typeof affinity === 'string') return this.#chooseForKey(candidates, { key: hashText(affinity), poolSize, skipped: NONE });
    const prompt = this.#promptOf(affinity);
    const index = this.#chooseForPrompt(candidates, prompt, poolSize);
    prompt.remember((candidates[index] as Candidate).nodeId);
    return index;
  }

  /** The worker that is most likely to have the cache for a call: the one that had its text or key last, else the first in the key's order. */
  homeOf(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): string | undefined {
    const homeOfKey = (key: number): string | undefined =>
      this.#lastWorkers.get(String(key)) ?? candidates[chooseByHash(candidates, key, NONE)]?.nodeId;
    if (typeof affinity === 'string') return homeOfKey(hashText(affinity));
    const prompt = this.#promptOf(affinity);
    return prompt.earlier?.nodeId ?? homeOfKey(this.#prefixOf(prompt, poolSize).key);
  }

  #promptOf(affinity: Exclude<Affinity, string>): Prompt {
    const text = affinity.prefixOf;
    const known = this.#prompts.get(affinity);
    if (known?.text === text) return known;
    this.#turns ??= new EarlierTurns();
    const prompt = { text, ...this.#turns.find(text) };
    this.#prompts.set(affinity, prompt);
    return prompt;
  }

  #prefixOf(prompt: Prompt, poolSize: number): PrefixKey {
    prompt.prefix ??= this.#prefixes.keyOf(prompt.text, poolSize);
    return prompt.prefix;
  }

  #chooseForPrompt(candidates: readonly Candidate[], prompt: Prompt, poolSize: number): number {
    const { earlier } = prompt;
    const home = candidates.findIndex(({ nodeId }) => nodeId === earlier?.nodeId);
    if (home >= 0 && !earlier?.isRepeated && !overloaded(candidates).has(home)) return home;
    const tooBusy = tooBusyForNew(candidates);
    if (home >= 0 && !tooBusy.has(home)) return home;
    const { key, hasRarePrefix } = this.#prefixOf(prompt, poolSize);
    return this.#chooseForKey(candidates, { key, poolSize, skipped: hasRarePrefix && earlier === undefined ? NONE : tooBusy });
  }

  #chooseForKey(candidates: readonly Candidate[], { key, poolSize, skipped }: KeyedCall): number {
    const index = this.#place(candidates, key, skipped);
    const { nodeId } = candidates[index] as Candidate;
    keepRecent(this.#lastWorkers, { key: String(key), value: nodeId, limit: MAX_KEYS });
    this.#count(nodeId, poolSize);
    return index;
  }

  /** The first worker in the key's order that takes it. A key that is too popular for all of them goes to the one with the fewest calls. */
  #place(candidates: readonly Candidate[], key: number, skipped: ReadonlySet<number>): number {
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
      if (!skipped.has(index) && (candidate.callsInFlight === 0 || (fits && !isBehind))) return index;
      passed.add(index);
    }
    const loads = candidates.map((candidate, index) =>
      skipped.has(index) ? Number.POSITIVE_INFINITY : (takenBy(candidate) + candidate.callsInFlight) / weightOf(candidate),
    );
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

interface KeyedCall {
  readonly key: number;
  readonly poolSize: number;
  /** The indexes of candidates that must not get it. Never all of them. */
  readonly skipped: ReadonlySet<number>;
}

/** The text of a call with `prefixOf`, and what is known about it. */
interface Prompt {
  readonly text: string;
  readonly earlier: EarlierTurn | undefined;
  readonly remember: (nodeId: string) => void;
  /** Costly, so only found when needed: a later turn seldom needs it. */
  prefix?: PrefixKey;
}

/**
 * The indexes of the workers that a new conversation skips: all but the least busy. While other callers make many of the calls, they can
 * find the conversation only by its key's order, and each has other reports of the load. So then it skips only what this caller knows for
 * sure: workers with its own calls while one is idle, and otherwise the overloaded ones.
 */
function tooBusyForNew(candidates: readonly Candidate[]): ReadonlySet<number> {
  const callsOf = ({ cost, capacity }: Candidate): number => (Number.isFinite(capacity) ? cost * capacity : cost);
  const least = candidates.reduce((best, candidate) => (candidate.cost < best.cost ? candidate : best));
  const isAlone = sum(candidates, callsOf) >= MIN_COST_ALONE * sum(candidates, ({ callsInFlight }) => callsInFlight);
  if (isAlone) return indexesOf(candidates, ({ cost }) => cost > least.cost);
  // Half a call can be an old report of a call that has ended.
  if (callsOf(least) >= 0.75) return overloaded(candidates);
  // Own calls count in full, and those of others half.
  return indexesOf(candidates, (candidate) => candidate !== least && 2 * callsOf(candidate) - candidate.callsInFlight >= 0.5);
}

/** The indexes of the workers that have too many calls for a cache to be worth it. Where there are capacities, those are the limit. */
function overloaded(candidates: readonly Candidate[]): ReadonlySet<number> {
  const average = sum(candidates, ({ callsInFlight }) => callsInFlight) / candidates.length;
  const limit = OVERLOAD_FACTOR * average + OVERLOAD_SLACK;
  return indexesOf(candidates, ({ capacity, callsInFlight }) => !Number.isFinite(capacity) && callsInFlight >= limit);
}

function indexesOf(candidates: readonly Candidate[], matches: (candidate: Candidate) => boolean): ReadonlySet<number> {
  const indexes = new Set<number>();
  for (const [index, candidate] of candidates.entries()) if (matches(candidate)) indexes.add(index);
  return indexes;
}

function sum(candidates: readonly Candidate[], numberOf: (candidate: Candidate) => number): number {
  return candidates.reduce((total, candidate) => total + numberOf(candidate), 0);
}

/** The latest calls with an affinity at one worker. Older ones count less and less. */
class RecentCalls {
  taken = 0;
  /** The calls that were offered to the worker, by the rank of their key. */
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
/** The calls of other callers count half in a cost, so this is reached while they make at most a quarter of all calls. */
const MIN_COST_ALONE = 7 / 8;
/** An overloaded worker has this many times the average of the calls in flight, and `OVERLOAD_SLACK` calls more. */
const OVERLOAD_FACTOR = 1.1;
const OVERLOAD_SLACK = 3;
/** Slack for comparing a worker's calls with its share: with fewer calls than this, shares say little. */
const FEW_CALLS = 6;
const RANKS = 64;
const MAX_PASSED = 4;
const NONE: ReadonlySet<number> = new Set();
const COUNTED_PER_WORKER = 200;
const MAX_KEYS = 50_000;
