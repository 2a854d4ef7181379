// What a caller may give as a stream of requests, whether it can be sent again, and how it is
// released.

import { isDeepStrictEqual } from 'node:util';
import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { DONE, isNodeStream, iteratorOf, keepErrors, responsesOf, settleQuietly } from './iteration.ts';

/**
 * The items that a client streams. An array, a `Blob` (for bytes) and a function that opens the
 * stream can be sent again, so an idempotent call with one of them is retried. Any other iterable
 * is read once. When the call ends, its stream is closed, even if it was never read.
 *
 * @example
 * await files.store(await openAsBlob('film.mp4'));
 * await files.store(() => createReadStream('film.mp4'));
 */
export type StreamSource<T> =
  | Items<T>
  | (() => Items<T> | PromiseLike<Items<T>>)
  | (Uint8Array<ArrayBuffer> extends T ? Blob : never);

type Items<T> = AsyncIterable<T> | Iterable<T>;

/** A stream of requests that the library has made of a caller's source. */
export abstract class SourcedRequests<T> implements AsyncIterable<T> {
  /** Whether each loop over it starts anew. */
  abstract readonly isReplayable: boolean;
  /** What the caller gave. */
  abstract readonly source: unknown;
  /** What is sent before the items, if anything. */
  readonly parameters: unknown;
  /** Closes whatever is open. */
  abstract release(): void;
  abstract [Symbol.asyncIterator](): AsyncIterator<T>;
}

/** The source as an iterable, which is what interceptors get. Opens nothing. */
export function toRequests<T>(source: StreamSource<T>): Items<T> {
  if (isBlob(source)) return new ReopenedRequests(() => chunksOf(source) as Items<T>, source);
  if (typeof source === 'function' && !isIterable(source)) return new ReopenedRequests(source);
  keepErrors(source);
  return source as Items<T>;
}

/** Whether what {@link toRequests} returned can be sent again from its start. */
export function isReplayable(requests: unknown): boolean {
  return (
    Array.isArray(requests) || requests instanceof Set || (requests instanceof SourcedRequests && requests.isReplayable)
  );
}

/** Notes that a call has taken these requests. */
export function markUsed(requests: object): void {
  if (isIterable(requests) && !isReplayable(requests)) USED.add(Object(sourceOf(requests)));
}

/**
 * Whether a call has taken these requests, and they cannot be sent again. What is left of them
 * would arrive as if it were all.
 */
export function isUsedUp(requests: unknown): boolean {
  return USED.has(Object(sourceOf(requests)));
}

/** Compares two streams of requests without reading them. */
export function compareUploads(a: unknown, b: unknown): 'same' | 'different' | 'unknown' {
  const parametersOf = (requests: unknown): unknown =>
    requests instanceof SourcedRequests ? requests.parameters : undefined;
  if (!isDeepStrictEqual(parametersOf(a), parametersOf(b))) return 'different';
  const [first, second] = [sourceOf(a), sourceOf(b)];
  if (first === second) return 'same';
  if (Array.isArray(first)) return isDeepStrictEqual(first, second) ? 'same' : 'different';
  return isBlob(first) && isBlob(second) && first.size !== second.size ? 'different' : 'unknown';
}

function sourceOf(requests: unknown): unknown {
  return requests instanceof SourcedRequests ? sourceOf(requests.source) : requests;
}

/**
 * Begins to read requests. @throws RpcError `INVALID_ARGUMENT` for what is no stream, or was closed
 * unread by an earlier call
 */
export function openRequests<T>(requests: Items<T>): AsyncIterator<T> | Iterator<T> {
  if (!isIterable(requests))
    throw invalidArgument(
      'the stream of requests',
      'an iterable, a Blob, or a function that returns an iterable',
      requests,
    );
  if (CLOSED_UNREAD.has(requests)) {
    const advice = 'pass a new stream, or a function that opens one';
    throw new RpcError(
      'INVALID_ARGUMENT',
      `The stream of requests was closed when an earlier call with it ended: ${advice}`,
    );
  }
  OPENED.add(requests);
  // The iterator of a web stream would cancel it only after a pending read.
  return requests instanceof ReadableStream ? responsesOf<T>(requests) : iteratorOf(requests);
}

/** Closes a stream of requests, also one that was never read. Idempotent, and never throws. */
export function releaseRequests(requests: unknown): void {
  settleQuietly(() => {
    if (requests instanceof SourcedRequests) return requests.release();
    if (isNodeStream(requests))
      return carriesResponse(requests) || requests.readableEnded ? undefined : requests.destroy();
    if (!isIterable(requests)) return undefined;
    const isWeb = requests instanceof ReadableStream;
    // An iterator that was opened is closed by its reader.
    if (OPENED.has(requests) || (isWeb && requests.locked)) return undefined;
    // Once closed, these look like an empty stream.
    if (isWeb || /Generator\]$/u.test(Object.prototype.toString.call(requests))) CLOSED_UNREAD.add(requests);
    return isWeb ? requests.cancel() : (requests as Partial<AsyncIterator<unknown>>).return?.();
  });
}

const USED = new WeakSet<object>();
const OPENED = new WeakSet<object>();
const CLOSED_UNREAD = new WeakSet<object>();

/**
 * A socket or an HTTP request: destroying it would cut off what the application still has to send
 * there.
 */
function carriesResponse(stream: object): boolean {
  return 'httpVersion' in stream || ('write' in stream && !('_transform' in stream));
}

/** One pass over a source, which is opened at the first read and closed with the pass. */
export class SourcePass<T> implements AsyncIterableIterator<T> {
  readonly #open: () => Items<T> | PromiseLike<Items<T>>;
  readonly #onEnd: (() => void) | undefined;
  #opening: Promise<void> | undefined;
  #items: Items<T> | undefined;
  #iterator: AsyncIterator<T> | Iterator<T> | undefined;
  #isOver = false;

  constructor(open: () => Items<T> | PromiseLike<Items<T>>, onEnd?: () => void) {
    this.#open = open;
    this.#onEnd = onEnd;
  }

  async next(): Promise<IteratorResult<T>> {
    if (this.#isOver) return DONE;
    this.#opening ??= this.#begin();
    if (this.#iterator === undefined) await this.#opening;
    return this.#iterator?.next() ?? DONE;
  }

  async return(): Promise<IteratorResult<T>> {
    const iterator = this.#iterator;
    this.#isOver = true;
    this.#iterator = undefined;
    settleQuietly(() => iterator?.return?.());
    // Other passes may be reading a source that can be sent again.
    if (!isReplayable(this.#items)) releaseRequests(this.#items);
    this.#onEnd?.();
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async #begin(): Promise<void> {
    const opened = this.#open();
    this.#items = toRequests(isIterable(opened) ? opened : await opened);
    if (this.#isOver) releaseRequests(this.#items);
    else this.#iterator = openRequests(this.#items);
  }
}

/** Opens its source anew for each loop. */
class ReopenedRequests<T> extends SourcedRequests<T> {
  readonly isReplayable = true;
  readonly source: unknown;
  readonly #open: () => Items<T> | PromiseLike<Items<T>>;
  readonly #passes = new Set<SourcePass<T>>();

  constructor(open: () => Items<T> | PromiseLike<Items<T>>, source: unknown = open) {
    super();
    this.source = source;
    this.#open = open;
  }

  release(): void {
    for (const pass of this.#passes) void pass.return();
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    const pass: SourcePass<T> = new SourcePass(
      () => {
        const opened = this.#open();
        return isIterable(opened)
          ? this.#expectNew(opened)
          : Promise.resolve(opened).then((items) => this.#expectNew(items));
      },
      () => this.#passes.delete(pass),
    );
    this.#passes.add(pass);
    return pass;
  }

  /** With `() => stream`, a second attempt would send only the rest, as if that were all. */
  #expectNew(items: Items<T>): Items<T> {
    if (!isIterable(items) || isReplayable(items)) return items;
    if (isNodeStream(items) || items instanceof ReadableStream || items instanceof SourcedRequests || 'next' in items)
      return useOnce(items);
    // Any other iterable may start anew. One that hands out the same iterator does not.
    return { [Symbol.asyncIterator]: () => useOnce(iteratorOf(items)) as AsyncIterator<T> };
  }
}

function useOnce<T extends object>(stream: T): T {
  if (isUsedUp(stream))
    throw new RpcError(
      'INVALID_ARGUMENT',
      'The function that opens the requests returned the same stream twice: open a new one each time',
    );
  USED.add(Object(sourceOf(stream)));
  return stream;
}

/** A blob in memory yields each of its parts whole, which may exceed the limit of a message. */
async function* chunksOf(blob: Blob): AsyncGenerator<Uint8Array> {
  for await (const part of blob.stream() as AsyncIterable<Uint8Array>) {
    for (let start = 0; start < part.length; start += CHUNK_BYTES) yield part.subarray(start, start + CHUNK_BYTES);
  }
}

const CHUNK_BYTES = 65_536;

/** Not by `instanceof`, because some packages bring their own class. */
function isBlob(source: unknown): source is Blob {
  const { stream, size } = (source ?? {}) as Partial<Blob>;
  return typeof stream === 'function' && typeof size === 'number' && !isIterable(source);
}

function isIterable(value: unknown): value is Items<unknown> {
  return Object(value) === value && (Symbol.asyncIterator in (value as object) || Symbol.iterator in (value as object));
}
