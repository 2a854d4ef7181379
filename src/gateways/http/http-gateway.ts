import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Http2ServerRequest } from 'node:http2';
import { isDeepStrictEqual } from 'node:util';
import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import { onAbort } from '../../base/util/abort.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { YieldCounter } from '../../base/util/scheduler.ts';
import type { Pool } from '../../node/create-pool.ts';
import type { ClusterNode } from '../../node/join-cluster.ts';
import { type CloseOptions, expectCloseOptions } from '../../node/server-shutdown.ts';
import type { Channel } from '../../rpc/channel.ts';
import { oneAtATime } from '../../rpc/one-at-a-time.ts';
import { type Runtime, resolveRuntime } from '../../rpc/runtime.ts';
import { DEFAULT_MAX_BUFFERED_BYTES, MIN_BUFFERED_BYTES } from '../../rpc/server/server-options.ts';
import { expectRegistration } from '../../rpc/server/service-registry.ts';
import type { ServiceRegistration } from '../../rpc/service.ts';
import { ThrottledLog } from '../../rpc/throttled-log.ts';
import type { MethodDescriptor } from '../../rpc/wire/method.ts';
import { isBytes } from '../../rpc/wire/values/built-ins.ts';
import type { BufferedResponses } from './buffered-responses.ts';
import { bodyInvitation, cutOff } from './client-connection.ts';
import { Drain } from './drain.ts';
import type { Events } from './event-stream.ts';
import { createLocalClient, type LocalClient } from './local-client.ts';
import { type DescribedRoute, expectDocument, selectFromDocument } from './openapi.ts';
import { DEFAULT_MAX_BODY_BYTES, type RequestBody } from './request-bodies.ts';
import { RequestMemory } from './request-memory.ts';
import {
  type ChooseOptions,
  type HttpRequest,
  type HttpResponse,
  jsonResponse,
  Route,
  type RouteOptions,
  type RouteParts,
} from './route.ts';
import { sendResponse, unreadResponses } from './send-response.ts';

/** Settings of an {@link HttpGateway}; every one optional. */
export interface HttpGatewayOptions {
  /**
   * Headers that handlers find in `context.metadata`, for example
   * `['authorization', 'traceparent']`. Default: none.
   */
  readonly forwardHeaders?: readonly string[];
  /**
   * The largest body of a request, in bytes. The file of an upload does not count: its route has
   * `maxFileBytes`. Default 4 MiB.
   */
  readonly maxBodyBytes?: number;
  /**
   * Limits the bytes held for requests, from their first chunk until their call ends. Above it,
   * senders wait. A service of this process has the same limit as a server. Default 512 MiB, at
   * least 64 MiB.
   *
   * A request counts by its size at first, then by twice its size plus its decoded values. At the
   * limit, the gateway stops reading bodies above 64 KiB, except the oldest. While running calls
   * alone fill it, no further call starts. So both together can take twice the limit.
   *
   * Unread responses of `listener` above 64 KiB count separately. Above the limit, those that have
   * stalled for 60 s are cut off. At twice the limit, and at least 1 GiB, the one that has waited
   * longest is cut off at once.
   */
  readonly maxBufferedBytes?: number;
  /**
   * Where log lines go. Default: standard error, from the level in `RPCNET_LOG` (default `warn`)
   * up.
   */
  readonly logger?: Logger;
  /** Clock, randomness and network, for tests: see `rpcnet/testing`. */
  readonly runtime?: Runtime;
}

/**
 * Serves methods over HTTP: requests and responses as JSON, streams as server-sent events, and
 * streams of bytes as uploads and downloads. Only methods that were given a path are served.
 *
 * When a client leaves, its call is cancelled. While it reads slowly, the handler waits.
 *
 * @example
 * const gateway = new HttpGateway(await joinCluster({ seeds: ['10.0.0.1:4001'] }));
 * gateway.route('/inference/generate', inferenceMethods.generate);
 * await gateway.listen('127.0.0.1:8080');
 */
export class HttpGateway implements AsyncDisposable {
  readonly #parts: Omit<RouteParts<never, never>, 'method' | 'settings'>;
  readonly #routes = new Map<string, Endpoint>();
  readonly #buffered: BufferedResponses<ServerResponse>;
  /** A framework may drop a response without cancelling its stream. */
  readonly #droppedStreams = new FinalizationRegistry<AbortController>((ended) => this.#endFetch(ended));
  readonly #drain: Drain;
  readonly #local: LocalClient | undefined;
  readonly #endServing: (() => void) | undefined;
  #closing: Promise<void> | undefined;
  #hasSeenHttp2 = false;
  #hasUploads = false;

  /**
   * @param target what handles the calls: the workers of a node or pool, a `Client` or another
   * channel, or a service of this process
   * @throws RpcError `INVALID_ARGUMENT` for another target, or a wrong option
   */
  constructor(
    target: ClusterNode | Pool | Channel | ServiceRegistration,
    options: AllowUndefined<HttpGatewayOptions> = {},
  ) {
    expectNames('', options, OPTIONS);
    const {
      forwardHeaders = [],
      maxBodyBytes = DEFAULT_MAX_BODY_BYTES,
      maxBufferedBytes = DEFAULT_MAX_BUFFERED_BYTES,
    } = options;
    expectInteger('maxBodyBytes', maxBodyBytes, 1);
    expectInteger('maxBufferedBytes', maxBufferedBytes, MIN_BUFFERED_BYTES);
    if (!Array.isArray(forwardHeaders)) throw invalidArgument('forwardHeaders', 'a list of names', forwardHeaders);
    const runtime = resolveRuntime(options);
    const maxMessageBytes = Math.max(maxBodyBytes, DEFAULT_MAX_BODY_BYTES);
    const handler = resolveTarget(target);
    this.#local =
      'unary' in handler ? undefined : createLocalClient(handler, runtime, { maxMessageBytes, maxBufferedBytes });
    this.#drain = new Drain(runtime);
    this.#endServing = runtime.shutdown?.noteServing('gateway');
    this.#parts = {
      channel: this.#local?.client ?? (handler as Channel),
      isRemote: this.#local === undefined,
      memory: new RequestMemory(maxBufferedBytes, runtime.clock),
      eventCounter: new YieldCounter(runtime.clock),
      forwardHeaders: forwardHeaders.map((name) => name.toLowerCase()),
      maxBodyBytes,
      runtime,
      log: new ThrottledLog(runtime),
    };
    this.#buffered = unreadResponses(maxBufferedBytes, runtime.clock, this.#parts.log);
  }

  /**
   * Serves a method at a path: `POST` with the request as JSON, and for methods that are marked
   * `@safe` also `GET` with its fields in the query. An empty body counts as `{}`, and an optional
   * field may be `null`.
   *
   * In a query, the type of a field says how its text is read. `null` is null where the type allows
   * that, and `+` is written `%2B`. An empty list is left out, and a list's single value that
   * begins with `[` is JSON. A union or unknown type is read as JSON if it can be, but numbers from
   * 2^53 up stay text there.
   *
   * A method whose last parameter is a stream of bytes takes an upload, with `POST` or `PUT`: the
   * body is the file and the query has the other parameters, or a multipart form has the fields and
   * then the file.
   *
   * `chooseOptions` returns the options of each call, such as `affinity`, `timeoutMs`, `metadata`
   * and `resume`. For files, pass {@link RouteOptions} in its place.
   * @throws RpcError `INVALID_ARGUMENT` for a wrong option, or a method without a definition or
   * that takes a stream of anything but bytes, `ALREADY_EXISTS` when the path is taken
   */
  route<TRequest, TResponse, TReceived = TRequest>(
    path: string,
    method: MethodDescriptor<TRequest, TResponse> & { readonly '~received'?: TReceived },
    chooseOptions?: ChooseOptions<TRequest, TResponse, TReceived> | RouteOptions<TRequest, TResponse, TReceived>,
  ): this {
    if (typeof method?.kind !== 'string')
      throw invalidArgument(
        'method',
        'a method of a definition, such as greetingMethods.greet or service.methods.greet',
        method,
      );
    const settings = typeof chooseOptions === 'function' ? { options: chooseOptions } : (chooseOptions ?? {});
    const route = new Route({
      ...this.#parts,
      method,
      settings: settings as RouteOptions<TRequest, TResponse, unknown>,
    });
    this.#add(path, route);
    if (route.maxFileBytes !== undefined) {
      this.#hasUploads = true;
      this.#drain.removeRequestTimeout();
    }
    return this;
  }

  /**
   * Serves an OpenAPI document of the methods that have a path, now or later. The events of a
   * stream are under `x-itemSchema`. A `number` is described as a number, although `NaN`,
   * `Infinity` and `-Infinity` are sent as text.
   * @param document what `rpcnet-gen --openapi` wrote, parsed. Of the services in it, only what
   * this gateway serves is shown. Do not change it afterwards.
   * @throws RpcError `INVALID_ARGUMENT` for another document, `ALREADY_EXISTS` when the path is
   * taken
   */
  openapi(path: string, document: object): this {
    expectDocument(document);
    // Cached: building the document takes milliseconds, and the route is public. Routes are only
    // ever added.
    let made: { readonly routes: number; readonly response: HttpResponse } | undefined;
    const respond = async ({ method }: HttpRequest): Promise<HttpResponse> => {
      if (method !== 'GET' && method !== 'HEAD')
        return jsonResponse(
          405,
          { code: 'UNIMPLEMENTED', message: `Expected GET, got ${method}` },
          { allow: 'GET, HEAD' },
        );
      const routes = this.#routes.size;
      if (made?.routes !== routes)
        made = { routes, response: jsonResponse(200, selectFromDocument(document, this.#routes)) };
      return made.response;
    };
    return this.#add(path, { method: undefined, respond });
  }

  #add(path: string, route: Endpoint): this {
    if (!path.startsWith('/')) throw invalidArgument('path', 'a path that begins with /', path);
    if (this.#routes.has(decodePath(path)))
      throw new RpcError('ALREADY_EXISTS', `The gateway serves something else at ${path}`);
    this.#routes.set(decodePath(path), route);
    return this;
  }

  /**
   * Starts an HTTP server on `host:port`, and returns its address. Port 0 takes a free one, and
   * `[::]` is every address. For a server of your own, use {@link listener} or {@link fetch}.
   * @throws RpcError `INVALID_ARGUMENT` for a wrong address, `ALREADY_EXISTS` when the port is in
   * use, `CANCELLED` after {@link close}
   */
  listen(address: string): Promise<string> {
    const serve = oneAtATime((request, response) => this.#serve(request, response, bodyInvitation(response)));
    return this.#drain.listen(address, (request, response) => {
      if (this.#hasUploads) this.#limitRequestTime(request, response);
      serve(request, response);
    });
  }

  /**
   * Replaces `requestTimeout` of `node:http`, which would cut off long uploads. For those, the time
   * starts after the response.
   */
  #limitRequestTime(request: IncomingMessage, response: ServerResponse): void {
    const { socket, headers, url = '' } = request;
    if (headers['content-length'] === undefined && headers['transfer-encoding'] === undefined) return;
    const start = (): void => {
      if (request.complete || socket.destroyed) return;
      const timer = this.#parts.runtime.clock.schedule(
        REQUEST_TIMEOUT_MS,
        () => void (request.complete || socket.destroy()),
      );
      const stop = (): void => {
        timer.cancel();
        socket.off('close', stop);
      };
      request.once('end', stop);
      socket.once('close', stop);
    };
    if (this.#routes.get(decodePath(splitTarget(url).path))?.maxFileBytes === undefined) start();
    else response.once('close', start);
  }

  /**
   * Shuts down gracefully: {@link listen} accepts no more connections, and requests get `graceMs`
   * to finish. Then calls are cancelled, and streams end with an error event after which an
   * `EventSource` reconnects. A service of this process closes as a server does; any other target
   * stays open. Idempotent.
   * @throws RpcError `INVALID_ARGUMENT` for a wrong option
   */
  close(options: AllowUndefined<CloseOptions> = {}): Promise<void> {
    expectCloseOptions('', options);
    this.#closing ??= Promise.all([
      this.#drain.close(options.graceMs),
      this.#local?.close(options as CloseOptions),
    ]).then(() => this.#endServing?.());
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Handles requests of `node:http` and `node:http2`, and of frameworks that build on them. */
  readonly listener: (request: IncomingMessage, response: ServerResponse) => void = oneAtATime((request, response) => {
    const { stream } = request as Partial<Pick<Http2ServerRequest, 'stream'>>;
    // The client may have left while a middleware waited.
    if (response.destroyed || stream?.destroyed) return;
    // After a reset without an error, Node.js 20 keeps a stream until its unsent data is written,
    // which never happens.
    stream?.once('aborted', () => queueMicrotask(() => stream.destroy()));
    if (stream !== undefined) this.#warnOfFragileHttp2();
    this.#serve(request, response);
  });

  /**
   * Returns a `Response` for a `Request`, for frameworks such as Hono. On `node:http`, put
   * {@link oneAtATime} around their listener.
   */
  readonly fetch = async (request: Request): Promise<Response> => {
    const { pathname: path, search, host } = new URL(request.url);
    const headers = Object.fromEntries(request.headers);
    const readBody = (): RequestBody => {
      if (request.bodyUsed || request.body?.locked) throw new RpcError('INTERNAL', BODY_WAS_READ);
      return { kind: 'chunks', chunks: request.body ?? undefined };
    };
    const { method } = request;
    const ended = this.#drain.begin();
    this.#endWith(request.signal, ended);
    const result = await this.#respond({
      path,
      host,
      query: search.slice(1),
      method,
      headers,
      signal: ended.signal,
      body: readBody,
    });
    const { status, body } = result;
    const init = { status, headers: result.headers };
    if (typeof body !== 'object') {
      this.#drain.end(ended);
      return new Response(method === 'HEAD' ? undefined : body, init);
    }
    const events = toWebStream(body, () => this.#endFetch(ended));
    this.#droppedStreams.register(events, ended);
    return new Response(events, init);
  };

  /** A method of its own, so that the listener at the signal does not keep the response alive. */
  #endWith(disconnected: AbortSignal, ended: AbortController): void {
    if (disconnected.aborted) this.#endFetch(ended);
    else onAbort(disconnected, () => this.#endFetch(ended));
  }

  #endFetch(ended: AbortController): void {
    ended.abort();
    this.#drain.end(ended);
  }

  #warnOfFragileHttp2(): void {
    const { node } = process.versions;
    if (!this.#hasSeenHttp2 && hasFragileHttp2(node)) this.#parts.runtime.logger.warn(FRAGILE_HTTP2, { node });
    this.#hasSeenHttp2 = true;
  }

  #serve(request: IncomingMessage, response: ServerResponse, invite?: () => void): void {
    const ended = this.#drain.begin(response);
    // The response cannot tell: over HTTP/2 it counts as finished after a reset too, and a
    // framework may have ended it.
    let isSent = false;
    response.once('close', () => {
      this.#buffered.hold(response, 0);
      if (!isSent) ended.abort();
    });
    const { url = '', method = '' } = request;
    const { path, query } = splitTarget(url);
    const headers = request.headers as HttpRequest['headers'];
    const body = (): RequestBody => bodyOf(request);
    // Over HTTP/2, each unread byte of a body can keep 64 KB of input in memory. So a body that is
    // not needed is discarded.
    if (method !== 'POST' && method !== 'PUT') request.resume();
    this.#respond({
      path,
      host: headers[':authority'] ?? headers.host,
      query,
      method,
      headers,
      signal: ended.signal,
      body,
      invite,
    })
      .then(async (result) => {
        request.resume();
        await sendResponse(response, result, {
          disconnected: ended.signal,
          unread: this.#buffered,
          clock: this.#parts.runtime.clock,
        });
        isSent = true;
        this.#parts.memory.release(ended.signal);
      })
      // The client has disconnected, or a download has broken off.
      .catch((error) => cutOff(response, error));
  }

  async #respond(request: HttpRequest): Promise<HttpResponse> {
    const route = this.#routes.get(decodePath(request.path));
    if (route === undefined) return jsonResponse(404, { code: 'NOT_FOUND', message: 'There is nothing at this path' });
    const result = await route.respond(request);
    // Not when the response closes: a client can put that off for ever, or leave while
    // `chooseOptions` still has the request.
    const { signal } = request;
    if (typeof result.body !== 'object' || signal.aborted) this.#parts.memory.release(signal);
    else onAbort(signal, () => this.#parts.memory.release(signal));
    return result;
  }
}

/**
 * Tells a node or pool by its shape, so that this entry does not load the cluster. @throws RpcError
 * `INVALID_ARGUMENT`
 */
function resolveTarget(target: ClusterNode | Pool | Channel | ServiceRegistration): Channel | ServiceRegistration {
  if ('unary' in Object(target)) return target as Channel;
  if (typeof (target as Pool)?.workers?.channel === 'function') return (target as Pool).workers.channel();
  expectRegistration(
    'the target of an HttpGateway',
    target as ServiceRegistration,
    'a node, a pool, a Client, workers.channel(), or ',
  );
  return target as ServiceRegistration;
}

/** What stands behind a path. */
interface Endpoint extends DescribedRoute {
  /** Never rejects. */
  respond(request: HttpRequest): Promise<HttpResponse>;
}

/** A proxy may send the target with its scheme and host. */
function splitTarget(url: string): { readonly path: string; readonly query: string } {
  const [path = '', query = ''] = url.replace(/^https?:\/\/[^/?]*/iu, '').split(/\?(.*)/su);
  return { path, query };
}

/** The default of `node:http`. */
const REQUEST_TIMEOUT_MS = 300_000;

const BODY_WAS_READ =
  'The body was read before the gateway got the request: let your middleware read request.clone() instead';

/**
 * Whether malformed frames can crash the HTTP/2 server of this version of Node.js
 * (nodejs/node#64113 and #64850). 24.24 and 26.15 withstood a fuzzer. @internal
 */
export function hasFragileHttp2(version: string): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  return major === 24 ? minor < 24 : major < 26 || (major === 26 && minor < 15);
}

const FRAGILE_HTTP2 =
  'any client can crash the HTTP/2 server of this Node.js: use the latest 24 or 26, or put a proxy in front that speaks HTTP/1.1 to this port';

/**
 * A framework may have read the body, and left it as bytes, as text or parsed. Express 4 sets it to
 * `{}` also when it has not.
 */
function bodyOf(request: IncomingMessage & { readonly body?: unknown }): RequestBody {
  const { body, readable, headers } = request;
  if (isBytes(body) || typeof body === 'string')
    return { kind: 'bytes', bytes: Buffer.from(body), isAltered: typeof body === 'string' };
  if (body !== undefined && body !== null && !(readable && isDeepStrictEqual(body, {})))
    return { kind: 'parsed', json: body };
  if (request.readableEnded && headers['content-length'] !== '0') throw new RpcError('INTERNAL', BODY_IS_GONE);
  if (request.readableEncoding) throw new RpcError('INTERNAL', BODY_IS_TEXT);
  return { kind: 'chunks', chunks: request, isAltered: request.readableDidRead };
}

const BODY_IS_GONE =
  'The body was read before the gateway got the request: let your middleware put it into request.body';

const BODY_IS_TEXT =
  'A middleware has called request.setEncoding(), which loses bytes of the body: remove that call for this path';

/** Clients send letters outside ASCII with percent signs. */
function decodePath(path: string): string {
  try {
    return path.includes('%') ? decodeURI(path) : path;
  } catch {
    return path;
  }
}

function toWebStream(chunks: Events, onEnd: () => void): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder();
  return new ReadableStream(
    {
      async pull(controller) {
        const { done, value } = await chunks.next().catch((error) => {
          onEnd();
          throw error;
        });
        if (!done) return controller.enqueue(typeof value === 'string' ? encoder.encode(value) : value);
        controller.close();
        onEnd();
      },
      async cancel() {
        onEnd();
        await chunks.return();
      },
    },
    { highWaterMark: 0 },
  );
}

const OPTIONS: Readonly<Record<keyof HttpGatewayOptions, true>> = {
  forwardHeaders: true,
  maxBodyBytes: true,
  maxBufferedBytes: true,
  logger: true,
  runtime: true,
};
