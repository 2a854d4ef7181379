import type { CallContext } from '../rpc/call-context.ts';
import type { CallOptions, Channel } from '../rpc/channel.ts';
import { expectChannel } from '../rpc/client-source.ts';
import type { InterceptedCall, Interceptor, Next } from '../rpc/intercepted-call.ts';
import { intercept as interceptChannel } from '../rpc/interceptors.ts';
import type { Metadata } from '../rpc/wire/metadata.ts';
import type { AnyMethod } from '../rpc/wire/method.ts';
import { CALLER_METHODS, type Caller, toChannel } from './caller.ts';

/**
 * Wraps the calls of a client. `unary` wraps calls with one response, and `stream` wraps calls with
 * a stream of responses.
 * @deprecated Use `Interceptor`.
 */
export interface ClientInterceptor {
  unary?(call: OutgoingCall, next: (call: OutgoingCall) => Promise<unknown>): Promise<unknown>;
  stream?(call: OutgoingCall, next: (call: OutgoingCall) => AsyncIterable<unknown>): AsyncIterable<unknown>;
}

/**
 * Wraps the handlers of a server. `unary` wraps handlers with one response, and `stream` wraps
 * handlers with a stream of responses.
 * @deprecated Use `Interceptor`.
 */
export interface ServerInterceptor {
  unary?(call: ReceivedCall, next: (call: ReceivedCall) => Promise<unknown>): unknown;
  stream?(call: ReceivedCall, next: (call: ReceivedCall) => AsyncIterable<unknown>): AsyncIterable<unknown>;
}

/** A call as a `ClientInterceptor` sees it. @deprecated Use `InterceptedCall`. */
export type OutgoingCall = { readonly method: AnyMethod; readonly options: CallOptions } & (
  | { readonly kind: 'unary' | 'serverStreaming'; readonly request: unknown }
  | {
      readonly kind: 'clientStreaming' | 'bidirectional';
      readonly requests: AsyncIterable<unknown> | Iterable<unknown>;
    }
);

/** A call as a `ServerInterceptor` sees it. @deprecated Use `InterceptedCall`. */
export type ReceivedCall = { readonly method: AnyMethod; readonly context: CallContext } & (
  | { readonly kind: 'unary' | 'serverStreaming'; readonly request: unknown }
  | { readonly kind: 'clientStreaming' | 'bidirectional'; readonly requests: AsyncIterableIterator<unknown> }
);

/**
 * Returns a copy of the call with additional metadata.
 * @deprecated In an `Interceptor`, use `next({ ...call, metadata: { ...call.metadata, ...more }
 * })`.
 */
export function withMetadata<TCall extends OutgoingCall>(call: TCall, metadata: Metadata): TCall {
  return { ...call, options: { ...call.options, metadata: { ...call.options.metadata, ...metadata } } };
}

/**
 * Returns a new channel whose calls pass through the interceptors. The given channel is not
 * modified.
 *
 * @example
 * const compute = new ComputeClient(intercept(workers.channel('role=worker'), [logging, retry]));
 */
export function intercept(channel: Channel, interceptors: readonly Interceptor[]): Channel;
/** @deprecated Pass a `Channel` and functions of the type `Interceptor`. */
export function intercept(
  caller: Caller | Channel,
  interceptors: readonly (ClientInterceptor | Interceptor)[],
): Caller & Channel;
export function intercept(
  given: Caller | Channel,
  interceptors: readonly (ClientInterceptor | Interceptor)[],
): Channel {
  return Object.assign(
    interceptChannel(expectChannel(toChannel(given)), toInterceptors(interceptors, CLIENT_CALL_ADAPTER)),
    CALLER_METHODS,
  );
}

// Restore the function's name. The bundler renames this function, because `rpc/interceptors.ts`
// also declares one named `intercept`.
Object.defineProperty(intercept, 'name', { value: 'intercept' });

/**
 * Converts the deprecated interceptor objects in a list to `Interceptor` functions. Other values
 * are left unchanged, and are validated by the code that receives the list.
 * @internal
 */
export function toInterceptors<TCall>(list: readonly unknown[], side: Side<TCall>): readonly Interceptor[] {
  if (!Array.isArray(list)) return list as readonly Interceptor[];
  return list.map((item) =>
    typeof item === 'object' && item !== null && ('unary' in item || 'stream' in item)
      ? toInterceptor(item, side)
      : item,
  );
}

interface InterceptorObject<TCall> {
  unary?(call: TCall, next: (call: TCall) => Promise<unknown>): unknown;
  stream?(call: TCall, next: (call: TCall) => AsyncIterable<unknown>): AsyncIterable<unknown>;
}

function toInterceptor<TCall>(object: InterceptorObject<TCall>, side: Side<TCall>): Interceptor {
  return (next: Next) => async (call) => {
    const { kind } = call.method;
    const hasOneResponse = kind === 'unary' || kind === 'clientStreaming';
    if (!(hasOneResponse ? object.unary : object.stream)) return next(call);
    const deprecatedCall = side.toDeprecatedCall(call);
    const callNext = async (passed: TCall): Promise<unknown> => next(side.applyChanges(call, passed));
    return hasOneResponse
      ? object.unary?.(deprecatedCall, callNext)
      : object.stream?.(deprecatedCall, (passed) => itemsOf(callNext(passed)));
  };
}

/**
 * Returns an iterator over the items of a stream whose promise has not resolved yet. Errors pass
 * through unchanged, because the server decides later which details its client may see.
 */
function itemsOf(response: Promise<unknown>): AsyncIterableIterator<unknown> {
  const iteratorPromise = response.then((items) => (items as AsyncIterable<unknown>)[Symbol.asyncIterator]());
  // Prevent an unhandled rejection. If the stream fails to open, `next` throws the error to the
  // reader.
  const iteratorIfOpened = iteratorPromise.catch(() => undefined);
  return {
    next: async () => (await iteratorPromise).next(),
    return: async () => (await (await iteratorIfOpened)?.return?.()) ?? { value: undefined, done: true },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/**
 * Converts between an `InterceptedCall` and the form of a call that deprecated interceptor objects
 * expect. Clients and servers use different forms. @internal
 */
export interface Side<TCall> {
  toDeprecatedCall(call: InterceptedCall): TCall;
  /**
   * Returns `call` with the changes that the interceptor has made in `passed`, the call that it
   * gave to `next`.
   */
  applyChanges(call: InterceptedCall, passed: TCall): InterceptedCall;
}

/** @internal */
export const CLIENT_CALL_ADAPTER: Side<OutgoingCall> = {
  toDeprecatedCall: ({ method, request, metadata, signal, options }) =>
    ({ ...inputOf(method, request), options: { ...options, metadata, ...(signal && { signal }) } }) as OutgoingCall,
  applyChanges(call, passed) {
    const { metadata = {}, signal, ...options } = passed.options;
    return { ...call, method: passed.method, request: requestOf(passed), metadata, signal, options };
  },
};

/** @internal */
export const SERVER_CALL_ADAPTER: Side<ReceivedCall> = {
  toDeprecatedCall: ({ method, request, context }) => ({ ...inputOf(method, request), context }) as ReceivedCall,
  applyChanges: (call, passed) => ({ ...call, request: requestOf(passed), context: passed.context }),
};

function inputOf(method: AnyMethod, request: unknown): object {
  const { kind } = method;
  return kind === 'unary' || kind === 'serverStreaming'
    ? { kind, method, request }
    : { kind, method, requests: request };
}

function requestOf(call: OutgoingCall | ReceivedCall): unknown {
  return 'requests' in call ? call.requests : call.request;
}
