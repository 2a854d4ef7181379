import { AsyncResource } from 'node:async_hooks';
import { DONE, settleQuietly } from '../../rpc/streams/iteration.ts';
import { openRequests } from '../../rpc/streams/request-source.ts';

/**
 * A stream of requests whose first item can be sent to one worker after another. Senders read the
 * second one only when a worker has accepted the call.
 *
 * Keeping more items would not be safe: a source may reuse its buffer once it is asked for the
 * next.
 */
export class ReplayableRequests {
  readonly #source: Iterable<unknown> | AsyncIterable<unknown>;
  readonly #scope = new AsyncResource('RpcRequests');
  #iterator: Iterator<unknown> | AsyncIterator<unknown> | undefined;
  #first: Promise<IteratorResult<unknown>> | undefined;
  #reader: Reader = { state: 'new' };
  #isCommitted = false;

  constructor(source: Iterable<unknown> | AsyncIterable<unknown>) {
    this.#source = source;
  }

  /**
   * What the present attempt sends. Its interceptors may read it too; for them it ends when the
   * attempt has failed.
   */
  forAttempt(): AsyncIterable<unknown> {
    const reader = this.#reader;
    return { [Symbol.asyncIterator]: () => this.#open(reader) };
  }

  /**
   * Takes the stream away from an attempt that has failed. False if that has read more than the
   * first item.
   */
  rewind(): boolean {
    if (this.#isCommitted) return false;
    this.#reader.state = 'done';
    this.#reader = { state: 'new' };
    return true;
  }

  /** No other attempt follows, so the source is closed as soon as this one is done with it. */
  commit(): void {
    this.#isCommitted = true;
    if (this.#reader.state === 'done') this.close();
  }

  /** Closes the source, if reading has begun. Idempotent. */
  close(): void {
    const iterator = this.#iterator;
    this.#iterator = undefined;
    this.#reader.state = 'done';
    this.#scope.runInAsyncScope(settleQuietly, undefined, () => iterator?.return?.());
  }

  #open(reader: Reader): AsyncIterator<unknown> {
    if (reader !== this.#reader) return { next: () => this.#next(reader) };
    if (reader.state !== 'new') {
      // Only the source knows whether a second loop starts anew or goes on.
      this.commit();
      return openRequests(this.#source) as AsyncIterator<unknown>;
    }
    this.#iterator ??= openRequests(this.#source);
    reader.state = 'open';
    return {
      next: () => this.#next(reader),
      return: async () => {
        reader.state = 'done';
        if (reader === this.#reader && this.#isCommitted) this.close();
        return DONE;
      },
    };
  }

  #next(reader: Reader): Promise<IteratorResult<unknown>> {
    const iterator = this.#iterator;
    if (iterator === undefined || reader.state === 'done') return Promise.resolve(DONE);
    if (reader.state === 'open') {
      reader.state = 'reading';
      this.#first ??= new Promise((resolve) => resolve(iterator.next()));
      return this.#first;
    }
    this.#isCommitted = true;
    this.#first = undefined;
    return Promise.resolve(iterator.next());
  }
}

interface Reader {
  state: 'new' | 'open' | 'reading' | 'done';
}
