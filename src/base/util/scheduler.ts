import { Queue } from './lists.ts';

/**
 * Cooperative scheduler: runs queued tasks round-robin, {@link TIME_SLICE_MS} per event-loop
 * iteration, after the input that has already arrived.
 */
export class Scheduler {
  readonly clock: SchedulerClock;
  readonly #queue = new Queue<Task>();
  #isDue = false;
  #until = 0;

  constructor(clock: SchedulerClock) {
    this.clock = clock;
  }

  /** Resumes the task once, after those that are queued already. */
  schedule(task: Task): void {
    this.#queue.push(task);
    this.#runLater();
  }

  /**
   * Resolves in a later event-loop iteration. The clock cannot see what follows a promise, so only
   * one resolves in each.
   */
  yield(): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): void => {
        this.#until = 0;
        resolve();
      };
      this.schedule({ resume });
    });
  }

  #runLater(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.clock.afterInput(this.#run);
  }

  readonly #run = (): void => {
    this.#until = this.clock.now() + TIME_SLICE_MS;
    let left = this.#queue.length;
    do this.#queue.shift()?.resume();
    while (--left > 0 && this.clock.now() < this.#until);
    this.#isDue = false;
    if (this.#queue.length > 0) this.#runLater();
  };
}

/**
 * Makes loops yield to the event loop whose steps follow each other as promises settle, such as the
 * items of a stream. They yield after {@link MAX_STEPS}, or sooner if those take longer than a time
 * slice.
 */
export class YieldCounter {
  readonly #clock: SchedulerClock;
  #steps = 0;
  #until = 0;
  #isSpent = false;
  /** Resolves in the next event-loop iteration; made at the first look at the clock. */
  #next: Promise<void> | undefined;

  constructor(clock: SchedulerClock) {
    this.#clock = clock;
  }

  /** Counts a step. False when the next one has to {@link wait}. */
  take(): boolean {
    if (++this.#steps % STEPS_PER_CHECK === 0) this.#checkElapsed();
    return !this.#isSpent;
  }

  /** Resolves in the next event-loop iteration. */
  wait(): Promise<void> {
    this.#next ??= new Promise((resolve) =>
      this.#clock.afterInput(() => {
        this.#next = undefined;
        this.#steps = 0;
        this.#isSpent = false;
        resolve();
      }),
    );
    return this.#next;
  }

  #checkElapsed(): void {
    const now = this.#clock.now();
    if (this.#next === undefined) {
      this.#until = now + TIME_SLICE_MS;
      void this.wait();
    } else if (now >= this.#until || this.#steps >= MAX_STEPS) this.#isSpent = true;
  }
}

export interface Task {
  /** Works for {@link TIME_SLICE_MS} at most, and schedules itself again if that was not enough. */
  resume(): void;
}

/** The part of a clock that scheduling needs. */
export interface SchedulerClock {
  now(): number;
  afterInput(task: () => void): void;
}

/** How long one task may work before it yields. */
export const TIME_SLICE_MS = 5;

const MAX_STEPS = 4_096;
const STEPS_PER_CHECK = 8;
