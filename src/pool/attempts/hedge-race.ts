import { AsyncResource } from 'node:async_hooks';
import type { Reason } from '../../base/errors/reasons.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Failure } from '../../rpc/retry/failure.ts';
import type { RetryBudget } from '../../rpc/retry/retry-budget.ts';
import type { Attempt } from './attempt.ts';

/**
 * An attempt that has received its response, or the first item of its stream. The attempt has not
 * been ended yet.
 */
export interface Success<T> {
  readonly kind: 'success';
  readonly attempt: Attempt;
  readonly response: T;
  readonly at: number;
}

/** The operations of a call that {@link HedgeRace} uses. */
export interface RacedCall<T> {
  send(attempt: Attempt): Promise<T>;
  succeeded(attempt: Attempt, response: T): Success<T>;
  failed(attempt: Attempt, thrown: unknown): Failure;
  /** Creates a parallel attempt at another worker, if one is free and the budget allows it. */
  hedgeOf(attempt: Attempt, budget: RetryBudget, reason: Reason): Attempt | undefined;
  /**
   * Waits for a free slot at any worker and creates an attempt there, unless the signal aborts
   * first.
   */
  replacementOf(attempt: Attempt, signal: AbortSignal): Promise<Attempt | undefined>;
  /** Records that one attempt has failed while the other is still running. */
  recordParallelFailure(failure: Failure): void;
  discard(attempt: Attempt): void;
}

/**
 * Request hedging (Dean and Barroso, "The Tail at Scale"): runs an attempt, and starts a second one
 * in parallel if the first takes too long. The first response wins. Only idempotent calls are
 * hedged.
 */
export class HedgeRace<T> {
  readonly #call: RacedCall<T>;
  /**
   * The caller's async context. A shared timer starts the hedge, and interceptors and strategies
   * must not run in that timer's context.
   */
  readonly #asyncScope = new AsyncResource('RpcAttempts');
  readonly #runningAttempts: Attempt[] = [];
  /** Cancels the hedged attempt while that attempt waits in the queue for a slot. */
  #queuedReplacement: AbortController | undefined;
  /** The attempt whose worker was declared failed, and for which a replacement was requested. */
  #attemptAtFailedWorker: Attempt | undefined;
  /**
   * Set when one of two attempts was cancelled, for example because the source of an upload cannot
   * be opened twice. A replacement would end the same way, so none is started, and the remaining
   * attempt runs alone.
   */
  #isReplacementOff = false;
  #settleRace: ((outcome: Success<T> | Failure) => void) | undefined;

  constructor(call: RacedCall<T>) {
    this.#call = call;
  }

  /**
   * Runs the attempt. Resolves with the first response, with the first error that blames the call
   * itself, or with the last failure if all attempts fail.
   */
  run(attempt: Attempt): Promise<Success<T> | Failure> {
    return new Promise((resolve) => {
      this.#settleRace = resolve;
      this.#startAttempt(attempt);
    });
  }

  /** Starts a second attempt at another worker, because `attempt` is slow. */
  hedge(attempt: Attempt, budget: RetryBudget, reason: Reason): void {
    if (!this.#isOnlyAttempt(attempt)) return;
    try {
      this.#asyncScope.runInAsyncScope(() => {
        const hedgeAttempt = this.#call.hedgeOf(attempt, budget, reason);
        if (hedgeAttempt) this.#startAttempt(hedgeAttempt);
      });
    } catch (thrown) {
      logHedgeError(attempt, thrown);
    }
  }

  /**
   * Starts a second attempt at the next free worker, because the worker of `attempt` was declared
   * failed. The first attempt keeps running, because its worker may only have a blocked event loop.
   */
  replace(attempt: Attempt): void {
    if (!this.#isOnlyAttempt(attempt) || this.#isReplacementOff) return;
    this.#attemptAtFailedWorker = attempt;
    this.#queuedReplacement = new AbortController();
    const { signal } = this.#queuedReplacement;
    void this.#asyncScope.runInAsyncScope(async () => {
      const replacement = await this.#call
        .replacementOf(attempt, signal)
        .catch((thrown: unknown) => void logHedgeError(attempt, thrown));
      if (signal.aborted) return void replacement?.abandon();
      this.#queuedReplacement = undefined;
      if (replacement) this.#startAttempt(replacement);
    });
  }

  /** Whether the attempt has not responded yet, so that a parallel attempt could still win. */
  isUndecided(attempt: Attempt): boolean {
    return this.#runningAttempts.includes(attempt) && !attempt.isCommitted;
  }

  #isOnlyAttempt(attempt: Attempt): boolean {
    return this.#runningAttempts.length === 1 && this.isUndecided(attempt) && !this.#queuedReplacement;
  }

  #leaveQueue(): void {
    this.#queuedReplacement?.abort();
    this.#queuedReplacement = undefined;
  }

  /**
   * Makes `attempt` the only attempt of the call, by cancelling any other that is running or
   * queued.
   */
  commit(attempt: Attempt): void {
    this.#leaveQueue();
    const index = this.#runningAttempts.findIndex((other) => other !== attempt);
    if (index >= 0 && this.#runningAttempts.includes(attempt))
      this.#runningAttempts.splice(index, 1)[0]?.cancel(attempt);
  }

  #startAttempt(attempt: Attempt): void {
    this.#runningAttempts.push(attempt);
    this.#call.send(attempt).then(
      (response) => this.#handleResponse(attempt, response),
      (thrown: unknown) => this.#handleFailure(attempt, this.#call.failed(attempt, thrown)),
    );
  }

  #handleResponse(attempt: Attempt, response: T): void {
    if (!attempt.cancelled) return this.#finishRace(attempt, this.#call.succeeded(attempt, response));
    attempt.abandon();
    this.#call.discard(attempt);
  }

  #handleFailure(attempt: Attempt, failure: Failure): void {
    if (attempt.cancelled) return;
    this.#runningAttempts.splice(this.#runningAttempts.indexOf(attempt), 1);
    if (failure.kind === 'callError' || this.#runningAttempts.length === 0) return this.#finishRace(attempt, failure);
    this.#call.recordParallelFailure(failure);
    this.#isReplacementOff ||= failure.kind === 'cancelled';
    // A full worker has refused the replacement, so queue it again. A full worker reserves its next
    // free slot only for a call that is waiting in the queue.
    if (failure.kind === 'full' && this.#attemptAtFailedWorker) this.replace(this.#attemptAtFailedWorker);
  }

  #finishRace(attempt: Attempt, outcome: Success<T> | Failure): void {
    this.#settleRace?.(outcome);
    // A stream keeps its race, which must not keep the first item in memory.
    this.#settleRace = undefined;
    this.#leaveQueue();
    for (let losingAttempt = this.#runningAttempts.pop(); losingAttempt; losingAttempt = this.#runningAttempts.pop())
      if (losingAttempt !== attempt) losingAttempt.cancel(attempt);
  }
}

/**
 * Logs an error that was thrown while starting a second attempt, for example by a custom strategy.
 * The call does not fail, because its first attempt may still succeed.
 */
function logHedgeError({ owner }: Attempt, thrown: unknown): void {
  const { context, method } = owner.route;
  if (context.connections.isClosed) return;
  context.registry.warn('could not choose a second worker for a slow call', RpcError.from(thrown), {
    method: method.name,
  });
}
