import { Queue } from './lists.ts';

/**
 * Cooperative scheduler: runs queued tasks round-robin, {@link TIME_SLICE_MS} per event-loop
 * iteration, after the input that has already arrived.
 */
export class Scheduler {
  readonly clock: SchedulerClock;
  readonly #queue = new Queue<Task>();
  #isRunScheduled = false;
  #sliceEndsAt = 0;

  constructor(clock: SchedulerClock) {
    this.clock = clock;
  }

  /** Calls `task.resume` once, after the tasks that are already queued. */
  schedule(task: Task): void {
    this.#queue.push(task);
    this.#runLater();
  }

  /**
   * Resolves in a later event-loop iteration. The code that awaits the promise runs after the
   * scheduler has returned, so the scheduler cannot measure its time. For that reason, only one
   * such promise is resolved per iteration.
   */
  yield(): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): void => {
        this.#sliceEndsAt = 0;
        resolve();
      };
      this.schedule({ resume });
    });
  }

  #runLater(): void {
    if (this.#isRunScheduled) return;
    this.#isRunScheduled = true;
    this.clock.afterInput(this.#runQueuedTasks);
  }

  readonly #runQueuedTasks = (): void => {
    this.#sliceEndsAt = this.clock.now() + TIME_SLICE_MS;
    let remainingTasks = this.#queue.length;
    do this.#queue.shift()?.resume();
    while (--remainingTasks > 0 && this.clock.now() < this.#sliceEndsAt);
    this.#isRunScheduled = false;
    if (this.#queue.length > 0) this.#runLater();
  };
}

/**
 * Keeps an async loop from starving the event loop. A loop whose promises are always ready, such as
 * one over the buffered items of a stream, runs only microtasks and never lets I/O in. This counter
 * tells the loop to yield after {@link MAX_STEPS_BEFORE_YIELD} steps, or sooner if the steps take
 * longer than a time slice.
 */
export class YieldCounter {
  readonly #clock: SchedulerClock;
  #stepCount = 0;
  #sliceEndsAt = 0;
  #mustYield = false;
  /**
   * Resolves in the next event-loop iteration, and resets the counter. It is created when the clock
   * is first checked.
   */
  #nextIteration: Promise<void> | undefined;

  constructor(clock: SchedulerClock) {
    this.#clock = clock;
  }

  /** Counts one step. Returns false if the loop must await {@link wait} before its next step. */
  take(): boolean {
    if (++this.#stepCount % STEPS_PER_CHECK === 0) this.#checkElapsed();
    return !this.#mustYield;
  }

  /** Resolves in the next event-loop iteration. */
  wait(): Promise<void> {
    this.#nextIteration ??= new Promise((resolve) =>
      this.#clock.afterInput(() => {
        this.#nextIteration = undefined;
        this.#stepCount = 0;
        this.#mustYield = false;
        resolve();
      }),
    );
    return this.#nextIteration;
  }

  #checkElapsed(): void {
    const now = this.#clock.now();
    if (this.#nextIteration === undefined) {
      this.#sliceEndsAt = now + TIME_SLICE_MS;
      void this.wait();
    } else if (now >= this.#sliceEndsAt || this.#stepCount >= MAX_STEPS_BEFORE_YIELD) this.#mustYield = true;
  }
}

export interface Task {
  /**
   * Does at most {@link TIME_SLICE_MS} of work. A task that has work left schedules itself again.
   */
  resume(): void;
}

/** The part of a clock that scheduling needs. */
export interface SchedulerClock {
  now(): number;
  afterInput(task: () => void): void;
}

/** How long one task may work before it yields. */
export const TIME_SLICE_MS = 5;

const MAX_STEPS_BEFORE_YIELD = 4_096;
const STEPS_PER_CHECK = 8;
