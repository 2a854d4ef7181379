import { AsyncResource } from 'node:async_hooks';
import { DONE } from './iteration.ts';

/**
 * Runs every step of an iterator in the async context in which this wrapper was created. A
 * generator would otherwise run in the context of its reader, which may be a scheduler or a socket
 * that several requests share.
 */
export class BoundIterator<T> implements AsyncIterableIterator<T> {
  readonly #iterator: AsyncIterator<T> | Iterator<T>;
  #asyncScope = new AsyncResource('RpcItems');
  #hasStarted = false;

  constructor(iterator: AsyncIterator<T> | Iterator<T>) {
    this.#iterator = iterator;
  }

  next(): Promise<IteratorResult<T>> {
    return Promise.resolve(this.#asyncScope.runInAsyncScope(this.#step, this));
  }

  return(): Promise<IteratorResult<T>> {
    return Promise.resolve(this.#asyncScope.runInAsyncScope(() => this.#iterator.return?.() ?? DONE));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #step(): IteratorResult<T> | Promise<IteratorResult<T>> {
    const result = this.#iterator.next();
    // A generator may begin with `enterWith`. From Node.js 24 on, that changes the current context
    // but not the captured one, so the context is captured again for the later steps.
    if (!this.#hasStarted) this.#asyncScope = new AsyncResource('RpcItems');
    this.#hasStarted = true;
    return result;
  }
}
