import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../util/deadlines.ts';
import { CloseCode } from './close-code.ts';
import type { CallConnection } from './connection.ts';

/** Looks now and then whether a client does its part, as long as it owes something: the rest of a request, or to read answers. */
export class Patience implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #connection: CallConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #onStalled: (callIds: readonly number[]) => void;
  /** What had been sent at the last check, if the client was above its share then. */
  #sentBefore: number | undefined;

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
    this.#sentBefore = this.#excessBytes > 0 ? this.#connection.sending.sentBytes : undefined;
  }

  /** The connection has ended. */
  stop(): void {
    this.#deadlines.remove(this);
  }

  onDeadline(): void {
    const { unfinished, overdueBytes, sending, memory } = this.#connection;
    if (this.#sentBefore !== undefined && sending.sentBytes - this.#sentBefore < this.#excessBytes) {
      const reason = `the server holds ${memory.bytes} bytes for this client, more than its share of maxBufferedBytes, and it reads too slowly`;
      return this.#connection.close(CloseCode.NOT_READING, reason);
    }
    this.#onStalled(unfinished.findStalled(STALLED_MS / CHECK_EVERY_MS));
    if (overdueBytes > 0) this.#connection.onOverdue();
    if (unfinished.oldest !== undefined || this.#excessBytes > 0) this.begin();
  }

  /** How far the unread answers of an anonymous client exceed its share. Many can become ready at once, and those of a client that reads are not thrown away. */
  get #excessBytes(): number {
    const { sending, memory, transport } = this.#connection;
    return transport.peer.certificate ? 0 : sending.waitingBytes - memory.budget.fullShareBytes;
  }
}

/** How long a request may stand still. */
export const STALLED_MS = 60_000;
const CHECK_EVERY_MS = 10_000;
