import type { Reason } from '../../base/errors/reasons.ts';
import { isFromShutdown, RpcError } from '../../base/errors/rpc-error.ts';
import type { AnySignal } from '../../base/util/abort.ts';
import { StableShape } from '../../base/util/stable-shape.ts';
import { cappedRetryAfterMs } from '../../base/util/wait.ts';
import { withSignal } from '../../rpc/calls/call-signal.ts';
import { type CallOptions, tenantOf } from '../../rpc/calls/channel.ts';
import { reasonOfError } from '../../rpc/calls/further-attempts.ts';
import type { Alternative, CallHandle } from '../../rpc/calls/internal-options.ts';
import { countedError, type MethodMeter } from '../../rpc/meters/call-meter.ts';
import { CONNECTION_ERRORS, classifyFailure, type Failure, type FailureKind } from '../../rpc/retry/failure.ts';
import type { RetryBudget } from '../../rpc/retry/retry-budget.ts';
import { type RetryPolicy, SINGLE_CALL } from '../../rpc/retry/retry-policy.ts';
import { streamsResponses } from '../../rpc/streams/iteration.ts';
import type { Metadata } from '../../rpc/wire/metadata.ts';
import { CRASHED_KEY } from '../../rpc/wire/payloads.ts';
import type { WorkerWindow } from '../queue/service-capacity.ts';
import type { TenantPermit } from '../queue/tenant-limits.ts';
import type { TenantShare } from '../routing/tenant-shares.ts';
import type { Worker } from '../routing/worker.ts';
import type { CallToken } from '../routing/worker-loads.ts';
import { AttemptMonitor } from './attempt-monitor.ts';
import type { MethodRoute } from './route.ts';

/** The state that all attempts of one call share. */
export interface AttemptedCall {
  readonly route: MethodRoute;
  readonly options: CallOptions;
  /** Aborts when the caller gives up. Use this signal instead of `options.signal`. */
  readonly signal: AnySignal | undefined;
  readonly policy: RetryPolicy;
  readonly permit: TenantPermit | undefined;
  /** The deadline of the whole call, including all attempts, on the monotonic clock. */
  readonly deadlineAt: number;
  /** How many attempts the call has made. */
  readonly attemptCount: number;
  /** The node ids of the workers at which an attempt has failed or was refused. */
  readonly triedWorkers: ReadonlySet<string> | undefined;
  /**
   * Coordinates parallel (hedged) attempts. Undefined if the call must not run at two workers at
   * once.
   */
  readonly race:
    | {
        hedge(attempt: Attempt, budget: RetryBudget, reason: Reason): void;
        replace(attempt: Attempt): void;
        commit(attempt: Attempt): void;
        isUndecided(attempt: Attempt): boolean;
      }
    | undefined;
}

/** When an attempt starts, and why. Only the first attempt of a call has no reason. */
interface AttemptStart {
  readonly now: number;
  readonly reason: Reason | undefined;
}

/**
 * One attempt of a call at one worker. The attempt occupies a slot at the worker until it ends. Its
 * {@link AttemptMonitor} uses the outcome to assess the worker's health.
 */
export class Attempt extends StableShape implements CallHandle {
  readonly owner: AttemptedCall;
  readonly worker: Worker;
  readonly number: number;
  readonly reason: Reason | undefined;
  readonly startedAt: number;
  readonly window: WorkerWindow;
  readonly monitor: AttemptMonitor;
  call: CallHandle['call'] = undefined;
  onEnded: CallHandle['onEnded'] = undefined;
  /** The responses of a streaming call, once it has been sent. */
  items: AsyncIterableIterator<unknown> | undefined = undefined;
  /** The cancellation error, which is set when a parallel attempt has won. */
  cancelled: RpcError | undefined = undefined;
  /**
   * Whether the caller has received this attempt's response metadata. After that, no parallel
   * attempt may run, because the response has to come from the same worker.
   */
  isCommitted = false;
  readonly #loadToken: CallToken;
  readonly #share: TenantShare;
  readonly #meter: MethodMeter | undefined;
  /** Whether the call is a stream that has a key or may be resumed. See `StreamFailover`. */
  readonly #canLeaveFailedWorker: boolean;
  #hasLeftFailedWorker = false;
  #isReleased = false;
  #isEnded = false;

  constructor(owner: AttemptedCall, worker: Worker, { now, reason }: AttemptStart) {
    super();
    const { context, capacity, method } = owner.route;
    this.owner = owner;
    this.worker = worker;
    this.number = owner.attemptCount;
    this.reason = reason;
    this.startedAt = now;
    this.monitor = new AttemptMonitor(this);
    this.#loadToken = context.registry.acquireFor(worker.nodeId, owner.route.capacity.serviceHash);
    this.#meter = context.callsMade.begin(worker.nodeId, method.name);
    this.#share = owner.route.shareOf(tenantOf(owner.options));
    this.#share.begin(now);
    if (streamsResponses(method)) this.#share.openStreams.add(method.name, 1);
    if (owner.permit) owner.permit.holderCount++;
    this.window = capacity.begin(worker, owner.options.priority);
    this.#canLeaveFailedWorker = method.kind !== 'unary' && (this.followsKey || owner.policy.rules !== SINGLE_CALL);
    if (this.#canLeaveFailedWorker) context.streamFailover.add(this);
  }

  /** Whether the method has `@ownerOf`. */
  get followsKey(): boolean {
    return this.owner.route.method.ownerOf !== undefined;
  }

  /**
   * The options with which the call is sent to the worker. Their timeout is the time that remains
   * until the call's deadline.
   */
  get callOptions(): CallOptions {
    const { options: callerOptions, signal } = this.owner;
    const options = withSignal(callerOptions, signal);
    options.handle = this;
    options.timeoutMs = this.#timeoutMs();
    if (options.onResponseMetadata !== undefined) options.onResponseMetadata = (metadata) => this.#onMetadata(metadata);
    return options;
  }

  #timeoutMs(): number {
    const { route, deadlineAt } = this.owner;
    if (deadlineAt === Number.POSITIVE_INFINITY) return 0;
    // A call with a stream of requests may have waited for its connection since the attempt began,
    // so only a unary call can reuse `startedAt` as the current time.
    const sentAt = route.method.kind === 'unary' ? this.startedAt : this.#now();
    // The deadline may have passed while the worker was chosen, and 0 would mean no timeout.
    return Math.max(deadlineAt - sentAt, 1);
  }

  get hasOtherWorkers(): boolean {
    return this.owner.route.pool.healthy.length > 1;
  }

  get alternative(): Alternative | undefined {
    const { route, policy, triedWorkers } = this.owner;
    const unavailable = route.unavailable(route.stats.lacking, policy.incompatibleWorkers);
    const readyWorkers = route.workers.healthy.filter(
      ({ nodeId }) => nodeId !== this.worker.nodeId && !unavailable.some((nodeIds) => nodeIds.has(nodeId)),
    );
    if (readyWorkers.length === 0) return undefined;
    const candidates = readyWorkers.filter(({ nodeId }) => !policy.failedWorkers?.has(nodeId));
    if (candidates.length === 0) return 'failed';
    const untriedWorkers = candidates.filter(({ nodeId }) => !triedWorkers?.has(nodeId));
    const isFree = ({ nodeId }: Worker): boolean =>
      !route.context.registry.full.has(nodeId) && !route.capacity.full.has(nodeId);
    // A call that has come back to its worker would come back again while the others are full.
    const mayBeFull = !triedWorkers?.has(this.worker.nodeId);
    return untriedWorkers.some((worker) => mayBeFull || isFree(worker)) ? 'untried' : 'tried';
  }

  /** Whether the attempt has ended by {@link leaveFailedWorker}. */
  get hasLeftFailedWorker(): boolean {
    return this.#hasLeftFailedWorker;
  }

  get isRequestChecked(): boolean {
    return this.owner.policy.isTooNew;
  }

  #onMetadata(metadata: Metadata): void {
    if (this.cancelled !== undefined) return;
    this.isCommitted = true;
    this.owner.race?.commit(this);
    this.owner.options.onResponseMetadata?.(metadata);
  }

  /** Ends the attempt with success. */
  succeed(now: number = this.#now()): void {
    this.#isEnded = true;
    this.monitor.succeeded(now);
    this.#releaseSlot(undefined, now);
  }

  /**
   * Ends the attempt with an error, and returns the classified failure. A stream may have delivered
   * items before.
   */
  fail(error: RpcError): Failure {
    const { registry, connections } = this.owner.route.context;
    const { worker, call } = this;
    const now = this.#now();
    // The error code alone does not show that the caller ended the call, because an abort reason or
    // an error thrown by the request stream can have any code.
    const isAborted = error.code !== 'DEADLINE_EXCEEDED' && this.owner.signal?.aborted === true;
    const failureKind = classifyFailure(error, {
      isConnected: connections.isOpen(worker),
      isConnectionLost: call?.isConnectionLost === true,
      isEndedByCaller: isAborted || call?.sender?.hasFailed === true,
      isShuttingDown: isFromShutdown(error) || registry.hasLeft(worker) || this.#hasLeftFailedWorker,
      hasUnequalWorkers: this.owner.policy.rules.hasUnequalWorkers === true,
      isTooNew: call?.isTooNew === true,
    });
    const hasCrashed =
      failureKind === 'lost' ||
      (this.#hasLeftFailedWorker && this.followsKey) ||
      error.metadata[CRASHED_KEY] !== undefined;
    const generalReason = this.#reasonOf(failureKind, error);
    const reason = this.owner.policy.rules.refineReason?.(generalReason, error) ?? generalReason;
    const failure = { kind: failureKind, error, nodeId: worker.nodeId, label: worker.label, reason, hasCrashed };
    this.#isEnded = true;
    // Update the worker's health before freeing the slot. Freeing it may start a waiting call
    // immediately, and that call must see the update.
    this.monitor.failed(failure, now);
    this.#releaseSlot(error, now, failureKind === 'full');
    return failure;
  }

  #reasonOf(kind: FailureKind, error: RpcError): Reason {
    if (this.#hasLeftFailedWorker) return this.followsKey ? 'worker_failed' : 'machine_vanished';
    const errorsReason = reasonOfError(error);
    if (errorsReason === 'key_moved') return errorsReason;
    // An attempt without a call has failed the check that its worker is alive.
    if (kind === 'refused' && error.code === 'UNAVAILABLE' && this.call === undefined) return 'worker_unreachable';
    return REASONS_BY_KIND[kind] ?? errorsReason;
  }

  /**
   * Ends the attempt because the caller gave up. Returns false if the attempt had already ended.
   */
  abandon(): boolean {
    if (this.#isEnded) return false;
    const now = this.#now();
    this.#isEnded = true;
    this.monitor.abandoned(now);
    this.#releaseSlot(undefined, now);
    return true;
  }

  hedge(budget: RetryBudget, reason: Reason): void {
    this.owner.race?.hedge(this, budget, reason);
  }

  /** Whether a parallel attempt could take the place of this attempt. */
  get isReplaceable(): boolean {
    return this.owner.race?.isUndecided(this) === true;
  }

  replace(): void {
    this.owner.race?.replace(this);
  }

  /** Cancels this attempt, because a parallel (hedged) attempt has responded first. */
  cancel(fasterAttempt: Attempt): void {
    if (fasterAttempt.startedAt > this.startedAt) this.monitor.overtaken(this.#now());
    this.cancelled = LOST_RACE_ERROR;
    this.call?.cancel(LOST_RACE_ERROR);
  }

  /**
   * Ends a stream whose worker was declared failed. The call continues immediately, as it does
   * after a shutdown. For a stream with a key, the failure counts as a crash, because the call may
   * have caused it. For other streams, the move is no crash, because the worker may only be cut
   * off. `StreamFailover` limits such moves to one an hour instead.
   */
  leaveFailedWorker(error: RpcError): void {
    this.#hasLeftFailedWorker = true;
    this.call?.cancel(error, { keepsItems: true });
  }

  /**
   * Frees the slot at the worker without recording an outcome for the worker's health. A stream
   * needs this when its call has ended, because its reader may reach the end much later or never.
   * Idempotent.
   */
  release(error: RpcError | undefined): void {
    this.#releaseSlot(error, this.#now());
  }

  #releaseSlot(error: RpcError | undefined, now: number, isFull = false): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    const { route, options } = this.owner;
    // An attempt that was cancelled because a parallel attempt won is not counted as an error.
    this.#meter?.end(
      now - this.startedAt,
      this.cancelled === undefined ? countedError(route.method, error) : undefined,
    );
    this.monitor.released();
    this.#share.end(now, this.startedAt, error?.notTaken === true);
    if (streamsResponses(route.method)) this.#share.openStreams.add(route.method.name, -1);
    // Release the permit first, so that the tenant's next held call can compete for this slot.
    this.owner.permit?.release();
    if (this.#canLeaveFailedWorker) route.context.streamFailover.delete(this);
    if (error !== undefined && isFull) route.capacity.refused(this.window, cappedRetryAfterMs(error), options.priority);
    else route.capacity.end(this.window);
    this.#loadToken.release();
  }

  /**
   * Converts any error that prevented the connection from opening, such as an invalid address or a
   * failed handshake, into `UNAVAILABLE`. Other errors are returned unchanged.
   */
  normalizeConnectError(error: RpcError): RpcError {
    const { code, notTaken, message } = error;
    if (!notTaken || this.call !== undefined || code === 'CANCELLED' || CONNECTION_ERRORS.has(code)) return error;
    const { connections } = this.owner.route.context;
    return connections.isOpen(this.worker) ? error : new RpcError('UNAVAILABLE', message, { notTaken, cause: error });
  }

  #now(): number {
    return this.owner.route.context.runtime.clock.now();
  }
}

/** Undefined for the kinds of failure about which the error says more than the kind. */
const REASONS_BY_KIND: Readonly<Record<FailureKind, Reason | undefined>> = {
  missing: 'method_missing',
  incompatible: 'request_too_new',
  full: 'worker_full',
  paused: 'worker_paused',
  unreachable: 'worker_unreachable',
  refused: undefined,
  shutdown: 'worker_shutdown',
  lost: 'connection_lost',
  cancelled: undefined,
  callError: undefined,
  workerError: undefined,
};

const LOST_RACE_ERROR = new RpcError('CANCELLED', 'Another worker was faster');
