import { AsyncResource } from 'node:async_hooks';
import type { AttemptCounts, CallMeter } from '../../call/call-meter.ts';
import { unknownMethod } from '../../call/served-methods.ts';
import type { ErrorCode } from '../../errors/codes.ts';
import { invalidArgument, invalidSecret } from '../../errors/expect.ts';
import { changedError, type FailedAttempt, RpcError } from '../../errors/rpc-error.ts';
import type { LogFields } from '../../ports/environment.ts';
import { type CallOptions, resolveTimeoutMs } from '../../rpc/channel.ts';
import { abortError } from '../../rpc/outgoing-call.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import { keepRecent } from '../../util/lists.ts';
import { askedPauseMs, type BackoffSettings, backoffMs, waitFor } from '../../util/wait.ts';
import type { AnyMethod } from '../../wire/method.ts';
import type { MethodStatsTable } from '../../workers/method-stats.ts';
import type { RetryBudget } from '../../workers/retry-budget.ts';
import type { TagFilterInput } from '../../workers/tag-filter.ts';
import type { Worker } from '../../workers/worker.ts';
import type { WorkerRegistry } from '../../workers/worker-registry.ts';
import type { CallWatch } from '../call-watch.ts';
import { Attempt, meansMissing } from './attempt.ts';
import { ReplayableRequests } from './replayable-requests.ts';
import type { ServiceCapacities } from './service-capacity.ts';
import type { WaitingCalls } from './waiting-calls.ts';
import type { WorkerConnections } from './worker-connections.ts';
import { WorkerSearch } from './worker-search.ts';

/** What all calls of a cluster client share. */
export interface AttemptsContext {
  readonly registry: WorkerRegistry;
  readonly connections: WorkerConnections;
  readonly capacities: ServiceCapacities;
  readonly methodStats: MethodStatsTable;
  /** For all second attempts, except those of `hedges`. */
  readonly retries: RetryBudget;
  /** For second attempts because the first one takes longer than usual. Absent when that is off. */
  readonly hedges: RetryBudget | undefined;
  readonly waiting: WaitingCalls;
  readonly attempts: AttemptCounts;
  /** Counts them by worker, while an operator looks. */
  readonly callsMade: CallMeter;
  readonly watch: CallWatch;
  readonly runtime: Runtime;
  readonly maxAttempts: number;
  /** For unary calls without a timeout. */
  readonly defaultTimeoutMs: number;
  readonly waitForWorkerMs: number;
}

/** A call, whichever worker it goes to. */
export interface ClusterCall {
  readonly method: AnyMethod;
  readonly request: unknown;
  readonly filter: TagFilterInput | undefined;
  readonly options: CallOptions;
  readonly resumption?: Resumption | undefined;
}

/** What the calls of a stream with `resume` share. */
export interface Resumption {
  /** The workers at which they fell silent, or with `decidesMoves` failed in any way, by node id. */
  readonly silent: Map<string, true>;
  /** Whether an item has arrived. Later calls then go to the front of the queue. */
  hasBegun: boolean;
  /** When a worker last crashed with one of them. */
  crashedAt: number | undefined;
  /** No further call may follow: two workers have crashed, or none came in time. */
  isOver: boolean;
}

/**
 * The attempts of one call: whether a failure ends the call, and when the next one begins. {@link WorkerSearch} finds their workers.
 *
 * - No handler received the call: it goes to the next worker at once, and waits for one if all were tried. It goes back to a worker that
 *   refused it only after a pause, or when a full one has capacity.
 * - A handler may have received it: only an idempotent call is sent again. Such attempts are counted, spaced out, and limited by a budget
 *   of all calls.
 * - Its requests are a stream: it goes to another worker only until one has accepted it, because they cannot be read again.
 * - It takes long, and is idempotent: another worker may try at the same time, and the first response wins.
 */
export class CallAttempts<T> {
  readonly #context: AttemptsContext;
  readonly #call: ClusterCall;
  readonly #runAt: RunAt<T>;
  readonly #isIdempotent: boolean;
  /** Whether the requests are a stream. */
  readonly #isSentOnce: boolean;
  /** That stream, unless it is an array. */
  readonly #requests: ReplayableRequests | undefined;
  readonly #maxAttempts: number;
  readonly #search: WorkerSearch;
  readonly #deadlineAt: number;
  /** The caller's async context. Shared timers and other calls begin attempts too, and interceptors and strategies must not see theirs. */
  readonly #scope = new AsyncResource('RpcAttempts');
  /** How many attempts may have run. */
  #countedAttempts = 0;
  /** How many workers broke down while they had the call. */
  #lostWorkers: number;
  #failures: readonly FailedAttempt[] = [];
  /** A handler may have received the call. */
  #wasTaken = false;
  /** Attempts so far. */
  made = 0;
  /** Why the next attempt is made. */
  #reason: keyof AttemptCounts = 'first';
  /** Those that may still decide the call: one attempt, or two while an idempotent call takes long. */
  readonly #running: Attempt[] = [];
  #settle!: (outcome: Answer<T> | RpcError) => void;
  #discard: ((answer: T) => void) | undefined;

  constructor(context: AttemptsContext, call: ClusterCall, runAt: RunAt<T>) {
    const { method, options } = call;
    const timeoutMs = resolveTimeoutMs(method, options, method.kind === 'unary' ? context.defaultTimeoutMs : 0);
    expectRouting(options);
    const now = context.runtime.clock.now();
    this.#context = context;
    this.#call = call;
    this.#runAt = runAt;
    this.#isIdempotent = options.idempotent ?? method.idempotent ?? false;
    this.#isSentOnce = method.kind === 'clientStreaming' || method.kind === 'bidirectional';
    if (this.#isSentOnce && !Array.isArray(call.request)) this.#requests = new ReplayableRequests(call.request as Iterable<unknown>);
    this.#maxAttempts = Math.min(method.maxAttempts ?? context.maxAttempts, MAX_ATTEMPTS);
    this.#deadlineAt = timeoutMs === 0 ? Number.POSITIVE_INFINITY : now + timeoutMs;
    this.#search = new WorkerSearch(context, call, { startedAt: now, deadlineAt: this.#deadlineAt, scope: this.#scope });
    this.#lostWorkers = hasRecentCrash(call.resumption, now) ? 1 : 0;
    context.retries.recordCall(now);
    context.hedges?.recordCall(now);
  }

  /**
   * Has one worker after the other run the call, until one answers. Waits while no worker can take it. `discard` gets a response that came
   * second.
   * @throws RpcError the last failure, `UNAVAILABLE` when there was no worker in time, `CANCELLED` when the caller gave up.
   */
  async run(discard?: (answer: T) => void): Promise<Answer<T>> {
    this.#discard = discard;
    try {
      for (;;) {
        const worker = this.#search.findNow();
        const attempt = worker ? this.#attemptAt(worker) : await this.#search.wait((found) => this.#attemptAt(found), this.#wasTaken);
        const outcome = await new Promise<Answer<T> | RpcError>((resolve) => {
          this.#settle = resolve;
          this.#start(attempt);
        });
        if (!(outcome instanceof Error)) return outcome;
        if (this.#isSentOnce && (!outcome.notTaken || this.#requests?.rewind() === false)) throw outcome;
        await this.#prepareNext(outcome);
      }
    } catch (error) {
      this.#requests?.close();
      throw this.#withAttempts(RpcError.from(error));
    }
  }

  /** The response was a stream, and broke off. Returns the error for the caller. */
  brokeOff(attempt: Attempt, error: RpcError): RpcError {
    this.#noteFailure(attempt, error);
    if (attempt.hasCrashed) this.#noteCrash();
    return this.#withAttempts(this.#call.resumption?.isOver ? gaveUp(error, BROKE_DOWN) : error);
  }

  #noteCrash(): void {
    const { resumption } = this.#call;
    const now = this.#context.runtime.clock.now();
    this.#lostWorkers++;
    if (resumption === undefined || this.#call.options.decidesMoves) return;
    resumption.isOver ||= hasRecentCrash(resumption, now);
    resumption.crashedAt = now;
  }

  /** The call takes long. If it is idempotent, another worker tries too. */
  hedge(attempt: Attempt, budget: RetryBudget): void {
    try {
      this.#scope.runInAsyncScope(() => this.#hedge(attempt, budget));
    } catch (thrown) {
      // A timer calls this, and strategies are the application's code. The first attempt may still succeed.
      const fields = { method: this.#call.method.name };
      this.#context.registry.warn('could not choose a second worker for a slow call', RpcError.from(thrown), fields);
    }
  }

  #hedge(attempt: Attempt, budget: RetryBudget): void {
    const { runtime } = this.#context;
    if (!this.#isIdempotent || this.#isSentOnce || this.#running.length > 1 || this.#search.isOver()) return;
    if (attempt.cancelled || attempt.isCommitted) return;
    // The attempt that runs may still fail too.
    if (this.#lostWorkers + 1 >= MAX_LOST_WORKERS || this.#countedAttempts + 1 >= Math.max(this.#maxAttempts, 2)) return;
    this.#search.noteTried(attempt.worker);
    if (this.#search.mustLineUp() || !this.#search.hasUntriedWorker()) return;
    if (!budget.tryRetry(runtime.clock.now())) return;
    const other = this.#search.choose();
    if (other !== undefined && other.nodeId !== attempt.worker.nodeId) this.#start(this.#attemptAt(other, 'hedge'));
  }

  /** Cancels the other attempt, if one runs. */
  commit(attempt: Attempt): void {
    const index = this.#running.findIndex((other) => other !== attempt);
    if (index >= 0 && this.#running.includes(attempt)) this.#running.splice(index, 1)[0]?.cancel(attempt);
  }

  #attemptAt(worker: Worker, reason: keyof AttemptCounts = this.#reason): Attempt {
    const { attempts, runtime } = this.#context;
    this.made++;
    attempts[reason]++;
    runtime.meter.attempts[reason]++;
    return new Attempt(this.#context, {
      worker,
      number: this.made,
      call: this.#call,
      times: this.#search.times(),
      deadlineAt: this.#deadlineAt,
      owner: this,
    });
  }

  #start(attempt: Attempt): void {
    this.#running.push(attempt);
    this.#send(attempt).then(
      (value) => this.#answered(attempt, value),
      (error: unknown) => this.#failed(attempt, attempt.translate(RpcError.from(error))),
    );
  }

  /** Never throws, or the attempt would keep its slot. */
  #send(attempt: Attempt): Promise<T> {
    const request = this.#requests?.forAttempt() ?? this.#call.request;
    try {
      return this.#isSentOnce ? this.#connect(attempt.worker).then(() => this.#runAt(attempt, request)) : this.#runAt(attempt, request);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #answered(attempt: Attempt, answer: T): void {
    if (attempt.cancelled) {
      attempt.abandoned();
      return this.#discard?.(answer);
    }
    attempt.answered();
    this.#requests?.commit();
    this.#finish(attempt, { attempt, answer });
  }

  #failed(attempt: Attempt, error: RpcError): void {
    const isAnswer = this.#noteFailure(attempt, error);
    if (attempt.cancelled) return;
    if (attempt.hasCrashed) this.#noteCrash();
    this.#search.noteFailure(attempt, error);
    this.#running.splice(this.#running.indexOf(attempt), 1);
    if (isAnswer || this.#running.length === 0) this.#finish(attempt, error);
    else if (!error.notTaken) this.#countedAttempts++;
  }

  #finish(attempt: Attempt, outcome: Answer<T> | RpcError): void {
    this.#settle(outcome);
    for (let other = this.#running.pop(); other; other = this.#running.pop()) if (other !== attempt) other.cancel(attempt);
  }

  /** Returns whether the error is about the call, so that another worker would fail it too. */
  #noteFailure(attempt: Attempt, error: RpcError): boolean {
    const { worker, ageMs } = attempt;
    const isAnswer = attempt.failed(error);
    if (!error.notTaken) this.#wasTaken = true;
    const silent = this.#call.resumption?.silent;
    const isToAvoid = error.code === 'DEADLINE_EXCEEDED' || (this.#call.options.decidesMoves && !error.notTaken);
    if (silent && isToAvoid) keepRecent(silent, { key: worker.nodeId, value: true, limit: MAX_SILENT });
    this.#failures = [...this.#failures.slice(1 - MAX_SHOWN_ATTEMPTS), { worker: worker.label, ms: Math.round(ageMs), code: error.code }];
    return isAnswer;
  }

  #withAttempts(error: RpcError): RpcError {
    return changedError(error, { attempts: this.#failures, notTaken: error.notTaken && !this.#wasTaken });
  }

  /** Interceptors may read a stream of requests ahead, so the connection has to be there first, and the worker must have the method. */
  async #connect(worker: Worker): Promise<void> {
    const { connections, runtime } = this.#context;
    const { clock } = runtime;
    const { method, options } = this.#call;
    const check = async (): Promise<void> => {
      if (await connections.client(worker).lacks(method.name)) throw unknownMethod(method);
    };
    try {
      // If the wait ends early, the call fails as it starts.
      await waitFor(check(), { clock, signal: options.signal, ms: this.#deadlineAt - clock.now() });
    } catch (thrown) {
      const error = RpcError.from(thrown);
      if (error.code !== 'CANCELLED') throw changedError(error, { notTaken: true });
      throw new RpcError('UNAVAILABLE', `${worker.label} went away while the connection was opened`, { notTaken: true, cause: error });
    }
  }

  /** Waits until it is time for the next attempt. @throws RpcError the failure, when it ends the call. */
  async #prepareNext(error: RpcError): Promise<void> {
    const { clock } = this.#context.runtime;
    const { signal } = this.#call.options;
    if (signal?.aborted) throw abortError(this.#call.method.name, signal);
    this.#search.goOnAfter(error);
    this.#reason = error.notTaken ? 'failover' : 'retry';
    const ms = error.notTaken ? this.#delayAfterRefusal(error) : this.#delayAfterFailure(error);
    if (clock.now() + ms >= this.#deadlineAt) throw error;
    if (ms === 0) return;
    await this.#context.waiting.pause(ms, signal);
    if (signal?.aborted) throw abortError(this.#call.method.name, signal);
    if (this.#search.isOver()) throw error;
  }

  /** The call reached no handler. Returns how long to wait. @throws RpcError the error, if no worker takes the call. */
  #delayAfterRefusal(error: RpcError): number {
    const { code, retryAfterMs } = error;
    const { methodStats, runtime, waitForWorkerMs } = this.#context;
    if (!REFUSALS.has(code)) throw error;
    const isMissing = meansMissing(error);
    // A worker that has the method takes the call, even if it failed it before.
    if (isMissing ? this.#search.hasWorker() : this.#search.hasUntriedWorker()) return 0;
    // None has the method, and the call waits for one that does; or all have another definition of it.
    if (isMissing && methodStats.of(this.#call.method).mayCome) return 0;
    if (isMissing) throw error;
    // The workers are full: the call waits until one has capacity.
    if (this.#search.wasFull) return 0;
    // They are read-only, and said when to try again.
    if (retryAfterMs !== undefined && !this.#call.options.decidesMoves) return this.#countAttempt(error);
    if (this.#search.noteStuck() < waitForWorkerMs) return askedPauseMs(error) ?? backoffMs(1, RETRY_BACKOFF, runtime.random);
    if (this.#call.resumption) this.#call.resumption.isOver = true;
    throw error;
  }

  /** A handler may have received the call. Returns how long to wait. @throws RpcError the error, if the call must not be sent again. */
  #delayAfterFailure(error: RpcError): number {
    if (error.code !== 'UNAVAILABLE' || !this.#isIdempotent || this.#call.options.decidesMoves) throw error;
    // The call itself may be what breaks them.
    if (this.#call.resumption?.isOver ?? this.#lostWorkers >= MAX_LOST_WORKERS) throw gaveUp(error, BROKE_DOWN);
    return this.#countAttempt(error);
  }

  #countAttempt(error: RpcError): number {
    const { retries, runtime } = this.#context;
    const maxAttempts = this.#maxAttempts;
    this.#countedAttempts++;
    if (this.#countedAttempts >= maxAttempts) throw gaveUp(error, `${maxAttempts === 1 ? '1 attempt' : `${maxAttempts} attempts`}`);
    if (!retries.tryRetry(runtime.clock.now())) throw gaveUp(error, 'too many calls are being retried');
    return Math.max(backoffMs(this.#countedAttempts, RETRY_BACKOFF, runtime.random), askedPauseMs(error) ?? 0);
  }
}

/** Has a worker run the call. Resolves with the response, or the first item of a stream. */
export type RunAt<T> = (attempt: Attempt, request: unknown) => Promise<T>;

/** The attempt that was answered has not ended yet. */
export interface Answer<T> {
  readonly attempt: Attempt;
  readonly answer: T;
}

/** What a log line says of a call that has failed. */
export function attemptFields({ attempts }: RpcError): LogFields {
  return { worker: attempts.at(-1)?.worker, attempts: attempts.length };
}

/** A subscription can last for weeks, and see many crashes that it has not caused. */
function hasRecentCrash(resumption: Resumption | undefined, now: number): boolean {
  return resumption?.crashedAt !== undefined && now - resumption.crashedAt < CRASH_MEMORY_MS;
}

function gaveUp(error: RpcError, reason: string): RpcError {
  return changedError(error, { message: `${error.message} (gave up: ${reason})` });
}

/** Codes of calls that reached no handler, and that another worker may take. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'RESOURCE_EXHAUSTED',
  'UNAUTHENTICATED',
  'UNIMPLEMENTED',
  'FAILED_PRECONDITION',
]);
const RETRY_BACKOFF: BackoffSettings = { firstMs: 100, factor: 2, maxMs: 1_000, jitter: 0.2 };
const MAX_SILENT = 2;
const MAX_LOST_WORKERS = 2;
const BROKE_DOWN = `${MAX_LOST_WORKERS} workers broke down while they handled it`;
const CRASH_MEMORY_MS = 3_600_000;
/** gRPC's cap (gRFC A6): more attempts make an overload worse. */
const MAX_ATTEMPTS = 5;
const MAX_SHOWN_ATTEMPTS = 10;

/** Applications take these from the requests of their own callers. @throws RpcError `INVALID_ARGUMENT` */
function expectRouting({ priority = 0, affinity = '' }: CallOptions): void {
  if (typeof priority !== 'number' || Number.isNaN(priority)) throw invalidArgument('priority', 'a number', priority);
  if (typeof affinity !== 'string' && typeof affinity?.prefixOf !== 'string')
    throw invalidSecret('affinity', 'a string or { prefixOf: string }');
}
