import type { Clock, Random, ScheduledTask } from '../base/interfaces/environment.ts';
import type { AllowUndefined } from '../base/util/allow-undefined.ts';
import { partitionPoint } from '../base/util/lists.ts';

/** The options of a {@link FakeClock}. */
export interface FakeClockOptions {
  /** The initial value of {@link FakeClock.now}, in milliseconds. Default 0. */
  readonly nowMs?: number;
  /**
   * The initial value of {@link FakeClock.wallNow}, in milliseconds since 1970. Default:
   * 2026-01-01T00:00:00Z.
   */
  readonly wallMs?: number;
}

/**
 * A virtual clock that moves only when {@link advance} is called, so that tests need not wait for
 * real time to pass.
 *
 * Timers run in the order of their due times. Timers with the same due time run in the order in
 * which they were set. As in an iteration of the Node.js event loop, the `afterInput` tasks run
 * after the timers of each instant. If those tasks set timers for the same instant, the timers run
 * in the next iteration.
 *
 * @example
 * const clock = new FakeClock();
 * clock.schedule(100, () => console.log(clock.now()));
 * clock.advance(250); // prints 100; clock.now() is then 250
 */
export class FakeClock implements Clock {
  /**
   * The pending timers in reverse order of execution. The next timer is the last element, where
   * removing it is cheap.
   */
  readonly #timers: FakeTimer[] = [];
  #afterInputTasks: (() => void)[] = [];
  #nowMs: number;
  #wallOffsetMs: number;
  #nextSequence = 0;
  #isAdvancing = false;

  constructor(options: AllowUndefined<FakeClockOptions> = {}) {
    this.#nowMs = options.nowMs ?? 0;
    this.#wallOffsetMs = (options.wallMs ?? DEFAULT_WALL_MS) - this.#nowMs;
  }

  /** The number of timers and `afterInput` tasks that have not run yet. */
  get pending(): number {
    return this.#timers.length + this.#afterInputTasks.length;
  }

  /**
   * The number of pending timers and tasks that would keep a real process alive, which excludes the
   * timers that were set with `unref`.
   */
  get pendingReferenced(): number {
    return this.#timers.filter((timer) => !timer.unref).length + this.#afterInputTasks.length;
  }

  /** The time at which the next timer or task is due, or undefined if none is pending. */
  get nextDueAt(): number | undefined {
    return this.#afterInputTasks.length > 0 ? this.#nowMs : this.#timers.at(-1)?.dueAt;
  }

  now(): number {
    return this.#nowMs;
  }

  wallNow(): number {
    return this.#nowMs + this.#wallOffsetMs;
  }

  /** Sets the wall clock forwards or backwards. Timers and {@link now} are not affected. */
  setWall(wallMs: number): void {
    this.#wallOffsetMs = wallMs - this.#nowMs;
  }

  schedule(delayMs: number, task: () => void, options?: { readonly unref?: boolean }): ScheduledTask {
    if (Number.isNaN(delayMs)) throw new RangeError('Expected delayMs to be a number, got NaN');
    const timer = new FakeTimer(this.#nowMs + Math.max(0, delayMs), task, {
      sequence: this.#nextSequence++,
      unref: options?.unref === true,
      onCancel: (cancelled) => this.#remove(cancelled),
    });
    this.#timers.splice(this.#indexOf(timer), 0, timer);
    return timer;
  }

  afterInput(task: () => void): void {
    this.#afterInputTasks.push(task);
  }

  /**
   * Advances the time by `ms` milliseconds, and runs every task that becomes due, including those
   * that are scheduled during the call. `advance(0)` runs the tasks that are due now.
   *
   * If a task throws, the clock stops at that task's time and the error is rethrown. The remaining
   * tasks stay pending.
   */
  advance(ms: number): void {
    if (!(ms >= 0 && ms < Number.POSITIVE_INFINITY))
      throw new RangeError(`Expected ms to be a number of at least 0, got ${ms}`);
    if (this.#isAdvancing) throw new Error('advance() was called from a task that it runs; set a timer instead');
    const targetMs = this.#nowMs + ms;
    this.#isAdvancing = true;
    try {
      let iterationsAtSameTime = 0;
      for (let previousNowMs = this.#nowMs; this.#runIteration(targetMs); previousNowMs = this.#nowMs) {
        iterationsAtSameTime = this.#nowMs === previousNowMs ? iterationsAtSameTime + 1 : 0;
        if (iterationsAtSameTime > MAX_ITERATIONS_AT_SAME_TIME)
          throw new Error(`Time stands still at ${this.#nowMs} ms: a task sets itself again without delay`);
      }
    } finally {
      this.#isAdvancing = false;
    }
    this.#nowMs = targetMs;
  }

  /**
   * Simulates one iteration of the event loop: runs the timers of the next instant, and then the
   * `afterInput` tasks. Returns false if nothing is due up to the time `target`.
   */
  #runIteration(target: number): boolean {
    const nextTimer = this.#timers.at(-1);
    const hasTimer = nextTimer !== undefined && nextTimer.dueAt <= target;
    if (!hasTimer && this.#afterInputTasks.length === 0) return false;
    if (hasTimer && (this.#afterInputTasks.length === 0 || nextTimer.dueAt <= this.#nowMs))
      this.#runTimers(Math.max(this.#nowMs, nextTimer.dueAt));
    this.#runAfterInput();
    return true;
  }

  #runTimers(now: number): void {
    this.#nowMs = now;
    const firstOfNextIteration = this.#nextSequence;
    for (;;) {
      const timer = this.#timers.at(-1);
      if (timer === undefined || timer.dueAt > now || timer.sequence >= firstOfNextIteration) return;
      this.#timers.pop();
      timer.task();
    }
  }

  #runAfterInput(): void {
    const tasks = this.#afterInputTasks;
    this.#afterInputTasks = [];
    for (let task = tasks.shift(); task !== undefined; task = tasks.shift()) {
      try {
        task();
      } catch (error) {
        this.#afterInputTasks.unshift(...tasks);
        throw error;
      }
    }
  }

  #remove(timer: FakeTimer): void {
    const index = this.#indexOf(timer);
    if (this.#timers[index] === timer) this.#timers.splice(index, 1);
  }

  /** Returns the index at which a timer is stored or should be inserted, found by binary search. */
  #indexOf(timer: FakeTimer): number {
    return partitionPoint(this.#timers, (other) => timer.comesBefore(other));
  }
}

class FakeTimer implements ScheduledTask {
  readonly dueAt: number;
  readonly task: () => void;
  readonly sequence: number;
  readonly unref: boolean;
  readonly #onCancel: (timer: FakeTimer) => void;

  constructor(
    dueAt: number,
    task: () => void,
    rest: { sequence: number; unref: boolean; onCancel: (timer: FakeTimer) => void },
  ) {
    this.dueAt = dueAt;
    this.task = task;
    this.sequence = rest.sequence;
    this.unref = rest.unref;
    this.#onCancel = rest.onCancel;
  }

  comesBefore(other: FakeTimer): boolean {
    return this.dueAt < other.dueAt || (this.dueAt === other.dueAt && this.sequence < other.sequence);
  }

  cancel(): void {
    this.#onCancel(this);
  }
}

const DEFAULT_WALL_MS = Date.UTC(2026, 0, 1);

/**
 * After this many event-loop iterations without any time passing, `advance` assumes an endless loop
 * and throws. The limit is far above what a simulation needs.
 */
const MAX_ITERATIONS_AT_SAME_TIME = 100_000;

/**
 * Returns a seeded pseudo-random number generator (mulberry32). The same seed produces the same
 * numbers in every process.
 */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0;
  return {
    next() {
      state = (state + 0x6d2b79f5) >>> 0;
      let mixedBits = state;
      mixedBits = Math.imul(mixedBits ^ (mixedBits >>> 15), mixedBits | 1);
      mixedBits ^= mixedBits + Math.imul(mixedBits ^ (mixedBits >>> 7), mixedBits | 61);
      return ((mixedBits ^ (mixedBits >>> 14)) >>> 0) / 0x1_0000_0000;
    },
  };
}
