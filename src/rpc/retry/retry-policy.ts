/**
 * This folder decides why a call has failed, and whether and when it goes on. Pools use it, and so
 * do the resumed streams of a `Client`.
 */

import type { ErrorCode } from '../../base/errors/codes.ts';
import { changedError, INNER_TIMEOUT_KEY, isFromShutdown, type RpcError } from '../../base/errors/rpc-error.ts';
import type { Random } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { askedPauseMs, type BackoffSettings, backoffMs } from '../../base/util/wait.ts';
import type { Failure } from './failure.ts';
import type { RetryBudget } from './retry-budget.ts';

/**
 * All that differs between a call, a stream with `resume`, and a request that the model gateway
 * relays.
 */
export interface RetryRules {
  /**
   * Whether the call is a request that the model gateway relays. It moves after any failure of a
   * worker, without retry budget, and goes back to one that has failed it only if there is no
   * other. `maxRuns` limits it in place of `maxAttempts`.
   */
  readonly isRelayed: boolean;
  /** How many workers may run the call in all. */
  readonly maxRuns: number;
  /** A second crash within this time ends the call, because the call may be the cause. */
  readonly crashMemoryMs: number;
  /** Whether later attempts with this policy avoid the worker after this failure. */
  readonly avoidsAfter: (failure: Failure) => boolean;
}

const UNLIMITED = Number.POSITIVE_INFINITY;
export const SINGLE_CALL: RetryRules = {
  isRelayed: false,
  maxRuns: UNLIMITED,
  crashMemoryMs: UNLIMITED,
  avoidsAfter: isWorkerError,
};
/** A subscription can last for weeks, and see many crashes that it has not caused. */
export const RESUMED_STREAM: RetryRules = {
  isRelayed: false,
  maxRuns: UNLIMITED,
  crashMemoryMs: 3_600_000,
  avoidsAfter: isWorkerError,
};
/** A request may be what makes its servers fail. */
export const RELAYED_REQUEST: RetryRules = {
  isRelayed: true,
  maxRuns: 3,
  crashMemoryMs: 0,
  avoidsAfter: ({ error }) => !error.notTaken,
};

/** What the policy needs to know about the call that has failed. */
export interface RetryFacts {
  readonly now: number;
  readonly isIdempotent: boolean;
  readonly maxAttempts: number;
  /**
   * Whether another worker may take the call, none ever will, or only those that have refused or
   * failed it are left.
   */
  readonly outlook: 'otherWorker' | 'noWorker' | 'sameWorkers';
  /** With `sameWorkers`: whether they have refused it for `waitForWorkerMs`. */
  readonly isStuck: () => boolean;
  readonly budget: RetryBudget;
  readonly random: Random;
}

/**
 * What the policy needs to know about a call of a resumed stream that has broken off. Times are
 * monotonic milliseconds.
 */
export interface BrokenCall {
  readonly error: RpcError;
  readonly startedAt: number;
  readonly now: number;
  /** Undefined if the call has brought no item. */
  readonly lastItemAt: number | undefined;
  /** Whether its last item differs from those at which the calls before it have ended. */
  readonly hasNewItem: boolean;
  readonly itemCount: number;
  /** What it has sent once more, unchanged. That is unknown of an upload from another stream. */
  readonly repeated: 'nothing' | 'request' | 'upload' | 'unknown';
}

/**
 * Decides whether a call goes on after a failure, and when. One policy lasts for all attempts and
 * resumptions of what the caller asked for.
 *
 * - No handler received the call: it goes to the next worker at once. It goes back to one that
 *   refused it only after a pause.
 * - A handler may have received it: only an idempotent call is retried, with backoff, up to
 *   `maxAttempts` and within the retry budget. It avoids the workers that have failed it.
 * - Its worker shut down gracefully: an idempotent call goes on at once, and spends neither an
 *   attempt nor retry budget.
 * - Its worker crashed: the retry costs no budget, because one crash can hit any number of calls.
 *   At the second crash, the call fails.
 * - A stream with `resume` goes on, with backoff, until it has failed {@link MAX_SETBACKS} times
 *   without progress in between.
 * - A relayed request that is idempotent moves at once after any failure of a worker, until
 *   `maxRuns` have run it.
 */
export class RetryPolicy {
  readonly rules: RetryRules;
  readonly #failedBefore: ReadonlyMap<string, true> | undefined;
  #avoided: Map<string, true> | undefined;
  #unfit: Set<string> | undefined;
  /** The error of the last worker that could not read the request. */
  #unread: RpcError | undefined;
  #wasServed = false;
  #isResumed = false;
  #isOver = false;
  #hasCrashedTwice = false;
  #countedAttempts = 0;
  #runs = 0;
  #crashedAt: number | undefined;
  #attemptedAt = Number.NEGATIVE_INFINITY;
  #lastFailure: Failure | undefined;
  /** How often a resumed stream has failed since it last made progress. */
  #setbacks = 0;

  /**
   * The first run avoids the workers in `failedBefore`, which have failed an earlier call with the
   * same request.
   */
  constructor(rules: RetryRules, failedBefore?: readonly string[]) {
    this.rules = rules;
    if (failedBefore?.length)
      this.#failedBefore = new Map(failedBefore.slice(-MAX_AVOIDED).map((nodeId) => [nodeId, true]));
  }

  /** The node ids of the workers to stay away from. */
  get avoided(): ReadonlyMap<string, true> | undefined {
    return this.#avoided ?? this.#failedBefore;
  }

  /**
   * The node ids of the workers that lack what the call asks for, although they have its method.
   * The call never goes back to them.
   */
  get unfit(): ReadonlySet<string> | undefined {
    return this.#unfit;
  }

  /**
   * Whether a worker could not read the request. If no other can, the call fails with that error.
   */
  get isTooNew(): boolean {
    return this.#unread !== undefined;
  }

  /**
   * Whether a worker has sent a response or a first item. Later calls go to the front of the queue.
   */
  get wasServed(): boolean {
    return this.#wasServed;
  }

  /**
   * Whether further attempts go on from another one, which sent items or whose worker shut down.
   * They may have nothing to say for long.
   */
  get isResumed(): boolean {
    return this.#isResumed;
  }

  /**
   * Whether no further call may follow: two workers have crashed, `maxRuns` have run it, or none
   * came in time.
   */
  get isOver(): boolean {
    return this.#isOver;
  }

  /** How many attempts run or have run at a worker. Refusals do not count. */
  get runs(): number {
    return this.#runs;
  }

  /** Whether one more worker may run the call. */
  get hasRunsLeft(): boolean {
    return this.#runs < this.rules.maxRuns;
  }

  /** Whether a handler may have received an attempt. */
  get wasTaken(): boolean {
    return this.#runs > 0;
  }

  /** An attempt begins. */
  attempted(now: number): void {
    this.#attemptedAt = now;
    this.#runs++;
  }

  /** A call begins, the first one or a resumption. */
  beginCall(): void {
    this.#countedAttempts = 0;
    this.#lastFailure = undefined;
    this.#isResumed ||= this.wasServed;
    // A resumption has another request, and the workers may have been updated since.
    if (this.isTooNew) this.#unfit = undefined;
    this.#unread = undefined;
  }

  /** A worker has sent the response, or the first item of a stream. */
  served(): void {
    this.#wasServed = true;
  }

  /** An attempt has failed, before or after its first item. */
  failed(failure: Failure, now: number): void {
    const { kind, error, nodeId, hasCrashed } = failure;
    this.#lastFailure = failure;
    this.#isResumed ||= kind === 'shutdown';
    if (this.rules.avoidsAfter(failure)) this.#avoid(nodeId);
    if (error.notTaken) this.#runs--;
    if (kind === 'unfit') this.exclude(nodeId);
    if (kind === 'unfit' && error.code === 'INVALID_ARGUMENT') this.#unread = error;
    this.#hasCrashedTwice ||= hasCrashed && this.#hasRecentCrash(now);
    if (hasCrashed) this.#crashedAt = now;
    this.#isOver ||= this.#hasCrashedTwice || !this.hasRunsLeft;
  }

  /** The worker whose crash was counted last has turned out to be alive. */
  forgetCrash(): void {
    this.#crashedAt = undefined;
  }

  /** Marks a worker as {@link unfit}. */
  exclude(nodeId: string): void {
    this.#unfit = new Set(this.#unfit).add(nodeId);
  }

  /** An attempt has failed while its hedge still runs, so {@link delayMs} is not asked. */
  failedBesideHedge({ kind, error }: Failure): void {
    if (!error.notTaken && kind !== 'shutdown') this.#countedAttempts++;
  }

  /** No worker came in time. */
  giveUp(): void {
    this.#isOver = true;
  }

  /** Whether a second attempt may run beside the first one, which may still fail too. */
  mayHedge(maxAttempts: number, now: number): boolean {
    if (this.rules.isRelayed) return this.hasRunsLeft;
    return !this.#hasRecentCrash(now) && this.#countedAttempts + 1 < Math.max(maxAttempts, 2);
  }

  /**
   * Whether the call can risk an attempt at a worker that has failed it, and still have one left
   * for another worker.
   */
  hasSpareAttempt(maxAttempts: number, now: number): boolean {
    if (this.#hasRecentCrash(now)) return false;
    return this.#countedAttempts + 1 < maxAttempts && this.#setbacks + this.#countedAttempts + 2 < MAX_SETBACKS;
  }

  /**
   * Returns the milliseconds until the next call of a resumed stream. @throws RpcError the error of
   * the stream, if there is none.
   */
  resumeDelayMs(call: BrokenCall, random: Random): number {
    const { error, now, startedAt } = call;
    if (this.#isOver || !isResumable(error)) throw error;
    const askedMs = askedPauseMs(error) ?? 0;
    // A stream that gains one item with each call must not spin either.
    const spacingMs = this.#setbacks === 0 ? 0 : startedAt + RESUME_SPACING_MS - now;
    // The wait for a slot does not count as the call's time.
    const isProgress = hasProgressed(call, Math.max(startedAt, this.#attemptedAt));
    if (isProgress) this.#forgetSetbacks();
    if (isFromShutdown(error) || this.#lastFailure?.kind === 'shutdown') return askedMs;
    this.#setbacks += call.lastItemAt === undefined && !isProgress ? Math.max(this.#countedAttempts, 1) : 1;
    if (this.#setbacks >= MAX_SETBACKS)
      throw gaveUp(error, `the stream failed ${this.#setbacks} times without progress`);
    return Math.max(askedMs, isProgress ? spacingMs : backoffMs(this.#setbacks, RESUME_BACKOFF, random));
  }

  #forgetSetbacks(): void {
    this.#setbacks = 0;
    this.#avoided = undefined;
    if (this.#lastFailure && this.rules.avoidsAfter(this.#lastFailure)) this.#avoid(this.#lastFailure.nodeId);
  }

  /**
   * Returns the milliseconds until the next attempt. @throws RpcError the error of the call, if
   * there is none.
   */
  delayMs(failure: Failure, facts: RetryFacts): number {
    const { kind, error } = failure;
    if (kind === 'unfit' && facts.outlook === 'otherWorker') return 0;
    if (kind === 'missing' && facts.outlook === 'noWorker') throw this.#unread ?? error;
    if (error.notTaken) return this.#afterRefusal(error, facts);
    if (!facts.isIdempotent) throw error;
    if (this.rules.isRelayed) return this.#afterRun(failure, facts);
    if (error.code !== 'UNAVAILABLE') throw error;
    if (this.#isOver) throw this.explain(error);
    if (kind === 'shutdown') return 0;
    // Once a stream has been resumed, its own backoff follows each failure.
    if (this.#setbacks > 0) throw error;
    return this.#backOff(failure, facts);
  }

  /**
   * Adds to the error of a call that a worker had taken that two workers have crashed, if they
   * have.
   */
  explain(error: RpcError): RpcError {
    return this.#hasCrashedTwice ? gaveUp(error, '2 workers broke down while they handled it') : error;
  }

  /**
   * Returns the error of a call that has ended without a response. If a worker could not read its
   * request, and none has answered it otherwise, the error says what that worker has refused.
   */
  explainUnread(error: RpcError): RpcError {
    const unread = this.#unread;
    const { code, notTaken } = error;
    if (unread === undefined || code === 'INVALID_ARGUMENT' || code === 'CANCELLED') return error;
    const isTimeout = code === 'DEADLINE_EXCEEDED';
    if (notTaken && !isTimeout && code !== 'RESOURCE_EXHAUSTED') return unread;
    if (!notTaken && !isTimeout && this.#lastFailure?.kind !== 'lost') return error;
    return changedError(error, {
      message: `${error.message}. Another worker has refused the request: ${unread.message}`,
    });
  }

  #afterRefusal(error: RpcError, facts: RetryFacts): number {
    if (!REFUSALS.has(error.code) || facts.outlook === 'noWorker') throw error;
    if (facts.outlook === 'otherWorker') return 0;
    if (error.retryAfterMs !== undefined && !this.rules.isRelayed)
      return this.#backOff({ error, hasCrashed: false }, facts);
    if (!facts.isStuck()) return askedPauseMs(error) ?? backoffMs(1, BACKOFF, facts.random);
    this.giveUp();
    throw error;
  }

  #afterRun({ kind, error }: Failure, { outlook, random }: RetryFacts): number {
    if (this.#isOver || kind === 'callError' || kind === 'cancelled') throw error;
    if (outlook === 'otherWorker') return 0;
    // The caller of the gateway can wait as long as the only server asks.
    if (error.retryAfterMs !== undefined) throw error;
    return backoffMs(Math.max(this.#runs, 1), BACKOFF, random);
  }

  #backOff(
    { error, hasCrashed }: Pick<Failure, 'error' | 'hasCrashed'>,
    { maxAttempts, budget, now, random }: RetryFacts,
  ): number {
    if (++this.#countedAttempts >= maxAttempts)
      throw gaveUp(error, maxAttempts === 1 ? '1 attempt' : `${maxAttempts} attempts`);
    if (!hasCrashed && !budget.tryRetry(now)) throw gaveUp(error, 'too many calls are being retried');
    return Math.max(backoffMs(this.#countedAttempts, BACKOFF, random), askedPauseMs(error) ?? 0);
  }

  #avoid(nodeId: string): void {
    this.#avoided ??= new Map();
    keepRecent(this.#avoided, { key: nodeId, value: true, limit: MAX_AVOIDED });
  }

  #hasRecentCrash(now: number): boolean {
    return this.#crashedAt !== undefined && now - this.#crashedAt < this.rules.crashMemoryMs;
  }
}

/**
 * A handler whose own call has timed out has failed. Another run would repeat that call, which may
 * still do its work.
 */
function isResumable({ retryable, code, metadata }: RpcError): boolean {
  return retryable || (code === 'DEADLINE_EXCEEDED' && metadata[INNER_TIMEOUT_KEY] === undefined);
}

function isWorkerError({ kind }: Failure): boolean {
  return kind === 'workerError';
}

/**
 * A subscription repeats its request, and may be silent for days. Only time tells it from a job
 * that starts over.
 */
function hasProgressed(
  { error, now, lastItemAt, hasNewItem, itemCount, repeated }: BrokenCall,
  startedAt: number,
): boolean {
  // The silence before a timeout is no sign of life.
  const aliveMs = (error.code === 'UNAVAILABLE' && !error.notTaken ? now : (lastItemAt ?? startedAt)) - startedAt;
  if (itemCount === 0) return aliveMs >= LASTING_MS;
  if (repeated === 'request') return aliveMs >= (hasNewItem ? BRIEF_MS : STREAMING_MS);
  if (repeated === 'upload') return hasNewItem && aliveMs >= LASTING_MS;
  // The first item of a job may be new each time, such as its id.
  if (repeated === 'unknown') return (hasNewItem && itemCount > 1) || aliveMs >= LASTING_MS;
  return true;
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
const BACKOFF: BackoffSettings = { firstMs: 100, factor: 2, maxMs: 1_000, jitter: 0.2 };
/** One less than the most attempts of a call. */
const MAX_AVOIDED = 4;
const MAX_SETBACKS = 5;
/** About 13 s in all, so that a stream outlasts a short outage behind its workers. */
const RESUME_BACKOFF: BackoffSettings = { firstMs: 100, factor: 5, maxMs: 10_000, jitter: 0.2 };
const RESUME_SPACING_MS = 1_000;
const BRIEF_MS = 5_000;
const STREAMING_MS = 30_000;
const LASTING_MS = 600_000;
