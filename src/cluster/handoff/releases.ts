import type { Share } from './share.ts';

/**
 * Tracks which key assignment the application's `onOwnersChange` listeners have processed.
 *
 * The listeners process one assignment at a time. If the assignment changes several times while
 * they run, they get only the newest assignment next.
 */
export class Releases {
  /**
   * The last assignment whose listeners have finished. The application has state only for keys in
   * this assignment or in {@link started}.
   */
  finished: Share;
  /** The last assignment whose listeners have started. */
  latest: Share;
  #isRunning = false;
  /** Why the listeners will run next. */
  #due: 'atChange' | 'repeat' | 'stale' = 'atChange';

  constructor(empty: Share) {
    this.finished = empty;
    this.latest = empty;
  }

  /** Whether the application's state is stale, and the listeners have not been told yet. */
  get isStale(): boolean {
    return this.#due === 'stale';
  }

  /** Whether the application has no state for any key. */
  get isEmpty(): boolean {
    return this.finished.isEmpty && this.latest.isEmpty;
  }

  markStale(): void {
    this.#due = 'stale';
  }

  /** Makes the listeners run once more, even if the assignment has not changed. */
  repeat(): void {
    if (this.#due === 'atChange') this.#due = 'repeat';
  }

  /**
   * Returns true if the caller must now run the listeners with {@link started}.
   *
   * If the listeners run only because of {@link repeat}, `started` remains the same object. That
   * lets the caller skip the listeners that have already seen it.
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
