/**
 * An adaptive concurrency limit: learns from call durations how many calls a service should handle
 * at once.
 *
 * The limit is measured in phases. A baseline phase allows only half of the limit, and the phases
 * that follow allow all of it. If calls are much faster in the baseline phase, the additional calls
 * were only queueing, so the limit is lowered. Otherwise the limit is raised. Both kinds of phase
 * are measured in the same way, so it does not matter how long calls take, how much they vary, or
 * whether they become permanently slower. The limit settles between 1 and 1.6 times the number of
 * calls that the service can work on at once, which keeps the service busy at least 90 % of the
 * time.
 *
 * Calls that never end, such as subscriptions, provide no measurements and could occupy all slots.
 * Extra slots are therefore added while the limit is reached and no call ends.
 *
 * Times are monotonic milliseconds.
 */
export class AdaptiveLimit {
  #concurrencyLimit = INITIAL_CALL_LIMIT;
  /**
   * How many phases remain until the baseline phase, which is phase 0 and allows half the limit.
   */
  #phasesUntilBaseline = 0;
  #phaseStartedAt = 0;
  #wasLimitReached = false;
  #sampleCount = 0;
  #abandonedSamples = 0;
  /**
   * The sum of the logarithms of this phase's call durations. Logarithms keep a few very long calls
   * from dominating the average.
   */
  #logDurationSum = 0;
  /** The total duration of this phase's calls, and the part that was spent on abandoned calls. */
  #totalDurationMs = 0;
  #wastedMs = 0;
  /** The fraction of time that went to abandoned calls in the last baseline phase, from 0 to 1. */
  #baselineWaste = 0;
  /** The average logarithm of the call durations in the last baseline phase. */
  #baselineLogDuration = 0;
  #limitAtBaseline = INITIAL_CALL_LIMIT;
  /**
   * How fast calls were when the limit was cut below {@link LOW_CALL_LIMIT}, as the average
   * logarithm of their durations in the baseline phase. After several such cuts, this is the lowest
   * value. If calls later become much slower than this, the limit is reset. Infinity means that the
   * limit is not that low.
   */
  #logDurationAtCut = Number.POSITIVE_INFINITY;
  /** How many slots {@link addSlot} has added on top of the limit, and when it last added one. */
  #extraSlots = 0;
  #slotAddedAt = Number.NEGATIVE_INFINITY;
  /** A moving average of the logarithms of call durations. Undefined until a call has ended. */
  #recentLogDuration: number | undefined;

  /** How many calls may be in flight now. */
  get max(): number {
    return (
      Math.max(1, Math.round(this.#phasesUntilBaseline === 0 ? this.#concurrencyLimit / 2 : this.#concurrencyLimit)) +
      this.#extraSlots
    );
  }

  /**
   * How long all slots may stay occupied, with no call ending, before {@link addSlot} should be
   * called. Until the first call has ended, the calls may simply be slow, so the time doubles with
   * each added slot.
   */
  get stuckMs(): number {
    return this.#recentLogDuration === undefined
      ? MIN_STUCK_MS * 2 ** this.#extraSlots
      : Math.max(MIN_STUCK_MS, 4 * Math.exp(this.#recentLogDuration));
  }

  /**
   * Adds an extra slot because no call has ended for a while. Only streams can run forever, so
   * there is at most one extra slot for each of the `streams` in flight.
   */
  addSlot(now: number, streams: number): void {
    if (this.#extraSlots >= streams) return;
    this.#extraSlots++;
    this.#slotAddedAt = now;
  }

  /**
   * Records that a call has freed its slot, whatever its outcome. If the call was already running
   * when the last extra slot was added, one extra slot is removed again.
   */
  recordSlotFreed(startedAt: number): void {
    if (startedAt < this.#slotAddedAt && this.#extraSlots > 0) this.#extraSlots--;
  }

  /** Records that the calls in flight have reached the limit during this phase. */
  recordLimitReached(): void {
    this.#wasLimitReached = true;
  }

  /**
   * Records the duration of a call that has ended, or that its caller abandoned after a long time.
   */
  recordDuration(startedAt: number, now: number, isAbandoned = false): void {
    if (startedAt < this.#phaseStartedAt) return;
    const durationMs = Math.max(now - startedAt, MIN_DURATION_MS);
    const logDurationMs = Math.log(durationMs);
    this.#recentLogDuration = logDurationMs + 0.9 * ((this.#recentLogDuration ?? logDurationMs) - logDurationMs);
    this.#sampleCount++;
    this.#totalDurationMs += durationMs;
    if (isAbandoned) {
      this.#abandonedSamples++;
      this.#wastedMs += durationMs;
    }
    this.#logDurationSum += logDurationMs;
    if (this.#concurrencyLimit < LOW_CALL_LIMIT && this.#isLimitOutdated) {
      this.#concurrencyLimit = LOW_CALL_LIMIT;
      this.#logDurationAtCut = Number.POSITIVE_INFINITY;
      this.#beginPhase(0, now);
    } else if (this.#sampleCount >= Math.max(MIN_SAMPLES, this.#concurrencyLimit)) this.#endPhase(now);
  }

  /**
   * Whether a low limit should be reset, because it was learned from calls that were much faster
   * than the current ones. The limit changes only after a certain number of calls. So a client's
   * fast calls can drive it down within a minute, while slow calls would need hours to raise it
   * again. With few samples, a larger slowdown is required, because it could be noise.
   */
  get #isLimitOutdated(): boolean {
    const sampleCount = this.#sampleCount;
    return (
      sampleCount >= MIN_SAMPLES_FOR_RESET &&
      this.#logDurationSum / sampleCount - this.#logDurationAtCut >
        OUTDATED_LOG_RATIO + LOG_NOISE_MARGIN / Math.sqrt(sampleCount)
    );
  }

  #endPhase(now: number): void {
    const meanLogMs = this.#logDurationSum / this.#sampleCount;
    // If nearly all calls time out, their durations all equal the timeout and show no slowdown. So
    // more than 90 % of timeouts counts as an overload by itself. A smaller share does not: it may
    // have a cause other than load, and a lower limit would harm the calls that succeed.
    const isTimingOut = this.#wasLimitReached && this.#abandonedSamples > 0.9 * this.#sampleCount;
    const wastedFraction = this.#wastedMs / this.#totalDurationMs;
    if (this.#phasesUntilBaseline === 0)
      [this.#baselineLogDuration, this.#baselineWaste, this.#limitAtBaseline] = [
        meanLogMs,
        wastedFraction,
        this.#concurrencyLimit,
      ];
    else if (this.#wasLimitReached && !isTimingOut) {
      // The average duration can hide an overload: fast calls outnumber the slow ones, and timeouts
      // cut the slow ones short. So the limit is also lowered if much more time goes to abandoned
      // calls than in the baseline phase.
      const isWasting =
        wastedFraction > this.#baselineWaste + MAX_ADDED_WASTE && this.#concurrencyLimit > LOW_CALL_LIMIT;
      const slowdown = isWasting ? Number.POSITIVE_INFINITY : Math.exp(meanLogMs - this.#baselineLogDuration);
      this.#concurrencyLimit *= Math.min(Math.max(TARGET_SLOWDOWN / slowdown, 0.8), 1.1);
      this.#concurrencyLimit = Math.min(Math.max(this.#concurrencyLimit, 1), MAX_CALL_LIMIT);
      if (this.#concurrencyLimit >= LOW_CALL_LIMIT) this.#logDurationAtCut = Number.POSITIVE_INFINITY;
      else if (slowdown > TARGET_SLOWDOWN)
        this.#logDurationAtCut = Math.min(this.#logDurationAtCut, this.#baselineLogDuration);
    }
    // Halve the limit, but not below `LOW_CALL_LIMIT`, because any anonymous client can cause
    // timeouts by abandoning calls on purpose.
    if (isTimingOut)
      this.#concurrencyLimit = Math.max(this.#concurrencyLimit / 2, Math.min(this.#concurrencyLimit, LOW_CALL_LIMIT));
    const nextPhase = this.#phasesUntilBaseline === 0 ? PHASES_PER_BASELINE : this.#phasesUntilBaseline - 1;
    // Measure a new baseline once the limit has fallen by a quarter. Calls may have become slower
    // for a reason other than load, and then further cuts would not help.
    this.#beginPhase(this.#concurrencyLimit < 0.75 * this.#limitAtBaseline ? 0 : nextPhase, now);
  }

  #beginPhase(phase: number, now: number): void {
    this.#phasesUntilBaseline = phase;
    this.#phaseStartedAt = now;
    this.#wasLimitReached = false;
    this.#sampleCount = 0;
    this.#abandonedSamples = 0;
    this.#logDurationSum = 0;
    this.#totalDurationMs = 0;
    this.#wastedMs = 0;
  }
}

const INITIAL_CALL_LIMIT = 16;
/**
 * Timeouts alone never push the limit below this value, and an outdated lower limit is reset to it.
 * It equals the number of calls that the very first measurement phase allows.
 */
const LOW_CALL_LIMIT = INITIAL_CALL_LIMIT / 2;
const MAX_CALL_LIMIT = 65_536;
/** How many phases with the full limit follow each baseline phase. */
const PHASES_PER_BASELINE = 16;
const MIN_SAMPLES = 100;
const MIN_SAMPLES_FOR_RESET = 5;
/**
 * A very low limit is reset once calls take four times as long as when it was learned. The limit
 * itself cannot cause that: the full limit allows twice as many calls as the baseline phase, which
 * explains only a twofold slowdown.
 */
const OUTDATED_LOG_RATIO = Math.log(4);
/**
 * The margin for random noise: three standard deviations of the logarithm of very uneven call
 * durations.
 */
const LOG_NOISE_MARGIN = 6;
const MIN_STUCK_MS = 1_000;
const MIN_DURATION_MS = 0.01;
/** The limit aims for calls to take this many times as long as in the baseline phase. */
const TARGET_SLOWDOWN = 1.6;
const MAX_ADDED_WASTE = 0.25;
