import type { KeyAssignment } from './key-assignment.ts';

/**
 * Tracks which key assignment the application's `onOwnersChange` listeners have processed.
 *
 * The listeners process one assignment at a time. If the assignment changes several times while
 * they run, they get only the newest assignment next.
 */
export class ListenerProgress {
  /**
   * The last assignment whose listeners have finished. The application has state only for keys in
   * this assignment or in {@link started}.
   */
  finished: KeyAssignment;
  /** The last assignment whose listeners have started. */
  started: KeyAssignment;
  #isRunning = false;
  /** Why the listeners will run next. */
  #trigger: 'change' | 'repeat' | 'stale' = 'change';

  constructor(empty: KeyAssignment) {
    this.finished = empty;
    this.started = empty;
  }

  /** Whether the application's state is stale, and the listeners have not been told yet. */
  get isStale(): boolean {
    return this.#trigger === 'stale';
  }

  /** Whether the application has no state for any key. */
  get isEmpty(): boolean {
    return this.finished.isEmpty && this.started.isEmpty;
  }

  markStale(): void {
    this.#trigger = 'stale';
  }

  /** Makes the listeners run once more, even if the assignment has not changed. */
  repeat(): void {
    if (this.#trigger === 'change') this.#trigger = 'repeat';
  }

  /**
   * Returns true if the caller must now run the listeners with {@link started}.
   *
   * If the listeners run only because of {@link repeat}, `started` remains the same object. That
   * lets the caller skip the listeners that have already seen it.
   */
  tryStart(assignment: KeyAssignment): boolean {
    const isSameAssignment = !this.isStale && assignment.equals(this.started);
    if (this.#isRunning || (isSameAssignment && this.#trigger === 'change')) return false;
    if (!isSameAssignment) this.started = assignment;
    this.#isRunning = true;
    this.#trigger = 'change';
    return true;
  }

  finish(): void {
    this.finished = this.started;
    this.#isRunning = false;
  }
}
