import type { Reason } from '../../base/errors/reasons.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import { type DeadlineEntry, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import { hashText } from '../../base/util/hash-text.ts';
import { cappedRetryAfterMs } from '../../base/util/wait.ts';
import { type CallOptions, isIdempotentCall } from '../../rpc/calls/channel.ts';
import type { CallHandle } from '../../rpc/calls/internal-options.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import type { RetryBudget } from '../../rpc/retry/retry-budget.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import type { CallTimes } from '../routing/call-times.ts';
import type { Worker } from '../routing/worker.ts';
import type { MethodRoute } from './route.ts';

/** The part of an `Attempt` that {@link AttemptMonitor} uses. */
interface MonitoredAttempt extends Pick<CallHandle, 'call' | 'cancelled'> {
  readonly owner: {
    readonly route: MethodRoute;
    readonly options: CallOptions;
    readonly policy: RetryPolicy;
    readonly deadlineAt: number;
  };
  readonly worker: Worker;
  readonly startedAt: number;
  readonly window: { readonly inUse: number };
  /** Starts a parallel attempt at another worker, and charges it to `budget`. */
  hedge(budget: RetryBudget, reason: Reason): void;
  /** Queues a parallel attempt for another worker, because this attempt's worker is gone. */
  replace(): void;
}

/**
 * Feeds outlier detection from one attempt: records the attempt's latency and outcome for its
 * worker, and requests a hedge (a parallel attempt at another worker) when the attempt is too slow.
 *
 * A stream that sends nothing may still be healthy. So silence alone never sends a stream to a
 * second worker, unless the caller has set `hedging` or `itemTimeoutMs`. For the same reason, the
 * time to the first item of a resumed stream is not held against its worker.
 *
 * If the call's rules have `variesInDuration`, a long wait may be due to the request alone. Such a
 * call counts against its worker only until its response is complete.
 */
export class AttemptMonitor implements DeadlineEntry {
  /** When to check the attempt next. */
  deadlineAt = 0;
  heapIndex: number = NOT_IN_HEAP;
  readonly #attempt: MonitoredAttempt;
  readonly #route: MethodRoute;
  readonly #nodeId: string;
  readonly #callTimes: CallTimes;
  readonly #isResumed: boolean;
  /**
   * When the stream's reader began to wait for the next item. Undefined if the reader is not
   * waiting. The wait for the first item is not tracked here.
   */
  #waitingSince: number | undefined;
  /**
   * The total time that the reader spent waiting for earlier items. Only waiting time is measured,
   * because the time that the reader spends processing items says nothing about the worker.
   */
  #waitedMs = 0;
  /** How many request messages had been sent when the last response item arrived. */
  #sentCountAtLastItem = 0;
  /**
   * The age of the attempt when its slowness was last counted as a failure of the worker, or 0 if
   * that has not happened.
   */
  #overdueAtMs = 0;
  /**
   * Whether the attempt is overdue but was not counted as a failure. Each worker is allowed a few
   * overdue calls, because some calls simply take long. See {@link CallTimes.tryUseAllowance}.
   */
  #isWithinAllowance = false;
  /** Whether a parallel attempt at another worker began later and still responded first. */
  #isOvertaken = false;

  constructor(attempt: MonitoredAttempt) {
    this.#attempt = attempt;
    this.#route = attempt.owner.route;
    this.#nodeId = attempt.worker.nodeId;
    this.#callTimes = this.#route.times;
    this.#isResumed = attempt.owner.policy.isResumed && this.#route.method.kind !== 'unary';
    this.#route.stats.begin(this.#nodeId, attempt.startedAt);
    this.#scheduleNextCheck(attempt.startedAt);
  }

  /** Records that the response, or the first item of a stream, has arrived. */
  responded(now: number): void {
    const { worker, window, startedAt } = this.#attempt;
    const { context, stats, method } = this.#route;
    context.connections.recordContact(worker, now);
    context.runtime.deadlines.remove(this);
    const workerTimeMs = this.#timeAtWorkerMs(now);
    const isCurrentWorker = context.registry.isCurrent(worker);
    if (isCurrentWorker) stats.recordAccepted(this.#nodeId);
    if (method.kind !== 'unary') stats.streamed(this.#nodeId, startedAt, now);
    if (this.#isResumed) return;
    this.#callTimes.recordResponse(workerTimeMs);
    if (!isCurrentWorker) return;
    this.#callTimes.recordWorkerResponse(this.#nodeId, workerTimeMs, window.inUse);
    stats.recordSlow(this.#nodeId, this.#overdueAtMs > 0 || this.#isWithinAllowance);
  }

  /** Records that the stream's reader asks for the next item. */
  itemRequested(): void {
    if (!this.#attempt.call?.inbound?.queue.length) this.#waitingSince = this.#route.context.runtime.clock.now();
  }

  /** Records that the stream's reader has received an item. */
  itemReceived(): void {
    const { connections, runtime } = this.#route.context;
    this.#sentCountAtLastItem = this.#attempt.call?.sender?.sentCount ?? 0;
    // If the item was already buffered, it does not prove that the worker is still alive now.
    if (this.#waitingSince === undefined) return;
    const now = runtime.clock.now();
    connections.recordContact(this.#attempt.worker, now);
    this.#waitedMs = this.#totalWaitMs(now);
    this.#waitingSince = undefined;
  }

  /**
   * Records that a hedged attempt that began later has won. The time so far counts as a latency
   * sample, because hedging would otherwise hide all slow calls from the latency estimate.
   */
  overtaken(now: number): void {
    if (this.#isResumed) return;
    this.#isOvertaken = true;
    this.#callTimes.recordResponse(now - this.#attempt.startedAt);
  }

  /** Stops the periodic checks, because the call is no longer running at the worker. */
  released(): void {
    if (this.heapIndex !== NOT_IN_HEAP) this.#route.context.runtime.deadlines.remove(this);
  }

  /**
   * Records that the attempt has ended successfully. Each attempt calls exactly one of `succeeded`,
   * `abandoned` and `failed`, and then frees its slot.
   */
  succeeded(now: number): void {
    if (this.#waitingSince !== undefined) this.#callTimes.recordStream(this.#totalWaitMs(now));
    this.#recordErrorRate(false);
    this.#recordHealthy(now);
    if (this.#overdueAtMs > 0 && this.#variesInDuration) this.#route.stats.restoreTrust(this.#nodeId, now);
  }

  /**
   * Records that the caller has given up on the attempt, which says nothing about the worker's
   * health.
   */
  abandoned(now: number): void {
    this.#recordErrorRate(false);
    this.#route.stats.endedInconclusively(this.#nodeId, now);
  }

  /**
   * Records that the attempt has ended with an error, and updates the worker's health if the error
   * says anything about it.
   */
  failed(failure: Failure, now: number): void {
    const { kind, error } = failure;
    const { stats, context } = this.#route;
    if (error.code === 'DEADLINE_EXCEEDED') stats.timedOut(now);
    if (provesMethodExists(failure)) stats.recordAccepted(this.#nodeId);
    if (kind !== 'full' && kind !== 'shutdown') this.#recordErrorRate(true);
    // If the worker has left or restarted since the attempt began, the failure must not count
    // against the new process.
    const assessment = context.registry.isCurrent(this.#attempt.worker) ? this.#assessWorker(failure, now) : 'none';
    if (assessment === 'none') return stats.endedInconclusively(this.#nodeId, now);
    if (assessment === 'healthy') return this.#recordHealthy(now);
    stats.recordSlow(this.#nodeId, false);
    if (error.code === 'DEADLINE_EXCEEDED' || this.#isOvertaken)
      this.#recordTooSlow(now, !this.#isOvertaken && !this.#isAddressed);
    else this.#recordFailed(failure, now);
  }

  #assessWorker({ kind, error, reason }: Failure, now: number): 'unhealthy' | 'healthy' | 'none' {
    const { stats, context } = this.#route;
    if (this.#attempt.cancelled !== undefined) return this.#isOvertaken ? 'unhealthy' : 'none';
    switch (kind) {
      case 'missing':
        stats.recordMissing(this.#nodeId, now, error.code === 'FAILED_PRECONDITION');
        return 'none';
      case 'paused': {
        const pauseMs = cappedRetryAfterMs(error) ?? 0;
        stats.pause(this.#nodeId, { method: this.#route.method.name, reason, pauseMs }, now);
        return 'none';
      }
      case 'unreachable':
      case 'lost':
        // When a connection breaks, all calls on it fail. Count only the first of them against the
        // worker.
        return context.connections.markUnreachable(this.#attempt.worker, error) ? 'unhealthy' : 'none';
      case 'incompatible':
      case 'full':
      case 'refused':
      case 'shutdown':
      case 'cancelled':
        return 'none';
      case 'callError':
        return 'healthy';
      case 'workerError':
        return this.#isCallersFault(error, now) ? 'none' : 'unhealthy';
      default:
        return assertNever(kind, 'kind of failure');
    }
  }

  #recordErrorRate(hasFailed: boolean): void {
    const { cancelled, owner, worker } = this.#attempt;
    // Skip calls with an affinity or an address. They always go to the same worker, so a request
    // that would fail at any worker would raise only that worker's error rate.
    if (cancelled !== undefined || owner.options.affinity !== undefined || this.#route.address !== undefined) return;
    if (this.#route.context.registry.isCurrent(worker)) this.#route.stats.errorRates.record(this.#nodeId, hasFailed);
  }

  #recordTooSlow(now: number, isLost = false): void {
    const { startedAt } = this.#attempt;
    const { stats, peers, method } = this.#route;
    const { overdueMs, usualMs } = this.#callTimes;
    const measurements = { callMs: now - startedAt, usualMs, overdueMs };
    const lateAfterMs = Math.min(now - startedAt, overdueMs);
    stats.failed(
      this.#nodeId,
      { startedAt, lateAfterMs, isLost, peers, method: method.name, reason: 'calls_slow', measurements },
      now,
    );
  }

  #recordFailed({ reason: failureReason, error: { code } }: Failure, now: number): void {
    const { startedAt, owner } = this.#attempt;
    const { stats, peers, method } = this.#route;
    const isLost = !this.#isAddressed && (code !== 'UNAVAILABLE' || !isIdempotentCall(method, owner.options));
    // The worker's error need not be retryable to count against the worker.
    const reason = failureReason === 'retryable_error' ? 'calls_fail' : failureReason;
    stats.failed(this.#nodeId, { startedAt, isLost, peers, method: method.name, reason, measurements: { code } }, now);
  }

  /**
   * Counts a success for the worker, unless the attempt was so late that it has already counted as
   * a failure.
   */
  #recordHealthy(now: number): void {
    const { stats } = this.#route;
    if (stats.hasFailingKeys) stats.recordKeySuccess(this.#nodeId, this.#affinityKey, now);
    if (this.#overdueAtMs > 0) stats.endedInconclusively(this.#nodeId, now);
    else stats.succeeded(this.#nodeId, this.#attempt.startedAt, now);
  }

  /**
   * Called periodically while the attempt has no response. Requests a parallel attempt if the
   * worker is gone or ejected, or if hedging is on and the call is late.
   */
  onDeadline(now: number): void {
    const attempt = this.#attempt;
    const { stats, context } = this.#route;
    const { registry } = context;
    const { retries, hedges } = this.#route.budgets;
    // A worker that has left gracefully still finishes its calls, so no second attempt is needed.
    // If the worker dies first, the broken connection fails the attempt.
    if (registry.hasDeparted(attempt.worker)) return this.#scheduleNextCheck(now);
    const isWorkerGone = !registry.isCurrent(attempt.worker);
    const ageMs = now - attempt.startedAt;
    // A worker that lacked the method would have refused the call by now, so this worker has it.
    if (!isWorkerGone && attempt.call !== undefined && ageMs >= MAX_CHECK_INTERVAL_MS)
      stats.recordAccepted(this.#nodeId);
    if (!isWorkerGone && !this.#isResumed && this.#countsAsFailure(now)) this.#recordTooSlow(now);
    // The attempt is stuck if it was counted as too slow and its worker is an outlier. That
    // includes a worker that is being probed after an ejection (half-open), because a short
    // ejection can begin and end between two checks.
    const isStuck = this.#overdueAtMs > 0 && stats.isOutlier(this.#nodeId, now);
    if (isWorkerGone) attempt.replace();
    else if (!this.#mayBeQuiet && (isStuck || (stats.isEjected(this.#nodeId, now) && !this.#canWait(now))))
      attempt.hedge(retries, 'slow_at_ejected_worker');
    else if (hedges !== undefined && ageMs >= this.#callTimes.lateMs) attempt.hedge(hedges, 'hedging');
    this.#scheduleNextCheck(now);
  }

  /**
   * Whether this call may stay alone at its ejected worker. Other calls that the worker has lost do
   * not show that this call hangs, so its second attempt waits until the call is late. That needs a
   * timeout which leaves enough time for the second attempt.
   */
  #canWait(now: number): boolean {
    const { owner, startedAt } = this.#attempt;
    const { lateMs } = this.#callTimes;
    if (now - startedAt >= lateMs || owner.deadlineAt - startedAt < TIMEOUT_TO_WAIT_FACTOR * lateMs) return false;
    return this.#route.stats.hasLostCall(this.#nodeId);
  }

  /**
   * Whether only this worker can take the call, so that an ejection would not have saved the call.
   */
  get #isAddressed(): boolean {
    return this.#route.address !== undefined;
  }

  get #variesInDuration(): boolean {
    return this.#attempt.owner.policy.rules.variesInDuration === true;
  }

  /**
   * Whether the call is a stream whose caller accepts a long wait for items. Such a stream is not
   * hedged when it stays silent. A caller shows that it expects prompt items by setting `hedging`
   * or `itemTimeoutMs`.
   */
  get #mayBeQuiet(): boolean {
    const { method, budgets } = this.#route;
    return method.kind !== 'unary' && budgets.hedges === undefined && !hasItemTimeout(this.#attempt.owner.options);
  }

  /**
   * Decides whether the attempt's slowness should now be counted as a failure of its worker. Some
   * calls simply take long, so an overdue call counts only once, and only if the worker has used up
   * its allowance of overdue calls. A hanging call always counts, and counts again each time its
   * age doubles.
   */
  #countsAsFailure(now: number): boolean {
    const workerTimeMs = this.#timeAtWorkerMs(now);
    if (workerTimeMs < this.#callTimes.overdueMs || workerTimeMs < 2 * this.#overdueAtMs) return false;
    if (workerTimeMs < this.#callTimes.hangingMs(this.#variesInDuration ? undefined : this.#nodeId)) {
      if (this.#overdueAtMs > 0) return false;
      this.#isWithinAllowance ||= this.#callTimes.tryUseAllowance(this.#nodeId);
      if (this.#isWithinAllowance) return false;
    }
    this.#overdueAtMs = workerTimeMs;
    return true;
  }

  /**
   * Schedules the next check: when the call becomes late, then when it becomes overdue, and after
   * that at growing intervals of up to {@link MAX_CHECK_INTERVAL_MS}.
   */
  #scheduleNextCheck(now: number): void {
    const { context, stats } = this.#route;
    const { overdueMs } = this.#callTimes;
    const elapsedMs = now - this.#attempt.startedAt;
    let waitMs =
      elapsedMs < overdueMs
        ? Math.min(overdueMs - elapsedMs, MAX_CHECK_INTERVAL_MS)
        : Math.min(Math.max(overdueMs, elapsedMs / 4), MAX_CHECK_INTERVAL_MS);
    // Also check at `lateMs`, the age at which a slow call may be sent to a second worker. That
    // check is needed only if hedging is on, or if the worker is ejected or being probed.
    if (this.#route.budgets.hedges !== undefined || stats.isEjected(this.#nodeId, now)) {
      const { lateMs } = this.#callTimes;
      if (elapsedMs < lateMs) waitMs = Math.min(waitMs, lateMs - elapsedMs);
    }
    this.deadlineAt = now + Math.max(waitMs, 1);
    context.runtime.deadlines.add(this);
  }

  /**
   * Returns how long the attempt has been waiting for the worker. For a call with a stream of
   * requests, this excludes time in which the worker may have been waiting for the next request.
   */
  #timeAtWorkerMs(now: number): number {
    const sender = this.#attempt.call?.sender;
    if (
      sender === undefined ||
      (this.#route.method.kind === 'bidirectional' && sender.sentCount > this.#sentCountAtLastItem)
    )
      return now - this.#attempt.startedAt;
    return Math.max(0, now - sender.waitsForServerSince);
  }

  /**
   * Whether a failure is due to the call's timeout being too short or to its affinity key, rather
   * than to the worker. An untrusted client may have chosen either value, and must not be able to
   * get healthy workers ejected that way.
   */
  #isCallersFault({ code }: RpcError, now: number): boolean {
    const { lateMs } = this.#callTimes;
    const isEarly = this.#timeAtWorkerMs(now) < (lateMs === Number.POSITIVE_INFINITY ? 1 : lateMs);
    if (code === 'DEADLINE_EXCEEDED' && (isEarly || this.#isCutShort(now))) return true;
    const key = this.#affinityKey;
    return key !== undefined && this.#route.stats.blameKey(this.#nodeId, key, now);
  }

  /**
   * Whether a stream reached its deadline because it had too little time, and not because its
   * worker was slow. That is so if its reader has waited less in total than streams usually take.
   * It is always assumed for a resumed stream, because earlier workers have used up part of its
   * time.
   */
  #isCutShort(now: number): boolean {
    if (now < this.#attempt.owner.deadlineAt - 1) return false;
    return this.#isResumed || (this.#waitingSince !== undefined && this.#totalWaitMs(now) < this.#callTimes.streamMs);
  }

  #totalWaitMs(now: number): number {
    return this.#waitedMs + (this.#waitingSince === undefined ? 0 : now - this.#waitingSince);
  }

  /**
   * A hash of the call's affinity or owner key. It is hashed because an affinity may be a whole
   * prompt.
   */
  get #affinityKey(): string | undefined {
    const { address } = this.#route;
    const affinity = address?.kind === 'owner' ? address.key : this.#attempt.owner.options.affinity;
    if (affinity === undefined) return undefined;
    return String(
      hashText((typeof affinity === 'string' ? affinity : (affinity.prefixOf ?? affinity.ownerOf)).slice(0, 256)),
    );
  }
}

function hasItemTimeout({ itemTimeoutMs = 0 }: CallOptions): boolean {
  return itemTimeoutMs > 0 && itemTimeoutMs < Number.POSITIVE_INFINITY;
}

/**
 * Whether a failure proves that the worker has the method. Even a refusal by a full worker does,
 * because a worker looks up the method before it checks its capacity.
 */
function provesMethodExists({ kind, error: { code, notTaken, retryAfterMs } }: Failure): boolean {
  if (notTaken) return kind === 'callError' || (kind === 'full' && retryAfterMs !== undefined);
  return kind !== 'lost' && kind !== 'shutdown' && code !== 'CANCELLED' && code !== 'DEADLINE_EXCEEDED';
}

/**
 * The longest interval between two checks of an attempt. Even a call whose usual latency is long or
 * unknown has to be checked, because its worker may be gone.
 */
const MAX_CHECK_INTERVAL_MS = 2_000;
/** The timeout must cover two late attempts, and as long a wait for a free slot. */
const TIMEOUT_TO_WAIT_FACTOR = 3;
