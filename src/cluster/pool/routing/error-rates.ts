import type { Candidate } from './strategies.ts';

/**
 * Tracks the error rate of one method at each worker, counting errors of every code.
 *
 * A worker that fails immediately has no calls in flight, so it looks idle and a load-based
 * strategy would send it most calls. Ejection does not catch every such worker: the error code may
 * be one that normally blames the call, or most workers may be failing. So a worker whose error
 * rate is far above the lowest one gets at most one call in each round, as with `roundRobin`.
 * Errors that all workers return equally often, such as those for bad requests, have no effect.
 */
export class ErrorRates {
  /**
   * The error rate as a moving average from 0 to 1, by node id. Only workers with recent errors
   * have an entry.
   */
  readonly #rates = new Map<string, number>();
  /**
   * For each worker whose error rate is above {@link MARGIN}, the number of upcoming choices in
   * which the worker is skipped.
   */
  readonly #skipsLeft = new Map<string, number>();

  record(nodeId: string, hasFailed: boolean): void {
    if (!hasFailed && this.#rates.size === 0) return;
    const rate = (1 - CALL_WEIGHT) * this.#rateOf(nodeId) + (hasFailed ? CALL_WEIGHT : 0);
    if (rate < MIN_TRACKED_RATE) return this.forget(nodeId);
    this.#rates.set(nodeId, rate);
    if (rate <= MARGIN) this.#skipsLeft.delete(nodeId);
    else if (!this.#skipsLeft.has(nodeId)) this.#skipsLeft.set(nodeId, 0);
  }

  /** Discards a worker's error rate, because the worker is gone, has restarted or has recovered. */
  forget(nodeId: string): void {
    this.#rates.delete(nodeId);
    this.#skipsLeft.delete(nodeId);
  }

  /** Whether any worker has a high error rate. If none has, {@link choose} skips no candidate. */
  get hasFailing(): boolean {
    return this.#skipsLeft.size > 0;
  }

  /**
   * Calls `pick` to choose among the candidates, after removing the workers with a high error rate
   * that have already had their one call in this round.
   */
  choose<T extends Candidate>(candidates: readonly T[], pick: (candidates: readonly T[]) => T): T {
    const limit = MARGIN + candidates.reduce((lowest, { nodeId }) => Math.min(lowest, this.#rateOf(nodeId)), 1);
    const chosen = pick(candidates.filter(({ nodeId }) => this.#rateOf(nodeId) <= limit || !this.#trySkip(nodeId)));
    if (this.#rateOf(chosen.nodeId) > limit) this.#skipsLeft.set(chosen.nodeId, candidates.length - 1);
    return chosen;
  }

  #trySkip(nodeId: string): boolean {
    const skipsLeft = this.#skipsLeft.get(nodeId) ?? 0;
    if (skipsLeft > 0) this.#skipsLeft.set(nodeId, skipsLeft - 1);
    return skipsLeft > 0;
  }

  #rateOf(nodeId: string): number {
    return this.#rates.get(nodeId) ?? 0;
  }
}

/** The weight of each call in the moving average. Five errors in a row exceed {@link MARGIN}. */
const CALL_WEIGHT = 0.1;
/**
 * How far a worker's error rate may exceed the lowest rate before the worker is throttled. Random
 * variation alone rarely causes such a difference.
 */
const MARGIN = 0.4;
const MIN_TRACKED_RATE = 0.01;
