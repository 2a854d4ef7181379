import type { ScheduledTask } from '../ports/environment.ts';
import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { CallConnection } from './connection.ts';
import type { ServerCall } from './server-call.ts';

/**
 * Keeps room for the answers to an anonymous client's unary calls while their handlers run. Otherwise thousands of them could start before the first answer shows
 * that the client reads nothing.
 *
 * When the room has been full for a second it is given up, because some calls wait for an event, which may be a later call.
 */
export class ExpectedAnswers {
  /** The room that is kept. */
  bytes = 0;
  readonly #connection: CallConnection;
  /** Counts how often the room was given up. */
  #round = 0;
  #timer: ScheduledTask | undefined;

  constructor(connection: CallConnection) {
    this.#connection = connection;
  }

  /** Whether further requests have to wait. */
  get isFull(): boolean {
    const { memory, overdueBytes } = this.#connection;
    return this.bytes + overdueBytes > memory.budget.shareBytes / 4;
  }

  /** A handler begins. For a method that has never answered, the guess is one frame, and half as much in each further round. */
  add(call: ServerCall): void {
    call.expectedBytes = call.answerSize.bytes ?? MAX_FRAME_PAYLOAD_BYTES >> Math.min(this.#round, 31);
    call.expectedInRound = this.#round;
    this.bytes += call.expectedBytes;
  }

  /** A call has ended. */
  remove(call: ServerCall): void {
    if (call.expectedInRound === this.#round) this.bytes -= call.expectedBytes;
  }

  /** Call it while requests wait: the room is given up within a second. */
  giveUpSoon(): void {
    const giveUp = (): void => {
      this.#timer = undefined;
      this.#round++;
      this.bytes = 0;
      this.#connection.flushSoon();
    };
    if (this.bytes > 0) this.#timer ??= this.#connection.clock.schedule(ROUND_MS, giveUp, { unref: true });
  }
}

/** How large the answers of a method are on average, lately. Each counts as one frame at most, or a huge one would hold up the calls of all clients. */
export class AnswerSize {
  /** Undefined until it has answered. */
  bytes: number | undefined = undefined;

  note(answerBytes: number): void {
    const bytes = Math.min(answerBytes, MAX_FRAME_PAYLOAD_BYTES);
    this.bytes = this.bytes === undefined ? bytes : this.bytes + ((bytes - this.bytes) >> 4);
  }
}

const ROUND_MS = 1_000;
