import type { CallOptions, Channel } from '../rpc/channel.ts';
import type { AnyMethod, MethodDescriptor } from '../rpc/wire/method.ts';

/**
 * Makes calls, with a method for each kind of call. @deprecated Use `Channel`, and generate the
 * clients again.
 */
export interface Caller extends CallerMethods {
  unary<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: TRequest,
    options?: CallOptions,
  ): Promise<TResponse>;
}

/** What a `Caller` has and a `Channel` lacks. @deprecated Use `Channel`. */
export interface CallerMethods {
  /** @deprecated Use `stream`. */
  serverStreaming<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: TRequest,
    options?: CallOptions,
  ): AsyncIterableIterator<TResponse>;
  /** @deprecated Use `unary`, which takes a stream of requests too. */
  clientStreaming<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    requests: AsyncIterable<TRequest> | Iterable<TRequest>,
    options?: CallOptions,
  ): Promise<TResponse>;
  /** @deprecated Use `stream`, which takes a stream of requests too. */
  bidirectional<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    requests: AsyncIterable<TRequest> | Iterable<TRequest>,
    options?: CallOptions,
  ): AsyncIterableIterator<TResponse>;
}

/** They make a `Caller` of the channel that is their `this`. @internal */
export const CALLER_METHODS: CallerMethods & ThisType<Channel> = {
  serverStreaming(method, request, options) {
    return this.stream(method, request, options);
  },
  clientStreaming(method, requests, options) {
    return this.unary(method, requests, options);
  },
  bidirectional(method, requests, options) {
    return this.stream(method, requests, options);
  },
};

/**
 * Returns a channel for a `Caller` that a program wrote itself, and anything else as it is.
 * @internal
 */
export function toChannel(given: Channel | Caller): Channel {
  if (typeof given !== 'object' || given === null || 'stream' in given || !('serverStreaming' in given))
    return given as Channel;
  return {
    unary: (method: AnyMethod, request: never, options?: CallOptions) =>
      method.kind === 'unary' ? given.unary(method, request, options) : given.clientStreaming(method, request, options),
    stream: (method: AnyMethod, request: never, options?: CallOptions) =>
      method.kind === 'bidirectional'
        ? given.bidirectional(method, request, options)
        : given.serverStreaming(method, request, options),
  } as Channel;
}
