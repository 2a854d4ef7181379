import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../util/deadlines.ts';
import type { CallConnection } from './connection.ts';

/** Looks now and then whether a client does its part, as long as it owes something: the rest of a request, to read answers, or credit for them. */
export class Patience implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #connection: CallConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #events: PatienceEvents;
  /** How much of large answers had left when that last grew, and how many checks ago that was. */
  #seenBytes = 0;
  #missedChecks = 0;

  constructor(connection: CallConnection, deadlines: DeadlineTimer, events: PatienceEvents) {
    this.#connection = connection;
    this.#deadlines = deadlines;
    this.#events = events;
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
    const { unfinished, sending, overdueBytes } = this.#connection;
    this.#events.onStalled(unfinished.findStalled(CHECKS));
    this.#checkAnswers();
    if (overdueBytes > 0) this.#connection.onOverdue();
    if (unfinished.oldest !== undefined || sending.singleBytes > 0) this.begin();
  }

  /** A client may leave its streams unread for as long as it likes, and they may hold all credit of the connection. */
  #checkAnswers(): void {
    const { sending, lanes } = this.#connection;
    const isStill = sending.singleBytes > 0 && sending.sentBytes === this.#seenBytes && lanes.every((lane) => lane.load === 0);
    this.#seenBytes = sending.sentBytes;
    this.#missedChecks = isStill ? this.#missedChecks + 1 : 0;
    if (this.#missedChecks <= CHECKS) return;
    this.#missedChecks = 0;
    this.#events.onAnswersStalled();
  }
}

/** What a client has left undone for {@link STALLED_MS}. */
export interface PatienceEvents {
  /** These requests do not go on. */
  onStalled(callIds: readonly number[]): void;
  /** None of the large answers that wait goes on. */
  onAnswersStalled(): void;
}

/** How long a request or an answer may stand still. */
export const STALLED_MS = 60_000;
const CHECK_EVERY_MS = 10_000;
const CHECKS = STALLED_MS / CHECK_EVERY_MS;
