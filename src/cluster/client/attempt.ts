import type { MethodMeter } from '../../call/call-meter.ts';
import type { ErrorCode } from '../../errors/codes.ts';
import { RpcError } from '../../errors/rpc-error.ts';
import type { CallHandle, CallOptions } from '../../rpc/channel.ts';
import { type DeadlineEntry, NOT_IN_HEAP } from '../../util/deadlines.ts';
import { hashText } from '../../util/hash-text.ts';
import { askedPauseMs } from '../../util/wait.ts';
import type { Metadata } from '../../wire/metadata.ts';
import { CRASHED_KEY } from '../../wire/payloads.ts';
import type { CallTimes } from '../../workers/call-times.ts';
import type { MethodStats } from '../../workers/method-stats.ts';
import type { RetryBudget } from '../../workers/retry-budget.ts';
import type { Worker } from '../../workers/worker.ts';
import { isWorkerFault, type NodeIds } from '../../workers/worker-health.ts';
import type { CallToken } from '../../workers/worker-loads.ts';
import type { AttemptsContext, ClusterCall } from './call-attempts.ts';
import type { ServiceCapacity, WorkerWindow } from './service-capacity.ts';

interface AttemptOptions {
  readonly worker: Worker;
  readonly number: number;
  readonly call: ClusterCall;
  readonly times: CallTimes;
  /** When the time of the whole call is up. */
  readonly deadlineAt: number;
  readonly owner: {
    /** Another worker should try too, at the cost of this budget. */
    hedge(attempt: Attempt, budget: RetryBudget): void;
    /** No other attempt that runs may win. */
    commit(attempt: Attempt): void;
  };
}

/** One worker handles a call. Judges the worker by how it goes. */
export class Attempt implements DeadlineEntry, CallHandle {
  readonly worker: Worker;
  readonly number: number;
  /** When to look after the call next. */
  deadlineAt = 0;
  heapIndex: number = NOT_IN_HEAP;
  call: CallHandle['call'] = undefined;
  onEnded: CallHandle['onEnded'] = undefined;
  cancelled: RpcError | undefined = undefined;
  /** The connection broke while the worker had the call. */
  isWorkerLost = false;
  /** The worker, or the thread of its service, broke down while it had the call. One that closes does not. */
  hasCrashed = false;
  /** The worker did not take the call because it is full, or its connection is. Its window keeps calls away from it until that changes. */
  isWorkerFull = false;
  /** The caller has got its metadata, so no other worker may try at the same time. */
  isCommitted = false;
  readonly #context: AttemptsContext;
  readonly #options: AttemptOptions;
  readonly #stats: MethodStats;
  readonly #times: CallTimes;
  readonly #startedAt: number;
  readonly #load: CallToken;
  /** Present while an operator looks. */
  readonly #meter: MethodMeter | undefined;
  readonly #capacity: ServiceCapacity;
  readonly #window: WorkerWindow;
  #isReleased = false;
  /** Since when the reader of a stream has waited for an item after the first. */
  #waitingSince: number | undefined;
  /** How long it had waited before. The time that the reader takes itself says nothing about the worker. */
  #waitedMs = 0;
  /** How many requests had been sent when the last item came. */
  #answeredCount = 0;
  /** The outcome is known, and was noted for the worker. */
  #isEnded = false;
  /** How old the call was when it was last held against its worker. */
  #overdueAtMs = 0;
  /** The call is overdue, and was excused as one of those that just take long. */
  #isExcused = false;
  /** Another worker began later and answered first. */
  #isOvertaken = false;

  constructor(context: AttemptsContext, options: AttemptOptions) {
    const { worker, number, call } = options;
    const { registry, methodStats, capacities, runtime, callsMade } = context;
    this.worker = worker;
    this.number = number;
    this.#context = context;
    this.#options = options;
    this.#stats = methodStats.of(call.method);
    this.#times = options.times;
    this.#startedAt = runtime.clock.now();
    this.#load = registry.acquire(worker.nodeId);
    this.#meter = callsMade.begin(worker.nodeId, call.method.name);
    this.#capacity = capacities.of(call.method.name);
    this.#window = this.#capacity.begin(worker, call.options.priority);
    this.#stats.begin(worker.nodeId, this.#startedAt);
    this.#watch(this.#startedAt);
  }

  /** For how many milliseconds the worker has had the call. */
  get ageMs(): number {
    return this.#context.runtime.clock.now() - this.#startedAt;
  }

  /** The options for the worker, with the time that is left. */
  get callOptions(): CallOptions {
    const { call, deadlineAt } = this.#options;
    // A stream of requests has waited for its connection.
    const sentAt = call.method.kind === 'unary' ? this.#startedAt : this.#context.runtime.clock.now();
    // The deadline may have passed while the worker was chosen, and 0 would mean no timeout.
    const timeoutMs = deadlineAt === Number.POSITIVE_INFINITY ? 0 : Math.max(deadlineAt - sentAt, 1);
    // A literal that begins with a spread would give each call a hidden class of its own in Node.js 20.
    const options = Object.assign({}, call.options, { handle: this, timeoutMs });
    if (options.onResponseMetadata === undefined) return options;
    return { ...options, onResponseMetadata: (metadata) => this.#onMetadata(metadata) };
  }

  #onMetadata(metadata: Metadata): void {
    const { owner, call } = this.#options;
    if (this.cancelled !== undefined) return;
    this.isCommitted = true;
    owner.commit(this);
    call.options.onResponseMetadata?.(metadata);
  }

  /** The response or the first item of a stream has come. */
  answered(): void {
    this.#context.connections.noteContact(this.worker);
    if (this.heapIndex !== NOT_IN_HEAP) this.#context.runtime.deadlines.remove(this);
    const { worker } = this;
    const ageMs = this.#workerMs;
    this.#times.noteAnswer(ageMs);
    if (this.#context.registry.isCurrent(worker)) {
      this.#times.noteWorkerAnswer(worker.nodeId, ageMs, this.#window.inUse);
      this.#stats.noteTaken(worker.nodeId);
      this.#stats.noteSlow(worker.nodeId, this.#overdueAtMs > 0 || this.#isExcused);
    }
    if (this.#options.call.method.kind !== 'unary')
      this.#stats.streamed(this.worker.nodeId, this.#startedAt, this.#context.runtime.clock.now());
  }

  /** The reader of a stream asks for a further item. */
  noteAsking(): void {
    if (!this.call?.inbound?.queue.length) this.#waitingSince = this.#context.runtime.clock.now();
  }

  /** An item of the stream has come. */
  noteItem(): void {
    this.#context.connections.noteContact(this.worker);
    this.#answeredCount = this.call?.sender?.sentCount ?? 0;
    if (this.#waitingSince === undefined) return;
    this.#waitedMs = this.#totalWaitMs;
    this.#waitingSince = undefined;
  }

  /** The call has succeeded. */
  succeeded(): void {
    if (this.#waitingSince !== undefined) this.#times.noteStream(this.#totalWaitMs);
    this.#end();
    this.#noteSuccess();
  }

  /**
   * Whatever kept a connection from opening, such as an odd address or a broken handshake, the worker is unavailable. Other errors stay as
   * they are.
   */
  translate(error: RpcError): RpcError {
    const { code, notTaken, message } = error;
    if (!notTaken || this.call !== undefined || code === 'CANCELLED' || CONNECTION_ERRORS.has(code)) return error;
    return this.#context.connections.isOpen(this.worker) ? error : new RpcError('UNAVAILABLE', message, { notTaken, cause: error });
  }

  /** The call has failed, perhaps after some items. Returns whether the error is about the call, and not about the worker. */
  failed(error: RpcError): boolean {
    const { nodeId } = this.worker;
    const { registry, runtime } = this.#context;
    const now = runtime.clock.now();
    this.isWorkerLost = !error.notTaken && this.call?.isConnectionLost === true;
    this.hasCrashed = (this.isWorkerLost && !registry.hasDeparted(this.worker)) || error.metadata[CRASHED_KEY] !== undefined;
    this.isWorkerFull = this.#meansFull(error);
    if (error.code === 'DEADLINE_EXCEEDED') this.#stats.timedOut(now);
    if (this.#provesMethod(error)) this.#stats.noteTaken(nodeId);
    // What a process did before its restart says nothing about the new one.
    const verdict = registry.isCurrent(this.worker) ? this.#verdictOf(error, now) : 'none';
    if (verdict === 'fault' && !this.#isOvertaken) this.#stats.noteSlow(nodeId, false);
    this.#end(error);
    if (verdict === 'fault') this.#noteFault(now, error.code === 'DEADLINE_EXCEEDED' || this.#isOvertaken);
    else if (verdict === 'answer') this.#noteSuccess();
    else this.#stats.dropped(nodeId, now);
    return verdict === 'answer';
  }

  /** Whether the error came from a worker that has the method. One that is full says so only of a method that it has. */
  #provesMethod({ code, notTaken, retryAfterMs }: RpcError): boolean {
    if (notTaken) return this.isWorkerFull && retryAfterMs !== undefined;
    return !this.isWorkerLost && code !== 'CANCELLED' && code !== 'DEADLINE_EXCEEDED';
  }

  #noteFault(now: number, isLate: boolean): void {
    const lateAfterMs = isLate ? Math.min(this.ageMs, this.#times.overdueMs) : undefined;
    this.#stats.failed(this.worker.nodeId, { startedAt: this.#startedAt, lateAfterMs, peers: this.#peers() }, now);
  }

  #peers(): NodeIds | undefined {
    const { registry } = this.#context;
    try {
      return this.#stats.peersIn(registry.groupOf(registry.poolOf(this.#options.call.filter)));
    } catch {
      // The application has changed its filter to an invalid one. Its next call says so; a timer must not throw.
      return undefined;
    }
  }

  /** At `maxCalls`, it is this side of the connection that refuses, without a time to try again. */
  #meansFull({ code, notTaken, retryable, retryAfterMs }: RpcError): boolean {
    if (!notTaken || code !== 'RESOURCE_EXHAUSTED') return false;
    return retryAfterMs !== undefined || (retryable && this.#context.connections.isOpen(this.worker));
  }

  /** A response that came far too late does not speak for the worker. */
  #noteSuccess(): void {
    const now = this.#context.runtime.clock.now();
    if (this.#stats.hasFailingKeys) this.#stats.noteWorking(this.worker.nodeId, this.#affinityKey, now);
    if (this.#overdueAtMs > 0) this.#stats.dropped(this.worker.nodeId, now);
    else this.#stats.succeeded(this.worker.nodeId, this.#startedAt, now);
  }

  /** The caller gave the call up. False when it had ended already. */
  abandoned(): boolean {
    if (this.#isEnded) return false;
    this.#end();
    this.#stats.dropped(this.worker.nodeId, this.#context.runtime.clock.now());
    return true;
  }

  #end(error?: RpcError): void {
    const { worker, cancelled, isWorkerFull } = this;
    this.#isEnded = true;
    // With an affinity, the caller chose the worker, perhaps for requests that fail anywhere.
    const isTelling = cancelled === undefined && !isWorkerFull && this.#options.call.options.affinity === undefined;
    if (isTelling && this.#context.registry.isCurrent(worker)) this.#stats.errorRates.note(worker.nodeId, error !== undefined);
    this.release(error);
  }

  /** Gives the slot at the worker back. Idempotent. A stream may be read, and its worker judged, much later or never. */
  release(error?: RpcError): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    // Being slower than another worker is no failure.
    this.#meter?.end(this.ageMs, this.cancelled === undefined ? error : undefined);
    if (this.#options.deadlineAt !== Number.POSITIVE_INFINITY && (error === undefined || error.code === 'DEADLINE_EXCEEDED'))
      this.#times.noteEnd(this.ageMs, error !== undefined);
    if (error !== undefined && this.isWorkerFull)
      this.#capacity.refused(this.#window, askedPauseMs(error), this.#options.call.options.priority);
    else this.#capacity.end(this.#window);
    this.#load.release();
    if (this.heapIndex !== NOT_IN_HEAP) this.#context.runtime.deadlines.remove(this);
  }

  /** Another worker was faster. */
  cancel(faster: Attempt): void {
    this.#isOvertaken = faster.#startedAt > this.#startedAt;
    // It would have taken even longer. Without such calls, the usual time would seem shorter and shorter.
    if (this.#isOvertaken) this.#times.noteAnswer(this.ageMs);
    this.cancelled = SLOWER;
    this.call?.cancel(SLOWER);
  }

  /**
   * The call takes long. If most calls of a worker are overdue, the worker is in trouble. Its calls are tried elsewhere, and with hedging
   * all late ones.
   */
  onDeadline(now: number): void {
    const { registry, retries, hedges } = this.#context;
    const { nodeId } = this.worker;
    // It finishes its calls. If it dies first, their connection breaks.
    if (registry.hasDeparted(this.worker)) return this.#watch(now);
    const isGone = !registry.isCurrent(this.worker);
    // A refusal would have come by now.
    if (!isGone && this.call !== undefined && this.ageMs >= CHECK_MS) this.#stats.noteTaken(nodeId);
    if (!isGone && this.#isTroubling()) this.#noteFault(now, true);
    // A short ejection can begin and end between two looks at a call.
    const isStuck = this.#overdueAtMs > 0 && this.#stats.isDistrusted(nodeId, now);
    if (isGone || isStuck || this.#stats.isAvoided(nodeId, now)) this.#options.owner.hedge(this, retries);
    else if (hedges !== undefined && this.ageMs >= this.#times.lateMs) this.#options.owner.hedge(this, hedges);
    this.#watch(now);
  }

  /**
   * Some calls just take long. So an overdue call is held against its worker only if the worker has no excuse, and only once. A call that
   * hangs is always held against it, and again whenever its time has doubled.
   */
  #isTroubling(): boolean {
    const ageMs = this.#workerMs;
    const { nodeId } = this.worker;
    if (ageMs < this.#times.overdueMs || ageMs < 2 * this.#overdueAtMs) return false;
    if (ageMs < this.#times.hangingMs(nodeId)) {
      if (this.#overdueAtMs > 0) return false;
      this.#isExcused ||= this.#times.tryExcuse(nodeId);
      if (this.#isExcused) return false;
    }
    this.#overdueAtMs = ageMs;
    return true;
  }

  /**
   * Looks after the call again when it is late, then when it is overdue, and then ever more rarely: its worker may be gone, or it is a
   * silent subscription.
   */
  #watch(now: number): void {
    const { overdueMs } = this.#times;
    const ms = now - this.#startedAt;
    let waitMs = ms < overdueMs ? Math.min(overdueMs - ms, CHECK_MS) : Math.min(Math.max(overdueMs, ms / 4), CHECK_MS);
    const lateMs = this.#lateMsAt(now);
    if (ms < lateMs) waitMs = Math.min(waitMs, lateMs - ms);
    this.deadlineAt = now + Math.max(waitMs, 1);
    this.#context.runtime.deadlines.add(this);
  }

  /** Infinity if a late call is not tried elsewhere. Without hedging, that is done only for workers that are given another chance. */
  #lateMsAt(now: number): number {
    const { hedges } = this.#context;
    return hedges === undefined && !this.#stats.isAvoided(this.worker.nodeId, now) ? Number.POSITIVE_INFINITY : this.#times.lateMs;
  }

  /** What an error says about the worker. */
  #verdictOf(error: RpcError, now: number): 'fault' | 'answer' | 'none' {
    const { connections } = this.#context;
    const { code, notTaken } = error;
    const retryAfterMs = askedPauseMs(error);
    if (this.cancelled !== undefined) return this.#isOvertaken ? 'fault' : 'none';
    if (meansMissing(error)) {
      this.#stats.noteMissing(this.worker.nodeId, now, code === 'FAILED_PRECONDITION');
      return 'none';
    }
    if (this.isWorkerFull) return 'none';
    if (notTaken && retryAfterMs !== undefined) {
      this.#stats.refused(this.worker.nodeId, now + retryAfterMs);
      return 'none';
    }
    if (this.isWorkerLost || (notTaken && CONNECTION_ERRORS.has(code) && !connections.isOpen(this.worker))) {
      // Many calls on one connection that breaks are one fault.
      return connections.lost(this.worker, error) ? 'fault' : 'none';
    }
    if (code === 'CANCELLED' || notTaken || this.#isEndedByCaller(error)) return 'none';
    if (!isWorkerFault(error)) return 'answer';
    return this.#isCallersFault(error, now) ? 'none' : 'fault';
  }

  /** An abort reason, or what the stream of requests throws, can have any code. */
  #isEndedByCaller({ code }: RpcError): boolean {
    return this.call?.sender?.hasFailed === true || (code !== 'DEADLINE_EXCEEDED' && this.#options.call.options.signal?.aborted === true);
  }

  /**
   * The age of the call, without the time in which the worker may have waited for requests. In a conversation, a request is expected to get
   * a response.
   */
  get #workerMs(): number {
    const sender = this.call?.sender;
    if (sender === undefined || (this.#options.call.method.kind === 'bidirectional' && sender.sentCount > this.#answeredCount))
      return this.ageMs;
    return Math.max(0, this.#context.runtime.clock.now() - sender.waitsForServerSince);
  }

  /** An untrusted client may have chosen the timeout or the affinity key, and must not get healthy workers avoided with them. */
  #isCallersFault({ code }: RpcError, now: number): boolean {
    const { lateMs } = this.#times;
    const isEarly = this.#workerMs < (lateMs === Number.POSITIVE_INFINITY ? 1 : lateMs);
    if (code === 'DEADLINE_EXCEEDED' && (isEarly || this.#isCutShort(now))) return true;
    const key = this.#affinityKey;
    return key !== undefined && this.#stats.blameKey(this.worker.nodeId, key, now);
  }

  /** Whether a stream reached its deadline before its worker had the usual time. */
  #isCutShort(now: number): boolean {
    return this.#waitingSince !== undefined && now >= this.#options.deadlineAt - 1 && this.#totalWaitMs < this.#times.streamMs;
  }

  get #totalWaitMs(): number {
    return this.#waitedMs + (this.#waitingSince === undefined ? 0 : this.#context.runtime.clock.now() - this.#waitingSince);
  }

  /** Hashed, because it may be a whole prompt. */
  get #affinityKey(): string | undefined {
    const { affinity } = this.#options.call.options;
    return affinity === undefined
      ? undefined
      : String(hashText((typeof affinity === 'string' ? affinity : affinity.prefixOf).slice(0, 256)));
  }
}

/** Whether a worker refused a call because it lacks the method, or has another definition of it. */
export function meansMissing({ code, notTaken }: RpcError): boolean {
  return notTaken && (code === 'UNIMPLEMENTED' || code === 'FAILED_PRECONDITION');
}

/** Errors of calls without a connection. */
const CONNECTION_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'DEADLINE_EXCEEDED',
  'UNAUTHENTICATED',
  'FAILED_PRECONDITION',
  'RESOURCE_EXHAUSTED',
]);
/** How often a call is looked after whose usual time is long or unknown: its worker may be gone. */
const CHECK_MS = 2_000;
const SLOWER = new RpcError('CANCELLED', 'Another worker was faster');
