// Defines the values that a caller may pass as a stream of requests, whether each kind can be sent
// again for a retry, and how each kind is closed.

import { isDeepStrictEqual } from 'node:util';
import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { DONE, isNodeStream, iteratorOf, keepErrors, responsesOf, settleQuietly } from './iteration.ts';
import { guardFirstRead, isSingleUse, recordClosedUnread } from './spent-streams.ts';

/**
 * The source of the items that a client streams to a server. An array, a `Blob` (for bytes) or a
 * function that opens a stream can be sent again, so an idempotent call with such a source is
 * retried. Any other iterable is read only once. When the call ends, its stream is closed, even if
 * it was never read.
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

/** The base class of the iterables that the library wraps around a caller's source of requests. */
export abstract class SourcedRequests<T> implements AsyncIterable<T> {
  /**
   * Whether each iteration starts again from the first item, so that the requests can be resent.
   */
  abstract readonly isReplayable: boolean;
  /** The original value that the caller passed. */
  abstract readonly source: unknown;
  /** The parameters of an upload, which are sent before the items. Undefined for other streams. */
  readonly parameters: unknown;
  /** Closes all streams that have been opened from the source. */
  abstract release(): void;
  abstract [Symbol.asyncIterator](): AsyncIterator<T>;
}

/**
 * Converts a source of requests to an iterable, which is the form that interceptors see. The source
 * is not opened yet.
 */
export function toRequests<T>(source: StreamSource<T>): Items<T> {
  if (isBlob(source)) return new ReopenedRequests(() => chunksOf(source) as Items<T>, source);
  if (typeof source === 'function' && !isIterable(source)) return new ReopenedRequests(source);
  keepErrors(source);
  return source as Items<T>;
}

/** Returns whether a result of {@link toRequests} can be sent again from its first item. */
export function isReplayable(requests: unknown): boolean {
  return (
    Array.isArray(requests) || requests instanceof Set || (requests instanceof SourcedRequests && requests.isReplayable)
  );
}

/** Records that a call has used these requests, unless they can be sent again. */
export function markUsed(requests: object): void {
  if (isIterable(requests) && !isReplayable(requests)) USED_SOURCES.add(Object(sourceOf(requests)));
}

/**
 * Returns whether a call has already used these requests and they cannot be sent again. Sending
 * them a second time would deliver only the unread items, and the server would take those for the
 * whole stream.
 */
export function isUsedUp(requests: unknown): boolean {
  return USED_SOURCES.has(Object(sourceOf(requests)));
}

/** Compares two streams of requests without reading them. */
export function compareUploads(a: unknown, b: unknown): 'same' | 'different' | 'unknown' {
  const parametersOf = (requests: unknown): unknown =>
    requests instanceof SourcedRequests ? requests.parameters : undefined;
  if (!isDeepStrictEqual(parametersOf(a), parametersOf(b))) return 'different';
  const [firstSource, secondSource] = [sourceOf(a), sourceOf(b)];
  if (firstSource === secondSource) return 'same';
  if (Array.isArray(firstSource)) return isDeepStrictEqual(firstSource, secondSource) ? 'same' : 'different';
  return isBlob(firstSource) && isBlob(secondSource) && firstSource.size !== secondSource.size
    ? 'different'
    : 'unknown';
}

/** Returns the value that the caller passed, if the library has wrapped that value. */
export function sourceOf(requests: unknown): unknown {
  return requests instanceof SourcedRequests ? sourceOf(requests.source) : requests;
}

/**
 * Returns an iterator over the requests. See {@link guardFirstRead} for a stream that an earlier
 * call has used.
 * @throws RpcError `INVALID_ARGUMENT` if the value is not iterable
 */
export function openRequests<T>(requests: Items<T>): AsyncIterator<T> | Iterator<T> {
  if (!isIterable(requests))
    throw invalidArgument(
      'the stream of requests',
      'an iterable, a Blob, or a function that returns an iterable',
      requests,
    );
  OPENED_STREAMS.add(requests);
  // A web stream gets a custom iterator, because the built-in one cancels the stream only after a
  // pending read has settled.
  const iterator = requests instanceof ReadableStream ? responsesOf<T>(requests) : iteratorOf(requests);
  return isReplayable(requests) || requests instanceof SourcedRequests ? iterator : guardFirstRead(requests, iterator);
}

/** Closes a stream of requests, even if it was never read. Idempotent, and never throws. */
export function releaseRequests(requests: unknown): void {
  settleQuietly(() => {
    if (requests instanceof SourcedRequests) return requests.release();
    if (isNodeStream(requests))
      return carriesResponse(requests) || requests.readableEnded ? undefined : requests.destroy();
    if (!isIterable(requests)) return undefined;
    const isWebStream = requests instanceof ReadableStream;
    // An iterator that was opened is closed by its reader.
    if (OPENED_STREAMS.has(requests) || (isWebStream && requests.locked)) return undefined;
    recordClosedUnread(requests);
    return isWebStream ? requests.cancel() : (requests as Partial<AsyncIterator<unknown>>).return?.();
  });
}

const USED_SOURCES = new WeakSet<object>();
const OPENED_STREAMS = new WeakSet<object>();

/**
 * Returns whether a stream is a socket or an HTTP request. Such a stream must not be destroyed,
 * because the application may still have to send a response on it.
 */
function carriesResponse(stream: object): boolean {
  return 'httpVersion' in stream || ('write' in stream && !('_transform' in stream));
}

/**
 * One iteration over a source of requests. The source is opened at the first read, and closed by
 * `return()`.
 */
export class SourcePass<T> implements AsyncIterableIterator<T> {
  readonly #openSource: () => Items<T> | PromiseLike<Items<T>>;
  readonly #onEnd: (() => void) | undefined;
  #pendingOpen: Promise<void> | undefined;
  #items: Items<T> | undefined;
  #iterator: AsyncIterator<T> | Iterator<T> | undefined;
  #isEnded = false;

  constructor(open: () => Items<T> | PromiseLike<Items<T>>, onEnd?: () => void) {
    this.#openSource = open;
    this.#onEnd = onEnd;
  }

  async next(): Promise<IteratorResult<T>> {
    if (this.#isEnded) return DONE;
    this.#pendingOpen ??= this.#beginPass();
    if (this.#iterator === undefined) await this.#pendingOpen;
    return this.#iterator?.next() ?? DONE;
  }

  async return(): Promise<IteratorResult<T>> {
    const iterator = this.#iterator;
    this.#isEnded = true;
    this.#iterator = undefined;
    settleQuietly(() => iterator?.return?.());
    // A source that can be sent again stays open, because other attempts may still be reading it.
    if (!isReplayable(this.#items)) releaseRequests(this.#items);
    this.#onEnd?.();
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async #beginPass(): Promise<void> {
    const openedSource = this.#openSource();
    this.#items = toRequests(isIterable(openedSource) ? openedSource : await openedSource);
    if (this.#isEnded) releaseRequests(this.#items);
    else this.#iterator = openRequests(this.#items);
  }
}

/**
 * A stream of requests that can be resent, because it opens its source again for each iteration.
 */
class ReopenedRequests<T> extends SourcedRequests<T> {
  readonly isReplayable = true;
  readonly source: unknown;
  readonly #openSource: () => Items<T> | PromiseLike<Items<T>>;
  readonly #activePasses = new Set<SourcePass<T>>();

  constructor(open: () => Items<T> | PromiseLike<Items<T>>, source: unknown = open) {
    super();
    this.source = source;
    this.#openSource = open;
  }

  release(): void {
    for (const sourcePass of this.#activePasses) void sourcePass.return();
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    const sourcePass: SourcePass<T> = new SourcePass(
      () => {
        const openedSource = this.#openSource();
        return isIterable(openedSource)
          ? this.#expectNewStream(openedSource)
          : Promise.resolve(openedSource).then((items) => this.#expectNewStream(items));
      },
      () => this.#activePasses.delete(sourcePass),
    );
    this.#activePasses.add(sourcePass);
    return sourcePass;
  }

  /**
   * Throws if the caller's function returns a stream that was already used, as `() => stream`
   * would. A second attempt would otherwise send only the unread items, as if they were the whole
   * stream.
   */
  #expectNewStream(items: Items<T>): Items<T> {
    if (!isIterable(items) || isReplayable(items)) return items;
    if (isSingleUse(items) || items instanceof SourcedRequests) return useOnce(items);
    // Any other iterable may be able to start again, so it is refused only if it returns the same
    // iterator twice.
    return { [Symbol.asyncIterator]: () => useOnce(iteratorOf(items)) as AsyncIterator<T> };
  }
}

function useOnce<T extends object>(stream: T): T {
  if (isUsedUp(stream))
    throw new RpcError(
      'INVALID_ARGUMENT',
      'The function that opens the requests returned the same stream twice: open a new one each time',
    );
  USED_SOURCES.add(Object(sourceOf(stream)));
  return stream;
}

/**
 * Yields the bytes of a blob in small chunks. The stream of an in-memory blob yields each of its
 * parts whole, which may exceed the maximum message size.
 */
async function* chunksOf(blob: Blob): AsyncGenerator<Uint8Array> {
  for await (const blobPart of blob.stream() as AsyncIterable<Uint8Array>) {
    for (let chunkStart = 0; chunkStart < blobPart.length; chunkStart += CHUNK_BYTES)
      yield blobPart.subarray(chunkStart, chunkStart + CHUNK_BYTES);
  }
}

const CHUNK_BYTES = 65_536;

/**
 * Returns whether a value is a `Blob`. This uses duck typing instead of `instanceof`, because some
 * packages have their own `Blob` class.
 */
function isBlob(source: unknown): source is Blob {
  const { stream, size } = (source ?? {}) as Partial<Blob>;
  return typeof stream === 'function' && typeof size === 'number' && !isIterable(source);
}

function isIterable(value: unknown): value is Items<unknown> {
  return Object(value) === value && (Symbol.asyncIterator in (value as object) || Symbol.iterator in (value as object));
}
