import { setTimeout as sleep } from 'node:timers/promises';

/** Runs a task in several loops at once, until it is stopped. A task that throws is noted, and its loop goes on. */
export class SteadyLoad {
  readonly #failures: string[] = [];
  readonly #loops: readonly Promise<void>[];
  #started = 0;
  #ended = 0;
  #isStopped = false;

  /** `task` gets the number of its run. */
  constructor(loops: number, task: (index: number) => Promise<void>) {
    this.#loops = Array.from({ length: loops }, async () => {
      while (!this.#isStopped) {
        await task(this.#started++).catch((error: unknown) => this.#failures.push(String(error)));
        this.#ended++;
      }
    });
  }

  /** Waits until `count` more runs have ended. */
  async runs(count: number): Promise<void> {
    for (const goal = this.#ended + count; this.#ended < goal; ) await sleep(10);
  }

  /** Waits for the runs that have begun, and returns what all runs have thrown. */
  async stop(): Promise<readonly string[]> {
    this.#isStopped = true;
    await Promise.all(this.#loops);
    return this.#failures;
  }
}
