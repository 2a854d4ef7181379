// The global of this name is a getter, which costs a third as much as reading the clock.
import { performance } from 'node:perf_hooks';
// Fake timers of test runners replace the globals.
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { invalidArgument } from '../errors/expect.ts';
import type { Clock, Random, ScheduledTask } from '../interfaces/environment.ts';

/** The clock of this machine. */
export const systemClock: Clock = {
  now: () => performance.now(),
  wallNow: () => Date.now(),
  schedule: (delayMs, task, options) => new SystemTimer(delayMs, task, options?.unref === true),
  afterInput: (task) => {
    setImmediate(task);
  },
};

/** Unlike `setTimeout`, it never runs early, and it supports delays of more than 24.8 days. */
class SystemTimer implements ScheduledTask {
  readonly #task: () => void;
  readonly #dueAt: number;
  readonly #unref: boolean;
  #timeout: NodeJS.Timeout | undefined;

  constructor(delayMs: number, task: () => void, unref: boolean) {
    if (Number.isNaN(delayMs)) throw invalidArgument('delayMs', 'a number', delayMs);
    this.#task = task;
    this.#dueAt = performance.now() + delayMs;
    this.#unref = unref;
    this.#arm(delayMs);
  }

  cancel(): void {
    clearTimeout(this.#timeout);
  }

  #arm(remainingMs: number): void {
    this.#timeout = setTimeout(() => this.#onTimeout(), Math.min(Math.ceil(remainingMs), MAX_TIMEOUT_MS));
    if (this.#unref) this.#timeout.unref();
  }

  #onTimeout(): void {
    // setTimeout can run up to 1 ms early, because it counts whole milliseconds of the event loop's
    // cached time.
    const remainingMs = this.#dueAt - performance.now();
    if (remainingMs > 0) this.#arm(remainingMs);
    else this.#task();
  }
}

/** With a longer delay, `setTimeout` warns and runs after 1 ms. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

/** For choices and jitter, not for secrets. */
export const systemRandom: Random = {
  next: () => Math.random(),
};
