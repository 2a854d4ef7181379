import type { CallOptions, Channel } from '../rpc/channel.ts';
import type { AnyMethod, MethodDescriptor } from '../rpc/wire/method.ts';

/**
 * An object that makes calls, with one method for each kind of call.
 * @deprecated Use `Channel`, and generate the clients again.
 */
export interface Caller extends CallerMethods {
  unary<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: TRequest,
    options?: CallOptions,
  ): Promise<TResponse>;
}

/** The methods that a `Caller` has and a `Channel` lacks. @deprecated Use `Channel`. */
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

/**
 * Methods that give a `Channel` the deprecated `Caller` interface when they are added to it.
 * @internal
 */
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
 * Wraps an application's own implementation of `Caller` in a `Channel`. Any other value is returned
 * unchanged.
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
