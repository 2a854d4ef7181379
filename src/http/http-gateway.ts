import { AsyncResource } from 'node:async_hooks';
import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Http2ServerRequest, Http2Session } from 'node:http2';
import { isDeepStrictEqual } from 'node:util';
import { expectInteger, expectNames, invalidArgument } from '../errors/expect.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { Logger } from '../ports/environment.ts';
import type { Channel } from '../rpc/channel.ts';
import { oneAtATime } from '../rpc/one-at-a-time.ts';
import { RepeatedLog } from '../rpc/repeated-log.ts';
import { type Runtime, resolveRuntime } from '../rpc/runtime.ts';
import { DEFAULT_MAX_BUFFERED_BYTES, MIN_BUFFERED_BYTES } from '../rpc/server-options.ts';
import type { ServiceRegistration } from '../rpc/service.ts';
import { followSignal, onAbort } from '../util/abort.ts';
import { type JobQueue, StepQuota } from '../util/turns.ts';
import { Deferred } from '../util/wait.ts';
import type { MethodDescriptor } from '../wire/method.ts';
import { type EncodedEvent, EVENTS_PER_TURN } from './event-stream.ts';
import { type LocalClients, localClients } from './local-clients.ts';
import { expectDocument, selectFromDocument } from './openapi.ts';
import { chunksOf, DEFAULT_MAX_BODY_BYTES, limitChunks, RequestBodies, type RequestBody } from './request-bodies.ts';
import { type ChooseOptions, type HttpAnswer, type HttpRequest, jsonAnswer, Route, type RouteParts } from './route.ts';
import { SharedConnection } from './shared-connection.ts';
import { UnreadAnswers } from './unread-answers.ts';

/** Settings of an {@link HttpGateway}; every one optional. */
export interface HttpGatewayOptions {
  /** Headers that handlers find in `context.metadata`, for example `['authorization', 'traceparent']`. Default: none. */
  readonly forwardHeaders?: readonly string[];
  /** The largest body of a request, in bytes. Default 4 MiB. */
  readonly maxBodyBytes?: number;
  /**
   * Limits the memory for clients, in bytes. The bodies of running calls may take this much, and answers that wait in the sockets of `listener` half as much. A
   * service of this process may hold this much for HTTP/1, and again for HTTP/2, where one connection gets an eighth of what is free.
   * Default 512 MiB, at least 64 MiB.
   */
  readonly maxBufferedBytes?: number;
  /** Where log lines go. Default: standard error, from the level in `RPCNET_LOG` (default `warn`) up. */
  readonly logger?: Logger;
  /** Clock, randomness and network, for tests: see `rpcnet/testing`. */
  readonly runtime?: Runtime;
}

/**
 * Serves methods over HTTP: requests and responses as JSON, streams as server-sent events. Only methods that were given a path are served.
 *
 * When a client leaves, its call is cancelled. While it reads slowly, the handler waits.
 *
 * @example
 * const gateway = new HttpGateway(workers.channel('role=worker'));
 * gateway.route('/inference/generate', inferenceMethods.generate);
 * createServer(gateway.listener).listen(8080);
 */
export class HttpGateway {
  readonly #parts: Omit<RouteParts<never, never>, 'method' | 'chooseOptions'>;
  readonly #channel: Channel;
  readonly #local: LocalClients | undefined;
  readonly #routes = new Map<string, Answering>();
  readonly #bodies: RequestBodies;
  /** For all streams except those of HTTP/2 connections. */
  readonly #eventSteps: StepQuota;
  readonly #unread: UnreadAnswers<ServerResponse>;
  /** A framework may drop a response without cancelling its stream. */
  readonly #droppedStreams = new FinalizationRegistry<AbortController>((left) => left.abort());
  /** By HTTP/2 session. */
  readonly #connections = new WeakMap<object, SharedConnection>();
  #hasSeenHttp2 = false;

  /**
   * @param target what handles the calls: a client, a channel of a pool of workers, or a service of this process
   * @throws RpcError `INVALID_ARGUMENT` for a wrong option
   */
  constructor(target: Channel | ServiceRegistration, options: HttpGatewayOptions = {}) {
    expectNames('', options, OPTIONS);
    const { forwardHeaders = [], maxBodyBytes = DEFAULT_MAX_BODY_BYTES, maxBufferedBytes = DEFAULT_MAX_BUFFERED_BYTES } = options;
    expectInteger('maxBodyBytes', maxBodyBytes, 1);
    expectInteger('maxBufferedBytes', maxBufferedBytes, MIN_BUFFERED_BYTES);
    if (!Array.isArray(forwardHeaders)) throw invalidArgument('forwardHeaders', 'a list of names', forwardHeaders);
    const runtime = resolveRuntime(options);
    this.#bodies = new RequestBodies(maxBodyBytes, maxBufferedBytes, runtime.turns);
    this.#eventSteps = new StepQuota(runtime.turns.clock, EVENTS_PER_TURN);
    if ('unary' in target) this.#channel = target;
    else {
      this.#local = localClients(target, runtime, { maxMessageBytes: Math.max(maxBodyBytes, DEFAULT_MAX_BODY_BYTES), maxBufferedBytes });
      this.#channel = this.#local.common;
    }
    this.#parts = {
      forwardHeaders: forwardHeaders.map((name) => name.toLowerCase()),
      maxBodyBytes,
      runtime,
      log: new RepeatedLog(runtime),
    };
    this.#unread = new UnreadAnswers(maxBufferedBytes / 2, (response) => {
      this.#parts.log.note(
        'warn',
        'too many large answers are unread, so the oldest was dropped: raise maxBufferedBytes if its client was only slow',
        { key: '', fields: () => ({ maxBufferedBytes }) },
      );
      response.destroy(unreadError());
    });
  }

  /**
   * Serves a method at a path: `POST` with the request as JSON, and for methods that are marked `@safe` also `GET` with its fields in the query.
   *
   * `chooseOptions` returns the options of each call, such as `affinity`, `timeoutMs`, `metadata` and `resume`.
   * @throws RpcError `INVALID_ARGUMENT` for a method without a definition or with a stream of requests, `ALREADY_EXISTS` when the path is taken
   */
  route<TRequest, TResponse, TReceived = TRequest>(
    path: string,
    method: MethodDescriptor<TRequest, TResponse> & { readonly '~received'?: TReceived },
    chooseOptions?: ChooseOptions<TRequest, TResponse, TReceived>,
  ): this {
    return this.#add(
      path,
      new Route({ ...this.#parts, method, chooseOptions: chooseOptions as ChooseOptions<TRequest, TResponse, unknown> | undefined }),
    );
  }

  /**
   * Serves an OpenAPI document of the methods that have a path, now or later.
   * @param document what `rpcnet-gen --openapi` wrote, parsed. Of the services in it, only what this gateway serves is shown. Do not change it afterwards.
   * @throws RpcError `INVALID_ARGUMENT` for another document, `ALREADY_EXISTS` when the path is taken
   */
  openapi(path: string, document: object): this {
    expectDocument(document);
    const methods = (): [string, string][] => [...this.#routes].flatMap(([at, { method }]) => (method === undefined ? [] : [[at, method]]));
    // Making it takes milliseconds, and anybody can ask for it. Routes are only ever added.
    let made: { readonly routes: number; readonly answer: HttpAnswer } | undefined;
    const answer = async (): Promise<HttpAnswer> => {
      const routes = this.#routes.size;
      if (made?.routes !== routes) made = { routes, answer: jsonAnswer(200, selectFromDocument(document, methods())) };
      return made.answer;
    };
    return this.#add(path, { method: undefined, answer });
  }

  #add(path: string, route: Answering): this {
    if (!path.startsWith('/')) throw invalidArgument('path', 'a path that begins with /', path);
    if (this.#routes.has(path)) throw new RpcError('ALREADY_EXISTS', `The gateway serves something else at ${path}`);
    this.#routes.set(path, route);
    return this;
  }

  /** Answers requests of `node:http` and `node:http2`, and of frameworks that build on them. */
  readonly listener: (request: IncomingMessage, response: ServerResponse) => void = oneAtATime((request, response) => {
    const { stream } = request as Partial<Pick<Http2ServerRequest, 'stream'>>;
    // The client may have left while a middleware waited.
    if (response.destroyed || stream?.destroyed) return;
    // After a reset without an error, Node.js 20 keeps a stream until its unsent data is written, which never happens.
    stream?.once('aborted', () => queueMicrotask(() => stream.destroy()));
    if (stream?.session === undefined) return this.#serve(request, response);
    const connection = this.#connections.get(stream.session) ?? this.#addConnection(stream.session);
    const body = this.#receiveAtOnce(request, connection);
    // The response to a HEAD request that is reset has no such event.
    stream.once('close', () => {
      body?.take();
      connection.remove(response);
    });
    // Another request may start this one, and what a middleware has stored for that one must not be seen here.
    const scope = new AsyncResource('RpcHttpRequest');
    connection.add(response, () => {
      // When a connection closes, the first `close` events make room for requests whose own is still to come.
      if (!stream.destroyed) scope.runInAsyncScope(() => this.#serve(request, response, { connection, body }));
    });
  });

  /** Answers a `Request` with a `Response`, for frameworks such as Hono. On `node:http`, put {@link oneAtATime} around their listener. */
  readonly fetch = async (request: Request): Promise<Response> => {
    const left = new AbortController();
    followSignal(left, request.signal);
    const { pathname: path, search } = new URL(request.url);
    const headers = Object.fromEntries(request.headers);
    const receive = (): RequestBody => {
      if (request.bodyUsed || request.body?.locked) throw new RpcError('INTERNAL', BODY_WAS_READ);
      return this.#bodies.receive(request.body ? limitChunks(request.body) : [], headers['content-length']);
    };
    const readJson: HttpRequest['readJson'] = (convert) => this.#bodies.read(receive(), { left: left.signal }, convert);
    const answer = await this.#answer({
      path,
      query: search.slice(1),
      method: request.method,
      headers,
      signal: left.signal,
      channel: this.#channel,
      jobs: this.#jobsFor(search, headers),
      eventSteps: this.#eventSteps,
      readJson,
      keep: (bytes) => this.#bodies.keepRequest(bytes, { left: left.signal }),
    });
    const { status, body } = answer;
    const init = { status, headers: answer.headers };
    if (typeof body !== 'object') return new Response(body, init);
    const events = toWebStream(body, left);
    this.#droppedStreams.register(events, left);
    return new Response(events, init);
  };

  #addConnection(session: Http2Session): SharedConnection {
    const { runtime, maxBodyBytes } = this.#parts;
    if (!this.#hasSeenHttp2 && hasFragileHttp2(process.versions.node)) runtime.logger.warn(FRAGILE_HTTP2, { node: process.versions.node });
    this.#hasSeenHttp2 = true;
    const client = this.#local?.connect();
    if (client !== undefined) session.once('close', () => void client.close());
    const connection = new SharedConnection(
      client ?? this.#channel,
      runtime.turns,
      OPEN_BODIES * Math.max(maxBodyBytes, DEFAULT_MAX_BODY_BYTES),
    );
    this.#connections.set(session, connection);
    return connection;
  }

  /** Over HTTP/2, each unread byte of a body can keep 64 KB of input in memory. So a body is read or dropped from the start, even if its request has to wait. */
  #receiveAtOnce(request: IncomingMessage, connection: SharedConnection): RequestBody | undefined {
    if (request.method !== 'POST' || parsedBodyOf(request) !== undefined) return void request.resume();
    const body = this.#bodies.receive(request, request.headers['content-length'], connection);
    body.size.catch(() => request.resume());
    return body;
  }

  #serve(request: IncomingMessage, response: ServerResponse, { connection, body }: Multiplexed = {}): void {
    const left = new AbortController();
    // The response cannot tell: over HTTP/2 it counts as finished after a reset too, and a framework may have ended it.
    let isAnswered = false;
    response.once('close', () => {
      this.#unread.hold(response, 0);
      if (!isAnswered) left.abort();
    });
    const { url = '', method = '' } = request;
    const [path = '', query = ''] = url.split(/\?(.*)/su);
    const headers = request.headers as HttpRequest['headers'];
    const jobs = connection?.smallJobs ?? this.#jobsFor(query, headers);
    const sender = { left: left.signal, shared: connection && { connection, response } };
    const keep = (bytes: number): void => this.#bodies.keepRequest(bytes, sender);
    const readJson: HttpRequest['readJson'] = (convert) => {
      const json = parsedBodyOf(request);
      if (body === undefined && json !== undefined) return jobs?.run(() => convert(json)) ?? convert(json);
      return this.#bodies.read(body ?? this.#bodies.receive(chunksOf(request), headers['content-length']), sender, convert);
    };
    const channel = connection?.channel ?? this.#channel;
    const eventSteps = connection?.eventSteps ?? this.#eventSteps;
    this.#answer({ path, query, method, headers, signal: left.signal, channel, jobs, eventSteps, readJson, keep })
      .then(async (answer) => {
        await send(response, answer, { left: left.signal, connection, unread: this.#unread });
        isAnswered = true;
        this.#bodies.release(left.signal);
      })
      // The client has left, or reads too little. Without an error, a reset of HTTP/2 looks like the end of the answer.
      .catch((error) => response.destroy(connection && error));
  }

  /** For a query, the id of an event, or a body that a framework has parsed. */
  #jobsFor(query: string, headers: HttpRequest['headers']): JobQueue | undefined {
    const bodyBytes = headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : Number.POSITIVE_INFINITY;
    return this.#bodies.jobsFor(query.length + (headers['last-event-id']?.length ?? 0) + bodyBytes);
  }

  async #answer(request: HttpRequest): Promise<HttpAnswer> {
    const route = this.#routes.get(request.path);
    if (route === undefined) return jsonAnswer(404, { code: 'NOT_FOUND', message: 'There is nothing at this path' });
    const answer = await route.answer(request);
    // Not when the response closes: a client can put that off for ever, or leave while `chooseOptions` still has the request.
    const { signal } = request;
    if (typeof answer.body !== 'object' || signal.aborted) this.#bodies.release(signal);
    else onAbort(signal, () => this.#bodies.release(signal));
    return answer;
  }
}

/** What stands behind a path. */
interface Answering {
  /** The name of its method, if it is one. */
  readonly method: string | undefined;
  /** Never rejects. */
  answer(request: HttpRequest): Promise<HttpAnswer>;
}

/** What only a request over HTTP/2 has. */
interface Multiplexed {
  readonly connection?: SharedConnection;
  readonly body?: RequestBody | undefined;
}

const BODY_WAS_READ = 'The body was read before the gateway got the request: let your middleware read request.clone() instead';

/** Whether malformed frames can crash the HTTP/2 server of this version of Node.js (nodejs/node#64113 and #64850). 24.24 and 26.15 withstood a fuzzer. @internal */
export function hasFragileHttp2(version: string): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  return major === 24 ? minor < 24 : major < 26 || (major === 26 && minor < 15);
}

const FRAGILE_HTTP2 =
  'any client can crash the HTTP/2 server of this Node.js: use the latest 24 or 26, or keep strangers away with a proxy that speaks HTTP/1.1 to this port';

/** How many bodies of the largest size an HTTP/2 connection may have unfinished, and how many in requests that are being answered. */
const OPEN_BODIES = 4;

/** The body, if a framework has read it. Express 4 sets it to `{}` also when it has not. */
function parsedBodyOf(request: IncomingMessage & { readonly body?: unknown }): unknown {
  return request.readable && isDeepStrictEqual(request.body, {}) ? undefined : (request.body ?? undefined);
}

/** Sends no faster than the client reads. Rejects when the client leaves, or when too much is unread on its connection. */
async function send(response: ServerResponse, { status, headers, body }: HttpAnswer, { left, connection, unread }: Reader): Promise<void> {
  const hold = (bytes: number): void => {
    if (connection?.hold(response, bytes) === false) throw unreadError();
    if (!left.aborted) unread.hold(response, bytes);
  };
  if (typeof body !== 'object') {
    // A socket would keep a text as well as its bytes.
    const bytes = body !== undefined && body.length > LARGE_BODY ? Buffer.from(body) : body;
    hold(bytes?.length ?? 0);
    response.writeHead(status, headers);
    response.end(bytes);
    return;
  }
  response.writeHead(status, headers);
  response.flushHeaders();
  // A middleware that replaces `write` may drop its callback.
  const isLimited = connection !== undefined && !Object.hasOwn(response, 'write');
  let count = 0;
  // `for await` would keep each event in memory until the next one.
  const write = ({ done, value }: IteratorResult<EncodedEvent, void>): 'done' | 'sent' | 'full' | Deferred<unknown> => {
    if (done) return 'done';
    if (!isLimited || ++count % MAX_UNSENT_EVENTS !== 0) return response.write(value) ? 'sent' : 'full';
    const sent = new Deferred<unknown>();
    response.write(value, sent.resolve);
    return sent;
  };
  try {
    for (;;) {
      const outcome = await body.next().then(write);
      if (outcome === 'done') break;
      if (outcome === 'sent') continue;
      hold(response.writableLength);
      await (outcome === 'full' ? once(response, 'drain', { signal: left }) : outcome.promise);
      hold(0);
    }
  } finally {
    await body.return();
  }
  response.end();
}

interface Reader {
  /** Aborts when the client has left. */
  readonly left: AbortSignal;
  readonly connection: SharedConnection | undefined;
  readonly unread: UnreadAnswers<ServerResponse>;
}

function unreadError(): RpcError {
  return new RpcError('RESOURCE_EXHAUSTED', 'The client does not read its answers');
}

const LARGE_BODY = 16_384;
/** Over HTTP/2. The buffer of a stream has room for thousands of tiny events, and a client can have those of all its streams sent at once. */
const MAX_UNSENT_EVENTS = 128;

function toWebStream(chunks: AsyncGenerator<EncodedEvent, void, undefined>, left: AbortController): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder();
  return new ReadableStream(
    {
      async pull(controller) {
        const { done, value } = await chunks.next();
        if (!done) return controller.enqueue(typeof value === 'string' ? encoder.encode(value) : value);
        controller.close();
        left.abort();
      },
      cancel: () => left.abort(),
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
