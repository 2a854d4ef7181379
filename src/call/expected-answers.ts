import type { ScheduledTask } from '../ports/environment.ts';
import type { CallConnection } from './connection.ts';
import type { ServerCall } from './server-call.ts';

/**
 * Keeps room for the answers to an anonymous client's unary calls while their handlers run. Otherwise thousands of them could start before the first answer shows
 * that the client reads nothing. The room starts small, and grows with each call that ends while the client keeps up.
 *
 * When the room has been full for a round, a second at most, it is given up, because some calls wait for an event, which may be a later call.
 */
export class ExpectedAnswers {
  /** The room that is kept. */
  bytes = 0;
  readonly #connection: CallConnection;
  readonly #ownSizes = new Map<AnswerSize, AnswerSize>();
  #earnedBytes = 0;
  /** Counts how often the room was given up. */
  #round = 0;
  #timer: ScheduledTask | undefined;
  #sentBytes = 0;
  /** {@link #sentBytes} at an earlier time, and how fast they had grown until then. */
  #read = NOTHING_READ;

  constructor(connection: CallConnection) {
    this.#connection = connection;
  }

  /** The size of a method's answers to this client. Strangers can move the one that all clients share. */
  ownSize(shared: AnswerSize): AnswerSize {
    let size = this.#ownSizes.get(shared);
    if (size === undefined) {
      size = new AnswerSize(shared, this.#round);
      this.#ownSizes.set(shared, size);
    }
    return size;
  }

  /** Whether the call has to wait. Streams and calls with tiny answers never do. */
  isFullFor(call: ServerCall): boolean {
    if (call.method.kind !== 'unary' || this.#guess(call) <= TINY_BYTES) return false;
    const { memory, overdueBytes } = this.#connection;
    const { shareBytes } = memory;
    // A third, because as much may still run of the last round, and as much wait to be read.
    return this.bytes + overdueBytes > Math.min(shareBytes / 8 + this.#earnedBytes, shareBytes / 3);
  }

  /** A handler begins. */
  add(call: ServerCall): void {
    call.expectedBytes = this.#guess(call);
    call.expectedInRound = this.#round;
    this.bytes += call.expectedBytes;
  }

  /** A call has ended. */
  remove(call: ServerCall): void {
    if (call.expectedInRound === this.#round) this.bytes -= call.expectedBytes;
    const bytes = Math.min(call.expectedBytes, call.answerSize.bytes ?? 0);
    this.#sentBytes += bytes;
    if (call.lane?.isBlocked === false) this.#earnedBytes += bytes;
  }

  /** Call it while requests wait: the room is given up when the round ends. */
  giveUpSoon(): void {
    const giveUp = (): void => {
      this.#timer = undefined;
      this.#round++;
      this.bytes = 0;
      this.#connection.flushSoon();
    };
    if (this.bytes > 0) this.#timer ??= this.#connection.clock.schedule(this.#roundMs(), giveUp, { unref: true });
  }

  /** Short enough for a few more answers than the client has read lately. Otherwise slow handlers could never send more than one room in a second. */
  #roundMs(): number {
    const { clock, memory } = this.#connection;
    const now = clock.now();
    const { at, bytes } = this.#read;
    if (now - at >= ROUND_MS) this.#read = { at: now, bytes: this.#sentBytes, perMs: (this.#sentBytes - bytes) / (now - at) };
    if (this.#round === 0) return FIRST_ROUND_MS;
    return Math.max(LEAST_ROUND_MS, Math.min(ROUND_MS, (memory.shareBytes / 3 + 1) / (GROWTH * this.#read.perMs)));
  }

  /** Until the method has answered this client, the guess is what others got, and half as much in each further round. */
  #guess({ answerSize }: ServerCall): number {
    return answerSize.bytes ?? (answerSize.shared?.bytes ?? this.#blindGuess) >> Math.min(this.#round - answerSize.firstRound, 31);
  }

  /** For a method that has never answered. A few calls go ahead: if their handlers are quick, the size is known before the others begin. */
  get #blindGuess(): number {
    return this.#round === 0 ? this.#connection.memory.budget.fullShareBytes / 8 / FIRST_CALLS : BLIND_GUESS_BYTES;
  }
}

/** How large the answers of a method are on average, lately. Each counts as 4 MiB at most, so that a few calls can always run at once. */
export class AnswerSize {
  /** Undefined until it has answered. */
  bytes: number | undefined = undefined;
  /** That of all clients, if this is the one of a single client. */
  readonly shared: AnswerSize | undefined;
  /** The round in which that client first called the method. */
  readonly firstRound: number;

  constructor(shared?: AnswerSize, firstRound = 0) {
    this.shared = shared;
    this.firstRound = firstRound;
  }

  note(answerBytes: number): void {
    this.shared?.note(answerBytes);
    const bytes = Math.min(answerBytes, MOST_BYTES);
    this.bytes = this.bytes === undefined ? bytes : this.bytes + ((bytes - this.bytes) >> 4);
  }
}

const FIRST_ROUND_MS = 250;
const ROUND_MS = 1_000;
const LEAST_ROUND_MS = 100;
/** If the link is the limit, the excess piles up. With 2, handlers of 2 s lost a tenth of their answers. */
const GROWTH = 1.25;
const NOTHING_READ = { at: Number.NEGATIVE_INFINITY, bytes: 0, perMs: 0 };
const TINY_BYTES = 1_024;
const MOST_BYTES = 4_194_304;
/** Their answers may all be ready at once. With 1 MiB each, they fill half of the default share, and take about 30 ms to encode. */
const FIRST_CALLS = 32;
/** With the defaults, 512 calls begin in the second round. Guessing more would delay many clients of a new server, to help the few with large answers. */
const BLIND_GUESS_BYTES = 32_768;
