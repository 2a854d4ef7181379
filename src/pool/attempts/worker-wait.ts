import { AsyncResource } from 'node:async_hooks';
import { CALLERS_OWN, withCause } from '../../base/errors/causes.ts';
import { changedError, KEY_HASH_KEY, RpcError } from '../../base/errors/rpc-error.ts';
import { waitFor } from '../../base/util/wait.ts';
import { tenantOf } from '../../rpc/calls/channel.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import { claimFollowUp, recordDequeue } from '../queue/follow-ups.ts';
import type { TenantPermit } from '../queue/tenant-limits.ts';
import type { Wait } from '../routing/learned-limit.ts';
import { INCLUDE_LOCAL_ADVICE } from '../routing/no-worker.ts';
import type { TenantShare } from '../routing/tenant-shares.ts';
import type { Worker } from '../routing/worker.ts';
import { preferenceOf } from './call-options.ts';
import { PastWait } from './past-wait.ts';
import type { MethodRoute } from './route.ts';
import { REFUSAL_PAUSE_MS, type SearchingCall, type WorkerSearch } from './worker-search.ts';

/**
 * Manages one call's wait for a worker. The call waits until its deadline while the workers are
 * busy or the owner of its key is not responding. While no worker is ready for the call at all, it
 * waits only for `waitForWorkerMs`.
 */
export class WorkerWait {
  readonly #call: PermittedCall;
  readonly #route: MethodRoute;
  readonly #workerSearch: WorkerSearch;
  /**
   * The time since which no worker has been ready for the call. `waitForWorkerMs` is measured from
   * then.
   */
  #stuckSince: number | undefined;
  #lastFailure: Failure | undefined;
  /**
   * Set if the handler that makes this call has already had a call in a queue. This is the wait of
   * that handler's first call. If the caller now gives up, the queue learns that this earlier wait
   * was too long.
   */
  #firstWait: Wait | undefined;
  #pastWait: PastWait | undefined;
  /** The share in which the call counts as waiting. */
  #share: TenantShare | undefined;
  /** Set while the call counts as demand for workers. Calling it ends that. */
  #endDemand: (() => void) | undefined;

  constructor(call: PermittedCall, search: WorkerSearch) {
    this.#call = call;
    this.#route = call.route;
    this.#workerSearch = search;
  }

  /**
   * Records the failure of an attempt. If the following wait finds no worker, the call usually
   * fails with this error.
   */
  recordFailure(failure: Failure): void {
    this.#lastFailure = failure;
    if (!failure.error.notTaken || failure.kind === 'full') this.#stuckSince = undefined;
    const { connections, runtime } = this.#route.context;
    const owner = this.#refusingOwner;
    if (owner && this.#stuckSince !== undefined && runtime.clock.now() - this.#stuckSince >= GOSSIP_DELAY_MS)
      connections.refreshView(owner);
  }

  /**
   * Set when a worker has refused the last attempt because it does not own the call's key. The
   * value is the worker that this caller currently believes to be the owner.
   */
  get #refusingOwner(): Worker | undefined {
    return this.#lastFailure?.error.metadata[KEY_HASH_KEY] !== undefined && this.#route.address?.kind === 'owner'
      ? this.#route.target
      : undefined;
  }

  /**
   * Waits until a worker has a free slot, joins, recovers or becomes reachable, and then starts an
   * attempt there with `beginAt`. `wasAccepted` says whether a handler may have received the call.
   * @throws RpcError if no worker became available in time.
   */
  forWorker<T>(beginAt: BeginAtWorker<T>, wasAccepted: boolean): Promise<T> {
    const { registry, runtime } = this.#route.context;
    const { clock } = runtime;
    const pendingListing = registry.source.listing?.pending;
    if (pendingListing === undefined || registry.workerCount() > 0) return this.#waitInQueue(beginAt, wasAccepted);
    // The pool is still fetching its first list of workers. Wait outside the queue, so that the
    // queue's limits cannot fail the call before the workers are known.
    this.#stuckSince ??= clock.now();
    return waitFor(pendingListing, { clock, signal: this.#call.signal, ms: this.#call.deadlineAt - clock.now() }).then(
      (outcome) => {
        if (outcome !== 'done') throw this.#abortOrTimeoutError();
        return this.#beginOrQueue(beginAt, wasAccepted);
      },
    );
  }

  #beginOrQueue<T>(beginAt: BeginAtWorker<T>, wasAccepted: boolean): T | Promise<T> {
    const now = this.#route.context.runtime.clock.now();
    const worker = this.#call.permit?.acquire() === false ? undefined : this.#workerSearch.findNow(now);
    return worker ? beginAt(worker, now) : this.#waitInQueue(beginAt, wasAccepted);
  }

  /** The call's permit, while its tenant's `maxRunningCalls` holds the call back. */
  get #heldBy(): TenantPermit | undefined {
    return this.#call.permit?.isGranted === false ? this.#call.permit : undefined;
  }

  #waitInQueue<T>(beginAt: BeginAtWorker<T>, wasAccepted: boolean): Promise<T> {
    const { context } = this.#route;
    const { clock } = context.runtime;
    const { options, signal, policy, permit, startedAt, deadlineAt } = this.#call;
    const { priority = 0 } = options;
    // A call that comes back from a worker normally skips ahead in the queue, and is never shed.
    // The exception is a call that one of several unequal workers has refused as incompatible
    // before the call ever queued. A worker that refuses calls is always free, so any call could
    // bypass the queue by going there first.
    const isNewCall =
      this.#lastFailure === undefined ||
      (policy.rules.hasUnequalWorkers && this.#lastFailure.kind === 'incompatible' && !this.#pastWait);
    const isRequeued = !isNewCall || policy.wasServed || policy.wasAccepted;
    const refusal = isRequeued ? undefined : permit?.refusal();
    if (refusal) {
      policy.giveUp();
      return Promise.reject(refusal);
    }
    if (isNewCall) this.#firstWait ??= claimFollowUp(this.#call);
    const isFollowUp = this.#firstWait !== undefined;
    // A waiting call is started by whichever call frees a slot. Capture this call's async context,
    // so that strategies do not run in the context of that other call.
    const asyncScope = new AsyncResource('RpcAttempts');
    const heldKey = this.#heldBy?.queueKey();
    const waitingCall = {
      queueKey: () => (this.#heldBy ?? this.#workerSearch).queueKey(),
      priority,
      tenant: tenantOf(options),
      methodName: this.#route.method.name,
      isRequeued,
      wasRefused: !isNewCall && this.#lastFailure?.error.notTaken,
      isFollowUp,
      startedAt,
      begin: (): T | undefined => asyncScope.runInAsyncScope(this.#beginAfterWait<T>, this, beginAt),
      isAffinityTargetFull: this.#affinityTargetCheck(),
      maxOvertakes: OVERTAKES_PER_WORKER * this.#route.pool.healthy.length,
      wait: this,
    };
    const waitLimit = { ms: this.#nextWaitMs(this.hasBusyWorker), extensionMs: () => this.#extensionMs(), signal };
    if (!heldKey) this.#beginDemand(wasAccepted ? undefined : startedAt);
    if (permit) permit.tenant.waitingCount++;
    const finishWaiting = (hasBegun: boolean): void => {
      if (permit) permit.tenant.waitingCount--;
      this.#recordLeftQueue(hasBegun, heldKey);
      this.#endDemand?.();
    };
    // Use `then` rather than `await`, because an async function would increase the memory of each
    // waiting call.
    return context.waiting.wait(waitingCall, waitLimit).then(
      (begun) => {
        finishWaiting(begun !== undefined);
        if (begun !== undefined) return begun;
        // The wait has timed out, but a worker may have appeared just afterwards, for example
        // because a frozen process has resumed. If that worker is busy, the call waits on for a
        // slot.
        if (!signal?.aborted && clock.now() < deadlineAt && this.hasBusyWorker)
          return this.#beginOrQueue(beginAt, wasAccepted);
        throw this.#abortOrTimeoutError();
      },
      (error: unknown) => {
        finishWaiting(false);
        // A call that was shed must fail for good, even if it is a stream with `resume`.
        if (error instanceof RpcError && error.code === 'RESOURCE_EXHAUSTED') policy.giveUp();
        throw error;
      },
    );
  }

  /**
   * Counts the call as waiting for a worker: in the metrics, in reservations and in its tenant's
   * share. A held call does not count, because more workers would not help it.
   */
  #beginDemand(since: number | undefined): void {
    const { context, method } = this.#route;
    const { options, meterName } = this.#call;
    const endWait = context.telemetry.beginWait({ method, options }, since, meterName);
    const leaveQueue = this.#recordWaiting(options.priority ?? 0);
    this.#waitInShare(this.#route.shareOf(tenantOf(options)));
    this.#endDemand = () => {
      this.#endDemand = undefined;
      this.#waitInShare(undefined);
      leaveQueue();
      endWait();
    };
  }

  /**
   * The tenant's use of the call's workers, which can change while it waits, as when a key moves.
   */
  get share(): TenantShare | undefined {
    if (this.#share) this.#waitInShare(this.#route.shareOf(this.#share.tenant));
    return this.#share;
  }

  #waitInShare(share: TenantShare | undefined): void {
    if (share === this.#share) return;
    const now = this.#route.context.runtime.clock.now();
    this.#share?.count(now, -1);
    share?.count(now, 1);
    this.#share = share;
  }

  #beginAfterWait<T>(beginAt: BeginAtWorker<T>): T | undefined {
    const { registry, runtime } = this.#route.context;
    const now = runtime.clock.now();
    // The deadline may have passed although its timer has not fired yet. Fail this call, so that
    // the free slot goes to the next one.
    if (now >= this.#call.deadlineAt || registry.source.listing?.isRefused) throw this.#timeoutError();
    // With its permit, a held call has another queue key, and so moves to the workers' queue.
    if (this.#heldBy) return void (this.#heldBy.tryGrant() && this.#beginDemand(undefined));
    const worker = this.#workerSearch.findAfterWait(now);
    return worker && beginAt(worker, now);
  }

  /**
   * Records that the call has left its queue, so that the queue can later learn whether the wait
   * was too long. A held call reports to its tenant's queue, because a hold is no overload.
   */
  #recordLeftQueue(hasBegun: boolean, queueKey = this.#workerSearch.baseQueueKey()): void {
    const { waiting, runtime } = this.#route.context;
    const { startedAt } = this.#call;
    const firstWait = this.#firstWait ?? { startedAt, waitedMs: runtime.clock.now() - startedAt };
    this.#pastWait = new PastWait(waiting, queueKey, { call: this.#call, firstWait });
    if (!hasBegun || this.#route.method.kind !== 'unary') return;
    recordDequeue(this.#call, firstWait);
    this.#pastWait.watchHandler(runtime.deadlines);
  }

  #extensionMs(): number {
    const isBusy = this.hasBusyWorker;
    if (isBusy) this.#stuckSince = undefined;
    return this.#nextWaitMs(isBusy);
  }

  /** Records that the call has failed or that its caller has abandoned it. Idempotent. */
  recordEnd(): void {
    this.#pastWait?.recordEnd();
  }

  /**
   * Finds a second worker for a call whose first worker is gone. The call queues ahead of calls
   * that have not run yet. Returns undefined if the signal aborts or the first worker comes back.
   */
  async forReplacement<T>(gone: Worker, beginAt: BeginAtWorker<T>, signal: AbortSignal): Promise<T | undefined> {
    const { registry, runtime, waiting } = this.#route.context;
    const { clock } = runtime;
    const { options, startedAt } = this.#call;
    const { priority = 0 } = options;
    const freeWorker = this.#workerSearch.findNow(clock.now());
    if (freeWorker) return beginAt(freeWorker, clock.now());
    const beginAttempt = AsyncResource.bind((): { readonly attempt?: T } | undefined => {
      if (signal.aborted || registry.isCurrent(gone)) return {};
      const worker = this.#workerSearch.findAfterWait(clock.now());
      return worker && { attempt: beginAt(worker, clock.now()) };
    });
    const waitingCall = {
      queueKey: () => this.#workerSearch.queueKey(),
      priority,
      tenant: tenantOf(options),
      isRequeued: true,
      startedAt,
      begin: beginAttempt,
    };
    const leaveQueue = this.#recordWaiting(priority);
    return (
      await waiting.wait(waitingCall, { ms: WAIT_STEP_MS, extensionMs: () => WAIT_STEP_MS, signal }).finally(leaveQueue)
    )?.attempt;
  }

  /**
   * Returns how much of `waitForWorkerMs` is left for a call that no worker accepts. The result
   * stays above 0 while the pool is still fetching its list of workers.
   */
  remainingMs(now: number): number {
    const { registry } = this.#route.context;
    if (this.#route.unresponsiveOwner) {
      this.#stuckSince = undefined;
      return Number.POSITIVE_INFINITY;
    }
    const { isTooNew, incompatibleWorkers: incompatible } = this.#call.policy;
    if (isTooNew && !this.#route.hasPossibleDecoder(incompatible)) return 0;
    this.#stuckSince ??= now;
    // Keep this order of operations. Otherwise floating-point rounding could leave a remainder that
    // is too small to advance the clock, and the wait would never end.
    const waitLeftMs =
      this.#stuckSince + Math.max(this.#call.waitForWorkerMs, this.#refusingOwner ? STALE_VIEW_WAIT_MS : 0) - now;
    return registry.source.listing?.pending === undefined ? waitLeftMs : Math.max(waitLeftMs, REFUSAL_PAUSE_MS);
  }

  /**
   * Whether the call is waiting for a free slot at an existing worker, rather than for a worker to
   * appear.
   */
  get hasBusyWorker(): boolean {
    return this.#heldBy !== undefined || this.#route.hasBusyWorker(this.#call.policy.incompatibleWorkers);
  }

  #recordWaiting(priority: number): () => void {
    const { capacity, address, target } = this.#route;
    return capacity.recordWaiting(priority, address?.kind === 'node' ? address.nodeId : target?.nodeId);
  }

  /**
   * Returns how long to wait before checking again, or 0 or less if the time is up.
   * `waitForWorkerMs` does not apply if a worker is merely busy, because a busy worker will have a
   * free slot eventually, whereas a missing worker may never appear.
   */
  #nextWaitMs(isBusy: boolean): number {
    const now = this.#route.context.runtime.clock.now();
    const stepMs = Math.min(this.#call.deadlineAt - now, WAIT_STEP_MS);
    return isBusy ? stepMs : Math.min(stepMs, this.remainingMs(now));
  }

  /**
   * For a call with an affinity, returns a function that tells whether the worker with its cache is
   * full.
   */
  #affinityTargetCheck(): (() => boolean) | undefined {
    const { context, capacity } = this.#route;
    const affinity = preferenceOf(this.#call.options);
    const affinityTarget =
      affinity === undefined ? undefined : context.registry.affinityTargetOf(this.#route.pool, affinity);
    return (
      affinityTarget &&
      (() =>
        !this.#heldBy && (context.registry.full.has(affinityTarget.nodeId) || capacity.full.has(affinityTarget.nodeId)))
    );
  }

  #abortOrTimeoutError(): RpcError {
    const { signal } = this.#call;
    return signal?.aborted ? abortError(this.#route.method.name, signal) : this.#timeoutError();
  }

  #timeoutError(): RpcError {
    const route = this.#route;
    const { registry, connections, runtime } = route.context;
    const { target } = route;
    const unreachable = connections.findUnreachable(target ? new Set([target.nodeId]) : route.pool.nodeIds);
    const waitsAsNew = this.#lastFailure?.kind === 'incompatible' && this.#call.waitPolicy?.() === 'worker';
    const { kind, error } = (waitsAsNew ? undefined : this.#lastFailure) ?? {};
    this.#call.policy.giveUp();
    if (this.#heldBy) {
      const message = `${route.method.name} timed out while its tenant was at its limit (maxRunningCalls): make fewer calls at once, or raise the limit or the timeout`;
      return withCause(new RpcError('DEADLINE_EXCEEDED', message, { notTaken: true }), CALLERS_OWN);
    }
    route.stats.timedOut(runtime.clock.now());
    const missingMethodError = route.missingMethodError(this.#call.waitForWorkerMs);
    if (missingMethodError) return missingMethodError;
    const { unresponsiveOwner } = route;
    if (unresponsiveOwner) {
      const message = `${route.method.name} timed out while ${unresponsiveOwner.label}, the owner of its key, did not respond. Its keys move once it is declared failed${unreachable ? `. It cannot be reached: ${unreachable.error.message}` : ''}`;
      const options = { notTaken: true, ...(error && { cause: error }) };
      return withCause(new RpcError('DEADLINE_EXCEEDED', message, options), 'the owner of the key did not respond');
    }
    if (!this.hasBusyWorker && error && kind !== 'full' && route.address === undefined && route.pool.excludedLocal)
      return changedError(error, { message: `${error.message}. No other worker is left. ${INCLUDE_LOCAL_ADVICE}` });
    // Do not report an earlier refusal by a full worker. That worker has gone since, so its refusal
    // does not explain the failure.
    if (!this.hasBusyWorker)
      return (
        (kind === 'full' ? undefined : error) ??
        registry.noWorkerError(route.pool, this.#call.options.nodeId, unreachable)
      );
    // Usually, report the last attempt's error. But if that worker was full, lacked the method or
    // could not decode the request, its error is not the real cause. The call then failed because
    // it timed out waiting for a busy worker.
    if (error && kind !== 'missing' && kind !== 'full' && !this.#call.policy.isTooNew) return error;
    const timeoutMs = Math.round(this.#call.deadlineAt - this.#call.startedAt);
    const busySubject = route.target === undefined ? 'all workers were' : `${route.target.label} was`;
    const message = this.#call.policy.isTooNew
      ? `${route.method.name} timed out after ${timeoutMs} ms, while it waited for a busy worker that might accept its request`
      : `${route.method.name} timed out while ${busySubject} busy. Its ${timeoutMs} ms include the wait for a slot: ${QUEUE_ADVICE}`;
    if (error && kind === 'full')
      return changedError(error, { message: `${message}. The last refusal: ${error.message}` });
    return withCause(new RpcError('DEADLINE_EXCEEDED', message, { notTaken: true }), 'full');
  }
}

/**
 * Starts an attempt at a worker. The attempt must take its slot synchronously, before the next
 * waiting call looks for a free one.
 */
type BeginAtWorker<T> = (worker: Worker, now: number) => T;

type PermittedCall = SearchingCall & { readonly permit: TenantPermit | undefined };

const QUEUE_ADVICE = 'make fewer calls at once, raise timeoutMs or defaultTimeoutMs, or add workers';
/**
 * The minimum time for which a call keeps looking for the owner of its key while workers refuse to
 * own it, even if `waitForWorkerMs` is shorter. The caller's membership list may be out of date.
 */
const STALE_VIEW_WAIT_MS = 10_000;
/**
 * If workers have refused to own a key for this long, gossip has most likely failed to update this
 * caller, and the caller fetches a worker's membership list.
 */
const GOSSIP_DELAY_MS = 1_000;
/** How often a waiting call checks whether its workers are still busy or are gone. */
const WAIT_STEP_MS = 1_000;
/**
 * How many calls may overtake a call that is waiting for the worker with its cache, for each
 * healthy worker in the pool. After that many, the awaited worker has almost always become free.
 */
const OVERTAKES_PER_WORKER = 4;
