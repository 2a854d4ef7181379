import { hashText } from '../../../base/util/hash-text.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import { chooseByHash, mix } from './rendezvous.ts';
import { MAX_PROMPT_BYTES, type Prompt, SentPrompts } from './sent-prompts.ts';
import type { Candidate } from './strategies.ts';

/**
 * What a call belongs with: other calls with the same key, or calls whose text begins like
 * `prefixOf`.
 */
export type Affinity =
  | string
  | {
      readonly prefixOf: string;
      /** Stands for the text, if the caller knows its messages. @internal */
      readonly prompt?: Prompt;
    };

/**
 * Sends calls that belong together to the same worker, for example because it has a cache that they
 * can use.
 *
 * A string key hashes to an order of the workers, which is the same in every process, and goes to
 * the first worker that takes it. When a worker goes away, only its own keys move. A busy worker
 * takes up to 1.25 times its share of the calls. Each key also hashes to a rank, and a worker takes
 * the lower ranks first. So every caller moves the same keys to the next worker, where they find
 * their cache again.
 *
 * A prompt goes to the worker with the lowest score: roughly, the bytes of the prompt that the
 * worker has not seen, times its calls in flight. A prompt has a key too, and the worker of that
 * key is its home. The home wins when scores are close. If another caller seems to have sent the
 * previous turn of a conversation, this caller assumes that the home has that turn. So callers
 * choose alike without talking to each other, also after a restart.
 */
export class AffinityChoice {
  readonly #sent = new SentPrompts();
  /** Caches the hashes of each call's prompt, because a call may look for a worker many times. */
  readonly #prompts = new WeakMap<object, Prompt & { readonly text: string }>();
  /** How many bytes of each call's prompt its last worker had got before. */
  readonly #lengthsBefore = new WeakMap<Prompt, { readonly nodeId: string; readonly length: number }>();
  /** Where the last call with a key went. */
  readonly #lastWorkers = new Map<string, string>();
  /** By node id. */
  readonly #recent = new Map<string, RecentCalls>();
  #counted = 0;

  /** Returns the index of the worker for a call. `poolSize` includes the workers that are full. */
  choose(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): number {
    const subject = typeof affinity === 'string' ? hashText(affinity) : this.#promptOf(affinity);
    const index =
      typeof subject === 'number' ? this.#place(candidates, subject) : this.#chooseForPrompt(candidates, subject);
    const { nodeId } = candidates[index] as Candidate;
    if (typeof subject === 'number')
      keepRecent(this.#lastWorkers, { key: String(subject), value: nodeId, limit: MAX_KEYS });
    else {
      this.#lengthsBefore.set(subject, { nodeId, length: this.#sent.lengthAt(nodeId, subject) });
      this.#sent.add(nodeId, subject);
    }
    this.#count(nodeId, poolSize);
    return index;
  }

  /** The chosen worker has refused the call, so its prompt is not in that worker's cache. */
  noteRefusal(nodeId: string, affinity: Affinity): void {
    if (typeof affinity === 'string') return;
    const prompt = this.#promptOf(affinity);
    const before = this.#lengthsBefore.get(prompt);
    if (before?.nodeId === nodeId) this.#sent.remove(nodeId, prompt, before.length);
  }

  /**
   * The worker that is most likely to have the cache for a call, if any. A new key goes to the
   * first of `preferred` in its order.
   */
  homeOf(all: readonly Candidate[], affinity: Affinity, preferred: readonly Candidate[]): string | undefined {
    if (typeof affinity === 'string') {
      const key = hashText(affinity);
      return this.#lastWorkers.get(String(key)) ?? preferred[chooseByHash(preferred, key)]?.nodeId;
    }
    const prompt = this.#promptOf(affinity);
    const lengths = this.#cachedLengths(all, prompt);
    const longest = Math.max(...lengths);
    const index = lengths.indexOf(longest);
    return index === lengths.lastIndexOf(longest)
      ? all[index]?.nodeId
      : preferred[chooseByHash(preferred, keyOf(prompt, longest))]?.nodeId;
  }

  #promptOf(affinity: Exclude<Affinity, string>): Prompt {
    const { prefixOf: text, prompt } = affinity;
    if (prompt === undefined && this.#prompts.get(affinity)?.text !== text)
      this.#prompts.set(affinity, { text, ...this.#sent.read(text) });
    return prompt ?? (this.#prompts.get(affinity) as Prompt);
  }

  /** How many bytes of the prompt each worker has in its cache. */
  #cachedLengths(candidates: readonly Candidate[], prompt: Prompt): number[] {
    return candidates.map(({ nodeId }) => {
      const length = this.#sent.lengthAt(nodeId, prompt);
      return length < (prompt.minCacheLength ?? 0) ? 0 : length;
    });
  }

  #chooseForPrompt(candidates: readonly Candidate[], prompt: Prompt): number {
    const { length } = prompt.whole;
    const cached = this.#cachedLengths(candidates, prompt);
    const calls = callsOf(candidates);
    const [longest, fewest] = [Math.max(...cached), Math.min(...calls)];
    // A system prompt counts as cached at every worker, so that it does not draw all calls to one.
    const common = Math.max(Math.min(...cached), this.#sent.popularLength(prompt));
    const home = this.#place(candidates, keyOf(prompt, common));
    const lostAtHome = longest - (cached[home] as number);
    // A plain text has no turns to count. So assume a missed turn if the workers' loads show that
    // other callers make many calls.
    const hasMissedTurn =
      prompt.key === undefined
        ? (fewest >= IDLE_CALLS || longest > common + CHANCE_BYTES) && isShared(candidates)
        : lacksTurn(prompt, longest, lostAtHome);
    const isSecondTurn = prompt.earlierLength > 0 && longest <= (prompt.keyEnd ?? -1);
    const mayMoveHome = isSecondTurn && lostAtHome < MOVED_SHARE * length;
    if (hasMissedTurn || mayMoveHome) cached[home] = hasMissedTurn ? length : longest;
    if (hasMissedTurn || mayMoveHome || fewest >= IDLE_CALLS)
      calls[home] = Math.max(fewest, (calls[home] as number) - (HOME_SLACK * Math.max(...cached)) / (length || 1));
    const scores = cached.map((bytes, at) => {
      const work = 1 + length - Math.max(bytes, common) + CACHED_COST * (length - common);
      const tieBreak = bytes > CHANCE_BYTES ? bytes / (10 * length + 1) : 0;
      return work * (2 + (calls[at] as number)) - tieBreak;
    });
    const best = Math.min(...scores);
    return scores[home] === best ? home : scores.indexOf(best);
  }

  /**
   * The first worker in the key's order that takes it. A key that is too popular for all of them
   * goes to the one with the fewest calls.
   */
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
      const fits = this.#recentAt(candidate.nodeId).offer(
        rank,
        Math.max(MAX_LOAD_FACTOR * share * taken, share * taken + FEW_CALLS / 2),
      );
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

/**
 * The key of a plain text is its first prefix beyond the `common` bytes, such as a system prompt.
 */
function keyOf({ key, prefixes, whole }: Prompt, common: number): number {
  return key ?? (prefixes.find(({ length }) => length > common) ?? whole).hash;
}

/**
 * Whether another caller sent the previous turn of this conversation. A client that drops its
 * oldest messages looks the same, but its key changes each time. Moving it to each new home would
 * lose the cache of its system prompt.
 */
function lacksTurn({ earlierLength, keyEnd = 0 }: Prompt, longest: number, lostAtHome: number): boolean {
  return (
    longest < Math.min(earlierLength, MAX_PROMPT_BYTES) &&
    (longest >= keyEnd || lostAtHome < Math.max(FEW_BYTES, earlierLength - longest))
  );
}

/** The load of each worker in calls, as if none had more capacity than the smallest. */
function callsOf(candidates: readonly Candidate[]): number[] {
  const slots = Math.min(...candidates.map(({ capacity }) => capacity));
  return candidates.map(({ cost, capacity }) => (Number.isFinite(capacity) ? cost * slots : cost));
}

/** Whether other callers make many of the calls. */
function isShared(candidates: readonly Candidate[]): boolean {
  const ownShare = ({ cost, capacity, callsInFlight }: Candidate): number =>
    cost * (Number.isFinite(capacity) ? capacity : 1) - MIN_COST_ALONE * callsInFlight;
  return candidates.reduce((sum, candidate) => sum + ownShare(candidate), 0) < 0;
}

/** The latest calls with an affinity at one worker. Older ones count less and less. */
class RecentCalls {
  taken = 0;
  /** The calls that were offered to the worker, by the rank of their key. */
  readonly #offered = new Float32Array(RANKS);

  /**
   * Counts a call. Returns whether all of its rank fit into `limit` calls, after the lower ranks
   * that do.
   */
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

/**
 * How many times its share of the calls a busy worker takes. Below the documented 1.25, because an
 * idle worker takes any call.
 */
const MAX_LOAD_FACTOR = 1.15;
/**
 * The workers count as shared with other callers when their cost is below this share of their calls
 * in flight. Calls of other callers count half in a cost, so that is when they make over a quarter
 * of all calls.
 */
const MIN_COST_ALONE = 7 / 8;
/** What a call costs although its whole prompt is cached, as a share of that prompt. */
const CACHED_COST = 0.15;
/**
 * How many calls in flight are left out of the score of a prompt's home, if the whole prompt is
 * cached.
 */
const HOME_SLACK = 5;
/** A second turn moves home if that costs less than this share of its prompt. */
const MOVED_SHARE = 0.25;
/** Unrelated texts can begin with this many equal bytes. */
const CHANCE_BYTES = 32;
/**
 * A loss of cache that is small enough to accept for moving a prompt home: about a thousand tokens.
 */
const FEW_BYTES = 4_096;
/**
 * A worker with fewer calls than this counts as idle. Half a call can come from an old report of a
 * call that has ended.
 */
const IDLE_CALLS = 0.75;
/**
 * Slack for comparing a worker's calls with its share: with fewer calls than this, shares say
 * little.
 */
const FEW_CALLS = 6;
const RANKS = 64;
const MAX_PASSED = 4;
const COUNTED_PER_WORKER = 200;
const MAX_KEYS = 50_000;
