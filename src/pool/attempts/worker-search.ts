import type { AnySignal } from '../../base/util/abort.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import type { RetryFacts, RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import type { QueueKey } from '../queue/queue-entry.ts';
import { listSets, NO_NODE_ID_SETS, type NodeIds } from '../routing/node-ids.ts';
import { bestWorkers, freeWorkers, type PickFilters } from '../routing/pick.ts';
import type { Worker } from '../routing/worker.ts';
import { preferenceOf } from './call-options.ts';
import type { ClusterCall } from './client-context.ts';
import type { MethodRoute } from './route.ts';

/** The properties of a call that are needed to find a worker for it. */
export interface SearchingCall {
  readonly route: MethodRoute;
  readonly options: CallOptions;
  readonly signal: AnySignal | undefined;
  readonly policy: RetryPolicy;
  readonly prefer?: ClusterCall['prefer'];
  readonly waitPolicy?: ClusterCall['waitPolicy'];
  readonly meterName?: ClusterCall['meterName'];
  readonly startedAt: number;
  readonly deadlineAt: number;
  readonly maxAttempts: number;
  /** How long the call waits while no worker is ready for it. */
  readonly waitForWorkerMs: number;
}

/**
 * Finds a free worker for one call. The search builds the {@link PickFilters} from what the client
 * knows about the workers, and from how they have treated earlier attempts of this call.
 *
 * | if a worker | it can get the call again |
 * |---|---|
 * | was full | once the call has waited in the queue, or has run at another worker |
 * | lost its connection during the call | if no other worker of its rank is free |
 * | refused the call for another reason, or shut down | after {@link REFUSAL_PAUSE_MS} |
 * | failed the call | if no other worker of its rank is left, or after a long wait for those |
 */
export class WorkerSearch {
  readonly #call: SearchingCall;
  readonly #route: MethodRoute;
  #fullWorkers = NO_WORKERS;
  #disconnectedWorkers = NO_WORKERS;
  #refusingWorkers = NO_WORKERS;
  #refusedUntil = 0;
  /** When a worker last failed the call, or when this call of a resumed stream began. */
  #lastFailureAt: number;
  /**
   * The time of the first search that had to avoid a failed worker. The wait for paused workers is
   * measured from then.
   */
  #retriedAt: number | undefined;

  constructor(call: SearchingCall) {
    this.#call = call;
    this.#route = call.route;
    this.#lastFailureAt = call.startedAt;
  }

  /**
   * Returns a free worker. Returns undefined if there is none, or if other calls are already
   * waiting for the same workers. For a hedge (a parallel second attempt), `runningWorker` is the
   * worker of the first attempt, and is excluded.
   */
  findNow(now: number, runningWorker?: Worker): Worker | undefined {
    // Workers that were full are normally tried again after a wait in the queue, but a hedge never
    // queues. Trying them again right away is safe, because a timer paces the hedges.
    if (runningWorker) this.#fullWorkers = NO_WORKERS;
    if (this.#route.context.waiting.mustQueue(this)) return undefined;
    const worker = this.#chooseWorker(now, runningWorker);
    if (worker !== undefined || runningWorker !== undefined) return worker;
    // A worker that only waits for rare calls to pass may be healthy, so no call queues beside it.
    return this.#route.stats.endProlongedEjections(now) ? this.#chooseWorker(now) : undefined;
  }

  /** Returns a free worker for a call that is first in its queue. */
  findAfterWait(now: number): Worker | undefined {
    this.#fullWorkers = NO_WORKERS;
    return this.#chooseWorker(now);
  }

  #chooseWorker(now: number, running?: Worker): Worker | undefined {
    const { context, pool, workers, address, stats } = this.#route;
    const excludedSets = this.#unavailableSets(now, this.#route.missingForAttempt(now));
    const availableWorkers = freeWorkers(
      workers,
      this.#buildFilters(running ? [...excludedSets, new Set([running.nodeId])] : excludedSets, now),
    );
    if (address !== undefined) return availableWorkers[0];
    return context.registry.choose(pool, availableWorkers, {
      affinity: preferenceOf(this.#call.options),
      errorRates: stats.errorRates,
      method: this.#route.method.name,
    });
  }

  #unavailableSets(now: number, missing: NodeIds = this.#route.stats.missing(now)): readonly NodeIds[] {
    return this.#route.unavailable(missing, this.#call.policy.incompatibleWorkers);
  }

  /**
   * Builds the filters that rank the workers for this call. The workers that have just refused the
   * call are added to `excluded`.
   */
  #buildFilters(excluded: readonly NodeIds[], now: number): PickFilters {
    const route = this.#route;
    const { context, capacity, stats } = route;
    const { policy, startedAt, prefer } = this.#call;
    if (now >= this.#refusedUntil) this.#refusingWorkers = NO_WORKERS;
    const failedWorkers = this.#failedWorkers(now);
    const preferredSets = prefer ? [...prefer(), ...context.registry.preferred] : context.registry.preferred;
    const filters: PickFilters = {
      excluded: this.#refusingWorkers.size > 0 ? [...excluded, this.#refusingWorkers] : excluded,
      // If the request itself may be what makes workers fail, a worker that has already failed the
      // request ranks last, even below an ejected worker.
      ejected: policy.rules.mayBreakWorkers ? [...stats.ejected(now), failedWorkers] : stats.ejected(now),
      failed: listSets(failedWorkers),
      full: listSets(context.registry.full, capacity.full, this.#fullWorkers),
      fallback:
        stats.slow.size > 0 && now - startedAt > FALLBACK_AFTER_FACTOR * route.times.usualMs
          ? [stats.slow]
          : NO_NODE_ID_SETS,
      // A worker that has just offered a slot has reserved it for this client, so all other workers
      // are chosen last.
      deprioritized: capacity.workersWithoutReservation
        ? [capacity.workersWithoutReservation]
        : listSets(this.#disconnectedWorkers, policy.failedWorkers),
      preferred: preferredSets,
      failing:
        preferredSets.length === 0 ? NO_NODE_ID_SETS : stats.failing(now, policy.rules.variesInDuration === true),
    };
    if (failedWorkers.size === 0) return filters;
    // For a retry, treat a worker that has asked for a short pause as full. The call then waits for
    // that worker instead of spending its attempts on a worker that has already failed it.
    const pausedWorkers = new Set(
      stats.paused(now, this.#pauseWaitDeadline(now)).filter((nodeId) => !failedWorkers.has(nodeId)),
    );
    return {
      ...filters,
      excluded: [...excluded, exceptNodeIds(this.#refusingWorkers, pausedWorkers)],
      ejected: filters.ejected.map((nodeIds) => exceptNodeIds(nodeIds, pausedWorkers)),
      full: [...filters.full, pausedWorkers],
    };
  }

  #pauseWaitDeadline(now: number): number {
    const { policy, maxAttempts, deadlineAt } = this.#call;
    this.#retriedAt ??= now;
    const maxWaitMs = policy.hasSpareAttempt(maxAttempts, now) ? SHORT_PAUSED_WAIT_MS : PAUSED_WAIT_MS;
    return this.#retriedAt + Math.min(maxWaitMs, (deadlineAt - this.#retriedAt) / 2);
  }

  /**
   * Records that an attempt has failed or was refused, so that the next search can avoid its
   * worker.
   */
  recordFailure({ kind, error, nodeId }: Failure, now: number): void {
    if (!error.notTaken) {
      this.#lastFailureAt = now;
      this.#fullWorkers = NO_WORKERS;
    }
    const affinity = preferenceOf(this.#call.options);
    if (kind === 'incompatible' && affinity !== undefined) this.#route.context.registry.recordRefusal(nodeId, affinity);
    if (kind === 'refused') this.#route.adoptKeyHash(error);
    if (kind === 'lost') this.#disconnectedWorkers = new Set(this.#disconnectedWorkers).add(nodeId);
    if (kind === 'full') this.#fullWorkers = new Set(this.#fullWorkers).add(nodeId);
    else if (error.notTaken || kind === 'shutdown') {
      this.#refusingWorkers = new Set(this.#refusingWorkers).add(nodeId);
      this.#refusedUntil = now + REFUSAL_PAUSE_MS;
    }
  }

  /**
   * Returns whether the call has other workers to try after this failure, only the same workers, or
   * none.
   */
  alternatives({ kind, error }: Failure, now: number): RetryFacts['alternatives'] {
    const route = this.#route;
    const { incompatibleWorkers: incompatible, isTooNew } = this.#call.policy;
    if (isTooNew && (kind === 'missing' || kind === 'incompatible' || kind === 'unreachable'))
      return route.hasPossibleDecoder(incompatible) ? 'otherWorker' : 'noWorker';
    if (kind === 'full' || (kind === 'missing' && route.stats.mayBecomeAvailable)) return 'otherWorker';
    if (kind === 'incompatible' && this.#call.waitPolicy?.() === 'worker') return 'otherWorker';
    if (kind === 'missing' || kind === 'incompatible')
      return route.hasWorker(this.#unavailableSets(now)) ? 'otherWorker' : 'noWorker';
    return this.#hasBestWorker(error.notTaken ? NO_WORKERS : this.#failedWorkers(now), now)
      ? 'otherWorker'
      : 'sameWorkers';
  }

  /** Whether the best-ranked workers include one that is not in `leftOut`. */
  #hasBestWorker(leftOut: NodeIds, now: number): boolean {
    const filters = this.#buildFilters(this.#unavailableSets(now), now);
    return bestWorkers(this.#route.workers, filters).some(({ nodeId }) => !leftOut.has(nodeId));
  }

  /**
   * Returns the key of the queue in which the call should wait. Calls share a queue only if the
   * same workers can take them, so that the first call cannot block others (head-of-line blocking).
   */
  queueKey(): QueueKey {
    const { capacity, address, context } = this.#route;
    const baseKey = this.baseQueueKey();
    const { failedWorkers: everFailed, incompatibleWorkers: incompatible } = this.#call.policy;
    if (address !== undefined || (everFailed === undefined && incompatible === undefined)) return baseKey;
    const now = context.runtime.clock.now();
    const failedWorkers = this.#failedWorkers(now);
    const leftOutIds = [
      ...(failedWorkers.size > 0 && this.#hasBestWorker(failedWorkers, now) ? failedWorkers.keys() : []),
      ...(incompatible ?? []),
    ];
    return leftOutIds.length > 0 ? capacity.queueKeyFor(baseKey, JSON.stringify(leftOutIds.sort())) : baseKey;
  }

  /** Returns the key of the queue in which the call would wait if no worker had failed it. */
  baseQueueKey(): QueueKey {
    const { stats, capacity, group, method, address, context, target, unresponsiveOwner } = this.#route;
    const defaultKey = capacity.queueKeyFor(
      group,
      stats.hasExcludedWorkers(context.runtime.clock.now()) ? method.name : '',
    );
    // Calls to one particular worker get a queue for that worker. While the worker is suspect, it
    // still gets calls that name its node id, but calls for its keys must wait. So the two kinds of
    // calls then have separate queues.
    return address === undefined
      ? defaultKey
      : capacity.queueKeyFor(
          defaultKey,
          `${unresponsiveOwner ? 'keys of' : 'to'} ${target?.nodeId ?? ''}`,
          target?.nodeId,
        );
  }

  /**
   * Returns the workers that have failed this call and should be avoided. The call waits for
   * another worker only for a limited time. After that, this method returns an empty set, so that
   * the call may go back to them.
   * - If another retry could follow the next attempt, the limit is `waitForWorkerMs`, or half of
   *   the call's remaining time if that is less.
   * - If the next attempt is the last, the limit is nine tenths of the remaining time.
   */
  #failedWorkers(now: number): ReadonlySet<string> | ReadonlyMap<string, true> {
    const { policy, deadlineAt, maxAttempts } = this.#call;
    if (policy.failedWorkers === undefined || policy.rules.mayBreakWorkers) return policy.failedWorkers ?? NO_WORKERS;
    const maxWaitMs = policy.hasSpareAttempt(maxAttempts, now)
      ? Math.min(this.#call.waitForWorkerMs, deadlineAt - now)
      : Math.min(LAST_ATTEMPT_WAIT_MS, 9 * (deadlineAt - now));
    return now - this.#lastFailureAt < maxWaitMs ? policy.failedWorkers : NO_WORKERS;
  }
}

/**
 * Returns a view of `nodeIds` without the ids in `leftOut`. Its `size` is only an upper bound,
 * which is enough because the size is only used to skip empty sets.
 */
function exceptNodeIds(nodeIds: NodeIds, leftOut: NodeIds): NodeIds {
  return { size: nodeIds.size, has: (nodeId) => nodeIds.has(nodeId) && !leftOut.has(nodeId) };
}

/**
 * How long a call avoids a worker that has refused it. A refusal can be instantaneous, so the call
 * would otherwise retry in a tight loop. The pause is shorter than the shortest backoff, so that a
 * call that backs off does not wait a second time.
 */
export const REFUSAL_PAUSE_MS = 50;
/**
 * A call that has waited this many times as long as a usual call takes also accepts a slow worker.
 */
const FALLBACK_AFTER_FACTOR = 2;
/**
 * A worker can ask callers for a pause. Before its last attempt, a call waits for such workers for
 * at most this long in total.
 */
const PAUSED_WAIT_MS = 5_000;
/**
 * A worker can ask callers for a pause. A call with more than one attempt left waits for such
 * workers for at most this long in total. By default, a read-only server asks for a pause of up to
 * 1.5 s.
 */
const SHORT_PAUSED_WAIT_MS = 1_600;
/**
 * The longest time for which a call that has one attempt left avoids the workers that have failed
 * it.
 */
const LAST_ATTEMPT_WAIT_MS = 600_000;
const NO_WORKERS: ReadonlySet<string> = new Set();
