import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { Call } from './call.ts';
import type { CallConnection } from './connection.ts';

/**
 * Protects a server from slow clients. It finds the calls whose client has not continued its
 * request, or not read its response, for {@link timeoutMs}. A stream may stay unread for longer,
 * unless the server needs the memory. The timer runs only while a request is incomplete or queued,
 * or output is waiting to be sent.
 */
export class StallTimer implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #connection: CallConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #calls: StallingCalls;
  /**
   * The scheduler's `sentBytes` at the previous check, and the number of consecutive checks in
   * which it has not grown although responses were queued.
   */
  #lastSentBytes = 0;
  #missedChecks = 0;

  constructor(connection: CallConnection, deadlines: DeadlineTimer, calls: StallingCalls) {
    this.#connection = connection;
    this.#deadlines = deadlines;
    this.#calls = calls;
  }

  get timeoutMs(): number {
    return this.#connection.stallTimeoutMs;
  }

  /** Starts the periodic checks, unless they are already running. */
  begin(): void {
    if (this.heapIndex !== NOT_IN_HEAP || this.#connection.closed) return;
    this.deadlineAt = this.#connection.clock.now() + this.timeoutMs / CHECKS_PER_TIMEOUT;
    this.#deadlines.add(this);
  }

  /** Stops the checks, because the connection has ended. */
  stop(): void {
    this.#deadlines.remove(this);
  }

  onDeadline(): void {
    const { unfinished, sending, readSlice, backlogBytes } = this.#connection;
    // Skip the checks while input is paused locally, because the client's progress is not visible
    // then.
    if (!readSlice.isPaused) {
      const stalledRequests = unfinished.findStalled(CHECKS_PER_TIMEOUT);
      if (stalledRequests.length > 0) this.#calls.onRequestsStalled(stalledRequests);
      this.#checkResponses();
      this.#checkStreams();
    }
    if (backlogBytes > 0) this.#connection.onBacklog();
    const hasPendingRequests = this.#calls.reportPending();
    if (hasPendingRequests || unfinished.oldest !== undefined || sending.waitingBytes > 0) this.begin();
  }

  #checkResponses(): void {
    const { sending } = this.#connection;
    const hasNoProgress = sending.unaryQueuedBytes > 0 && sending.sentBytes === this.#lastSentBytes;
    this.#lastSentBytes = sending.sentBytes;
    this.#missedChecks = hasNoProgress ? this.#missedChecks + 1 : 0;
    if (this.#missedChecks <= CHECKS_PER_TIMEOUT) return;
    this.#missedChecks = 0;
    this.#calls.onResponsesStalled();
  }

  #checkStreams(): void {
    const stalledCalls = this.#calls
      .all()
      .filter(({ outbound }) => (outbound?.countUnreadCheck() ?? 0) > CHECKS_PER_TIMEOUT);
    if (stalledCalls.length > 0 && this.#connection.memory.budget.isBusy)
      this.#calls.onStreamsStalled(stalledCalls.map(({ id }) => id));
  }
}

/** The calls of the connection that is watched. */
export interface StallingCalls {
  all(): readonly Call[];
  /**
   * Warns the operator if a server limit is holding up requests. Returns whether any complete
   * request is queued.
   */
  reportPending(): boolean;
  /** Called with the calls whose client has stopped sending in the middle of a message. */
  onRequestsStalled(callIds: readonly number[]): void;
  /** Called when none of the queued large responses has made progress for the whole timeout. */
  onResponsesStalled(): void;
  /** Called with the streams that the client is not reading, if the server needs their memory. */
  onStreamsStalled(callIds: readonly number[]): void;
}

/** The timeout is divided into this many checks. */
const CHECKS_PER_TIMEOUT = 6;
