import type { Share } from './share.ts';

/**
 * What the listeners have been told. They get one share at a time, and skip those that are replaced
 * meanwhile.
 */
export class Releases {
  /**
   * The last share whose listeners have ended. The worker has no state outside of this one and
   * {@link latest}.
   */
  finished: Share;
  /** The last share whose listeners have begun. */
  latest: Share;
  #isRunning = false;
  #due: 'atChange' | 'repeat' | 'stale' = 'atChange';

  constructor(empty: Share) {
    this.finished = empty;
    this.latest = empty;
  }

  /** Whether the listeners have yet to hear that their state is stale. */
  get isStale(): boolean {
    return this.#due === 'stale';
  }

  /** Whether the worker has no state. */
  get isEmpty(): boolean {
    return this.finished.isEmpty && this.latest.isEmpty;
  }

  markStale(): void {
    this.#due = 'stale';
  }

  /** Has the next share begin even if it is the same. */
  repeat(): void {
    if (this.#due === 'atChange') this.#due = 'repeat';
  }

  /**
   * Returns whether the listeners are to get {@link latest} now. That stays the same object for a
   * mere repeat.
   */
  begin(share: Share): boolean {
    const isSame = !this.isStale && share.equals(this.latest);
    if (this.#isRunning || (isSame && this.#due === 'atChange')) return false;
    if (!isSame) this.latest = share;
    this.#isRunning = true;
    this.#due = 'atChange';
    return true;
  }

  end(): void {
    this.finished = this.latest;
    this.#isRunning = false;
  }
}
