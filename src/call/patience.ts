import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../util/deadlines.ts';
import type { CallConnection } from './connection.ts';

/** Looks now and then whether a client does its part, as long as it owes something: the rest of a request, or to read answers. */
export class Patience implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #connection: CallConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #onStalled: (callIds: readonly number[]) => void;

  /** `onStalled` is told of the requests that do not go on. */
  constructor(connection: CallConnection, deadlines: DeadlineTimer, onStalled: (callIds: readonly number[]) => void) {
    this.#connection = connection;
    this.#deadlines = deadlines;
    this.#onStalled = onStalled;
  }

  /** The client owes something from now on. */
  begin(): void {
    if (this.heapIndex !== NOT_IN_HEAP || this.#connection.closed) return;
    this.deadlineAt = this.#connection.clock.now() + CHECK_EVERY_MS;
    this.#deadlines.add(this);
  }

  /** The connection has ended. */
  stop(): void {
    this.#deadlines.remove(this);
  }

  onDeadline(): void {
    const { unfinished, overdueBytes } = this.#connection;
    this.#onStalled(unfinished.findStalled(STALLED_MS / CHECK_EVERY_MS));
    if (overdueBytes > 0) this.#connection.onOverdue();
    if (unfinished.oldest !== undefined) this.begin();
  }
}

/** How long a request may stand still. */
export const STALLED_MS = 60_000;
const CHECK_EVERY_MS = 10_000;
