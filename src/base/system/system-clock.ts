// The global `performance` is a getter, and calling it adds a third to the cost of reading the
// clock. The import avoids that.
import { performance } from 'node:perf_hooks';
// The timers are imported because test runners replace the global ones with fake timers.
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

/**
 * A timer that, unlike `setTimeout`, never fires early and supports delays of more than 24.8 days.
 */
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
    this.#armTimeout(delayMs);
  }

  cancel(): void {
    clearTimeout(this.#timeout);
  }

  #armTimeout(remainingMs: number): void {
    this.#timeout = setTimeout(() => this.#onTimeout(), Math.min(Math.ceil(remainingMs), MAX_TIMEOUT_MS));
    if (this.#unref) this.#timeout.unref();
  }

  #onTimeout(): void {
    // setTimeout can run up to 1 ms early, because it counts whole milliseconds of the event loop's
    // cached time.
    const remainingMs = this.#dueAt - performance.now();
    if (remainingMs > 0) this.#armTimeout(remainingMs);
    else this.#task();
  }
}

/**
 * The longest delay that `setTimeout` supports. With a longer delay, it warns and fires after 1 ms.
 */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

/**
 * Random numbers for load balancing, jitter and similar choices. They are not suitable for secrets.
 */
export const systemRandom: Random = {
  next: () => Math.random(),
};
