import { TIME_SLICE_MS } from './scheduler.ts';

/**
 * An entry of a {@link DeadlineHeap}. The heap owns both fields while the entry is in it, so that
 * it finds entries without a lookup.
 */
export interface HeapEntry {
  /** Milliseconds on the monotonic clock; `Infinity` is never due. */
  deadlineAt: number;
  /** Its position in the heap; initially {@link NOT_IN_HEAP}. */
  heapIndex: number;
}

/** The `heapIndex` of an entry outside of any heap. */
export const NOT_IN_HEAP = -1;

/**
 * A binary min-heap of deadlines: the earliest in O(1), adding and removing any entry in O(log n),
 * no allocation per operation.
 *
 * An entry is in at most one heap at a time. Entries with equal deadlines come out in any order.
 */
export class DeadlineHeap<T extends HeapEntry> {
  readonly #entries: T[] = [];

  get size(): number {
    return this.#entries.length;
  }

  /** Adds an entry, or moves it if it is already in this heap. */
  add(entry: T, at: number): void {
    if (Number.isNaN(at)) throw new RangeError('Expected a deadline to be a number, got NaN');
    const entries = this.#entries;
    let index = entry.heapIndex;
    if (index === NOT_IN_HEAP) {
      index = entries.length;
      entries.push(entry);
    } else if (entries[index] !== entry) {
      throw new Error('This entry is in another heap; remove it there first');
    }
    entry.deadlineAt = at;
    this.#settle(entry, index);
  }

  /** Removes an entry. False when it was not in this heap. */
  remove(entry: T): boolean {
    const index = entry.heapIndex;
    if (index === NOT_IN_HEAP || this.#entries[index] !== entry) return false;
    entry.heapIndex = NOT_IN_HEAP;
    const last = this.#entries.pop();
    if (last !== undefined && last !== entry) this.#settle(last, index);
    return true;
  }

  /** The entry with the earliest deadline. */
  peek(): T | undefined {
    return this.#entries[0];
  }

  /** Removes and returns the earliest entry if its deadline is at or before `now`. */
  popDue(now: number): T | undefined {
    const first = this.#entries[0];
    if (first === undefined || first.deadlineAt > now) return undefined;
    this.remove(first);
    return first;
  }

  /** Moves an entry to its place, starting from a free position. */
  #settle(entry: T, from: number): void {
    const index = this.#siftUp(entry, from);
    if (index === from) this.#siftDown(entry, from);
  }

  #siftUp(entry: T, from: number): number {
    const entries = this.#entries;
    const at = entry.deadlineAt;
    let index = from;
    while (index > 0) {
      const parentIndex = (index - 1) >>> 1;
      const parent = entries[parentIndex] as T;
      if (parent.deadlineAt <= at) break;
      entries[index] = parent;
      parent.heapIndex = index;
      index = parentIndex;
    }
    entries[index] = entry;
    entry.heapIndex = index;
    return index;
  }

  #siftDown(entry: T, from: number): void {
    const entries = this.#entries;
    const at = entry.deadlineAt;
    const firstLeaf = entries.length >>> 1;
    let index = from;
    while (index < firstLeaf) {
      let childIndex = 2 * index + 1;
      let child = entries[childIndex] as T;
      const right = entries[childIndex + 1];
      if (right !== undefined && right.deadlineAt < child.deadlineAt) {
        child = right;
        childIndex += 1;
      }
      if (child.deadlineAt >= at) break;
      entries[index] = child;
      child.heapIndex = index;
      index = childIndex;
    }
    entries[index] = entry;
    entry.heapIndex = index;
  }
}

/** Something that ends at `deadlineAt`. */
export interface DeadlineEntry extends HeapEntry {
  /**
   * The deadline has passed. The entry was removed and may be added again with a new one. `now` is
   * at or after `deadlineAt`.
   */
  onDeadline(now: number): void;
}

/** The part of a `Clock` that the timer needs. */
export interface DeadlineClock {
  now(): number;
  schedule(delayMs: number, task: () => void, options: { readonly unref: boolean }): { cancel(): void };
}

/**
 * One timer for all deadlines of a process.
 *
 * It is set again only when it fires or when a new entry comes before all others. Removing an entry
 * does not touch it: a timer that finds nothing due is set for the next entry. It never keeps the
 * process alive: open connections do that.
 */
export class DeadlineTimer {
  readonly #clock: DeadlineClock;
  readonly #heap = new DeadlineHeap<DeadlineEntry>();
  readonly #onTimer = (): void => this.#fire();
  #task: { cancel(): void } | undefined;
  /** When the timer fires; `Infinity` when it is not set, `-Infinity` when it must not be set. */
  #armedAt = Number.POSITIVE_INFINITY;
  #closed = false;

  constructor(clock: DeadlineClock) {
    this.#clock = clock;
  }

  /** The number of waiting entries. */
  get size(): number {
    return this.#heap.size;
  }

  /** Waits for `entry.deadlineAt`. To change a deadline, add the entry again. */
  add(entry: DeadlineEntry): void {
    const at = entry.deadlineAt;
    this.#heap.add(entry, at);
    if (at < this.#armedAt) this.#arm(at);
  }

  /** Stops waiting. False when the entry was not waiting. */
  remove(entry: DeadlineEntry): boolean {
    return this.#heap.remove(entry);
  }

  /** Stops the timer. No `onDeadline` follows. Idempotent. */
  close(): void {
    this.#closed = true;
    this.#task?.cancel();
    this.#task = undefined;
    this.#armedAt = Number.NEGATIVE_INFINITY;
  }

  #arm(at: number): void {
    this.#task?.cancel();
    this.#armedAt = at;
    this.#task = this.#clock.schedule(Math.max(0, at - this.#clock.now()), this.#onTimer, UNREF);
  }

  #fire(): void {
    this.#task = undefined;
    // Entries that onDeadline adds must not set the timer each: it is set once at the end.
    this.#armedAt = Number.NEGATIVE_INFINITY;
    const errors = this.#runDue(this.#clock.now());
    if (!this.#closed) this.#rearm();
    if (errors.length === 1) throw errors[0];
    if (errors.length > 1) throw new AggregateError(errors, `${errors.length} deadline handlers failed`);
  }

  /**
   * Runs what is due, or after {@link TIME_SLICE_MS} leaves the rest to the next timer. An entry
   * that throws does not stop the others.
   */
  #runDue(now: number): unknown[] {
    const errors: unknown[] = [];
    // At most as many as there were: an entry that adds itself again runs at the next timer.
    for (let remaining = this.#heap.size; remaining > 0 && !this.#closed; remaining -= 1) {
      const entry = this.#heap.popDue(now);
      if (entry === undefined) break;
      try {
        entry.onDeadline(now);
      } catch (error) {
        errors.push(error);
      }
      if (this.#clock.now() - now >= TIME_SLICE_MS) break;
    }
    return errors;
  }

  #rearm(): void {
    this.#armedAt = Number.POSITIVE_INFINITY;
    const earliest = this.#heap.peek()?.deadlineAt ?? Number.POSITIVE_INFINITY;
    if (earliest < Number.POSITIVE_INFINITY) this.#arm(earliest);
  }
}

const UNREF = { unref: true };
