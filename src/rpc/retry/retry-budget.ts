/** How many second attempts a {@link RetryBudget} allows in any 10 seconds. */
export interface RetryBudgetOptions {
  /** One for this many calls. Default 5. */
  readonly callsPerRetry?: number;
  /** So many more, so that clients with few calls can retry too. Default 100. */
  readonly reserve?: number;
}

/**
 * Keeps retries from overloading a cluster that is already failing: they are limited to a share of
 * the calls.
 */
export class RetryBudget {
  readonly #callsPerRetry: number;
  readonly #reserve: number;
  /**
   * What happened in each of the last ten seconds; the slot of a second is its number modulo 10.
   */
  readonly #seconds: readonly Second[] = Array.from({ length: WINDOW_SECONDS }, () => ({
    second: 0,
    calls: 0,
    retries: 0,
  }));

  constructor({ callsPerRetry = 5, reserve = 100 }: RetryBudgetOptions = {}) {
    this.#callsPerRetry = callsPerRetry;
    this.#reserve = reserve;
  }

  /** A call makes its first attempt. `now`: monotonic milliseconds. */
  recordCall(now: number): void {
    this.#at(now).calls++;
  }

  /** Takes one retry from the budget, or returns false if none is left: the call must then fail. */
  tryRetry(now: number): boolean {
    if (this.left(now) === 0) return false;
    this.#at(now).retries++;
    return true;
  }

  /** How many retries are left right now. */
  left(now: number): number {
    const present = this.#at(now);
    const recent = this.#seconds.filter(({ second }) => second > present.second - WINDOW_SECONDS);
    const allowed = this.#reserve + recent.reduce((sum, { calls }) => sum + calls, 0) / this.#callsPerRetry;
    return Math.max(0, Math.floor(allowed - recent.reduce((sum, { retries }) => sum + retries, 0)));
  }

  #at(now: number): Second {
    const second = Math.floor(now / 1000);
    const slot = this.#seconds[second % WINDOW_SECONDS] as Second;
    if (slot.second !== second) Object.assign(slot, { second, calls: 0, retries: 0 });
    return slot;
  }
}

interface Second {
  second: number;
  calls: number;
  retries: number;
}

const WINDOW_SECONDS = 10;
