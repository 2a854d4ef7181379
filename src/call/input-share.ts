import { Queue } from '../util/lists.ts';
import { MOST_DEFERRED, SHARE_MS, type Turns, type TurnTaker, WATCH_EVERY_MS } from '../util/turns.ts';
import type { FrameLane } from './lane.ts';

/**
 * Decides when the input of a connection is handled. After {@link SHARE_MS} in a turn of the event loop its lanes are paused until it is its turn again, so that one
 * which sends much does not keep the others waiting. They are also paused while the peer has to read first.
 *
 * A few bytes can complete a message that takes long to decode, and some messages are decoded long after they came. So a server also reports that work, and after
 * a share of it the connection rests for a whole turn.
 */
export class InputShare implements TurnTaker {
  /** Whether it waits for its turn. */
  isWaiting = false;
  /** Whether it has worked for a share, and the others have not had their turn since. */
  isResting = false;
  /** Whether an interceptor has ever had a request decoded during a rest. */
  hasBrokenRest = false;
  /** When the clock was last looked at. */
  lookedAt = 0;
  /** See {@link noteDeferred}. Counts from the last flush or turn. */
  deferredCount = 0;
  #spentNs = 0;
  #afterRest: Queue<() => void> | undefined;
  /** The peer has to read first. */
  #isHeld = false;
  readonly #turns: Turns;
  readonly #lanes: readonly FrameLane[];
  readonly #onCaughtUp: () => void;
  /** Handled since the last look at the clock. */
  #bytes = 0;
  /** How many have returned since this turn or input began. */
  #handlers = 0;
  /** When the first look in this turn was. */
  #since: number | undefined;
  /** Turns are not watched before this time. */
  #watchAt = 0;
  /** The lane that goes on first. */
  #next = 0;
  readonly #endTurn = (): void => {
    this.#since = undefined;
    this.#spentNs = 0;
  };

  /** `onCaughtUp` is called when everything was handled that waited. */
  constructor(turns: Turns, lanes: readonly FrameLane[], onCaughtUp: () => void) {
    this.#turns = turns;
    this.#lanes = lanes;
    this.#onCaughtUp = onCaughtUp;
  }

  /** Whether no input is handled now. */
  get isPaused(): boolean {
    return this.isWaiting || this.isResting || this.#isHeld;
  }

  /** Handles no input until {@link release}. */
  hold(): void {
    if (this.#isHeld) return;
    this.#isHeld = true;
    for (const lane of this.#lanes) lane.pause();
  }

  release(): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#waitForTurn();
  }

  /** Bytes have come. They wait if the turn is long already. */
  beginInput(now: number): void {
    if (this.#turns.isLong(now) && !this.isPaused) this.#giveWay();
  }

  /** Whether work that was put off has to wait for {@link afterRest}. In a long turn, this begins a rest. */
  mustRest(): boolean {
    if (!this.isResting && this.#turns.isLong(this.#turns.clock.now())) this.#rest();
    return this.isResting;
  }

  /** A frame is being handled. */
  use(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes >= LOOK_AFTER_BYTES) this.look();
  }

  /** Gives way if the share is used up. Call it when a few bytes may set off much work. */
  look(): void {
    this.#bytes = 0;
    const { clock } = this.#turns;
    const now = clock.now();
    this.lookedAt = now;
    if (this.#since === undefined) {
      if (now < this.#watchAt) return;
      this.#watchAt = now + WATCH_EVERY_MS;
      this.#since = now;
      clock.afterInput(this.#endTurn);
    } else if (now - this.#since >= SHARE_MS) this.#giveWay();
  }

  /**
   * A handler has returned. One that took long ends the share by itself: many of them in a row would keep pings unanswered until the peer gives up. The clock is read
   * after the first one of a turn or input, and then after every fourth.
   */
  noteHandler(inputAt: number): void {
    if (inputAt > this.lookedAt) this.#handlers = 0;
    if (this.#handlers++ % HANDLERS_PER_LOOK !== 0) return;
    const startedAt = Math.max(this.lookedAt, inputAt);
    this.look();
    if (this.lookedAt - startedAt >= SHARE_MS) this.#giveWay();
  }

  /** A frame has set off work that is done when promises settle. The clock cannot see that while more input is handled, so it is counted. */
  noteDeferred(): void {
    if (++this.deferredCount > MOST_DEFERRED) this.#giveWay();
  }

  #giveWay(): void {
    for (const lane of this.#lanes) lane.pause();
    this.#waitForTurn();
  }

  /** Work was done for the peer, which took about this long. */
  spend(nanoseconds: number): void {
    this.#spentNs += nanoseconds;
    if (this.#spentNs >= SHARE_NS && !this.isResting) this.#rest();
  }

  /** What a message that cannot wait for its turn loses of its budget, so that the estimated work of the turn stays within 35 ms. */
  get overdrawnNs(): number {
    return Math.max(0, this.#spentNs - FREE_NS);
  }

  /** Runs the task when the rest is over, after those that were given before. Only while it {@link isResting}. */
  afterRest(task: () => void): void {
    this.#afterRest ??= new Queue();
    this.#afterRest.push(task);
  }

  #rest(): void {
    this.isResting = true;
    for (const lane of this.#lanes) lane.pause();
    this.#turns.rest(() => this.#endRest());
  }

  #endRest(): void {
    this.isResting = false;
    this.#spentNs = 0;
    const { clock } = this.#turns;
    const until = clock.now() + SHARE_MS;
    while (!this.isResting && this.#afterRest?.length) {
      this.#afterRest.shift()?.();
      this.spend(clock.now() < until ? TASK_NS : SHARE_NS);
    }
    if (!this.isWaiting) this.goOn();
  }

  /** Handles what waits, until the share is used up again. */
  goOn(): void {
    this.isWaiting = false;
    this.lookedAt = this.#turns.clock.now();
    this.#handlers = 0;
    this.#since = undefined;
    // Once a share was used up, every turn is watched.
    this.#watchAt = 0;
    this.deferredCount = 0;
    for (let left = this.#lanes.length; left > 0 && !this.isPaused; left--) {
      this.#next = (this.#next + 1) % this.#lanes.length;
      this.#lanes[this.#next]?.resume();
    }
    if (!this.isPaused) this.#onCaughtUp();
  }

  #waitForTurn(): void {
    if (!this.isWaiting) this.#turns.wait(this);
    this.isWaiting = true;
  }
}

/** About 20 small frames. */
const LOOK_AFTER_BYTES = 1_024;

/** A look takes a tenth as long as a whole call. */
const HANDLERS_PER_LOOK = 4;

const SHARE_NS = SHARE_MS * 1_000_000;

/** The budget of a message, 20 ms, comes on top. */
const FREE_NS = 15_000_000;

/** What a task is charged that had to wait, such as the start of a handler. Thousands may have piled up, and each may defer work. */
export const TASK_NS: number = SHARE_NS / MOST_DEFERRED;
