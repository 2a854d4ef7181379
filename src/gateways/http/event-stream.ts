import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { YieldCounter } from '../../base/util/scheduler.ts';
import { DONE } from '../../rpc/streams/iteration.ts';
import type { PublicError } from './http-error.ts';

/** Long events are bytes, which a socket sends without a copy. */
export type EncodedEvent = string | Uint8Array;

/** The body of a response with events. Ask for one event at a time. */
export interface Events extends AsyncIterable<EncodedEvent> {
  next(): Promise<IteratorResult<EncodedEvent, void>>;
  return(): Promise<IteratorResult<EncodedEvent, void>>;
}

/** How items and errors become events. */
export interface EventSettings<T> {
  readonly clock: Clock;
  /**
   * Shared with other streams: thousands of items may be ready, and other clients wait while they
   * are written.
   */
  readonly counter: YieldCounter;
  /** Whether to begin with a comment. Firefox opens a stream only at the first byte of its body. */
  readonly startsQuiet?: boolean;
  /** Returns the lines of an item's event. */
  readonly toEvent: (item: T) => string;
  readonly toError: (thrown: unknown) => PublicError | Promise<PublicError>;
}

/**
 * Writes a stream as server-sent events: one for each item, and `end` or `error` as the last.
 * `first` is the outcome of the first `items.next()`, which may still be pending.
 *
 * A browser's `EventSource` connects again when a response is over, and sends the id of the last
 * event. So the last event has the id {@link END_ID}, unless its error may pass: then the browser
 * shall try again.
 */
export function eventStream<T>(
  items: AsyncIterator<T>,
  first: Promise<IteratorResult<T>>,
  settings: EventSettings<T>,
): Events {
  return new EventStream(items, first, settings);
}

/**
 * Written by hand, so that an event costs two promises and no timer. Neither an item nor its text
 * stays in memory while the next one is awaited, which may take days.
 */
class EventStream<T> implements Events {
  readonly #items: AsyncIterator<T>;
  readonly #settings: EventSettings<T>;
  #first: Promise<IteratorResult<T>> | undefined;
  /** Set while the reader waits. */
  #resolve: ((result: IteratorResult<EncodedEvent, void>) => void) | undefined;
  #waitingSince = 0;
  #keepAlive: ScheduledTask | undefined;
  /** An item was asked for, and its event has not been handed over. */
  #isReading = false;
  /** An event that came while the reader was busy with a sign of life. */
  #ready: EncodedEvent | undefined;
  #isOver = false;

  constructor(items: AsyncIterator<T>, first: Promise<IteratorResult<T>>, settings: EventSettings<T>) {
    this.#items = items;
    this.#first = first;
    this.#settings = settings;
    if (settings.startsQuiet) this.#ready = KEEP_ALIVE;
  }

  next(): Promise<IteratorResult<EncodedEvent, void>> {
    return this.#isOver && this.#ready === undefined ? this.return() : new Promise(this.#wait);
  }

  /** Also when an item could not be converted, or the client has left. */
  async return(): Promise<IteratorResult<EncodedEvent, void>> {
    this.#stop();
    this.#ready = undefined;
    this.#resolve?.(DONE);
    this.#resolve = undefined;
    await this.#items.return?.();
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  readonly #wait = (resolve: (result: IteratorResult<EncodedEvent, void>) => void): void => {
    const { clock, counter } = this.#settings;
    this.#resolve = resolve;
    if (this.#ready !== undefined) return this.#deliver(this.#ready);
    this.#waitingSince = clock.now();
    this.#keepAlive ??= clock.schedule(KEEP_ALIVE_MS, this.#onKeepAlive);
    if (this.#isReading) return;
    this.#isReading = true;
    if (this.#first !== undefined || counter.take()) this.#read();
    else void counter.wait().then(this.#read);
  };

  readonly #read = (): void => {
    (this.#first ?? this.#items.next()).then(this.#onItem, this.#onFailure);
    this.#first = undefined;
  };

  readonly #onItem = (item: IteratorResult<T>): void => {
    if (this.#isOver) return;
    if (item.done) return this.#end(`event: end\nid: ${END_ID}\ndata: {}\n\n`);
    try {
      const text = `${this.#settings.toEvent(item.value)}\n\n`;
      this.#deliver(text.length < LONG_EVENT ? text : Buffer.from(text));
    } catch (thrown) {
      void this.#onFailure(thrown);
    }
  };

  readonly #onFailure = async (thrown: unknown): Promise<void> => {
    if (!this.#isOver) this.#end(errorEvent(await this.#settings.toError(thrown)));
  };

  /**
   * The timer is not moved for each event: it looks how long the reader has waited, and is set
   * again for the rest.
   */
  readonly #onKeepAlive = (): void => {
    const { clock } = this.#settings;
    const resolve = this.#resolve;
    const restMs = this.#waitingSince + KEEP_ALIVE_MS - clock.now();
    this.#keepAlive = resolve !== undefined && restMs > 0 ? clock.schedule(restMs, this.#onKeepAlive) : undefined;
    if (this.#keepAlive !== undefined) return;
    this.#resolve = undefined;
    resolve?.({ value: KEEP_ALIVE, done: false });
  };

  #end(last: string): void {
    if (this.#isOver) return;
    this.#stop();
    this.#deliver(last);
  }

  #stop(): void {
    this.#isOver = true;
    this.#keepAlive?.cancel();
  }

  #deliver(event: EncodedEvent): void {
    const resolve = this.#resolve;
    this.#resolve = undefined;
    this.#isReading = false;
    this.#ready = resolve === undefined ? event : undefined;
    resolve?.({ value: event, done: false });
  }
}

/** The last event of a stream that has failed. */
export function errorEvent({ body, mayPass }: PublicError): string {
  // Browsers ignore a time that is no integer.
  const next = mayPass ? `retry: ${Math.ceil(body.retryAfterMs ?? RETRY_MS)}` : `id: ${END_ID}`;
  return `event: error\n${next}\ndata: ${JSON.stringify(body)}\n\n`;
}

/** The id of the last event of a stream that is over. */
export const END_ID = 'end';

/** Proxies close connections on which nothing happens, many after a minute. */
export const KEEP_ALIVE_MS = 15_000;

const KEEP_ALIVE = ': still here\n\n';

/** In characters. Shorter text would get a part of Node's shared pool. */
const LONG_EVENT = 8_192;

/** What browsers do by default. */
const RETRY_MS = 3_000;
