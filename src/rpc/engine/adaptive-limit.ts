/**
 * Finds out how many calls a service should handle at once, from how long they take.
 *
 * Every now and then it allows only half as many for a while. If calls then take much less time,
 * the others had only waited for each other, and the limit goes down; if not, it goes up. Both are
 * measured alike, so it does not matter how long calls take, how much they differ, or whether they
 * become slower for good. It settles between 1 and 1.6 times as many calls as the service can work
 * on, which keeps it busy for at least nine tenths of the time.
 *
 * Calls that do not end, such as subscriptions, teach nothing and could take all slots. So while
 * none ends, slots are added.
 *
 * Times are monotonic milliseconds.
 */
export class AdaptiveLimit {
  #limit = FIRST_LIMIT;
  /** Counts down to 0, in which only half of the calls are allowed. */
  #phase = 0;
  #phaseStartedAt = 0;
  #wasReached = false;
  #samples = 0;
  /** How many of them their callers gave up. */
  #abandoned = 0;
  /** Of the time that calls took. Logarithms, so that a few long calls do not hide the others. */
  #logSum = 0;
  /** The time that calls took, and the part of it that went to abandoned ones. */
  #totalMs = 0;
  #wastedMs = 0;
  /** That part with half of the calls, from 0 to 1. */
  #halfWaste = 0;
  /** The average logarithm with half of the calls. */
  #halfLog = 0;
  /** The limit when that was measured. */
  #halfOf = FIRST_LIMIT;
  /** The lowest {@link #halfLog} from which a cut below {@link LOW_LIMIT} was made. */
  #cutLog = Number.POSITIVE_INFINITY;
  /** Places that were added, and when the last one was. */
  #extra = 0;
  #extraAt = Number.NEGATIVE_INFINITY;
  /** The logarithm of how long calls took lately; undefined before the first. */
  #usualLog: number | undefined;

  /** How many calls may be in flight now. */
  get max(): number {
    return Math.max(1, Math.round(this.#phase === 0 ? this.#limit / 2 : this.#limit)) + this.#extra;
  }

  /**
   * How long it may be full without an end before {@link addSlot} is due. Until a call has ended,
   * they may just be long.
   */
  get stuckMs(): number {
    return this.#usualLog === undefined
      ? MIN_STUCK_MS * 2 ** this.#extra
      : Math.max(MIN_STUCK_MS, 4 * Math.exp(this.#usualLog));
  }

  /** Only streams may never end, so there is one slot at most for each of them. */
  addSlot(now: number, streams: number): void {
    if (this.#extra >= streams) return;
    this.#extra++;
    this.#extraAt = now;
  }

  /**
   * A call is gone, in whatever way. If it was one of those that were stuck, a slot is taken back.
   */
  noteGone(startedAt: number): void {
    if (startedAt < this.#extraAt && this.#extra > 0) this.#extra--;
  }

  /** There are as many calls as allowed. */
  noteReached(): void {
    this.#wasReached = true;
  }

  /** A call has ended, or its caller gave up after a long time. */
  noteEnd(startedAt: number, now: number, isAbandoned = false): void {
    if (startedAt < this.#phaseStartedAt) return;
    const ms = Math.max(now - startedAt, MIN_MS);
    const log = Math.log(ms);
    this.#usualLog = log + 0.9 * ((this.#usualLog ?? log) - log);
    this.#samples++;
    this.#totalMs += ms;
    if (isAbandoned) {
      this.#abandoned++;
      this.#wastedMs += ms;
    }
    this.#logSum += log;
    if (this.#limit < LOW_LIMIT && this.#isOutdated) {
      this.#limit = LOW_LIMIT;
      this.#cutLog = Number.POSITIVE_INFINITY;
      this.#beginPhase(0, now);
    } else if (this.#samples >= Math.max(MIN_SAMPLES, this.#limit)) this.#endPhase(now);
  }

  /**
   * Whether the limit was learned from much quicker calls than the present ones. A client can bring
   * it down with those in a minute, and long calls would need hours to raise it again. Few samples
   * have to differ more.
   */
  get #isOutdated(): boolean {
    const samples = this.#samples;
    return (
      samples >= FEW_SAMPLES && this.#logSum / samples - this.#cutLog > OUTDATED_LOG + CHANCE_LOG / Math.sqrt(samples)
    );
  }

  #endPhase(now: number): void {
    const log = this.#logSum / this.#samples;
    // If all calls time out, they show no slowdown. If only many do, the cause may be elsewhere,
    // and a cut would harm the rest.
    const isTimingOut = this.#wasReached && this.#abandoned > 0.9 * this.#samples;
    const waste = this.#wastedMs / this.#totalMs;
    if (this.#phase === 0) [this.#halfLog, this.#halfWaste, this.#halfOf] = [log, waste, this.#limit];
    else if (this.#wasReached && !isTimingOut) {
      // Quick calls hide that slow ones time out, and timeouts hide how slow those are.
      const isWasting = waste > this.#halfWaste + MAX_ADDED_WASTE && this.#limit > LOW_LIMIT;
      const slowdown = isWasting ? Number.POSITIVE_INFINITY : Math.exp(log - this.#halfLog);
      this.#limit *= Math.min(Math.max(WANTED_SLOWDOWN / slowdown, 0.8), 1.1);
      this.#limit = Math.min(Math.max(this.#limit, 1), MAX_LIMIT);
      if (this.#limit >= LOW_LIMIT) this.#cutLog = Number.POSITIVE_INFINITY;
      else if (slowdown > WANTED_SLOWDOWN) this.#cutLog = Math.min(this.#cutLog, this.#halfLog);
    }
    // Strangers can give calls up too, so not below where it started.
    if (isTimingOut) this.#limit = Math.max(this.#limit / 2, Math.min(this.#limit, LOW_LIMIT));
    const next = this.#phase === 0 ? PHASES : this.#phase - 1;
    // Calls may have become slower for another reason, and then no cut would help.
    this.#beginPhase(this.#limit < 0.75 * this.#halfOf ? 0 : next, now);
  }

  #beginPhase(phase: number, now: number): void {
    this.#phase = phase;
    this.#phaseStartedAt = now;
    this.#wasReached = false;
    this.#samples = 0;
    this.#abandoned = 0;
    this.#logSum = 0;
    this.#totalMs = 0;
    this.#wastedMs = 0;
  }
}

const FIRST_LIMIT = 16;
/** As many as the first phase allows. */
const LOW_LIMIT = FIRST_LIMIT / 2;
const MAX_LIMIT = 65_536;
/** How many phases with all calls follow one with half of them. */
const PHASES = 16;
const MIN_SAMPLES = 100;
const FEW_SAMPLES = 5;
/** Twice the slowdown that doubling the calls can explain. */
const OUTDATED_LOG = Math.log(4);
/** Three standard deviations of very uneven calls. */
const CHANCE_LOG = 6;
const MIN_STUCK_MS = 1_000;
const MIN_MS = 0.01;
const WANTED_SLOWDOWN = 1.6;
const MAX_ADDED_WASTE = 0.25;
