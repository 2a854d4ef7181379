import type { Clock } from '../../base/interfaces/environment.ts';

/**
 * Write coalescing for the slow streams of a connection. Each item of such a stream is produced by
 * a separate timer or socket event, so items share a packet only if the flush waits for the end of
 * the event-loop iteration. During a long iteration, a batch is flushed every {@link MAX_BATCH_MS}.
 *
 * Nothing can be sent while application code blocks the event loop. Once that has delayed an item,
 * batching is switched off for a while, and each item is flushed at once.
 */
export class ItemBatch {
  readonly #clock: Pick<Clock, 'now' | 'afterInput'>;
  readonly #flush: () => void;
  /** When the oldest item of the current batch was added, or undefined if there is no batch. */
  #batchStartedAt: number | undefined;
  #unbatchedUntil = Number.NEGATIVE_INFINITY;

  /** `flush` must send the connection's pending output, if there is any, at the end of the tick. */
  constructor(clock: Pick<Clock, 'now' | 'afterInput'>, flush: () => void) {
    this.#clock = clock;
    this.#flush = flush;
  }

  /**
   * Adds an item that was written at `now` to the batch. Resolves when the item has been flushed,
   * which lets its handler continue. Each promise resolves in a task of its own. So whatever one
   * handler writes is flushed before the next handler continues.
   */
  add(now: number): Promise<void> {
    if (this.#batchStartedAt === undefined) {
      this.#batchStartedAt = now;
      this.#clock.afterInput(this.#onIterationEnd);
    } else if (now - this.#batchStartedAt >= MAX_BATCH_MS) {
      this.#sendBatch(now);
      this.#batchStartedAt = now;
    }
    if (now < this.#unbatchedUntil) this.#flush();
    return new Promise((resolve) =>
      this.#clock.afterInput(() => {
        this.#flush();
        resolve();
      }),
    );
  }

  readonly #onIterationEnd = (): void => {
    this.#sendBatch(this.#clock.now());
    this.#batchStartedAt = undefined;
  };

  #sendBatch(now: number): void {
    const heldMs = now - (this.#batchStartedAt ?? now);
    if (heldMs >= BLOCKED_LOOP_MS) this.#unbatchedUntil = now + UNBATCHED_TIME_FACTOR * heldMs;
    this.#flush();
  }
}

const MAX_BATCH_MS = 1;

/**
 * An item that was delayed this long shows that the event loop was blocked. Ordinary garbage
 * collections take less time.
 */
const BLOCKED_LOOP_MS = 10;

/**
 * After a blocked event loop has delayed an item, batching stays off for this multiple of the
 * delay.
 */
const UNBATCHED_TIME_FACTOR = 10;
