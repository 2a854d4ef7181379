import { hashText } from '../../base/util/hash-text.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { Candidate } from './candidate.ts';
import { chooseByHash, mix } from './rendezvous.ts';
import { MAX_PROMPT_BYTES, type Prompt, SentPrompts } from './sent-prompts.ts';

/**
 * Says which calls should go to the same worker: calls with the same string key, or calls whose
 * `prefixOf` texts begin alike.
 */
export type Affinity =
  | string
  | {
      readonly prefixOf: string;
      /**
       * A prompt that is already hashed, used instead of `prefixOf`. This is for a caller that
       * knows where each message of the prompt ends. @internal
       */
      readonly prompt?: Prompt;
    };

/**
 * Cache-aware load balancing: sends related calls to the same worker, for example so that they can
 * use that worker's cache.
 *
 * String keys use rendezvous hashing with bounded loads. A key's hash puts the workers in an order
 * that is the same in every process, and the call goes to the first worker that is within its load
 * bound. When a worker goes away, only its own keys move. A busy worker gets up to 1.25 times its
 * share of the calls. Each key also hashes to a rank, and a worker at its bound keeps the keys with
 * the lower ranks. So all callers move the same keys to the next worker, and those keys still get
 * cache hits there.
 *
 * A prompt goes to the worker with the lowest score, which is roughly the number of prompt bytes
 * that the worker has not seen, times the worker's calls in flight. A prompt also has a key, and
 * the worker for that key is the prompt's "affinity target". The target wins when the scores are
 * close. If another caller seems to have sent the previous turn of a conversation, this caller
 * assumes that the target has cached that turn. Callers therefore make the same choices without
 * communicating, even after a restart.
 */
export class AffinityChoice {
  readonly #sentPrompts = new SentPrompts();
  /** Caches the hashes of each call's prompt, because a call may look for a worker many times. */
  readonly #promptCache = new WeakMap<object, Prompt & { readonly text: string }>();
  /**
   * For each call's prompt, the worker that was last chosen, and how many bytes of the prompt that
   * worker had received before. {@link recordRefusal} needs this to undo the choice.
   */
  readonly #previousLengths = new WeakMap<Prompt, { readonly nodeId: string; readonly length: number }>();
  /** The node id of the worker that got the last call with each string key, by the key's hash. */
  readonly #lastWorkerByKey = new Map<string, string>();
  readonly #recentCalls = new Map<string, RecentCalls>();
  #recentCallCount = 0;

  /**
   * Returns the index of the candidate that gets the call. `poolSize` is the number of all matching
   * workers, including full ones that are not among the candidates.
   */
  choose(candidates: readonly Candidate[], affinity: Affinity, poolSize: number): number {
    const keyOrPrompt = typeof affinity === 'string' ? hashText(affinity) : this.#promptOf(affinity);
    const index =
      typeof keyOrPrompt === 'number'
        ? this.#chooseForKey(candidates, keyOrPrompt)
        : this.#chooseForPrompt(candidates, keyOrPrompt);
    const { nodeId } = candidates[index] as Candidate;
    if (typeof keyOrPrompt === 'number')
      keepRecent(this.#lastWorkerByKey, { key: String(keyOrPrompt), value: nodeId, limit: MAX_AFFINITY_KEYS });
    else {
      this.#previousLengths.set(keyOrPrompt, { nodeId, length: this.#sentPrompts.lengthAt(nodeId, keyOrPrompt) });
      this.#sentPrompts.add(nodeId, keyOrPrompt);
    }
    this.#countCall(nodeId, poolSize);
    return index;
  }

  /**
   * Records that the chosen worker refused the call, so that the call's prompt no longer counts as
   * cached at that worker.
   */
  recordRefusal(nodeId: string, affinity: Affinity): void {
    if (typeof affinity === 'string') return;
    const prompt = this.#promptOf(affinity);
    const previousLength = this.#previousLengths.get(prompt);
    if (previousLength?.nodeId === nodeId) this.#sentPrompts.remove(nodeId, prompt, previousLength.length);
  }

  /**
   * Returns the node id of the worker that most likely has the cache for a call. If no worker
   * stands out, for example because the key is new, the key's hash selects one of the `preferred`
   * workers.
   */
  targetOf(all: readonly Candidate[], affinity: Affinity, preferred: readonly Candidate[]): string | undefined {
    if (typeof affinity === 'string') {
      const key = hashText(affinity);
      return this.#lastWorkerByKey.get(String(key)) ?? preferred[chooseByHash(preferred, key)]?.nodeId;
    }
    const prompt = this.#promptOf(affinity);
    const cachedLengths = this.#cachedLengths(all, prompt);
    const longestCached = Math.max(...cachedLengths);
    const index = cachedLengths.indexOf(longestCached);
    return index === cachedLengths.lastIndexOf(longestCached)
      ? all[index]?.nodeId
      : preferred[chooseByHash(preferred, promptKeyHash(prompt, longestCached))]?.nodeId;
  }

  #promptOf(affinity: Exclude<Affinity, string>): Prompt {
    const { prefixOf: text, prompt } = affinity;
    if (prompt === undefined && this.#promptCache.get(affinity)?.text !== text)
      this.#promptCache.set(affinity, { text, ...this.#sentPrompts.read(text) });
    return prompt ?? (this.#promptCache.get(affinity) as Prompt);
  }

  /** Returns, for each candidate, how many leading bytes of the prompt it has probably cached. */
  #cachedLengths(candidates: readonly Candidate[], prompt: Prompt): number[] {
    return candidates.map(({ nodeId }) => {
      const length = this.#sentPrompts.lengthAt(nodeId, prompt);
      return length < (prompt.minCacheLength ?? 0) ? 0 : length;
    });
  }

  #chooseForPrompt(candidates: readonly Candidate[], prompt: Prompt): number {
    const { length } = prompt.whole;
    const cachedLengths = this.#cachedLengths(candidates, prompt);
    const callCounts = callCountsOf(candidates);
    const [longestCached, fewestCalls] = [Math.max(...cachedLengths), Math.min(...callCounts)];
    // Treat a widely shared prefix, such as a system prompt, as cached at every worker. Otherwise
    // the first worker that received it would attract all calls.
    const commonLength = Math.max(Math.min(...cachedLengths), this.#sentPrompts.sharedPrefixLength(prompt));
    const target = this.#chooseForKey(candidates, promptKeyHash(prompt, commonLength));
    const bytesLostAtTarget = longestCached - (cachedLengths[target] as number);
    // Decide whether another caller sent the previous turn of this conversation. A plain text has
    // no message boundaries that would show this, so assume it if the workers' loads show that
    // other callers make many calls.
    const hasMissedTurn =
      prompt.key === undefined
        ? (fewestCalls >= IDLE_CALLS || longestCached > commonLength + CHANCE_MATCH_BYTES) &&
          hasOtherCallers(candidates)
        : hasMissedPreviousTurn(prompt, longestCached, bytesLostAtTarget);
    const isSecondTurn = prompt.earlierLength > 0 && longestCached <= (prompt.keyEnd ?? -1);
    const mayMoveToTarget = isSecondTurn && bytesLostAtTarget < MAX_MOVE_LOSS_SHARE * length;
    if (hasMissedTurn || mayMoveToTarget) cachedLengths[target] = hasMissedTurn ? length : longestCached;
    if (hasMissedTurn || mayMoveToTarget || fewestCalls >= IDLE_CALLS)
      callCounts[target] = Math.max(
        fewestCalls,
        (callCounts[target] as number) - (TARGET_DISCOUNT_CALLS * Math.max(...cachedLengths)) / (length || 1),
      );
    const scores = cachedLengths.map((bytes, at) => {
      const estimatedWork = 1 + length - Math.max(bytes, commonLength) + CACHED_BYTE_COST * (length - commonLength);
      const tieBreak = bytes > CHANCE_MATCH_BYTES ? bytes / (10 * length + 1) : 0;
      return estimatedWork * (2 + (callCounts[at] as number)) - tieBreak;
    });
    const lowestScore = Math.min(...scores);
    return scores[target] === lowestScore ? target : scores.indexOf(lowestScore);
  }

  /**
   * Returns the index of the first worker in the key's hash order that is within its load bound. If
   * the first few workers are all over their bounds, returns the least loaded worker.
   */
  #chooseForKey(candidates: readonly Candidate[], key: number): number {
    const hasWeights = candidates.every(({ capacity }) => Number.isFinite(capacity));
    const weightOf = ({ capacity }: Candidate): number => (hasWeights ? capacity : 1);
    const acceptedBy = ({ nodeId }: Candidate): number => this.#recentCalls.get(nodeId)?.accepted ?? 0;
    let totalWeight = 0;
    let totalInFlight = 0;
    let totalAccepted = 0;
    for (const candidate of candidates) {
      totalWeight += weightOf(candidate);
      totalInFlight += candidate.callsInFlight;
      totalAccepted += acceptedBy(candidate);
    }
    const keyRank = mix(key) % KEY_RANK_COUNT;
    const skippedIndexes = new Set<number>();
    while (skippedIndexes.size < Math.min(candidates.length, MAX_SKIPPED_WORKERS)) {
      const index = chooseByHash(candidates, key, skippedIndexes);
      const candidate = candidates[index] as Candidate;
      const weightShare = weightOf(candidate) / totalWeight;
      const fitsWithinShare = this.#recentCallsAt(candidate.nodeId).offer(
        keyRank,
        Math.max(MAX_LOAD_FACTOR * weightShare * totalAccepted, weightShare * totalAccepted + TOLERANCE_CALLS / 2),
      );
      // Also compare the calls in flight, because a slow worker builds up a backlog even if it gets
      // no more than its share of the calls.
      const isOverloaded = candidate.callsInFlight >= 2 * weightShare * totalInFlight + TOLERANCE_CALLS;
      if (candidate.callsInFlight === 0 || (fitsWithinShare && !isOverloaded)) return index;
      skippedIndexes.add(index);
    }
    const weightedLoads = candidates.map(
      (candidate) => (acceptedBy(candidate) + candidate.callsInFlight) / weightOf(candidate),
    );
    return weightedLoads.indexOf(Math.min(...weightedLoads));
  }

  #recentCallsAt(nodeId: string): RecentCalls {
    const recentCalls = this.#recentCalls.get(nodeId) ?? new RecentCalls();
    this.#recentCalls.set(nodeId, recentCalls);
    return recentCalls;
  }

  #countCall(nodeId: string, workers: number): void {
    this.#recentCallsAt(nodeId).accepted++;
    this.#recentCallCount++;
    if (this.#recentCallCount < HALVING_CALLS_PER_WORKER * workers) return;
    this.#recentCallCount /= 2;
    for (const [workerId, recentCalls] of this.#recentCalls)
      if (recentCalls.halve() < 1) this.#recentCalls.delete(workerId);
  }
}

/**
 * Returns the key that is hashed to choose a prompt's preferred worker (its affinity target). A
 * plain text has no key of its own. It uses the hash of its first prefix that is longer than
 * `commonLength`. That is the number of bytes that all prompts share, such as a system prompt.
 */
function promptKeyHash({ key, prefixes, whole }: Prompt, commonLength: number): number {
  return key ?? (prefixes.find(({ length }) => length > commonLength) ?? whole).hash;
}

/**
 * Whether another caller seems to have sent the previous turn of this conversation. The sign is
 * that no worker has received the whole previous turn from this caller. The conversation then moves
 * to the worker that its key selects.
 *
 * A client that drops its oldest messages shows the same sign. But its key changes with every turn,
 * so it would move every time and lose the cache of its system prompt. So one of two conditions
 * must also hold: this caller has already sent the prompt up to `keyEnd`, or the move loses fewer
 * cached bytes than `ACCEPTABLE_LOSS_BYTES` or than the unsent part of the earlier turns.
 */
function hasMissedPreviousTurn(
  { earlierLength, keyEnd = 0 }: Prompt,
  longestCached: number,
  bytesLostAtTarget: number,
): boolean {
  return (
    longestCached < Math.min(earlierLength, MAX_PROMPT_BYTES) &&
    (longestCached >= keyEnd || bytesLostAtTarget < Math.max(ACCEPTABLE_LOSS_BYTES, earlierLength - longestCached))
  );
}

/**
 * Returns each worker's load as a number of calls, scaled as if every worker had the smallest
 * capacity among the candidates.
 */
function callCountsOf(candidates: readonly Candidate[]): number[] {
  const minCapacity = Math.min(...candidates.map(({ capacity }) => capacity));
  return candidates.map(({ cost, capacity }) => (Number.isFinite(capacity) ? cost * minCapacity : cost));
}

/** Whether other callers make a large share of the calls that these workers are handling. */
function hasOtherCallers(candidates: readonly Candidate[]): boolean {
  const excessCost = ({ cost, capacity, callsInFlight }: Candidate): number =>
    cost * (Number.isFinite(capacity) ? capacity : 1) - MIN_UNSHARED_COST_RATIO * callsInFlight;
  return candidates.reduce((sum, candidate) => sum + excessCost(candidate), 0) < 0;
}

/**
 * Counts the recent calls with an affinity at one worker. The counts are halved regularly, so that
 * older calls weigh less.
 */
class RecentCalls {
  accepted = 0;
  /** The number of calls for which this worker was considered, by the rank of their key. */
  readonly #offeredByRank = new Float32Array(KEY_RANK_COUNT);

  /**
   * Counts a call, and returns whether the worker should accept it. `rank` is a small number
   * derived from the call's key. The worker should get at most `limit` of the recent calls.
   *
   * Each rank is accepted or refused as a whole, starting with the lowest. For example, with a
   * limit of 10 and ranks that have 6, 5 and 3 calls, the first and third rank are accepted. The
   * second does not fit.
   */
  offer(rank: number, limit: number): boolean {
    let callsLeft = limit;
    for (const offeredCalls of this.#offeredByRank.subarray(0, rank))
      if (offeredCalls <= callsLeft) callsLeft -= offeredCalls;
    const offeredCalls = (this.#offeredByRank[rank] as number) + 1;
    this.#offeredByRank[rank] = offeredCalls;
    return offeredCalls <= callsLeft;
  }

  /** Halves all counts, and returns the new count of accepted calls. */
  halve(): number {
    for (const [rank, offeredCalls] of this.#offeredByRank.entries()) this.#offeredByRank[rank] = offeredCalls / 2;
    this.accepted /= 2;
    return this.accepted;
  }
}

/**
 * The load bound of a busy worker, as a multiple of its share of the calls. It is below the
 * documented 1.25, because an idle worker accepts a call regardless of the bound.
 */
const MAX_LOAD_FACTOR = 1.15;
/**
 * Detects that other callers use the same workers. A call of this caller adds 1 to a worker's cost,
 * and a call of another caller adds 0.5. So the total cost falls below this fraction of the calls
 * in flight when other callers make over a quarter of all calls.
 */
const MIN_UNSHARED_COST_RATIO = 7 / 8;
/**
 * The work that a call causes even if its whole prompt is cached, as a fraction of the prompt's
 * length.
 */
const CACHED_BYTE_COST = 0.15;
/**
 * Favors the worker that a prompt's key selects (the affinity target). The target is scored as if
 * it had up to this many fewer calls in flight. The discount is proportional to the cached share of
 * the prompt.
 */
const TARGET_DISCOUNT_CALLS = 5;
/**
 * The second turn of a conversation moves to its affinity target if the move loses less than this
 * fraction of the prompt from the cache.
 */
const MAX_MOVE_LOSS_SHARE = 0.25;
/** A common prefix of up to this many bytes can occur by chance between unrelated texts. */
const CHANCE_MATCH_BYTES = 32;
/**
 * A prompt may move to its affinity target if that loses fewer cached bytes than this, which is
 * about a thousand tokens.
 */
const ACCEPTABLE_LOSS_BYTES = 4_096;
/**
 * A worker with fewer calls than this counts as idle. The threshold is above 0.5, because an
 * outdated report of another caller's finished call still counts as half a call.
 */
const IDLE_CALLS = 0.75;
/**
 * The tolerance, in calls, when a worker's load is compared with its fair share. With fewer calls
 * than this, the differences between workers are mostly random.
 */
const TOLERANCE_CALLS = 6;
const KEY_RANK_COUNT = 64;
const MAX_SKIPPED_WORKERS = 4;
const HALVING_CALLS_PER_WORKER = 200;
const MAX_AFFINITY_KEYS = 50_000;
