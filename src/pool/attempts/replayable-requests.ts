import { AsyncResource } from 'node:async_hooks';
import { DONE, settleQuietly } from '../../rpc/streams/iteration.ts';
import { openRequests, SourcedRequests } from '../../rpc/streams/request-source.ts';

/**
 * Wraps a stream of requests that can be read only once, and keeps its first item so that the call
 * can be offered to one worker after another. One item is enough, because a sender reads the second
 * item only after a worker has accepted the call.
 *
 * Buffering more items would not be safe, because a source may reuse its buffer as soon as it is
 * asked for the next item.
 */
export class ReplayableRequests {
  readonly #requestSource: Iterable<unknown> | AsyncIterable<unknown>;
  readonly #asyncScope = new AsyncResource('RpcRequests');
  #iterator: Iterator<unknown> | AsyncIterator<unknown> | undefined;
  #firstItem: Promise<IteratorResult<unknown>> | undefined;
  #currentReader: Reader = { state: 'new' };
  #isCommitted = false;

  constructor(source: Iterable<unknown> | AsyncIterable<unknown>) {
    this.#requestSource = source;
  }

  /**
   * Returns the requests for the current attempt. The attempt's interceptors may also read them,
   * and see the end of the stream once the attempt has failed.
   */
  forAttempt(): AsyncIterable<unknown> {
    const reader = this.#currentReader;
    return new AttemptRequests(() => this.#openIterator(reader));
  }

  /**
   * Detaches the stream from a failed attempt, so that the next attempt starts at the first item.
   * Returns false if that is impossible because more than the first item has been read.
   */
  rewind(): boolean {
    if (this.#isCommitted) return false;
    this.#currentReader.state = 'done';
    this.#currentReader = { state: 'new' };
    return true;
  }

  /**
   * Declares that no further attempt follows, so that the source is closed as soon as the current
   * attempt has finished reading it.
   */
  commit(): void {
    this.#isCommitted = true;
    if (this.#currentReader.state === 'done') this.close();
  }

  /** Closes the source, if reading has begun. Idempotent. */
  close(): void {
    const iterator = this.#iterator;
    this.#iterator = undefined;
    this.#currentReader.state = 'done';
    this.#asyncScope.runInAsyncScope(settleQuietly, undefined, () => iterator?.return?.());
  }

  #openIterator(reader: Reader): AsyncIterator<unknown> {
    if (reader !== this.#currentReader) return { next: () => this.#readNextRequest(reader) };
    if (reader.state !== 'new') {
      // The same attempt iterates over the requests a second time. Only the source knows whether
      // that restarts the stream or is refused, so open the source again and allow no more retries.
      this.commit();
      return openRequests(this.#requestSource) as AsyncIterator<unknown>;
    }
    this.#iterator ??= openRequests(this.#requestSource);
    reader.state = 'open';
    return {
      next: () => this.#readNextRequest(reader),
      return: async () => {
        reader.state = 'done';
        if (reader === this.#currentReader && this.#isCommitted) this.close();
        return DONE;
      },
    };
  }

  #readNextRequest(reader: Reader): Promise<IteratorResult<unknown>> {
    const iterator = this.#iterator;
    if (iterator === undefined || reader.state === 'done') return Promise.resolve(DONE);
    if (reader.state === 'open') {
      reader.state = 'reading';
      this.#firstItem ??= new Promise((resolve) => resolve(iterator.next()));
      return this.#firstItem;
    }
    this.#isCommitted = true;
    this.#firstItem = undefined;
    return Promise.resolve(iterator.next());
  }
}

/**
 * The requests of one attempt. The call closes their source, so an attempt has nothing to release.
 */
class AttemptRequests extends SourcedRequests<unknown> {
  readonly isReplayable = false;
  readonly source = undefined;
  readonly #open: () => AsyncIterator<unknown>;

  constructor(open: () => AsyncIterator<unknown>) {
    super();
    this.#open = open;
  }

  release(): void {}

  [Symbol.asyncIterator](): AsyncIterator<unknown> {
    return this.#open();
  }
}

interface Reader {
  state: 'new' | 'open' | 'reading' | 'done';
}
