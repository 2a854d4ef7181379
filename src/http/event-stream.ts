import type { Clock } from '../ports/environment.ts';
import type { YieldCounter } from '../util/scheduler.ts';
import { Deferred, waitFor } from '../util/wait.ts';
import type { PublicError } from './http-error.ts';

/** Long events are bytes, which a socket sends without a copy. */
export type EncodedEvent = string | Uint8Array;

/** How items and errors become events. */
export interface EventSettings<T> {
  readonly clock: Clock;
  /** Shared with other streams: thousands of items may be ready, and other clients wait while they are written. */
  readonly counter: YieldCounter;
  /** Returns the lines of an item's event. */
  readonly toEvent: (item: T) => string;
  readonly toError: (thrown: unknown) => PublicError | Promise<PublicError>;
}

/**
 * Writes a stream as server-sent events: one for each item, and `end` or `error` as the last. `first` is the outcome of the first
 * `items.next()`, which may still be pending.
 *
 * A browser's `EventSource` connects again when a response is over, and sends the id of the last event. So the last event has the id
 * {@link END_ID}, unless its error may pass: then the browser shall try again.
 */
export function eventStream<T>(
  items: AsyncIterator<T>,
  first: Promise<IteratorResult<T>>,
  settings: EventSettings<T>,
): AsyncGenerator<EncodedEvent, void, undefined> {
  // An event may wait for long, so neither its item nor its text stays in memory beside it.
  const begun = [first];
  const encode = (item: IteratorResult<T>): EncodedEvent | undefined => {
    if (item.done) return undefined;
    const text = `${settings.toEvent(item.value)}\n\n`;
    return text.length < LONG_EVENT ? text : Buffer.from(text);
  };
  return events(() => (begun.pop() ?? items.next()).then(encode), items, settings);
}

async function* events<T>(
  nextEvent: () => Promise<EncodedEvent | undefined>,
  items: AsyncIterator<T>,
  { clock, counter, toError }: EventSettings<T>,
): AsyncGenerator<EncodedEvent, void, undefined> {
  // Each event is taken out of this list. A variable would keep it until the next one.
  const ready: (EncodedEvent | undefined)[] = [];
  try {
    for (;;) {
      const next = nextEvent().then((event) => ready.push(event));
      const wait = waiterFor(next, clock);
      while ((await wait()) === 'timeout') yield ': still here\n\n';
      await next;
      if (ready[0] === undefined) break;
      yield ready.pop() as EncodedEvent;
      if (!counter.take()) await counter.wait();
    }
    yield `event: end\nid: ${END_ID}\ndata: {}\n\n`;
  } catch (thrown) {
    yield errorEvent(await toError(thrown));
  } finally {
    // An item could not be converted, or the client has left.
    await items.return?.();
  }
}

/**
 * Returns a function that waits for `next` until it is time for a sign of life. Each `then` of a promise keeps memory until it settles,
 * which may take days.
 */
function waiterFor(next: Promise<unknown>, clock: Clock): () => Promise<string> {
  let settled = new Deferred<void>();
  let isSettled = false;
  const settle = (): void => {
    isSettled = true;
    settled.resolve();
  };
  next.then(settle, settle);
  return () => {
    if (!isSettled) settled = new Deferred();
    return waitFor(settled.promise, { clock, ms: KEEP_ALIVE_MS });
  };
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

/** In characters. Shorter text would get a part of Node's shared pool. */
const LONG_EVENT = 8_192;

/** What browsers do by default. */
const RETRY_MS = 3_000;
