import { type Scheduler, type Task, TIME_SLICE_MS } from '../../base/util/scheduler.ts';
import type { FrameLane } from './lane.ts';

/**
 * Decides when the input of a connection is handled. After {@link TIME_SLICE_MS} in one event-loop
 * iteration its lanes are paused until the scheduler resumes them, so that a peer which sends much
 * does not starve the others. They are also paused until the peer has drained our output.
 */
export class ReadSlice implements Task {
  /** Whether it has yielded, and waits for the scheduler. */
  isWaiting = false;
  /** When the clock was last read. */
  checkedAt = 0;
  /** Backpressure: the peer has to read first. */
  #isHeld = false;
  readonly #scheduler: Scheduler;
  readonly #lanes: readonly FrameLane[];
  readonly #onCaughtUp: () => void;
  /** Handled since the clock was last read. */
  #bytes = 0;
  /** How many handlers have returned since this slice or input began. */
  #handlers = 0;
  /** When the slice began. */
  #since: number | undefined;
  /** No slice begins before this time. */
  #watchAt = 0;
  /** The lane that was resumed last. */
  #next = 0;
  readonly #endSlice = (): void => {
    this.#since = undefined;
  };

  /** `onCaughtUp` is called when all input was handled that had to wait. */
  constructor(scheduler: Scheduler, lanes: readonly FrameLane[], onCaughtUp: () => void) {
    this.#scheduler = scheduler;
    this.#lanes = lanes;
    this.#onCaughtUp = onCaughtUp;
  }

  /** Whether no input is handled now. */
  get isPaused(): boolean {
    return this.isWaiting || this.#isHeld;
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
    this.#yield();
  }

  /** A frame is being handled. */
  use(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes >= BYTES_PER_CHECK) this.checkElapsed();
  }

  /** Yields if the slice is used up. Call it when a few bytes may set off much work. */
  checkElapsed(): void {
    this.#bytes = 0;
    const { clock } = this.#scheduler;
    const now = clock.now();
    this.checkedAt = now;
    if (this.#since === undefined) {
      if (now < this.#watchAt) return;
      this.#watchAt = now + WATCH_EVERY_MS;
      this.#since = now;
      clock.afterInput(this.#endSlice);
    } else if (now - this.#since >= TIME_SLICE_MS) this.#yield();
  }

  /**
   * A handler has returned. A slow one ends the slice by itself: many in a row would keep pings
   * unanswered until the peer gives up.
   */
  noteHandler(inputAt: number): void {
    if (inputAt > this.checkedAt) this.#handlers = 0;
    if (this.#handlers++ % HANDLERS_PER_CHECK !== 0) return;
    const startedAt = Math.max(this.checkedAt, inputAt);
    this.checkElapsed();
    if (this.checkedAt - startedAt >= TIME_SLICE_MS) this.#yield();
  }

  /** Handles what waits, until the slice is used up again. */
  resume(): void {
    this.isWaiting = false;
    this.checkedAt = this.#scheduler.clock.now();
    this.#handlers = 0;
    this.#since = undefined;
    // Once a slice was used up, every iteration is watched.
    this.#watchAt = 0;
    for (let left = this.#lanes.length; left > 0 && !this.isPaused; left--) {
      this.#next = (this.#next + 1) % this.#lanes.length;
      this.#lanes[this.#next]?.resume();
    }
    if (!this.isPaused) this.#onCaughtUp();
  }

  #yield(): void {
    for (const lane of this.#lanes) lane.pause();
    if (!this.isWaiting) this.#scheduler.schedule(this);
    this.isWaiting = true;
  }
}

/** About 20 small frames. */
const BYTES_PER_CHECK = 1_024;

/** Reading the clock takes a tenth as long as a whole call. */
const HANDLERS_PER_CHECK = 4;

/**
 * Learning when an iteration ends costs as much as several calls, and most are much shorter than
 * this.
 */
const WATCH_EVERY_MS = 10;
