/** This folder decides why a call has failed, and whether and when it goes on. Pools use it, and so do the resumed streams of a `Client`. */

import type { ErrorCode } from '../errors/codes.ts';
import { changedError, type RpcError } from '../errors/rpc-error.ts';
import type { Random } from '../ports/environment.ts';
import { keepRecent } from '../util/lists.ts';
import { askedPauseMs, type BackoffSettings, backoffMs } from '../util/wait.ts';
import type { Failure } from './failure.ts';
import type { RetryBudget } from './retry-budget.ts';

/** All that differs between a call, a stream with `resume`, and a request that the model gateway relays. */
export interface RetryRules {
  /**
   * If finite, how many workers may run the call in all. It then moves after any failure of a worker, without retry budget, and goes back to
   * one that has failed it only if there is no other. `maxAttempts` does not apply.
   */
  readonly maxRuns: number;
  /** A second crash within this time ends the call, because the call may be the cause. */
  readonly crashMemoryMs: number;
  /** Whether later attempts with this policy avoid the worker after this error. */
  readonly avoidsAfter: (error: RpcError) => boolean;
}

const UNLIMITED = Number.POSITIVE_INFINITY;
export const SINGLE_CALL: RetryRules = { maxRuns: UNLIMITED, crashMemoryMs: UNLIMITED, avoidsAfter: () => false };
/** A subscription can last for weeks, and see many crashes that it has not caused. */
export const RESUMED_STREAM: RetryRules = { maxRuns: UNLIMITED, crashMemoryMs: 3_600_000, avoidsAfter: isTimeout };
/** A request may be what makes its servers fail. */
export const RELAYED_REQUEST: RetryRules = { maxRuns: 3, crashMemoryMs: 0, avoidsAfter: (error) => !error.notTaken };

/** What the policy needs to know about the call that has failed. */
export interface RetryFacts {
  readonly now: number;
  readonly isIdempotent: boolean;
  readonly maxAttempts: number;
  /** Whether another worker may take the call, none ever will, or only those that have refused or failed it are left. */
  readonly outlook: 'otherWorker' | 'noWorker' | 'sameWorkers';
  /** With `sameWorkers`: whether they have refused it for `waitForWorkerMs`. */
  readonly isStuck: () => boolean;
  readonly budget: RetryBudget;
  readonly random: Random;
}

/**
 * Decides whether a call goes on after a failure, and when. One policy lasts for all attempts and resumptions of what the caller asked for.
 *
 * - No handler received the call: it goes to the next worker at once. It goes back to one that refused it only after a pause.
 * - A handler may have received it: only an idempotent call is retried, with backoff, up to `maxAttempts` and within the retry budget.
 * - Its worker shut down gracefully: an idempotent call goes on at once, and spends neither an attempt nor retry budget.
 * - Two workers crashed with it: it fails.
 * - With `maxRuns`: an idempotent call moves at once after any failure of a worker, until that many have run it.
 */
export class RetryPolicy {
  readonly rules: RetryRules;
  #avoided: Map<string, true> | undefined;
  #unfit: Set<string> | undefined;
  #wasServed = false;
  #isResumed = false;
  #isOver = false;
  #hasCrashedTwice = false;
  #countedAttempts = 0;
  #runs = 0;
  #crashedAt: number | undefined;

  constructor(rules: RetryRules) {
    this.rules = rules;
  }

  /** The node ids of the workers to stay away from. */
  get avoided(): ReadonlyMap<string, true> | undefined {
    return this.#avoided;
  }

  /** The node ids of the workers that lack what the call asks for, although they have its method. The call never goes back to them. */
  get unfit(): ReadonlySet<string> | undefined {
    return this.#unfit;
  }

  /** Whether a worker has sent a response or a first item. Later calls go to the front of the queue. */
  get wasServed(): boolean {
    return this.#wasServed;
  }

  /** Whether further attempts go on from another one, which sent items or whose worker shut down. They may have nothing to say for long. */
  get isResumed(): boolean {
    return this.#isResumed;
  }

  /** Whether no further call may follow: two workers have crashed, `maxRuns` have run it, or none came in time. */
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

  /** Whether the call is limited by `maxRuns`. */
  get countsRuns(): boolean {
    return this.rules.maxRuns !== UNLIMITED;
  }

  /** An attempt begins. */
  attempted(): void {
    this.#runs++;
  }

  /** A call begins, the first one or a resumption. */
  beginCall(): void {
    this.#countedAttempts = 0;
    this.#isResumed ||= this.wasServed;
  }

  /** A worker has sent the response, or the first item of a stream. */
  served(): void {
    this.#wasServed = true;
  }

  /** An attempt has failed, before or after its first item. */
  failed({ kind, error, nodeId, hasCrashed }: Failure, now: number): void {
    this.#isResumed ||= kind === 'shutdown';
    if (this.rules.avoidsAfter(error)) this.#avoid(nodeId);
    if (error.notTaken) this.#runs--;
    if (kind === 'unfit') this.#unfit = new Set(this.#unfit).add(nodeId);
    this.#hasCrashedTwice ||= hasCrashed && this.#hasRecentCrash(now);
    if (hasCrashed) this.#crashedAt = now;
    this.#isOver ||= this.#hasCrashedTwice || !this.hasRunsLeft;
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
    if (this.countsRuns) return this.hasRunsLeft;
    return !this.#hasRecentCrash(now) && this.#countedAttempts + 1 < Math.max(maxAttempts, 2);
  }

  /** Returns the milliseconds until the next attempt. @throws RpcError the error of the call, if there is none. */
  delayMs(failure: Failure, facts: RetryFacts): number {
    const { kind, error } = failure;
    if (kind === 'unfit' && facts.outlook === 'otherWorker') return 0;
    if (error.notTaken) return this.#afterRefusal(error, facts);
    if (!facts.isIdempotent) throw error;
    if (this.countsRuns) return this.#afterRun(failure, facts);
    if (error.code !== 'UNAVAILABLE') throw error;
    if (this.#isOver) throw this.explain(error);
    return kind === 'shutdown' ? 0 : this.#backOff(error, facts);
  }

  /** Adds to the error of a call that a worker had taken that two workers have crashed, if they have. */
  explain(error: RpcError): RpcError {
    return this.#hasCrashedTwice ? gaveUp(error, '2 workers broke down while they handled it') : error;
  }

  #afterRefusal(error: RpcError, facts: RetryFacts): number {
    if (!REFUSALS.has(error.code) || facts.outlook === 'noWorker') throw error;
    if (facts.outlook === 'otherWorker') return 0;
    if (error.retryAfterMs !== undefined && !this.countsRuns) return this.#backOff(error, facts);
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

  #backOff(error: RpcError, { maxAttempts, budget, now, random }: RetryFacts): number {
    if (++this.#countedAttempts >= maxAttempts) throw gaveUp(error, maxAttempts === 1 ? '1 attempt' : `${maxAttempts} attempts`);
    if (!budget.tryRetry(now)) throw gaveUp(error, 'too many calls are being retried');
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

function isTimeout({ code }: RpcError): boolean {
  return code === 'DEADLINE_EXCEEDED';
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
const MAX_AVOIDED = 2;
