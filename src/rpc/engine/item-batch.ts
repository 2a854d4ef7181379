import type { Clock } from '../../base/interfaces/environment.ts';

/**
 * Decides when the slow items of a connection's streams leave. Each comes from a timer or a socket
 * of its own, so they share a packet only if they wait for the end of the event-loop iteration. In
 * a long iteration, they leave every {@link MAX_BATCH_MS}.
 *
 * Nothing can leave while code blocks the event loop. Once that has held an item, the next ones
 * leave one by one for a while.
 */
export class ItemBatch {
  readonly #clock: Pick<Clock, 'now' | 'afterInput'>;
  readonly #flush: () => void;
  /** When the oldest item of the batch was added; undefined without a batch. */
  #since: number | undefined;
  #singlyUntil = Number.NEGATIVE_INFINITY;

  /** `flush` sends what waits, if anything, when the tick ends. */
  constructor(clock: Pick<Clock, 'now' | 'afterInput'>, flush: () => void) {
    this.#clock = clock;
    this.#flush = flush;
  }

  /**
   * An item was written at `now`. Resolves when it has left: for each item in a task of its own,
   * after what other handlers wrote has too.
   */
  add(now: number): Promise<void> {
    if (this.#since === undefined) {
      this.#since = now;
      this.#clock.afterInput(this.#onIterationEnd);
    } else if (now - this.#since >= MAX_BATCH_MS) {
      this.#send(now);
      this.#since = now;
    }
    if (now < this.#singlyUntil) this.#flush();
    return new Promise((resolve) =>
      this.#clock.afterInput(() => {
        this.#flush();
        resolve();
      }),
    );
  }

  readonly #onIterationEnd = (): void => {
    this.#send(this.#clock.now());
    this.#since = undefined;
  };

  #send(now: number): void {
    const heldMs = now - (this.#since ?? now);
    if (heldMs >= BLOCKED_MS) this.#singlyUntil = now + SINGLY_FACTOR * heldMs;
    this.#flush();
  }
}

const MAX_BATCH_MS = 1;

/** More than usual garbage collections take. */
const BLOCKED_MS = 10;

/** For so many times as long as an item was held, none is batched. */
const SINGLY_FACTOR = 10;
