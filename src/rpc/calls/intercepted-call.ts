import type { AnyMethod } from '../../codecs/layout/method.ts';
import type { Metadata } from '../wire/metadata.ts';
import type { CallContext } from './call-context.ts';
import type { CallOptions } from './channel.ts';

/**
 * Middleware that wraps calls of every kind, on a client or on a server. `next(call)` continues the
 * call and resolves with its response. The response is a value, or an `AsyncIterable` if the method
 * streams its responses (see {@link isStream}).
 *
 * An interceptor may change the call and the response, refuse the call by throwing, respond without
 * calling `next`, or call `next` several times. The first interceptor of a list is the outermost.
 *
 * @example
 * const authorize: Interceptor = (next) => (call) => next({ ...call, metadata: { ...call.metadata,
 * authorization: token } });
 */
export type Interceptor = (next: Next) => Next;

/** Passes a call on to the rest of the interceptor chain. */
export type Next = (call: InterceptedCall) => Promise<unknown>;

/** A call as interceptors see it. */
export interface InterceptedCall {
  /** Describes the method: its name, its kind, whether it is idempotent, and so on. */
  readonly method: AnyMethod;
  /**
   * The request, or an iterable of requests if the method takes a stream. A server decodes the
   * request when this property is first read, so refusing a call before that is cheap. On a server,
   * the value is a promise if the method's schema is asynchronous.
   */
  readonly request: unknown;
  /**
   * Waits for the parameters that precede the stream of an upload, and returns them after
   * validation. The handler still receives them. Present only on a server, for a method that takes
   * a stream in addition to other parameters.
   * @throws RpcError `INVALID_ARGUMENT`
   */
  readonly readParameters?: () => Promise<unknown>;
  /**
   * The metadata that the client sends with the request. Only a client's interceptor can change it.
   * A handler always sees the metadata that arrived at the server.
   */
  readonly metadata: Metadata;
  /** Aborts when the call is cancelled. */
  readonly signal: AbortSignal | undefined;
  /** On a client: the other options of the call. */
  readonly options?: Omit<CallOptions, 'metadata' | 'signal'>;
  /** On a server: the context that the handler receives. */
  readonly context?: CallContext;
}
