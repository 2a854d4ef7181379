/**
 * Which epochs to believe. Epochs are times, so no node can have one that is far ahead of the
 * clock. Without this limit, one false claim could take a name to the end of the range, and the
 * node could never go above it.
 */
export class EpochClock {
  readonly #wallNow: () => number;
  readonly #epoch: number;
  /** How far the first seed was ahead of this machine. */
  #behindMs = 0;
  #atMs = 0;
  #now = 0;

  /**
   * `epoch`: the present time in milliseconds since 1970. `wallNow` reads it again, because the
   * monotonic clock stops while a machine sleeps.
   */
  constructor(epoch: number, wallNow: () => number = () => epoch) {
    this.#wallNow = wallNow;
    this.#epoch = epoch;
  }

  /** The epoch of a life that begins now. */
  get present(): number {
    return Math.max(this.#counted + this.#behindMs, this.own);
  }

  /**
   * The present by the clock of this machine alone. Newcomers are told this, so that a false time
   * does not outlive the node that was given it.
   */
  get own(): number {
    return Math.max(this.#counted, Math.floor(this.#wallNow()));
  }

  get #counted(): number {
    return Math.floor(this.#epoch + this.#now - this.#atMs);
  }

  /** The engine starts at this monotonic time. */
  start(now: number): void {
    this.#atMs = now;
    this.#now = now;
  }

  /** It is `now` on the monotonic clock. */
  tick(now: number): void {
    this.#now = now;
  }

  /**
   * This is the present for the first seed that accepted this node. If it is later than here, the
   * clock of this machine is behind.
   */
  heed(epoch: number): void {
    if (epoch > this.present) this.#behindMs = epoch - this.#counted;
  }

  /** The highest new epoch that {@link isPossible} currently accepts. */
  get highest(): number {
    return this.present + MAX_AHEAD_MS + MAX_STEP_MS;
  }

  /**
   * Whether a node may have this epoch. `known` is what is on record: a node goes a little above an
   * epoch that someone claims falsely. Such steps do not add up, or many small lies would do what a
   * large one cannot.
   */
  isPossible(epoch: number, known = 0): boolean {
    // Nearly every datagram, so the clock is not read for it.
    if (epoch <= known) return true;
    const limit = this.present + MAX_AHEAD_MS;
    return epoch <= Math.max(limit, Math.min(known, limit) + MAX_STEP_MS);
  }
}

/** As much as clocks may differ, time zones included. */
const MAX_AHEAD_MS = 86_400_000;
const MAX_STEP_MS = 60_000;
