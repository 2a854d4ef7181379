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
  readonly #rests = new Map<string, number>();

  note(nodeId: string, hasFailed: boolean): void {
    if (!hasFailed && this.#rates.size === 0) return;
    const rate = (1 - CALL_WEIGHT) * this.#rateOf(nodeId) + (hasFailed ? CALL_WEIGHT : 0);
    if (rate < FORGOTTEN_BELOW) return this.forget(nodeId);
    this.#rates.set(nodeId, rate);
    if (rate <= MARGIN) this.#rests.delete(nodeId);
    else if (!this.#rests.has(nodeId)) this.#rests.set(nodeId, 0);
  }

  /** Discards a worker's error rate, because the worker is gone, has restarted or has recovered. */
  forget(nodeId: string): void {
    this.#rates.delete(nodeId);
    this.#rests.delete(nodeId);
  }

  /** Whether any worker has a high error rate. If none has, {@link choose} skips no candidate. */
  get hasFailing(): boolean {
    return this.#rests.size > 0;
  }

  /**
   * Calls `pick` to choose among the candidates, after removing the workers with a high error rate
   * that have already had their one call in this round.
   */
  choose<T extends Candidate>(candidates: readonly T[], pick: (candidates: readonly T[]) => T): T {
    const limit = MARGIN + candidates.reduce((lowest, { nodeId }) => Math.min(lowest, this.#rateOf(nodeId)), 1);
    const chosen = pick(candidates.filter(({ nodeId }) => this.#rateOf(nodeId) <= limit || !this.#tryRest(nodeId)));
    if (this.#rateOf(chosen.nodeId) > limit) this.#rests.set(chosen.nodeId, candidates.length - 1);
    return chosen;
  }

  #tryRest(nodeId: string): boolean {
    const rest = this.#rests.get(nodeId) ?? 0;
    if (rest > 0) this.#rests.set(nodeId, rest - 1);
    return rest > 0;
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
const FORGOTTEN_BELOW = 0.01;
