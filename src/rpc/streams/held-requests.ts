// Decides when a stream of requests is closed. A call may pass several layers (interceptors,
// resumption, a pool, a client), and an outer one may send the stream again after an inner one has
// failed. So each layer holds the stream, and the last to let go closes it.
import { type AnySignal, LazySignal } from '../../base/util/abort.ts';
import type { AnyMethod } from '../wire/method.ts';
import { DONE, keepErrors, streamsRequests } from './iteration.ts';
import { markUsed, releaseRequests, type StreamSource, toRequests } from './request-source.ts';

/** Keeps a stream of requests open until the returned function is called, which is idempotent. */
export function holdRequests(requests: unknown): () => void {
  if (typeof requests !== 'object' || requests === null) return () => undefined;
  keepErrors(requests);
  markUsed(requests);
  HOLDERS.set(requests, (HOLDERS.get(requests) ?? 0) + 1);
  let isHolding = true;
  return () => {
    if (!isHolding) return;
    isHolding = false;
    const left = (HOLDERS.get(requests) as number) - 1;
    HOLDERS.set(requests, left);
    if (left === 0) releaseRequests(requests);
  };
}

/** Whether a call that has not ended will close this stream. */
export function isHeld(requests: object): boolean {
  return (HOLDERS.get(requests) ?? 0) > 0;
}

const HOLDERS = new WeakMap<object, number>();

/**
 * Makes a call with a single response, and holds its stream of requests until it ends. `run` gets
 * the source as an iterable.
 */
export async function holdDuringCall<T>(source: unknown, run: (requests: never) => Promise<T>): Promise<T> {
  const requests = toRequests(source as StreamSource<unknown>);
  const release = holdRequests(requests);
  try {
    return await run(requests as never);
  } finally {
    release();
  }
}

/**
 * Like {@link holdDuringCall}, for a call with a stream of responses, of either kind. `run` must
 * use the signal that it gets.
 */
export function holdDuringStream<T>(
  {
    method,
    request,
    signal,
  }: { readonly method: AnyMethod; readonly request: unknown; readonly signal: AnySignal | undefined },
  run: (request: never, signal: AnySignal | undefined) => AsyncIterableIterator<T>,
): AsyncIterableIterator<T> {
  if (!streamsRequests(method)) return run(request as never, signal);
  const requests = toRequests(request as StreamSource<unknown>);
  const letGo = holdRequests(requests);
  const own = new LazySignal(signal, { onAborted: letGo });
  const items = run(requests as never, own);
  // From the first read on, the call listens for as long as it runs.
  let isUnread = true;
  own.hold();
  const release = (): void => {
    own.detach();
    letGo();
  };
  const onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    if (result.done) release();
    return result;
  };
  const onFailure = (error: unknown): never => {
    release();
    throw error;
  };
  return {
    next() {
      const result = items.next().then(onResult, onFailure);
      if (isUnread) own.release();
      isUnread = false;
      return result;
    },
    return: () => (items.return?.() ?? Promise.resolve(DONE)).finally(release),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
