import type { Clock } from '../ports/environment.ts';

/**
 * Lets the tokens of a busy server leave its sidecar together. An engine writes one token to each stream in a step. Passed on one by one,
 * each would cost a packet, its acknowledgement, and waking the gateway.
 */
export class TokenBatch {
  /** How many responses have begun and not ended. */
  streams = 0;
  readonly #clock: Pick<Clock, 'schedule'>;
  #tasks: (() => void)[] = [];

  constructor(clock: Pick<Clock, 'schedule'>) {
    this.#clock = clock;
  }

  /** Runs `send` at once while there are few streams, and otherwise with the others within {@link HOLD_MS}. */
  add(send: () => void): void {
    if (this.streams < MIN_STREAMS) send();
    else if (this.#tasks.push(send) === 1) this.#clock.schedule(HOLD_MS, this.#flush);
  }

  readonly #flush = (): void => {
    const tasks = this.#tasks;
    this.#tasks = [];
    for (const send of tasks) send();
  };
}

const MIN_STREAMS = 8;
const HOLD_MS = 2;
