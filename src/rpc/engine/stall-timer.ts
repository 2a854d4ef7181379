import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { Call } from './call.ts';
import type { CallConnection } from './connection.ts';

/**
 * Finds the calls whose client has not continued its request, or read its response, for
 * {@link timeoutMs}. A stream may stay unread for longer, unless the server needs its memory. The
 * timer runs only while the client owes something.
 */
export class StallTimer implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #connection: CallConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #calls: StallingCalls;
  /** How much of large responses had left when that last grew, and how many checks ago that was. */
  #seenBytes = 0;
  #missedChecks = 0;

  constructor(connection: CallConnection, deadlines: DeadlineTimer, calls: StallingCalls) {
    this.#connection = connection;
    this.#deadlines = deadlines;
    this.#calls = calls;
  }

  get timeoutMs(): number {
    return this.#connection.stallTimeoutMs;
  }

  /** The client owes something from now on. */
  begin(): void {
    if (this.heapIndex !== NOT_IN_HEAP || this.#connection.closed) return;
    this.deadlineAt = this.#connection.clock.now() + this.timeoutMs / CHECKS;
    this.#deadlines.add(this);
  }

  /** The connection has ended. */
  stop(): void {
    this.#deadlines.remove(this);
  }

  onDeadline(): void {
    const { unfinished, sending, readSlice, backlogBytes } = this.#connection;
    // What is not read cannot show progress.
    if (!readSlice.isPaused) {
      const requests = unfinished.findStalled(CHECKS);
      if (requests.length > 0) this.#calls.onRequestsStalled(requests);
      this.#checkResponses();
      this.#checkStreams();
    }
    if (backlogBytes > 0) this.#connection.onBacklog();
    const hasPending = this.#calls.reportPending();
    if (hasPending || unfinished.oldest !== undefined || sending.waitingBytes > 0) this.begin();
  }

  #checkResponses(): void {
    const { sending } = this.#connection;
    const isStill = sending.unaryQueuedBytes > 0 && sending.sentBytes === this.#seenBytes;
    this.#seenBytes = sending.sentBytes;
    this.#missedChecks = isStill ? this.#missedChecks + 1 : 0;
    if (this.#missedChecks <= CHECKS) return;
    this.#missedChecks = 0;
    this.#calls.onResponsesStalled();
  }

  #checkStreams(): void {
    const stalled = this.#calls.all().filter(({ outbound }) => (outbound?.countUnreadCheck() ?? 0) > CHECKS);
    if (stalled.length > 0 && this.#connection.memory.budget.isBusy)
      this.#calls.onStreamsStalled(stalled.map(({ id }) => id));
  }
}

/** The calls of the connection that is watched. */
export interface StallingCalls {
  all(): readonly Call[];
  /** Tells the operator if requests wait for the server. Returns whether any wait at all. */
  reportPending(): boolean;
  /** The rest of a message to these calls does not come. */
  onRequestsStalled(callIds: readonly number[]): void;
  /** None of the large responses that wait goes on. */
  onResponsesStalled(): void;
  /** These streams are not read, and the server needs their memory. */
  onStreamsStalled(callIds: readonly number[]): void;
}

const CHECKS = 6;
