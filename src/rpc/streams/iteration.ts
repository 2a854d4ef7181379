import { getEventListeners } from 'node:events';
import type { Readable } from 'node:stream';
import { passedOn } from '../../base/errors/failed-call.ts';
import { type AnySignal, LazySignal, type LazySignalHooks } from '../../base/util/abort.ts';
import type { AnyMethod } from '../wire/method.ts';

export const DONE: IteratorResult<never> = Object.freeze({ value: undefined, done: true });

/**
 * An iterator that can hand over an item that has arrived without a promise. So each layer around
 * it costs a function call only.
 */
export abstract class PullIterator<T> implements AsyncIterableIterator<T> {
  abstract pull(): Pulled<T>;

  abstract return(): Promise<IteratorResult<T>>;

  next(): Promise<IteratorResult<T>> {
    return Promise.resolve(this.pull());
  }

  [Symbol.asyncIterator](): this {
    return this;
  }
}

/**
 * An item that was ready, or else what `next()` would return. The end of a stream is always a
 * promise.
 */
export type Pulled<T> = IteratorYieldResult<T> | Promise<IteratorResult<T>>;

/** Reads from any asynchronous iterator, without a promise if it allows that. */
export function pull<T>(items: AsyncIterator<T>): Pulled<T> {
  return items instanceof PullIterator ? items.pull() : Promise.resolve(items.next());
}

/** Whether a response is a stream of responses. */
export function isStream(response: unknown): response is AsyncIterable<unknown> {
  return typeof response === 'object' && response !== null && Symbol.asyncIterator in response;
}

/** Whether a method responds with a stream. */
export function streamsResponses({ kind }: AnyMethod): boolean {
  return kind === 'serverStreaming' || kind === 'bidirectional';
}

/** Whether a method takes a stream. */
export function streamsRequests({ kind }: AnyMethod): boolean {
  return kind === 'clientStreaming' || kind === 'bidirectional';
}

/** The iterator of either kind of iterable. @throws TypeError when it is neither. */
export function iteratorOf<T>(items: AsyncIterable<T> | Iterable<T>): AsyncIterator<T> | Iterator<T> {
  if (!(Symbol.asyncIterator in items)) return items[Symbol.iterator]();
  const iterator = items[Symbol.asyncIterator]();
  if (!isNodeStream(items)) return iterator;
  keepErrors(items);
  return {
    // Not every kind of stream remembers an error that came before its iterator began.
    next: () => (FIRST_ERRORS.has(items) ? Promise.reject(FIRST_ERRORS.get(items)) : iterator.next()),
    return: () => iterator.return?.() ?? Promise.resolve(DONE),
  };
}

/**
 * The same for what a handler returns. Here `return()` ends an unfinished stream of Node.js or the
 * web at once: their own iterators would wait for a pending `next()`, and that of Node.js does
 * nothing before the first. Not for requests, whose stream may be a socket that still gets the
 * responses.
 */
export function responsesOf<T>(items: AsyncIterable<T> | Iterable<T>): AsyncIterator<T> | Iterator<T> {
  if ('getReader' in items && items.constructor === ReadableStream) return webIterator(items as ReadableStream<T>);
  const iterator = iteratorOf(items);
  if (!isNodeStream(items)) return iterator;
  return {
    next: async () => iterator.next(),
    async return() {
      if (!items.readableEnded) items.destroy();
      return DONE;
    },
  };
}

function webIterator<T>(stream: ReadableStream<T>): AsyncIterator<T> {
  const reader = stream.getReader();
  let isReleased = false;
  const release = (): IteratorResult<T> => {
    isReleased = true;
    reader.releaseLock();
    return DONE;
  };
  return {
    next: async () => (isReleased ? DONE : reader.read().then((item) => (item.done ? release() : item))),
    return: () => reader.cancel().then(release, release),
  };
}

/**
 * A stream of Node.js that fails before it is read would end the process. After this, its reader
 * gets the error. Ignores other values.
 */
export function keepErrors(items: unknown): void {
  if (isNodeStream(items)) items.off('error', keepError).on('error', keepError);
}

function keepError(this: Readable, error: unknown): void {
  if (!FIRST_ERRORS.has(this)) FIRST_ERRORS.set(this, error);
}

const FIRST_ERRORS = new WeakMap<Readable, unknown>();

/** Not by `instanceof`, because some packages bring their own copy of the class. */
export function isNodeStream(items: unknown): items is Readable {
  const { pipe, destroy, off } = (items ?? {}) as Partial<Readable>;
  return typeof pipe === 'function' && typeof destroy === 'function' && typeof off === 'function';
}

/**
 * Runs a task without waiting for it. If it throws or rejects, that goes to `onFailure`, which by
 * default ignores it.
 */
export function settleQuietly(task: () => unknown, onFailure: (thrown: unknown) => void = () => undefined): void {
  try {
    const outcome = task();
    if (outcome instanceof Promise) outcome.catch(onFailure);
  } catch (thrown) {
    onFailure(thrown);
  }
}

/** Lets one loop wait until it may go on. */
export class Gate {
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

const SIGNAL_HOOKS: LazySignalHooks = { hasListeners: (signal) => getEventListeners(signal, 'abort').length > 0 };

/**
 * A stream whose items come from something that has yet to open. Opening begins at once, with a
 * signal that aborts when the caller leaves the stream or its own `signal` aborts, so that whatever
 * waits for an item or for the opening ends.
 */
export class DeferredStream<T> implements AsyncIterableIterator<T> {
  readonly #method: AnyMethod;
  readonly #abandon: LazySignal;
  readonly #opening: Promise<AsyncIterator<T>>;
  #items: AsyncIterator<T> | undefined;
  #isOver = false;
  /**
   * Whether the caller has left the stream or got its error. With several readers, the end can
   * overtake the error.
   */
  #callerKnows = false;

  constructor(method: AnyMethod, open: (abandoned: LazySignal) => Promise<AsyncIterable<T>>, signal?: AnySignal) {
    this.#method = method;
    this.#abandon = new LazySignal(signal, SIGNAL_HOOKS);
    this.#abandon.hold();
    this.#opening = open(this.#abandon).then((items) => iteratorOf(items) as AsyncIterator<T>);
    const release = (): void => this.#abandon.release();
    // An error is thrown where the items are read.
    this.#opening.then(release, () => this.#abandon.detach());
  }

  async next(): Promise<IteratorResult<T>> {
    this.#abandon.hold();
    try {
      if (!this.#isOver) {
        this.#items ??= await this.#opening;
        const result = await this.#items.next();
        if (result.done) this.#end();
        return result;
      }
    } catch (error) {
      if (!this.#callerKnows) {
        this.#callerKnows = true;
        this.#end();
        this.#abandon.abort();
        throw passedOn(error, this.#method.name);
      }
    } finally {
      this.#abandon.release();
    }
    return DONE;
  }

  async return(): Promise<IteratorResult<T>> {
    this.#callerKnows = true;
    this.#end();
    this.#abandon.abort();
    await this.#opening.then((items) => items.return?.()).catch(() => undefined);
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #end(): void {
    this.#isOver = true;
    this.#abandon.detach();
  }
}
