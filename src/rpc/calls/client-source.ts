/**
 * Creates typed clients from generated classes or defined services, and validates their channel.
 */
import { invalidArgument } from '../../base/errors/expect.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import type { MethodDescriptor } from '../../codecs/layout/method.ts';
import type { CallOptions, Channel, RequestOrStream, StreamOptions } from './channel.ts';

/** A generated client class, or a service of `defineService`. */
export type ClientSource<TClient> = (new (channel: Channel) => TClient) | { client(channel: Channel): TClient };

/**
 * Creates a typed client that makes its calls through `channel`. `name` is the public function that
 * the program called, and appears in the error message.
 * @throws RpcError `INVALID_ARGUMENT` for anything but a {@link ClientSource}.
 * @internal
 */
export function createClient<TClient>(name: string, source: ClientSource<TClient>, channel: Channel): TClient {
  if (typeof source === 'object' && typeof source?.client === 'function') return source.client(channel);
  const client = isConstructor(source) ? new source(channel) : undefined;
  // A program may pass the generated server function `xService` by mistake. Calling that with `new`
  // succeeds but returns a service registration, which is recognized here by its handlers.
  if (client !== undefined && Object(client).methods?.[0]?.handle === undefined) return client;
  throw invalidArgument(
    `the first argument of ${name}`,
    'a generated client class, or a service of defineService',
    source,
  );
}

function isConstructor<TClient>(source: ClientSource<TClient>): source is new (channel: Channel) => TClient {
  return typeof source === 'function' && (source.prototype !== undefined || source.name.startsWith('bound '));
}

/** A {@link Channel} that accepts an explicit `undefined` for each option, as typed clients do. */
export interface ClientChannel extends Channel {
  /** See {@link Channel.unary}. */
  unary<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: RequestOrStream<TRequest>,
    options?: AllowUndefined<CallOptions>,
  ): Promise<TResponse>;
  /** See {@link Channel.stream}. */
  stream<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: RequestOrStream<TRequest>,
    options?: AllowUndefined<StreamOptions<RequestOrStream<TRequest>, TResponse>>,
  ): AsyncIterableIterator<TResponse>;
}

/**
 * Validates the channel that was passed to a typed client. Common mistakes throw immediately. Any
 * other invalid value throws only when a call is made, because tests that mock the client pass a
 * placeholder as the channel.
 * @throws RpcError `INVALID_ARGUMENT` for a node, a pool, their `workers`, an address or a promise.
 */
export function expectChannel(channel: Channel): ClientChannel {
  const channelCandidate = Object(channel) as Readonly<Record<string, unknown>>;
  const isChannel = (): boolean => typeof (channelCandidate.unary ?? channelCandidate.stream) === 'function';
  const checkedChannel = (): Channel => {
    if (isChannel()) return channel;
    throw invalidArgument(
      'the channel of a client',
      'a Client or workers.channel() (a node or pool makes clients with client())',
      channel,
    );
  };
  if (
    isChannel() ||
    typeof channel === 'string' ||
    ['workers', 'registry', 'then'].some((name) => name in channelCandidate)
  )
    return checkedChannel();
  return {
    unary: async (...args) => checkedChannel().unary(...args),
    stream: (...args) => checkedChannel().stream(...args),
  } as Channel;
}
