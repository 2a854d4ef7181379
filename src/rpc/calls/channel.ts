import { expectNames, expectRecord, invalidArgument } from '../../base/errors/expect.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { AnyMethod, MethodDescriptor } from '../../codecs/layout/method.ts';
import type { StreamSource } from '../streams/request-source.ts';
import type { Metadata } from '../wire/metadata.ts';
import type { User } from './identity.ts';
import { INTERNAL_OPTIONS, type InternalCallOptions } from './internal-options.ts';

/**
 * The options of a single call. All of them are optional.
 */
export interface CallOptions extends InternalCallOptions {
  /**
   * The call fails with `DEADLINE_EXCEEDED` after this many milliseconds. 0 or Infinity means no
   * deadline. Default: the method's own, else 30,000 for unary calls and none for streams.
   */
  readonly timeoutMs?: number;
  /**
   * Aborting this signal cancels the call, and also aborts the signal of its handler on the server.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Key-value pairs that are sent with the request. The handler reads them from `context.metadata`.
   */
  readonly metadata?: Metadata;
  /**
   * Receives the metadata that the handler has set with `context.setResponseMetadata`. The function
   * is called before the call's promise resolves or its stream ends. In a stream, it is also called
   * before an item if metadata has arrived with that item. If the call fails, the metadata is in
   * `error.metadata` instead.
   *
   * If the function throws, the call fails. A promise that it returns is not awaited.
   */
  readonly onResponseMetadata?: (metadata: Metadata) => void;
  /**
   * A stream fails with `DEADLINE_EXCEEDED` when its reader has waited this many milliseconds for
   * the next item or for the end. 0 or Infinity means no limit, which is the default. The time that
   * the reader spends processing an item does not count.
   */
  readonly itemTimeoutMs?: number;
  /**
   * Whether RpcNet may retry this call even though a handler may already have run it. Overrides the
   * setting of the method. Default: the method's own.
   *
   * `idempotent: false` does not restrict a stream that has `resume` or `resumeFrom`. Either option
   * lets RpcNet run the handler again, even for a method that is not idempotent.
   */
  readonly idempotent?: boolean;
  /**
   * Sends related calls to the same worker. Like `nodeId`, `priority` and `tenant`, this option is
   * meant for clients of a cluster. Other clients ignore it.
   *
   * Use `{ ownerOf: key }` for sharded state: the call goes only to the worker that owns the key,
   * and waits for that worker if necessary. The owner is one of the ready workers that have the
   * service and match the filter, and may be the local node. A key can have two owners while
   * callers disagree about the cluster's members. Prefer `@ownerOf` in the service definition,
   * which prevents that.
   *
   * Use a string or `{ prefixOf: prompt }` for caches. These only state a preference, so the call
   * skips a worker that is full or much busier than the others.
   *
   * - For a string, callers that see the same workers choose the same worker. When a worker goes
   *   away, only that worker's keys move.
   * - With `prefixOf`, a call prefers a worker that has recently received a text with the same
   *   beginning. The call goes to the worker for which the length of the unseen part of the text,
   *   multiplied by the worker's load, is smallest.
   * - A worker that is not idle takes at most 1.25 times its fair share of the calls that have a
   *   key. Above that limit, some keys go to their second-choice worker.
   * - With a `zone`, keys stay in that zone. Some keys move out while the zone is busy.
   */
  readonly affinity?: string | { readonly prefixOf: string } | { readonly ownerOf: string; readonly prefixOf?: never };
  /**
   * Sends the call to the worker with this node id, which may be the local node. If that is not
   * possible, the call fails with an error that names the worker. The call waits for a free slot
   * like any other call, and for up to `waitForWorkerMs` while the worker is missing. Cannot be
   * combined with `affinity`.
   */
  readonly nodeId?: string;
  /**
   * The longest wait while no worker is ready. Pass 0 for a service that the caller can do without.
   * The call still waits for a worker that is busy. Inner calls do not inherit the option, and a
   * standalone client ignores it. Default: the pool's own, which is 10,000.
   */
  readonly waitForWorkerMs?: number;
  /**
   * While all workers are full, calls with a higher number go first, whichever node makes them.
   * Default 0.
   */
  readonly priority?: number;
  /**
   * While all workers are full, tenants get equal shares of their time, so that one with many or
   * long calls does not hold up the others. The handler gets the name as `context.tenant`.
   * A number is the same tenant as its string.
   */
  readonly tenant?: string | number | bigint;
  /** Plain data that the handler gets as `context.user`. It counts toward the metadata's limit. */
  readonly user?: User;
}

/** The options of a call whose responses are a stream. */
export interface StreamOptions<TRequest, TItem> extends CallOptions {
  /**
   * Lets the stream continue after its server has failed. When the stream breaks off, RpcNet calls
   * this function with the original request, the last item received and the number of items
   * received. The function returns the request for the remaining items. RpcNet sends that request
   * to another worker of the cluster or over a new connection, and the reader sees one
   * uninterrupted stream. Default: the stream fails.
   *
   * **This option lets RpcNet run the handler again, even if the method is not idempotent, and even
   * with `idempotent: false`.** So does `resumeFrom`. If a server stream fails before its first
   * item, RpcNet sends the original request again. Use these options only if it is safe to repeat
   * the handler's side effects.
   *
   * The stream is also resumed when `itemTimeoutMs` has passed. RpcNet backs off between attempts.
   * It gives up after five failures without progress, or when two workers have crashed while
   * serving the stream. A call has made progress if it delivered an item for a changed request, or
   * if it ran for a long time. docs/reference/retries.md lists the times.
   *
   * A crash counts for an hour, however many items arrive in that time. A graceful shutdown counts
   * toward neither limit. `timeoutMs` applies to the whole stream, including all resumptions.
   *
   * The function may return a promise. If the method has several parameters, the function receives
   * and returns them as one object. If the request is a stream, return a new stream, or the same
   * array, `Set`, `Blob` or function. Returning a stream that was already read fails the call.
   */
  resume?(request: TRequest, last: TItem, count: number): TRequest | PromiseLike<TRequest>;
  /**
   * Works like `resume`, but receives all items so far, which therefore stay in memory until the
   * stream ends. Use it for responses that differ from run to run, such as sampled text. The next
   * worker then has to continue from these items, and cannot simply skip the same number of its
   * own.
   *
   * **Like `resume`, this option lets RpcNet run the handler again, even if the method is not
   * idempotent, and even with `idempotent: false`.**
   *
   * For an idempotent call with a stream of requests, the function is also called if the call has
   * to be repeated before its first item. The list of items is then empty.
   *
   * @example
   * resumeFrom: (request, tokens) => ({ ...request, answered: tokens.join('') })
   */
  resumeFrom?(request: TRequest, items: readonly TItem[]): TRequest | PromiseLike<TRequest>;
  /**
   * Called each time a broken stream is about to be resumed, with the error that broke it. If the
   * function throws, the stream fails. A promise that it returns is not awaited.
   */
  onResume?(error: RpcError): void;
}

/**
 * The interface through which generated clients make calls. It is implemented by `Client`, which
 * calls one server, and by `workers.channel()`, which chooses a worker for each call.
 *
 * `method.kind` tells whether the client sends one request or an iterable of requests. A call
 * sends its request and options as they were when it was made.
 */
export interface Channel {
  /**
   * The channel's clock and default timeout. `intercept()` uses them to limit how long a call waits
   * in an interceptor. @internal
   */
  readonly timing?: CallTiming | undefined;

  /** Calls a method with one response: the kinds `unary` and `clientStreaming`. @throws RpcError */
  unary<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: RequestOrStream<TRequest>,
    options?: CallOptions,
  ): Promise<TResponse>;

  /**
   * Calls a method whose response is a stream: the kinds `serverStreaming` and `bidirectional`.
   *
   * The call starts immediately, except that a call with `resume` or to a cluster starts when the
   * stream is first read. Errors are thrown where the items are read. Leaving a `for await` loop
   * early cancels the call.
   *
   * Read the stream to its end, or cancel it with `return()`, `break`, the signal or a deadline.
   * Otherwise it stays open until the server ends it, and its unread items keep holding
   * flow-control credit.
   */
  stream<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: RequestOrStream<TRequest>,
    options?: StreamOptions<RequestOrStream<TRequest>, TResponse>,
  ): AsyncIterableIterator<TResponse>;
}

/** @internal */
export interface CallTiming {
  readonly clock: Clock;
  /** The timeout of unary calls that do not set their own. 0 means no timeout. */
  readonly defaultTimeoutMs: number;
}

/** A single request, or the source of a stream of requests. */
export type RequestOrStream<T> = NoInfer<T | StreamSource<T>>;

/**
 * The shared default for a call without options. Code compares against this object to skip copying.
 */
export const NO_OPTIONS: CallOptions = Object.freeze({});

/**
 * Returns the timeout of a call: the one in its options, else the one of its method, else
 * `fallbackMs`. 0 means no deadline.
 * @throws RpcError `INVALID_ARGUMENT` when an option is unknown or has the wrong type.
 */
export function resolveTimeoutMs(method: AnyMethod, options: CallOptions, fallbackMs: number): number {
  for (const name in options) if (!isOptionName(name)) expectPublicNames(options);
  expectOptionTypes(method, options);
  return expectTimeoutMs('timeoutMs', options.timeoutMs ?? method.timeoutMs ?? fallbackMs);
}

/** Returns whether a call is idempotent, so that it may run twice. */
export function isIdempotentCall(method: AnyMethod, options: CallOptions): boolean {
  return (options.idempotent ?? method.idempotent) === true;
}

/** Returns the name under which a call waits in a queue. Calls without a tenant share one name. */
export function tenantOf({ tenant }: CallOptions): string {
  return String(tenant ?? '');
}

/**
 * Validates a timeout and returns it. Infinity is converted to 0, which means no timeout.
 * @throws RpcError `INVALID_ARGUMENT` when the value is not a duration.
 */
export function expectTimeoutMs(name: string, timeoutMs: number): number {
  if (timeoutMs === Number.POSITIVE_INFINITY) return 0;
  if (Number.isFinite(timeoutMs) && timeoutMs >= 0) return timeoutMs;
  throw invalidArgument(name, 'a number of milliseconds of at least 0', timeoutMs);
}

/** This runs for every call, so it allocates nothing if the options are right. */
function expectOptionTypes(method: AnyMethod, { idempotent, tenant, metadata }: CallOptions): void {
  const isIdempotent = idempotent ?? method.idempotent ?? false;
  if (typeof isIdempotent !== 'boolean') throw invalidArgument('idempotent', 'true or false', isIdempotent);
  if (typeof (tenant ?? '') !== 'string' && typeof tenant !== 'bigint' && !Number.isFinite(tenant))
    throw invalidArgument('tenant', 'a string or a number', tenant);
  if (metadata !== undefined && metadata !== null) expectRecord('metadata', metadata);
}

function expectPublicNames(options: CallOptions): void {
  if (typeof options !== 'object' || Array.isArray(options)) throw invalidArgument('the options', 'an object', options);
  for (const name of Object.keys(options)) if (!isOptionName(name)) expectNames('', { [name]: true }, PUBLIC_OPTIONS);
}

/** @internal */
export const PUBLIC_OPTIONS: Readonly<
  Record<Exclude<keyof StreamOptions<unknown, unknown>, keyof InternalCallOptions>, true>
> = {
  timeoutMs: true,
  signal: true,
  metadata: true,
  onResponseMetadata: true,
  itemTimeoutMs: true,
  idempotent: true,
  affinity: true,
  nodeId: true,
  waitForWorkerMs: true,
  priority: true,
  tenant: true,
  user: true,
  resume: true,
  resumeFrom: true,
  onResume: true,
};

/**
 * Returns whether `name` is a known call option. This runs for each option of each call. Every call
 * of a pool has `timeoutMs` and `handle`, so those two names are compared first, to save the lookup
 * in the set.
 */
function isOptionName(name: string): boolean {
  return name === 'timeoutMs' || name === 'handle' || CALL_OPTION_NAMES.has(name);
}

const CALL_OPTION_NAMES: ReadonlySet<string> = new Set([...Object.keys(PUBLIC_OPTIONS), ...INTERNAL_OPTIONS]);
