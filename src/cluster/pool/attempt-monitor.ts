import type { RpcError } from '../../base/errors/rpc-error.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import { type DeadlineEntry, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import { hashText } from '../../base/util/hash-text.ts';
import { askedPauseMs } from '../../base/util/wait.ts';
import type { CallHandle, CallOptions } from '../../rpc/channel.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import type { RetryBudget } from '../../rpc/retry/retry-budget.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import type { Route } from './route.ts';
import type { CallTimes } from './routing/call-times.ts';
import type { Worker } from './routing/worker.ts';

/** What the monitor sees of an attempt. */
interface MonitoredAttempt extends Pick<CallHandle, 'call' | 'cancelled'> {
  readonly owner: {
    readonly route: Route;
    readonly options: CallOptions;
    readonly policy: RetryPolicy;
    readonly deadlineAt: number;
  };
  readonly worker: Worker;
  readonly startedAt: number;
  readonly window: { readonly inUse: number };
  /** Begins a second attempt at another worker, and charges it to `budget`. */
  hedge(budget: RetryBudget): void;
  /** Queues a second attempt, because the worker of this one is gone. */
  replace(): void;
}

/**
 * Outlier detection for one attempt: records its latency and outcome for the worker, and asks for a
 * hedge when it is overdue.
 *
 * A quiet stream may be healthy. So silence alone sends no stream to a second worker, unless the
 * caller has chosen `hedging` or `itemTimeoutMs`, and the time to the first item of a resumed
 * stream says nothing about its worker.
 *
 * A relayed request takes as long as its prompt and its answer need. So its delay counts against a
 * server only until the answer is complete.
 */
export class AttemptMonitor implements DeadlineEntry {
  /** When to check the attempt next. */
  deadlineAt = 0;
  heapIndex: number = NOT_IN_HEAP;
  readonly #attempt: MonitoredAttempt;
  readonly #route: Route;
  readonly #nodeId: string;
  readonly #times: CallTimes;
  readonly #isResumed: boolean;
  /** Since when the reader of a stream has waited for an item after the first. */
  #waitingSince: number | undefined;
  /**
   * How long the reader had waited before. The time that the reader takes itself says nothing about
   * the worker.
   */
  #waitedMs = 0;
  /** How many requests had been sent when the last item came. */
  #answeredCount = 0;
  /**
   * The age of the attempt when its delay last counted as a failure of the worker; 0 if it never
   * has.
   */
  #overdueAtMs = 0;
  /**
   * Whether the attempt is overdue, but has used up one of its worker's excuses: see
   * {@link CallTimes.tryExcuse}.
   */
  #isExcused = false;
  /** Another worker began later and responded first. */
  #isOvertaken = false;

  constructor(attempt: MonitoredAttempt) {
    this.#attempt = attempt;
    this.#route = attempt.owner.route;
    this.#nodeId = attempt.worker.nodeId;
    this.#times = this.#route.times;
    this.#isResumed = attempt.owner.policy.isResumed && this.#route.method.kind !== 'unary';
    this.#route.stats.begin(this.#nodeId, attempt.startedAt);
    this.#schedule(attempt.startedAt);
  }

  /** The response or the first item of a stream has come. */
  responded(now: number): void {
    const { worker, window, startedAt } = this.#attempt;
    const { context, stats, method } = this.#route;
    context.connections.noteContact(worker, now);
    context.runtime.deadlines.remove(this);
    const ms = this.#workerMs(now);
    const isCurrent = context.registry.isCurrent(worker);
    if (isCurrent) stats.noteTaken(this.#nodeId);
    if (method.kind !== 'unary') stats.streamed(this.#nodeId, startedAt, now);
    if (this.#isResumed) return;
    this.#times.noteAnswer(ms);
    if (!isCurrent) return;
    this.#times.noteWorkerAnswer(this.#nodeId, ms, window.inUse);
    stats.noteSlow(this.#nodeId, this.#overdueAtMs > 0 || this.#isExcused);
  }

  /** The reader of a stream asks for a further item. */
  itemRequested(): void {
    if (!this.#attempt.call?.inbound?.queue.length) this.#waitingSince = this.#route.context.runtime.clock.now();
  }

  /** An item of the stream has come. */
  itemReceived(): void {
    const { connections, runtime } = this.#route.context;
    this.#answeredCount = this.#attempt.call?.sender?.sentCount ?? 0;
    // An item that has waited for its reader says nothing about the worker now.
    if (this.#waitingSince === undefined) return;
    const now = runtime.clock.now();
    connections.noteContact(this.#attempt.worker, now);
    this.#waitedMs = this.#totalWaitMs(now);
    this.#waitingSince = undefined;
  }

  /**
   * A hedge that began later has won. The time so far counts as a latency, or hedging would hide
   * all slow calls from the estimate.
   */
  overtaken(now: number): void {
    if (this.#isResumed) return;
    this.#isOvertaken = true;
    this.#times.noteAnswer(now - this.#attempt.startedAt);
  }

  /** The worker no longer has the call. */
  released(): void {
    if (this.heapIndex !== NOT_IN_HEAP) this.#route.context.runtime.deadlines.remove(this);
  }

  /**
   * The attempt has ended with a response. An attempt reports one of `succeeded`, `abandoned` and
   * `failed`, and then frees its slot.
   */
  succeeded(now: number): void {
    if (this.#waitingSince !== undefined) this.#times.noteStream(this.#totalWaitMs(now));
    this.#recordRate(false);
    this.#recordHealthy(now);
    if (this.#overdueAtMs > 0 && this.#isRelayed) this.#route.stats.cleared(this.#nodeId, now);
  }

  /** The caller has given the attempt up. */
  abandoned(now: number): void {
    this.#recordRate(false);
    this.#route.stats.dropped(this.#nodeId, now);
  }

  /** The attempt has ended with an error. Records what that shows about the worker, if anything. */
  failed(failure: Failure, now: number): void {
    const { kind, error } = failure;
    const { stats, context } = this.#route;
    if (error.code === 'DEADLINE_EXCEEDED') stats.timedOut(now);
    if (provesMethod(failure)) stats.noteTaken(this.#nodeId);
    if (kind !== 'full' && kind !== 'shutdown') this.#recordRate(true);
    // What a process did before its restart says nothing about the new one.
    const verdict = context.registry.isCurrent(this.#attempt.worker) ? this.#judge(failure, now) : 'none';
    if (verdict === 'none') return stats.dropped(this.#nodeId, now);
    if (verdict === 'healthy') return this.#recordHealthy(now);
    stats.noteSlow(this.#nodeId, false);
    this.#recordUnhealthy(now, error.code === 'DEADLINE_EXCEEDED' || this.#isOvertaken);
  }

  #judge({ kind, error }: Failure, now: number): 'unhealthy' | 'healthy' | 'none' {
    const { stats, context } = this.#route;
    if (this.#attempt.cancelled !== undefined) return this.#isOvertaken ? 'unhealthy' : 'none';
    switch (kind) {
      case 'missing':
        stats.noteMissing(this.#nodeId, now, error.code === 'FAILED_PRECONDITION');
        return 'none';
      case 'paused':
        stats.refused(this.#nodeId, now + (askedPauseMs(error) ?? 0));
        return 'none';
      case 'unreachable':
      case 'lost':
        // Many calls on one connection that breaks are one fault.
        return context.connections.lost(this.#attempt.worker, error) ? 'unhealthy' : 'none';
      case 'unfit':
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

  #recordRate(hasFailed: boolean): void {
    const { cancelled, owner, worker } = this.#attempt;
    // Calls that choose their worker do not count: a request that fails anywhere would always count
    // against the same one.
    if (cancelled !== undefined || owner.options.affinity !== undefined || this.#route.address !== undefined) return;
    if (this.#route.context.registry.isCurrent(worker)) this.#route.stats.errorRates.note(this.#nodeId, hasFailed);
  }

  #recordUnhealthy(now: number, isLate: boolean): void {
    const { startedAt } = this.#attempt;
    const lateAfterMs = isLate ? Math.min(now - startedAt, this.#times.overdueMs) : undefined;
    this.#route.stats.failed(this.#nodeId, { startedAt, lateAfterMs, peers: this.#route.peers }, now);
  }

  /**
   * Counts a success for the worker, unless the attempt was so late that it has already counted as
   * a failure.
   */
  #recordHealthy(now: number): void {
    const { stats } = this.#route;
    if (stats.hasFailingKeys) stats.noteWorking(this.#nodeId, this.#affinityKey, now);
    if (this.#overdueAtMs > 0) stats.dropped(this.#nodeId, now);
    else stats.succeeded(this.#nodeId, this.#attempt.startedAt, now);
  }

  /**
   * Checks an attempt that takes long. Asks for a second one if the worker is gone or in trouble,
   * or with hedging if the call is late.
   */
  onDeadline(now: number): void {
    const attempt = this.#attempt;
    const { stats, context } = this.#route;
    const { registry } = context;
    const { retries, hedges } = this.#route.budgets;
    // A worker that has left finishes its calls. If it dies first, their connection breaks.
    if (registry.hasDeparted(attempt.worker)) return this.#schedule(now);
    const isGone = !registry.isCurrent(attempt.worker);
    const ageMs = now - attempt.startedAt;
    // A worker that lacks the method would have refused the call by now.
    if (!isGone && attempt.call !== undefined && ageMs >= CHECK_MS) stats.noteTaken(this.#nodeId);
    if (!isGone && !this.#isResumed && this.#isTroubling(now)) this.#recordUnhealthy(now, true);
    // A short ejection can begin and end between two checks.
    const isStuck = this.#overdueAtMs > 0 && stats.isDistrusted(this.#nodeId, now);
    if (isGone) attempt.replace();
    else if (!this.#mayBeQuiet && (isStuck || stats.isAvoided(this.#nodeId, now))) attempt.hedge(retries);
    else if (hedges !== undefined && ageMs >= this.#times.lateMs) attempt.hedge(hedges);
    this.#schedule(now);
  }

  get #isRelayed(): boolean {
    return this.#attempt.owner.policy.rules.isRelayed;
  }

  /** Whether the call is a stream whose caller has not asked to act on silence. */
  get #mayBeQuiet(): boolean {
    const { method, budgets } = this.#route;
    return method.kind !== 'unary' && budgets.hedges === undefined && !hasItemTimeout(this.#attempt.owner.options);
  }

  /**
   * Whether the delay of the attempt counts as a failure of its worker now. Some calls just take
   * long, so an overdue call counts once, and only if the worker has no excuse left. A call that
   * hangs always counts, and again whenever its age has doubled.
   */
  #isTroubling(now: number): boolean {
    const ms = this.#workerMs(now);
    if (ms < this.#times.overdueMs || ms < 2 * this.#overdueAtMs) return false;
    if (ms < this.#times.hangingMs(this.#isRelayed ? undefined : this.#nodeId)) {
      if (this.#overdueAtMs > 0) return false;
      this.#isExcused ||= this.#times.tryExcuse(this.#nodeId);
      if (this.#isExcused) return false;
    }
    this.#overdueAtMs = ms;
    return true;
  }

  /** Checks again when the call is late, then when it is overdue, and then ever more rarely. */
  #schedule(now: number): void {
    const { context, stats } = this.#route;
    const { overdueMs } = this.#times;
    const ms = now - this.#attempt.startedAt;
    let waitMs = ms < overdueMs ? Math.min(overdueMs - ms, CHECK_MS) : Math.min(Math.max(overdueMs, ms / 4), CHECK_MS);
    // Without hedging, a late call is tried elsewhere only if its worker is on trial.
    if (this.#route.budgets.hedges !== undefined || stats.isAvoided(this.#nodeId, now)) {
      const { lateMs } = this.#times;
      if (ms < lateMs) waitMs = Math.min(waitMs, lateMs - ms);
    }
    this.deadlineAt = now + Math.max(waitMs, 1);
    context.runtime.deadlines.add(this);
  }

  /** The age of the call, without the time in which the worker may have waited for requests. */
  #workerMs(now: number): number {
    const sender = this.#attempt.call?.sender;
    if (sender === undefined || (this.#route.method.kind === 'bidirectional' && sender.sentCount > this.#answeredCount))
      return now - this.#attempt.startedAt;
    return Math.max(0, now - sender.waitsForServerSince);
  }

  /**
   * An untrusted client may have chosen the timeout or the affinity key, and must not get healthy
   * workers avoided with them.
   */
  #isCallersFault({ code }: RpcError, now: number): boolean {
    const { lateMs } = this.#times;
    const isEarly = this.#workerMs(now) < (lateMs === Number.POSITIVE_INFINITY ? 1 : lateMs);
    if (code === 'DEADLINE_EXCEEDED' && (isEarly || this.#isCutShort(now))) return true;
    const key = this.#affinityKey;
    return key !== undefined && this.#route.stats.blameKey(this.#nodeId, key, now);
  }

  /**
   * Whether a stream reached its deadline before its worker had the usual time. Earlier workers
   * have used up some of a resumed stream's.
   */
  #isCutShort(now: number): boolean {
    if (now < this.#attempt.owner.deadlineAt - 1) return false;
    return this.#isResumed || (this.#waitingSince !== undefined && this.#totalWaitMs(now) < this.#times.streamMs);
  }

  #totalWaitMs(now: number): number {
    return this.#waitedMs + (this.#waitingSince === undefined ? 0 : now - this.#waitingSince);
  }

  /** The call's affinity as a hash, because the affinity may be a whole prompt. */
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
 * Whether the error shows that the worker has the method. A worker looks the method up before it
 * refuses a call for being full.
 */
function provesMethod({ kind, error: { code, notTaken, retryAfterMs } }: Failure): boolean {
  if (notTaken) return kind === 'callError' || (kind === 'full' && retryAfterMs !== undefined);
  return kind !== 'lost' && kind !== 'shutdown' && code !== 'CANCELLED' && code !== 'DEADLINE_EXCEEDED';
}

/** How often a call is checked whose usual time is long or unknown: its worker may be gone. */
const CHECK_MS = 2_000;
