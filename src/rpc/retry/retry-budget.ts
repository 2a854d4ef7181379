/** The number of retries that a {@link RetryBudget} allows in any 10 seconds. */
export interface RetryBudgetOptions {
  /** The budget grows by one retry for this many calls. Default 5. */
  readonly callsPerRetry?: number;
  /**
   * The number of retries that are allowed regardless of the number of calls, so that a client with
   * few calls can retry too. Default 100.
   */
  readonly reserve?: number;
}

/**
 * A retry budget: limits retries to a share of the calls in a sliding window of ten seconds, so
 * that retries cannot overload a cluster that is already failing.
 */
export class RetryBudget {
  readonly #callsPerRetry: number;
  readonly #reserveRetries: number;
  /**
   * A ring buffer with the counts of calls and retries in each of the last ten seconds. The index
   * of a second is its number modulo 10.
   */
  readonly #buckets: readonly SecondBucket[] = Array.from({ length: WINDOW_SECONDS }, () => ({
    second: 0,
    calls: 0,
    retries: 0,
  }));

  constructor({ callsPerRetry = 5, reserve = 100 }: RetryBudgetOptions = {}) {
    this.#callsPerRetry = callsPerRetry;
    this.#reserveRetries = reserve;
  }

  /**
   * Counts the first attempt of a call, which enlarges the budget. `now` is in monotonic
   * milliseconds.
   */
  recordCall(now: number): void {
    this.#bucketAt(now).calls++;
  }

  /**
   * Takes one retry from the budget. Returns false if the budget is exhausted, in which case the
   * call must not be retried.
   */
  tryRetry(now: number): boolean {
    if (this.left(now) === 0) return false;
    this.#bucketAt(now).retries++;
    return true;
  }

  /** Returns how many more retries the budget allows now. */
  left(now: number): number {
    const currentBucket = this.#bucketAt(now);
    const recentBuckets = this.#buckets.filter(({ second }) => second > currentBucket.second - WINDOW_SECONDS);
    const allowedRetries =
      this.#reserveRetries + recentBuckets.reduce((sum, { calls }) => sum + calls, 0) / this.#callsPerRetry;
    return Math.max(0, Math.floor(allowedRetries - recentBuckets.reduce((sum, { retries }) => sum + retries, 0)));
  }

  #bucketAt(now: number): SecondBucket {
    const second = Math.floor(now / 1000);
    const bucket = this.#buckets[second % WINDOW_SECONDS] as SecondBucket;
    if (bucket.second !== second) Object.assign(bucket, { second, calls: 0, retries: 0 });
    return bucket;
  }
}

interface SecondBucket {
  second: number;
  calls: number;
  retries: number;
}

const WINDOW_SECONDS = 10;
