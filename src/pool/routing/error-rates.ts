import type { Candidate } from './candidate.ts';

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
  readonly #errorRates = new Map<string, number>();
  /**
   * For each worker whose error rate is above {@link ERROR_RATE_MARGIN}, the number of upcoming
   * choices in which the worker is skipped.
   */
  readonly #skipsLeft = new Map<string, number>();

  record(nodeId: string, hasFailed: boolean): void {
    if (!hasFailed && this.#errorRates.size === 0) return;
    const errorRate = (1 - LATEST_CALL_WEIGHT) * this.#errorRateOf(nodeId) + (hasFailed ? LATEST_CALL_WEIGHT : 0);
    if (errorRate < MIN_TRACKED_RATE) return this.forget(nodeId);
    this.#errorRates.set(nodeId, errorRate);
    if (errorRate <= ERROR_RATE_MARGIN) this.#skipsLeft.delete(nodeId);
    else if (!this.#skipsLeft.has(nodeId)) this.#skipsLeft.set(nodeId, 0);
  }

  /** Discards a worker's error rate, because the worker is gone, has restarted or has recovered. */
  forget(nodeId: string): void {
    this.#errorRates.delete(nodeId);
    this.#skipsLeft.delete(nodeId);
  }

  /** Whether any worker has a high error rate. If none has, {@link choose} skips no candidate. */
  get hasFailing(): boolean {
    return this.#skipsLeft.size > 0;
  }

  /**
   * Calls `pick` to choose among the candidates, after removing the workers with a high error rate
   * that have already had their one call in this round. `onThrottled` is called when such a worker
   * gets that call.
   */
  choose<T extends Candidate>(
    candidates: readonly T[],
    pick: (candidates: readonly T[]) => T,
    onThrottled?: (nodeId: string, rates: { errorRate: number; lowestErrorRate: number }) => void,
  ): T {
    const lowestErrorRate = candidates.reduce((lowest, { nodeId }) => Math.min(lowest, this.#errorRateOf(nodeId)), 1);
    const maxErrorRate = ERROR_RATE_MARGIN + lowestErrorRate;
    const chosenWorker = pick(
      candidates.filter(({ nodeId }) => this.#errorRateOf(nodeId) <= maxErrorRate || !this.#trySkip(nodeId)),
    );
    const errorRate = this.#errorRateOf(chosenWorker.nodeId);
    if (errorRate <= maxErrorRate) return chosenWorker;
    this.#skipsLeft.set(chosenWorker.nodeId, candidates.length - 1);
    onThrottled?.(chosenWorker.nodeId, { errorRate, lowestErrorRate });
    return chosenWorker;
  }

  #trySkip(nodeId: string): boolean {
    const skipsLeft = this.#skipsLeft.get(nodeId) ?? 0;
    if (skipsLeft > 0) this.#skipsLeft.set(nodeId, skipsLeft - 1);
    return skipsLeft > 0;
  }

  #errorRateOf(nodeId: string): number {
    return this.#errorRates.get(nodeId) ?? 0;
  }
}

/**
 * The weight of each call in the moving average. Five errors in a row exceed
 * {@link ERROR_RATE_MARGIN}.
 */
const LATEST_CALL_WEIGHT = 0.1;
/**
 * How far a worker's error rate may exceed the lowest rate before the worker is throttled. Random
 * variation alone rarely causes such a difference.
 */
const ERROR_RATE_MARGIN = 0.4;
const MIN_TRACKED_RATE = 0.01;
