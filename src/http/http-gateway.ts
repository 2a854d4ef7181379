import { AsyncResource } from 'node:async_hooks';
import { on, once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Http2ServerRequest } from 'node:http2';
import { isDeepStrictEqual } from 'node:util';
import { expectInteger, expectNames, invalidArgument } from '../errors/expect.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { Logger } from '../ports/environment.ts';
import type { Channel } from '../rpc/channel.ts';
import { oneAtATime } from '../rpc/one-at-a-time.ts';
import { RepeatedLog } from '../rpc/repeated-log.ts';
import { type Runtime, resolveRuntime } from '../rpc/runtime.ts';
import type { ServiceRegistration } from '../rpc/service.ts';
import { followSignal } from '../util/abort.ts';
import { measureJson } from '../util/json-size.ts';
import { JobQueue } from '../util/turns.ts';
import type { MethodDescriptor } from '../wire/method.ts';
import { keyTooLong, MAX_KEY_LENGTH } from '../wire/values/collisions.ts';
import { decodeUtf8 } from '../wire/values/text.ts';
import { HttpError } from './http-error.ts';
import { localChannel } from './local-channel.ts';
import { expectDocument, selectFromDocument } from './openapi.ts';
import { type ChooseOptions, type HttpAnswer, type HttpRequest, jsonAnswer, Route, type RouteParts } from './route.ts';
import { SharedConnection } from './shared-connection.ts';
import { UnfinishedBodies } from './unfinished-bodies.ts';

/** Settings of an {@link HttpGateway}; every one optional. */
export interface HttpGatewayOptions {
  /** Headers that handlers find in `context.metadata`, for example `['authorization', 'traceparent']`. Default: none. */
  readonly forwardHeaders?: readonly string[];
  /** The largest body of a request, in bytes. Default 4 MiB. */
  readonly maxBodyBytes?: number;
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
  readonly #routes = new Map<string, Answering>();
  readonly #bodies: UnfinishedBodies;
  readonly #parsing: JobQueue;
  /** By HTTP/2 session. */
  readonly #connections = new WeakMap<object, SharedConnection>();

  /**
   * @param target what handles the calls: a client, a channel of a pool of workers, or a service of this process
   * @throws RpcError `INVALID_ARGUMENT` for a wrong option
   */
  constructor(target: Channel | ServiceRegistration, options: HttpGatewayOptions = {}) {
    expectNames('', options, OPTIONS);
    const { forwardHeaders = [], maxBodyBytes = DEFAULT_MAX_BODY_BYTES } = options;
    expectInteger('maxBodyBytes', maxBodyBytes, 1);
    if (!Array.isArray(forwardHeaders)) throw invalidArgument('forwardHeaders', 'a list of names', forwardHeaders);
    const runtime = resolveRuntime(options);
    this.#bodies = new UnfinishedBodies(maxBodyBytes);
    this.#parsing = new JobQueue(runtime.turns);
    this.#parts = {
      channel: 'unary' in target ? target : localChannel(target, runtime),
      forwardHeaders: forwardHeaders.map((name) => name.toLowerCase()),
      maxBodyBytes,
      runtime,
      log: new RepeatedLog(runtime),
    };
  }

  /**
   * Serves a method at a path: `POST` with the request as JSON, and for methods that are marked `@safe` also `GET` with its fields in the query.
   *
   * `chooseOptions` returns the options of each call, such as `affinity`, `timeoutMs`, `metadata` and `resume`.
   * @throws RpcError `INVALID_ARGUMENT` for a method without a definition or with a stream of requests, `ALREADY_EXISTS` when the path is taken
   */
  route<TRequest, TResponse>(
    path: string,
    method: MethodDescriptor<TRequest, TResponse>,
    chooseOptions?: ChooseOptions<TRequest, TResponse>,
  ): this {
    return this.#add(path, new Route({ ...this.#parts, method, chooseOptions }));
  }

  /**
   * Serves an OpenAPI document of the methods that have a path, now or later.
   * @param document what `rpcnet-gen --openapi` wrote, parsed. Of the services in it, only what this gateway serves is shown.
   * @throws RpcError `INVALID_ARGUMENT` for another document, `ALREADY_EXISTS` when the path is taken
   */
  openapi(path: string, document: object): this {
    expectDocument(document);
    const methods = (): [string, string][] => [...this.#routes].flatMap(([at, { method }]) => (method === undefined ? [] : [[at, method]]));
    return this.#add(path, { method: undefined, answer: async () => jsonAnswer(200, selectFromDocument(document, methods())) });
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
    const { runtime, maxBodyBytes } = this.#parts;
    const connection =
      this.#connections.get(stream.session) ??
      new SharedConnection(runtime.clock, OPEN_BODIES * Math.max(maxBodyBytes, DEFAULT_MAX_BODY_BYTES));
    this.#connections.set(stream.session, connection);
    // The response to a HEAD request that is reset has no such event.
    stream.once('close', () => connection.remove(response));
    // Another request may start this one, and what a middleware has stored for that one must not be seen here.
    const scope = new AsyncResource('RpcHttpRequest');
    connection.add(response, () => {
      // When a connection closes, the first `close` events make room for requests whose own is still to come.
      if (!stream.destroyed) scope.runInAsyncScope(() => this.#serve(request, response, connection));
    });
  });

  /** Answers a `Request` with a `Response`, for frameworks such as Hono. */
  readonly fetch = async (request: Request): Promise<Response> => {
    const left = new AbortController();
    followSignal(left, request.signal);
    const { pathname: path, search } = new URL(request.url);
    const headers = Object.fromEntries(request.headers);
    const readJson = (): Promise<unknown> => this.#readJson(request.body ? limitChunks(request.body) : [], headers, { left: left.signal });
    const answer = await this.#answer({ path, query: search.slice(1), method: request.method, headers, signal: left.signal, readJson });
    const { status, body } = answer;
    return new Response(typeof body === 'object' ? toWebStream(body, left) : body, { status, headers: answer.headers });
  };

  #serve(request: IncomingMessage, response: ServerResponse, connection?: SharedConnection): void {
    const left = new AbortController();
    // The response cannot tell: over HTTP/2 it counts as finished after a reset too, and a framework may have ended it.
    let isAnswered = false;
    response.once('close', () => {
      if (!isAnswered) left.abort();
    });
    const { url = '', method = '' } = request;
    const [path = '', query = ''] = url.split(/\?(.*)/su);
    const headers = request.headers as HttpRequest['headers'];
    const body = parsedBodyOf(request);
    const client = { left: left.signal, connection, response };
    const readJson = async (): Promise<unknown> =>
      body ?? this.#readJson(headers['transfer-encoding'] && request.readable ? limitChunks(chunksOf(request)) : request, headers, client);
    this.#answer({ path, query, method, headers, signal: left.signal, readJson })
      .then(async (answer) => {
        await send(response, answer, { left: left.signal, connection });
        isAnswered = true;
      })
      // The client has left, or reads too little. Without an error, a reset of HTTP/2 looks like the end of the answer.
      .catch((error) => response.destroy(connection && error));
  }

  #answer(request: HttpRequest): Promise<HttpAnswer> {
    const route = this.#routes.get(request.path);
    if (route !== undefined) return route.answer(request);
    return Promise.resolve(jsonAnswer(404, { code: 'NOT_FOUND', message: 'There is nothing at this path' }));
  }

  async #readJson(
    body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    headers: HttpRequest['headers'],
    {
      left,
      connection,
      response = body,
    }: { readonly left: AbortSignal; readonly connection?: SharedConnection | undefined; readonly response?: object },
  ): Promise<unknown> {
    const limit = this.#parts.maxBodyBytes;
    const tooLarge = (): HttpError => new HttpError(413, 'RESOURCE_EXHAUSTED', { message: `The body has more than ${limit} bytes` });
    if (Number(headers['content-length']) > limit) throw tooLarge();
    let size = 0;
    this.#bodies.begin(body, connection?.bodies);
    try {
      // Reads on above the limit: a client that still sends would not read the answer.
      for await (const chunk of body) {
        size += chunk.length;
        if (size <= limit) this.#bodies.add(body, chunk);
      }
      if (size > limit) throw tooLarge();
      if (size > SMALL_BODY_BYTES && connection?.keep(response, size) === false)
        throw new RpcError(
          'RESOURCE_EXHAUSTED',
          'The open requests of this connection have too many large bodies: try again, or use another',
        );
      // A body counts as unfinished while it waits, which limits the memory of the queue.
      const parse = (): Promise<unknown> => {
        if (left.aborted) throw new RpcError('CANCELLED', 'The client left before its body was parsed');
        return this.#parse(this.#bodies.take(body));
      };
      return await (size <= SMALL_BODY_BYTES ? parse() : this.#parsing.run(parse));
    } finally {
      this.#bodies.take(body);
    }
  }

  async #parse(bytes: Buffer | undefined): Promise<unknown> {
    if (bytes === undefined) throw new RpcError('RESOURCE_EXHAUSTED', 'Too many large bodies are arriving at once: try again');
    const { turns } = this.#parts.runtime;
    const { containers, separators, keys, keyBytes } = await turns.step(() => measureJson(bytes));
    if (keyBytes > MAX_KEY_LENGTH) throw new RpcError('INVALID_ARGUMENT', `In the body, ${keyTooLong(keyBytes).message}`);
    // A key may need a new hidden class, so it counts once more.
    if ((containers + separators + keys) * VALUE_COST > Math.max(this.#parts.maxBodyBytes, DEFAULT_MAX_BODY_BYTES))
      throw new HttpError(413, 'RESOURCE_EXHAUSTED', {
        message: 'The body has too many small values: send them in several requests, or raise maxBodyBytes',
      });
    try {
      const text = await turns.step(() => decodeUtf8(bytes) ?? bytes.toString());
      return await turns.step(() => JSON.parse(text));
    } catch (error) {
      throw new RpcError('INVALID_ARGUMENT', `The body is not JSON: ${RpcError.from(error).message}`);
    }
  }
}

/** What stands behind a path. */
interface Answering {
  /** The name of its method, if it is one. */
  readonly method: string | undefined;
  /** Never rejects. */
  answer(request: HttpRequest): Promise<HttpAnswer>;
}

/** The work of parsing and converting a value of JSON, in bytes of plain text. */
const VALUE_COST = 64;

/** How many bodies of the largest size an HTTP/2 connection may have unfinished, and how many in requests that are being answered. */
const OPEN_BODIES = 4;

/** Bodies up to this size do not wait for larger ones to be parsed. */
const SMALL_BODY_BYTES = 4_096;

/** The body, if a framework has read it. Express 4 sets it to `{}` also when it has not. */
function parsedBodyOf(request: IncomingMessage & { readonly body?: unknown }): unknown {
  return request.readable && isDeepStrictEqual(request.body, {}) ? undefined : request.body;
}

/** The chunks as they were sent: the request's own iterator joins them. Disconnects the client when it is left early. */
async function* chunksOf(request: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    for await (const [chunk] of on(request.resume(), 'data', { close: ['end'] })) yield chunk;
  } finally {
    if (!request.readableEnded) request.destroy();
  }
}

/** Refuses a body whose chunks are tiny. Node.js parses megabytes at once, and each byte can be a chunk of its own. */
async function* limitChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let allowed = FREE_CHUNKS;
  for await (const chunk of chunks) {
    allowed = Math.min(FREE_CHUNKS, allowed + chunk.length / BYTES_PER_CHUNK) - 1;
    if (allowed < 0) throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message: 'The body has too many small chunks' });
    yield chunk;
  }
}

/** After this many, chunks must have {@link BYTES_PER_CHUNK} on average. */
const FREE_CHUNKS = 1_024;
const BYTES_PER_CHUNK = 128;

/** Sends no faster than the client reads. Rejects when the client leaves, or when too much is unread on its connection. */
async function send(
  response: ServerResponse,
  { status, headers, body }: HttpAnswer,
  { left, connection }: { readonly left: AbortSignal; readonly connection: SharedConnection | undefined },
): Promise<void> {
  const hold = (bytes: number): void => {
    if (connection?.hold(response, bytes) === false) throw new RpcError('RESOURCE_EXHAUSTED', 'The client does not read its answers');
  };
  if (typeof body !== 'object') {
    hold(body?.length ?? 0);
    response.writeHead(status, headers);
    response.end(body);
    return;
  }
  response.writeHead(status, headers);
  response.flushHeaders();
  for await (const event of body) {
    if (response.write(event)) continue;
    hold(response.writableLength);
    await once(response, 'drain', { signal: left });
    hold(0);
  }
  response.end();
}

function toWebStream(chunks: AsyncGenerator<string, void, undefined>, left: AbortController): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder();
  return new ReadableStream(
    {
      async pull(controller) {
        const { done, value } = await chunks.next();
        if (done) controller.close();
        else controller.enqueue(encoder.encode(value));
      },
      cancel: () => left.abort(),
    },
    { highWaterMark: 0 },
  );
}

const DEFAULT_MAX_BODY_BYTES = 4 * 1024 * 1024;

const OPTIONS: Readonly<Record<keyof HttpGatewayOptions, true>> = { forwardHeaders: true, maxBodyBytes: true, logger: true, runtime: true };
