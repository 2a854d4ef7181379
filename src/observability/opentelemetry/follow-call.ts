import { RpcError } from '../../base/errors/rpc-error.ts';
import { type InterceptedCall, isStream, type Next } from '../../rpc/interceptors.ts';
import { isHeld } from '../../rpc/streams/held-requests.ts';
import { iteratorOf, keepErrors } from '../../rpc/streams/iteration.ts';
import { isReplayable, toRequests } from '../../rpc/streams/request-source.ts';

/** How many messages were streamed; undefined where there is no stream. */
export interface StreamedMessages {
  requests?: number;
  responses?: number;
}

/** What follows a call. */
export interface CallFollower {
  /**
   * Runs what the application does for the call: its handler, and each step of a stream of
   * responses.
   */
  run<T>(task: () => T): T;
  /**
   * Called once: after the response or the end of the stream, after an error, or when the reader
   * leaves the stream.
   */
  onEnd(error: unknown, streamed: StreamedMessages): void;
}

/** Goes on with a call that an interceptor got, and follows it to its end. */
export async function followCall(call: InterceptedCall, next: Next, { run, onEnd }: CallFollower): Promise<unknown> {
  const streamed: StreamedMessages = {};
  let hasEnded = false;
  const end = (error?: unknown): void => {
    if (!hasEnded) onEnd(error, streamed);
    hasEnded = true;
  };
  try {
    const response = await run(() => next(withCountedRequests(call, streamed)));
    if (!isStream(response)) {
      end();
      return response;
    }
    let responses = 0;
    streamed.responses = responses;
    return watchItems(response, {
      run,
      onItem: () => {
        streamed.responses = ++responses;
      },
      onEnd: end,
    });
  } catch (error) {
    end(error);
    throw error;
  }
}

/** A server decodes a single request when it is first read, so that one is left alone. */
function withCountedRequests(call: InterceptedCall, streamed: StreamedMessages): InterceptedCall {
  const { kind } = call.method;
  if (kind === 'unary' || kind === 'serverStreaming') return call;
  let requests = 0;
  streamed.requests = requests;
  const counted = (): AsyncIterable<unknown> =>
    watchItems(call.request as AsyncIterable<unknown>, {
      run: (task) => task(),
      onItem: () => {
        streamed.requests = ++requests;
      },
      onEnd: () => undefined,
    });
  return { ...call, request: isReplayable(call.request) ? toRequests(counted) : counted() };
}

interface ItemWatcher {
  run<T>(task: () => T): T;
  onItem(): void;
  onEnd(error?: unknown): void;
}

/**
 * The same items. They are not opened before they are read, because an upload can go to another
 * worker only until then.
 */
function watchItems(
  items: AsyncIterable<unknown>,
  { run, onItem, onEnd }: ItemWatcher,
): AsyncIterableIterator<unknown> {
  keepErrors(items);
  let iterator: AsyncIterator<unknown> | Iterator<unknown> | undefined;
  const open = (): AsyncIterator<unknown> | Iterator<unknown> => (iterator ??= iteratorOf(items));
  return {
    async next() {
      try {
        const result = await run(() => open().next());
        if (result.done) onEnd();
        else onItem();
        return result;
      } catch (error) {
        onEnd(error);
        throw error;
      }
    },
    async return() {
      onEnd(new RpcError('CANCELLED', 'The reader left the stream'));
      // An outer interceptor may still send requests that were not read.
      if (iterator !== undefined || !isHeld(items)) await open().return?.();
      return { value: undefined, done: true };
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
