import { AsyncResource } from 'node:async_hooks';
import { RpcError } from '../errors/rpc-error.ts';
import type { Failure } from '../retry/failure.ts';
import type { RetryBudget } from '../retry/retry-budget.ts';
import type { Attempt } from './attempt.ts';

/** The attempt that got the response, or the first item of a stream. It has not ended yet. */
export interface Success<T> {
  readonly kind: 'success';
  readonly attempt: Attempt;
  readonly response: T;
  readonly at: number;
}

/** What a race needs of its call. */
export interface RacedCall<T> {
  send(attempt: Attempt): Promise<T>;
  succeeded(attempt: Attempt, response: T): Success<T>;
  failed(attempt: Attempt, thrown: unknown): Failure;
  /** Begins an attempt at another worker, if one is free and the budget allows it. */
  hedgeOf(attempt: Attempt, budget: RetryBudget): Attempt | undefined;
  /** An attempt has failed while the other one still runs. */
  lostOne(failure: Failure): void;
  discard(response: T): void;
}

/** Hedging: runs an attempt, and a second one beside it when the first takes long. The first response wins. Only for idempotent calls. */
export class HedgeRace<T> {
  readonly #call: RacedCall<T>;
  /** The caller's async context. A shared timer begins the hedge, and interceptors and strategies must not see its context. */
  readonly #scope = new AsyncResource('RpcAttempts');
  readonly #running: Attempt[] = [];
  #settle!: (outcome: Success<T> | Failure) => void;

  constructor(call: RacedCall<T>) {
    this.#call = call;
  }

  /** Resolves with the first response, an error that is about the call, or the last failure. */
  run(attempt: Attempt): Promise<Success<T> | Failure> {
    return new Promise((resolve) => {
      this.#settle = resolve;
      this.#start(attempt);
    });
  }

  /** The attempt takes long: another worker tries too. */
  hedge(attempt: Attempt, budget: RetryBudget): void {
    if (this.#running.length > 1 || attempt.cancelled || attempt.isCommitted) return;
    try {
      this.#scope.runInAsyncScope(() => {
        const second = this.#call.hedgeOf(attempt, budget);
        if (second) this.#start(second);
      });
    } catch (thrown) {
      // A timer calls this, and strategies are the application's code. The first attempt may still succeed.
      const { context, method } = attempt.owner.route;
      context.registry.warn('could not choose a second worker for a slow call', RpcError.from(thrown), { method: method.name });
    }
  }

  /** Cancels the other attempt, if one runs. */
  commit(attempt: Attempt): void {
    const index = this.#running.findIndex((other) => other !== attempt);
    if (index >= 0 && this.#running.includes(attempt)) this.#running.splice(index, 1)[0]?.cancel(attempt);
  }

  #start(attempt: Attempt): void {
    this.#running.push(attempt);
    this.#call.send(attempt).then(
      (response) => this.#responded(attempt, response),
      (thrown: unknown) => this.#failed(attempt, this.#call.failed(attempt, thrown)),
    );
  }

  #responded(attempt: Attempt, response: T): void {
    if (!attempt.cancelled) return this.#finish(attempt, this.#call.succeeded(attempt, response));
    attempt.abandon();
    this.#call.discard(response);
  }

  #failed(attempt: Attempt, failure: Failure): void {
    if (attempt.cancelled) return;
    this.#running.splice(this.#running.indexOf(attempt), 1);
    if (failure.kind === 'callError' || this.#running.length === 0) this.#finish(attempt, failure);
    else this.#call.lostOne(failure);
  }

  #finish(attempt: Attempt, outcome: Success<T> | Failure): void {
    this.#settle(outcome);
    for (let other = this.#running.pop(); other; other = this.#running.pop()) if (other !== attempt) other.cancel(attempt);
  }
}
