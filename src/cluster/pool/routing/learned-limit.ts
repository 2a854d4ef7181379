/** When a call began, and how long it then waited in a queue. */
export interface Wait {
  readonly startedAt: number;
  readonly waitedMs: number;
}

/**
 * Learns how long a call may wait in a queue and still finish before its caller gives up. A call
 * whose caller gives up is called a "loss".
 *
 * The limit is a multiple of the age at which callers give up. It is controlled by additive
 * increase and multiplicative decrease (AIMD): each dequeued call raises the limit a little, and
 * the loss of a call that had waited within the limit lowers it. Once callers have stopped giving
 * up, the limit is forgotten, because a later workload may have much shorter calls.
 */
export class LearnedLimit {
  /** The age of a call at which its caller gives up: the highest such age among recent losses. */
  #giveUpAgeMs = 0;
  /** The limit, as a multiple of `#giveUpAgeMs`. */
  #limitFactor = MAX_LIMIT_FACTOR;
  /**
   * Whether a call has arrived or been dequeued since the limit was last lowered. Several losses in
   * a row, as when a batch is cancelled, lower the limit only once.
   */
  #hasQueueMoved = true;
  #forgetAt = 0;

  /** Whether the limit has fallen far enough that the queue passes over calls that exceed it. */
  get isActive(): boolean {
    return this.#limitFactor < STARVATION_FACTOR;
  }

  /** Whether a call of this age should let younger calls go first. */
  passesOver(ageMs: number): boolean {
    return ageMs > this.#limitFactor * this.#giveUpAgeMs && ageMs < STARVATION_FACTOR * this.#giveUpAgeMs;
  }

  /**
   * Records that a caller has just given up on a call, by a timeout, by an abort signal or by
   * leaving a stream.
   */
  recordLoss({ startedAt, waitedMs }: Wait, now: number): void {
    const ageMs = now - startedAt;
    this.#giveUpAgeMs = Math.max(ageMs, this.#giveUpAgeMs * GIVE_UP_AGE_DECAY);
    this.#forgetAt = now + FORGET_AFTER_FACTOR * this.#giveUpAgeMs;
    // A lower limit would not have saved a call whose caller left much earlier than the others do,
    // or a call that had exceeded the limit already.
    const hasLeftEarly = ageMs < Math.min(this.#limitFactor, EARLY_LEAVE_FACTOR) * this.#giveUpAgeMs;
    if (hasLeftEarly || waitedMs > this.#limitFactor * this.#giveUpAgeMs || !this.#hasQueueMoved) return;
    this.#limitFactor *= LIMIT_DECREASE_FACTOR;
    this.#hasQueueMoved = false;
  }

  recordArrival(startedAt: number): void {
    this.#hasQueueMoved = true;
    if (startedAt > this.#forgetAt) this.#limitFactor = MAX_LIMIT_FACTOR;
  }

  recordDequeue(): void {
    this.#hasQueueMoved = true;
    this.#limitFactor = Math.min(
      this.#limitFactor + (this.isActive ? LIMIT_INCREASE_STEP : INACTIVE_INCREASE_STEP),
      MAX_LIMIT_FACTOR,
    );
  }
}

/** The limit starts so high that five losses in a row do not activate it. */
const MAX_LIMIT_FACTOR = 3.5;
/**
 * A call that reaches this multiple of the usual give-up age is no longer passed over. Its caller
 * evidently waits longer than the others, and the call must not starve.
 */
const STARVATION_FACTOR = 1.5;
/** The limit is forgotten after this many give-up ages without a loss. */
const FORGET_AFTER_FACTOR = 10;
const EARLY_LEAVE_FACTOR = 0.8;
const GIVE_UP_AGE_DECAY = 0.98;
const LIMIT_DECREASE_FACTOR = 0.85;
/**
 * How much each dequeued call raises an active limit. Under sustained overload, this probing for a
 * higher limit wastes about one call in a hundred.
 */
const LIMIT_INCREASE_STEP = 0.001;
/** While the limit is not active, about eight dequeued calls make up for one loss. */
const INACTIVE_INCREASE_STEP = 0.05;
