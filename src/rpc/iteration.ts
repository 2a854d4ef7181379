import type { Readable } from 'node:stream';
import { callOutcome } from '../errors/rpc-error.ts';
import { followSignal } from '../util/abort.ts';

/** The iterator of either kind of iterable. @throws TypeError when it is neither. */
export function iteratorOf<T>(items: AsyncIterable<T> | Iterable<T>): AsyncIterator<T> | Iterator<T> {
  if (!(Symbol.asyncIterator in items)) return items[Symbol.iterator]();
  const iterator = items[Symbol.asyncIterator]();
  if (!isNodeStream(items)) return iterator;
  keepErrors(items);
  return {
    next: () => iterator.next(),
    // Its own iterator would not end it before the first `next()`, or while one waits.
    async return() {
      items.destroy();
      return { value: undefined, done: true };
    },
  };
}

/** A stream of Node.js that fails before it is read would end the process. After this, it throws the error at its reader. Ignores other values. */
export function keepErrors(items: unknown): void {
  if (isNodeStream(items)) items.off('error', ignore).on('error', ignore);
}

/** Not by `instanceof`, because some packages bring their own copy of the class. */
function isNodeStream(items: unknown): items is Readable {
  const { pipe, destroy, off } = (items ?? {}) as Partial<Readable>;
  return typeof pipe === 'function' && typeof destroy === 'function' && typeof off === 'function';
}

function ignore(): void {
  // The iterator reports it.
}

/** Runs a task whose outcome no longer matters: it neither throws nor rejects. */
export function settleQuietly(task: () => unknown): void {
  try {
    const outcome = task();
    if (outcome instanceof Promise) outcome.catch(() => undefined);
  } catch {
    // For example a sync generator that ends its own call while it runs.
  }
}

/** Lets one loop wait until it may go on. */
export class Turnstile {
  #release: (() => void) | undefined;
  readonly #arm = (resolve: () => void): void => {
    this.#release = resolve;
  };

  /** Resolves at the next {@link open}. */
  wait(): Promise<void> {
    return new Promise<void>(this.#arm);
  }

  open(): void {
    const release = this.#release;
    this.#release = undefined;
    release?.();
  }
}

/**
 * A stream whose items come from something that has yet to open. Opening begins at once, with a signal that aborts when the caller leaves the stream or its own `signal`
 * aborts, so that whatever waits for an item or for the opening ends.
 */
export class DeferredStream<T> implements AsyncIterableIterator<T> {
  readonly #abandon = new AbortController();
  readonly #opening: Promise<AsyncIterator<T>>;
  readonly #leaveSignal: (() => void) | undefined;
  #items: AsyncIterator<T> | undefined;
  #isOver = false;

  constructor(open: (abandoned: AbortSignal) => Promise<AsyncIterable<T>>, signal?: AbortSignal) {
    this.#leaveSignal = signal && followSignal(this.#abandon, signal);
    this.#opening = open(this.#abandon.signal).then((items) => items[Symbol.asyncIterator]());
    // Thrown where the items are read.
    this.#opening.catch(() => undefined);
  }

  async next(): Promise<IteratorResult<T>> {
    try {
      if (!this.#isOver) {
        this.#items ??= await this.#opening;
        const result = await this.#items.next();
        if (result.done) this.#end();
        return result;
      }
    } catch (error) {
      // The caller knows that it left the stream.
      if (!this.#isOver) {
        this.#end();
        this.#abandon.abort();
        throw callOutcome(error);
      }
    }
    return { value: undefined, done: true };
  }

  async return(): Promise<IteratorResult<T>> {
    this.#end();
    this.#abandon.abort();
    await this.#opening.then((items) => items.return?.()).catch(() => undefined);
    return { value: undefined, done: true };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #end(): void {
    this.#isOver = true;
    this.#leaveSignal?.();
  }
}
