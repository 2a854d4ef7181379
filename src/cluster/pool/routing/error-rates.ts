import type { Candidate } from './strategies.ts';

/**
 * How often the calls of one method end with an error at each worker, whatever the code.
 *
 * A worker that fails at once has no calls in flight, so it looks idle and would get most calls.
 * Ejection does not cover all such workers: the code may be one that is usually about the call, or
 * most workers may fail. So a worker that fails far more often than another gets at most one call
 * in each round, as with `roundRobin`. Errors that all workers return alike, such as those for bad
 * requests, change nothing.
 */
export class ErrorRates {
  /** A moving average from 0 to 1, by node id. Only workers with recent errors. */
  readonly #rates = new Map<string, number>();
  /** For each worker whose rate is above {@link MARGIN}: how many more choices leave it out. */
  readonly #rests = new Map<string, number>();

  note(nodeId: string, hasFailed: boolean): void {
    if (!hasFailed && this.#rates.size === 0) return;
    const rate = (1 - CALL_WEIGHT) * this.#rateOf(nodeId) + (hasFailed ? CALL_WEIGHT : 0);
    if (rate < FORGOTTEN_BELOW) return this.forget(nodeId);
    this.#rates.set(nodeId, rate);
    if (rate <= MARGIN) this.#rests.delete(nodeId);
    else if (!this.#rests.has(nodeId)) this.#rests.set(nodeId, 0);
  }

  /** The worker is gone, has restarted or recovered. */
  forget(nodeId: string): void {
    this.#rates.delete(nodeId);
    this.#rests.delete(nodeId);
  }

  /** Whether most calls fail at some worker. If not, {@link choose} leaves out none. */
  get hasFailing(): boolean {
    return this.#rests.size > 0;
  }

  /**
   * Has `pick` choose among the candidates, without the failing ones that have had their call in
   * this round.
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

/** Five errors in a row exceed the margin. */
const CALL_WEIGHT = 0.1;
/** By how much the rate of a worker may exceed the lowest one. Chance alone seldom does that. */
const MARGIN = 0.4;
const FORGOTTEN_BELOW = 0.01;
