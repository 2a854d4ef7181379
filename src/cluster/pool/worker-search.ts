import type { AnySignal } from '../../base/util/abort.ts';
import type { CallOptions } from '../../rpc/channel.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import type { RetryFacts, RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import { preferenceOf } from './call-options.ts';
import type { ClusterCall } from './client-context.ts';
import type { QueueKey } from './queue-entry.ts';
import type { Route } from './route.ts';
import { bestWorkers, freeWorkers, type Marks } from './routing/pick.ts';
import type { Worker } from './routing/worker.ts';
import { listSets, NO_SETS, type NodeIds } from './routing/worker-health.ts';

/** The call that needs a worker. */
export interface SearchingCall {
  readonly route: Route;
  readonly options: CallOptions;
  readonly signal: AnySignal | undefined;
  readonly policy: RetryPolicy;
  readonly prefer?: ClusterCall['prefer'];
  readonly patience?: ClusterCall['patience'];
  readonly startedAt: number;
  readonly deadlineAt: number;
  readonly maxAttempts: number;
  /** How long the call waits while no worker is there for it. */
  readonly waitForWorkerMs: number;
}

/**
 * Finds a free worker for one call. It gathers the {@link Marks} for the pick: what the client
 * knows of the workers, and what they have done to this call.
 *
 * | the worker | gets the call again |
 * |---|---|
 * | was full | once the call has waited in the queue, or has run elsewhere |
 * | lost its connection under it | if no other worker of its rank is free |
 * | refused it for another reason, or shut down | after {@link REFUSAL_PAUSE_MS} |
 * | failed it | if no other worker of its rank is left, or those stay full or paused for long |
 */
export class WorkerSearch {
  readonly #call: SearchingCall;
  readonly #route: Route;
  #wereFull = NO_WORKERS;
  #lost = NO_WORKERS;
  #refusers = NO_WORKERS;
  #refusedUntil = 0;
  /** When a worker last failed the call, or when this call of a resumed stream began. */
  #failedAt: number;
  /** Set at the first retry. */
  #retriedAt: number | undefined;

  constructor(call: SearchingCall) {
    this.#call = call;
    this.#route = call.route;
    this.#failedAt = call.startedAt;
  }

  /**
   * Returns a free worker, unless other calls wait for the same workers. A hedge names the worker
   * that is `running` the call.
   */
  findNow(now: number, running?: Worker): Worker | undefined {
    // A hedge never queues, and its timer keeps it from spinning.
    if (running) this.#wereFull = NO_WORKERS;
    return this.#route.context.waiting.isAheadOf(this) ? undefined : this.#choose(now, running);
  }

  /** Returns a free worker for a call that is first in its queue. */
  findAfterWait(now: number): Worker | undefined {
    this.#wereFull = NO_WORKERS;
    return this.#choose(now);
  }

  #choose(now: number, running?: Worker): Worker | undefined {
    const { context, pool, workers, address, stats } = this.#route;
    const barred = this.#unavailable(now, this.#route.missingForAttempt(now));
    const free = freeWorkers(workers, this.#marks(running ? [...barred, new Set([running.nodeId])] : barred, now));
    if (address !== undefined) return free[0];
    return context.registry.choose(pool, free, {
      affinity: preferenceOf(this.#call.options),
      errorRates: stats.errorRates,
    });
  }

  #unavailable(now: number, missing: NodeIds = this.#route.stats.missing(now)): readonly NodeIds[] {
    return this.#route.unavailable(missing, this.#call.policy.unfit);
  }

  /** Returns all marks of the call. Adds the workers that have just refused it to `barred`. */
  #marks(barred: readonly NodeIds[], now: number): Marks {
    const route = this.#route;
    const { context, capacity, stats } = route;
    const { policy, startedAt, prefer } = this.#call;
    if (now >= this.#refusedUntil) this.#refusers = NO_WORKERS;
    const failed = this.#failed(now);
    const preferred = prefer ? [...prefer(), ...context.registry.preferred] : context.registry.preferred;
    const marks: Marks = {
      barred: this.#refusers.size > 0 ? [...barred, this.#refusers] : barred,
      // A relayed request may be what makes its servers fail, so it prefers even an avoided server
      // to one that has failed it.
      avoided: policy.rules.isRelayed ? [...stats.avoided(now), failed] : stats.avoided(now),
      failed: listSets(failed),
      full: listSets(context.registry.full, capacity.full, this.#wereFull),
      spare: stats.slow.size > 0 && now - startedAt > SPARE_AFTER * route.times.usualMs ? [stats.slow] : NO_SETS,
      // A worker that offers a slot has reserved it, so that worker goes first.
      last: capacity.notOffering ? [capacity.notOffering] : listSets(this.#lost, policy.avoided),
      preferred,
      failing: preferred.length === 0 ? NO_SETS : stats.failing(now, policy.rules.isRelayed),
    };
    if (failed.size === 0 || policy.rules.isRelayed) return marks;
    // For a retry, a worker that has asked for a short pause counts as full, so that the call does
    // not spend its attempts on a sick one.
    const paused = new Set(stats.paused(now, this.#awaitsPausesUntil(now)).filter((nodeId) => !failed.has(nodeId)));
    return {
      ...marks,
      barred: [...barred, except(this.#refusers, paused)],
      avoided: marks.avoided.map((nodeIds) => except(nodeIds, paused)),
      full: [...marks.full, paused],
    };
  }

  #awaitsPausesUntil(now: number): number {
    const { policy, maxAttempts, deadlineAt } = this.#call;
    this.#retriedAt ??= now;
    const ms = policy.hasSpareAttempt(maxAttempts, now) ? ONE_PAUSE_MS : PAUSED_WAIT_MS;
    return this.#retriedAt + Math.min(ms, (deadlineAt - this.#retriedAt) / 2);
  }

  /** An attempt has failed, or its worker has refused it. */
  noteFailure({ kind, error, nodeId }: Failure, now: number): void {
    if (!error.notTaken) {
      this.#failedAt = now;
      this.#wereFull = NO_WORKERS;
    }
    const affinity = preferenceOf(this.#call.options);
    if (kind === 'unfit' && affinity !== undefined) this.#route.context.registry.noteRefusal(nodeId, affinity);
    if (kind === 'refused') this.#route.followRefusal(error);
    if (kind === 'lost') this.#lost = new Set(this.#lost).add(nodeId);
    if (kind === 'full') this.#wereFull = new Set(this.#wereFull).add(nodeId);
    else if (error.notTaken || kind === 'shutdown') {
      this.#refusers = new Set(this.#refusers).add(nodeId);
      this.#refusedUntil = now + REFUSAL_PAUSE_MS;
    }
  }

  /** Returns which workers are left for the call after this failure. */
  outlook({ kind, error }: Failure, now: number): RetryFacts['outlook'] {
    const route = this.#route;
    const { unfit, isTooNew } = this.#call.policy;
    if (isTooNew && (kind === 'missing' || kind === 'unfit' || kind === 'unreachable'))
      return route.hasPossibleReader(unfit) ? 'otherWorker' : 'noWorker';
    if (kind === 'full' || (kind === 'missing' && route.stats.mayCome)) return 'otherWorker';
    if (kind === 'unfit' && this.#call.patience?.() === 'worker') return 'otherWorker';
    if (kind === 'missing' || kind === 'unfit')
      return route.hasWorker(this.#unavailable(now)) ? 'otherWorker' : 'noWorker';
    return this.#hasBestWorker(error.notTaken ? NO_WORKERS : this.#failed(now), now) ? 'otherWorker' : 'sameWorkers';
  }

  /** Whether the best rank has a worker that is not in `leftOut`. */
  #hasBestWorker(leftOut: NodeIds, now: number): boolean {
    const marks = this.#marks(this.#unavailable(now), now);
    return bestWorkers(this.#route.workers, marks).some(({ nodeId }) => !leftOut.has(nodeId));
  }

  /**
   * The queue of the call. Calls share one only if the same workers can take them, so that the
   * first call holds up no other.
   */
  pool(): QueueKey {
    const { capacity, address, context } = this.#route;
    const first = this.firstPool();
    const { avoided, unfit } = this.#call.policy;
    if (address !== undefined || (avoided === undefined && unfit === undefined)) return first;
    const now = context.runtime.clock.now();
    const failed = this.#failed(now);
    const leftOut = [...(failed.size > 0 && this.#hasBestWorker(failed, now) ? failed.keys() : []), ...(unfit ?? [])];
    return leftOut.length > 0 ? capacity.poolIn(first, JSON.stringify(leftOut.sort())) : first;
  }

  /** The queue of the call if no worker had failed it. */
  firstPool(): QueueKey {
    const { stats, capacity, group, method, address, context, target, silentOwner } = this.#route;
    const usual = capacity.poolIn(group, stats.hasOwnTrouble(context.runtime.clock.now()) ? method.name : '');
    // A suspect worker takes the calls that name it, but not those for its keys.
    return address === undefined
      ? usual
      : capacity.poolIn(usual, `${silentOwner ? 'keys of' : 'to'} ${target?.nodeId ?? ''}`, target?.nodeId);
  }

  /**
   * The workers that have failed the call, for as long as it would rather wait than go back to
   * them. A call with an attempt to spare waits for `waitForWorkerMs`, or half of its remaining
   * time. Its last attempt waits for nine tenths of that time.
   */
  #failed(now: number): ReadonlySet<string> | ReadonlyMap<string, true> {
    const { policy, deadlineAt, maxAttempts } = this.#call;
    if (policy.avoided === undefined || policy.rules.isRelayed) return policy.avoided ?? NO_WORKERS;
    const patienceMs = policy.hasSpareAttempt(maxAttempts, now)
      ? Math.min(this.#route.context.waitForWorkerMs, deadlineAt - now)
      : Math.min(LAST_ATTEMPT_WAIT_MS, 9 * (deadlineAt - now));
    return now - this.#failedAt < patienceMs ? policy.avoided : NO_WORKERS;
  }
}

/** The size is an upper bound, which is enough for the pick. */
function except(nodeIds: NodeIds, leftOut: NodeIds): NodeIds {
  return { size: nodeIds.size, has: (nodeId) => nodeIds.has(nodeId) && !leftOut.has(nodeId) };
}

/**
 * A refusal may take no time, and the call would spin. Less than the shortest backoff, so that a
 * call does not wait twice.
 */
export const REFUSAL_PAUSE_MS = 50;
/**
 * A call that has waited this many times as long as a usual call takes also accepts a slow worker.
 */
const SPARE_AFTER = 2;
/** How long the retries of a call wait for paused workers in all. */
const PAUSED_WAIT_MS = 5_000;
/**
 * The same while the call has an attempt to spare. By default, a read-only server asks for up to
 * 1.5 s at a time.
 */
const ONE_PAUSE_MS = 1_600;
/**
 * The longest time for which a last attempt stays away from the workers that have failed its call.
 */
const LAST_ATTEMPT_WAIT_MS = 600_000;
const NO_WORKERS: ReadonlySet<string> = new Set();
