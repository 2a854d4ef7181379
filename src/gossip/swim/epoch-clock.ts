/**
 * Decides which epochs are plausible. An epoch is the start time of a node instance, so a real
 * epoch cannot be far ahead of the current time. Without this check, one forged update could give a
 * node id the maximum epoch, which the real node could never exceed in order to refute it.
 */
export class EpochClock {
  readonly #wallNow: () => number;
  readonly #initialEpoch: number;
  /**
   * How far the local clock was behind the clock of the first seed that accepted the local node.
   */
  #behindMs = 0;
  #startedAtMs = 0;
  #lastTickAt = 0;

  /**
   * @param epoch the current time in milliseconds since 1970
   * @param wallNow reads the wall clock again later, which is needed because the monotonic clock
   * stops while the machine sleeps
   */
  constructor(epoch: number, wallNow: () => number = () => epoch) {
    this.#wallNow = wallNow;
    this.#initialEpoch = epoch;
  }

  /**
   * The current time as an epoch, corrected if the first seed has shown the local clock to be
   * behind.
   */
  get present(): number {
    return Math.max(this.#monotonicEpoch + this.#behindMs, this.own);
  }

  /**
   * The current time according to the local machine alone. Joining nodes are sent this uncorrected
   * time, so that a wrong time received from a seed does not spread from node to node.
   */
  get own(): number {
    return Math.max(this.#monotonicEpoch, Math.floor(this.#wallNow()));
  }

  get #monotonicEpoch(): number {
    return Math.floor(this.#initialEpoch + this.#lastTickAt - this.#startedAtMs);
  }

  /**
   * Records the monotonic time at which the engine starts, which corresponds to the initial epoch.
   */
  start(now: number): void {
    this.#startedAtMs = now;
    this.#lastTickAt = now;
  }

  tick(now: number): void {
    this.#lastTickAt = now;
  }

  /**
   * Takes the current time of the first seed that accepted the local node. If that time is later
   * than the local one, the difference is added to {@link present} from now on.
   */
  heed(epoch: number): void {
    if (epoch > this.present) this.#behindMs = epoch - this.#monotonicEpoch;
  }

  /** The highest new epoch that {@link isPossible} currently accepts. */
  get highest(): number {
    return this.present + MAX_AHEAD_MS + MAX_STEP_MS;
  }

  /**
   * Whether `epoch` is plausible for a node whose stored epoch is `knownEpoch`. An epoch may be up
   * to a day ahead of the clock.
   *
   * An attacker may forge an epoch right at that limit, and the real node needs a higher one to
   * refute it. So an epoch may also exceed `knownEpoch` by up to a minute. The total is capped at a
   * day and a minute, because many small forged steps could otherwise reach any epoch.
   */
  isPossible(epoch: number, knownEpoch = 0): boolean {
    // This case covers nearly every datagram, so it is handled without reading the clock.
    if (epoch <= knownEpoch) return true;
    const limitFromClock = this.present + MAX_AHEAD_MS;
    return epoch <= Math.max(limitFromClock, Math.min(knownEpoch, limitFromClock) + MAX_STEP_MS);
  }
}

/**
 * The largest tolerated difference between two nodes' clocks: one day, which covers a wrong time
 * zone.
 */
const MAX_AHEAD_MS = 86_400_000;
const MAX_STEP_MS = 60_000;
