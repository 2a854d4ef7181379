/**
 * How long the calls of one method take at one group of workers, and from that, when one is late,
 * overdue or hangs.
 */
export class CallTimes {
  readonly #usualMs = new Quantile(0.75);
  readonly #lateMs = new Quantile(0.95);
  readonly #streamMs = new Quantile(0.95);
  readonly #longest = new LongestTimes();
  /** How many overdue calls are excused at a worker, by node id. */
  readonly #excuses = new Map<string, number>();

  /** A call was answered after `ms` milliseconds. */
  noteAnswer(ms: number): void {
    this.#usualMs.note(ms);
    this.#lateMs.note(ms);
  }

  /** A stream ended well. After the first item, its reader waited for `ms` milliseconds in all. */
  noteStream(ms: number): void {
    this.#streamMs.note(ms);
  }

  /**
   * The 95th percentile of the total time that a stream's reader waits after the first item, in
   * milliseconds. Until enough streams have ended, it is `MIN_OVERDUE_MS`, not Infinity: if readers
   * leave every stream early, there will never be enough samples.
   */
  get streamMs(): number {
    const { value } = this.#streamMs;
    return Math.max(Number.isFinite(value) ? value : 0, MIN_OVERDUE_MS);
  }

  /**
   * A worker that has `inFlight` calls answered one after `ms` milliseconds. A response in time
   * excuses one overdue call. A worker can save a few excuses, and one for each call in flight: of
   * calls that begin together, the short ones end first, and then all long ones are overdue in a
   * row.
   */
  noteWorkerAnswer(nodeId: string, ms: number, inFlight: number): void {
    this.#longest.note(nodeId, ms);
    const excuses = this.#excuses.get(nodeId) ?? SAVED_EXCUSES;
    if (ms < this.overdueMs) this.#setExcuses(nodeId, Math.min(excuses + 1, SAVED_EXCUSES + inFlight));
  }

  /**
   * Uses up one excuse of a worker for an overdue call. False if it has none left: then most of its
   * calls are overdue.
   */
  tryExcuse(nodeId: string): boolean {
    const excuses = this.#excuses.get(nodeId) ?? SAVED_EXCUSES;
    if (excuses > 0) this.#setExcuses(nodeId, excuses - 1);
    return excuses > 0;
  }

  /**
   * After how many milliseconds a call at a worker has taken far longer than any that the others
   * answered lately. Nothing excuses that. Without `nodeId`, the answers of all workers count.
   */
  hangingMs(nodeId?: string): number {
    return HANGING_FACTOR * this.#longest.msWithout(nodeId);
  }

  /**
   * After how many milliseconds a call is late: 19 of 20 take less. Infinity while too few were
   * seen.
   */
  get lateMs(): number {
    return Math.max(this.#lateMs.value, MIN_LATE_MS);
  }

  /**
   * After how many milliseconds something may be wrong. Infinity while too few calls were seen. It
   * does not follow the slowest calls: a quarter of the workers can hang without moving it much.
   */
  get overdueMs(): number {
    return Math.max(OVERDUE_FACTOR * this.#usualMs.value, MIN_OVERDUE_MS);
  }

  /** After how many milliseconds three of four calls are answered. 0 before the first. */
  get usualMs(): number {
    return this.#usualMs.guess;
  }

  /**
   * Clears the map when it is full, because workers come and go. A worker without an entry has
   * `SAVED_EXCUSES`.
   */
  #setExcuses(nodeId: string, excuses: number): void {
    if (this.#excuses.size >= MAX_WORKERS) this.#excuses.clear();
    this.#excuses.set(nodeId, excuses);
  }
}

/** A running estimate of a quantile: the value that `share` of all samples are below. */
class Quantile {
  readonly #share: number;
  #value = 0;
  #samples = 0;

  constructor(share: number) {
    this.#share = share;
  }

  /** Infinity while there are too few samples. */
  get value(): number {
    return this.#samples < MIN_SAMPLES ? Number.POSITIVE_INFINITY : this.#value;
  }

  /** The estimate even if there are too few samples. */
  get guess(): number {
    return this.#value;
  }

  note(sample: number): void {
    this.#samples++;
    if (this.#samples === 1) this.#value = sample;
    // Samples above move it further than those below, so it settles where the share is right. The
    // first samples move it most.
    const step = Math.max(1 / this.#samples, MIN_STEP) * Math.max(this.#value, MIN_MS);
    this.#value += sample > this.#value ? this.#share * step : (this.#share - 1) * step;
  }
}

/**
 * Follows the longest time that a response took, and the longest at any other worker. Both shrink
 * with each response.
 */
class LongestTimes {
  #nodeId = '';
  #ms = 0;
  #elsewhereMs = 0;

  /**
   * The longest time at any worker but this one, so that a slow worker is not compared with itself.
   */
  msWithout(nodeId: string | undefined): number {
    return nodeId === this.#nodeId ? this.#elsewhereMs : this.#ms;
  }

  note(nodeId: string, ms: number): void {
    this.#ms *= LONGEST_KEPT;
    this.#elsewhereMs *= LONGEST_KEPT;
    if (nodeId !== this.#nodeId) this.#elsewhereMs = Math.max(this.#elsewhereMs, Math.min(ms, this.#ms));
    if (ms <= this.#ms) return;
    this.#nodeId = nodeId;
    this.#ms = ms;
  }
}

const MIN_STEP = 0.05;
const MIN_MS = 0.1;
const MIN_SAMPLES = 20;
const MIN_LATE_MS = 5;
const OVERDUE_FACTOR = 4;
const HANGING_FACTOR = 2;
/** The longest time is halved by about 1,400 responses. */
const LONGEST_KEPT = 0.9995;
const SAVED_EXCUSES = 10;
/**
 * No call is overdue sooner, because a garbage collection or a lost packet can cause such a delay.
 */
const MIN_OVERDUE_MS = 100;
const MAX_WORKERS = 10_000;
