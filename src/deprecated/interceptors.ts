import type { CallOptions, Channel } from '../rpc/channel.ts';
import { expectChannel } from '../rpc/client-source.ts';
import {
  type InterceptedCall,
  type Interceptor,
  intercept as interceptChannel,
  type Next,
} from '../rpc/interceptors.ts';
import type { CallContext } from '../rpc/service.ts';
import type { Metadata } from '../rpc/wire/metadata.ts';
import type { AnyMethod } from '../rpc/wire/method.ts';
import { CALLER_METHODS, type Caller, toChannel } from './caller.ts';

/**
 * Surrounds the calls of a client: `unary` those with one response, `stream` the others.
 * @deprecated Use `Interceptor`.
 */
export interface ClientInterceptor {
  unary?(call: OutgoingCall, next: (call: OutgoingCall) => Promise<unknown>): Promise<unknown>;
  stream?(call: OutgoingCall, next: (call: OutgoingCall) => AsyncIterable<unknown>): AsyncIterable<unknown>;
}

/**
 * Surrounds the handlers of a server: `unary` those with one response, `stream` the others.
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
 * Returns the call with more metadata. @deprecated In an `Interceptor`, use `next({ ...call,
 * metadata: { ...call.metadata, ...more } })`.
 */
export function withMetadata<TCall extends OutgoingCall>(call: TCall, metadata: Metadata): TCall {
  return { ...call, options: { ...call.options, metadata: { ...call.options.metadata, ...metadata } } };
}

/**
 * A channel whose calls pass through interceptors. The given channel stays as it is.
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
    interceptChannel(expectChannel(toChannel(given)), toInterceptors(interceptors, CLIENT_SIDE)),
    CALLER_METHODS,
  );
}

// The bundler renames it, because the core has the same name.
Object.defineProperty(intercept, 'name', { value: 'intercept' });

/**
 * Turns the objects of a list into functions. Everything else is left for the core to accept or
 * refuse. @internal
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
    const shown = side.show(call);
    const pass = async (passed: TCall): Promise<unknown> => next(side.passOn(call, passed));
    return hasOneResponse ? object.unary?.(shown, pass) : object.stream?.(shown, (passed) => itemsOf(pass(passed)));
  };
}

/**
 * The items of a stream that has yet to open. Errors stay as they are: a server decides later what
 * its client may see of them.
 */
function itemsOf(response: Promise<unknown>): AsyncIterableIterator<unknown> {
  const opening = response.then((items) => (items as AsyncIterable<unknown>)[Symbol.asyncIterator]());
  // The error is thrown where the items are read.
  const opened = opening.catch(() => undefined);
  return {
    next: async () => (await opening).next(),
    return: async () => (await (await opened)?.return?.()) ?? { value: undefined, done: true },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/** How the calls of clients, or of servers, look to an interceptor object. @internal */
export interface Side<TCall> {
  show(call: InterceptedCall): TCall;
  /** Returns `call` with what the interceptor has changed. */
  passOn(call: InterceptedCall, passed: TCall): InterceptedCall;
}

/** @internal */
export const CLIENT_SIDE: Side<OutgoingCall> = {
  show: ({ method, request, metadata, signal, options }) =>
    ({ ...inputOf(method, request), options: { ...options, metadata, ...(signal && { signal }) } }) as OutgoingCall,
  passOn(call, passed) {
    const { metadata = {}, signal, ...options } = passed.options;
    return { ...call, method: passed.method, request: requestOf(passed), metadata, signal, options };
  },
};

/** @internal */
export const SERVER_SIDE: Side<ReceivedCall> = {
  show: ({ method, request, context }) => ({ ...inputOf(method, request), context }) as ReceivedCall,
  passOn: (call, passed) => ({ ...call, request: requestOf(passed), context: passed.context }),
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
