import { expectNames, invalidArgument } from '../../../base/errors/expect.ts';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { onAbort } from '../../../base/util/abort.ts';
import type { AllowUndefined } from '../../../base/util/allow-undefined.ts';
import { isBytes } from '../../../base/util/built-ins.ts';
import { Pool } from '../../../node/create-pool.ts';
import { ClusterNode } from '../../../node/join-cluster.ts';
import { defaultBufferedBytes } from '../../../rpc/server/server-options.ts';
import type { SentResponse } from '../../http/send-response.ts';
import { RequestError } from '../relay/openai-error.ts';
import { endToEndHeaders } from '../relay/relay-method.ts';
import { type ModelRouter, REQUEST_ENDED } from './model-router.ts';
import { anthropicIdHeader, type GatewayLog, RequestRecord } from './request-record.ts';
import {
  createRouting,
  ROUTING_OPTIONS,
  type RoutingOptions,
  type RoutingSettings,
  readRoutingOptions,
} from './routing.ts';

/**
 * Returns a standard `fetch` function that sends its requests to the exposed servers of a cluster,
 * and routes them as a gateway would. Only the path and the query of a URL are used, so you can
 * pass just a path. Create the function once for a node, or for a pool from `createPool`, and reuse
 * it.
 *
 * As with a gateway, a request that no server can accept gets a response with an error status.
 * Request bodies are buffered, up to `maxBodyBytes`. Response bodies are streamed.
 *
 * @throws RpcError `INVALID_ARGUMENT` for a wrong option
 *
 * @example
 * const fetch = poolFetch(node);
 * const response = await fetch('/transcribe', { method: 'POST', body: await openAsBlob('talk.wav') });
 * const openai = new OpenAI({ baseURL: 'http://pool/v1', apiKey: 'none', fetch });
 */
export function poolFetch(node: ClusterNode | Pool, options: AllowUndefined<RoutingOptions> = {}): typeof fetch {
  if (!(node instanceof ClusterNode || node instanceof Pool))
    throw invalidArgument('node', 'what joinCluster or createPool returns', node);
  expectNames('', options, ROUTING_OPTIONS);
  const settings = readRoutingOptions(options as RoutingOptions);
  const fetcher = new PoolFetch(
    node instanceof Pool ? routeFromOutside(node, settings) : createRouting(node, settings),
  );
  return async (input, init) =>
    fetcher.fetch(new Request(typeof input === 'string' ? new URL(input, PLACEHOLDER_ORIGIN) : input, init));
}

/**
 * Builds the routing for a pool outside the cluster. Each request first waits until the pool has
 * discovered its workers, because the router looks the model up in its catalog before it makes any
 * call.
 */
function routeFromOutside({ workers, host }: Pool, settings: RoutingSettings): FetchRouting {
  const maxBufferedBytes = defaultBufferedBytes(host.runtime);
  const server = { runtime: host.runtime, ...host.meters, settings: { maxBufferedBytes } };
  const { router, log } = createRouting({ workers, server }, settings);
  const respond: ModelRouter['respond'] = (request) =>
    workers
      .withWorkers('fetch', { signal: request.signal, timeoutMs: settings.timeoutMs }, () =>
        host.ownCalls.whileOpening(() => router.respond(request)),
      )
      .catch((error: unknown) =>
        router.refuse(request, new RequestError(503, 'unavailable', { message: RpcError.from(error).message })),
      );
  return { router: { respond, end: (signal) => router.end(signal) }, log };
}

interface FetchRouting {
  readonly router: Pick<ModelRouter, 'respond' | 'end'>;
  readonly log: GatewayLog;
}

class PoolFetch {
  readonly #router: FetchRouting['router'];
  readonly #log: GatewayLog;
  /**
   * Ends a request when its response body is garbage-collected, because a caller may drop a
   * response without reading or cancelling the body.
   */
  readonly #droppedBodies = new FinalizationRegistry<() => void>((end) => end());

  constructor({ router, log }: FetchRouting) {
    this.#router = router;
    this.#log = log;
  }

  /** Sends the request, and follows redirects as section 4.4 of the Fetch Standard specifies. */
  async fetch(firstRequest: Request): Promise<Response> {
    for (let request = firstRequest, redirectCount = 0; ; redirectCount++) {
      const sentChunks: Uint8Array[] = [];
      const response = await this.#send(request, sentChunks);
      const location =
        REDIRECT_STATUSES.has(response.status) && firstRequest.redirect !== 'manual'
          ? response.headers.get('location')
          : null;
      if (location === null)
        return Object.defineProperties(response, {
          url: { value: request.url },
          redirected: { value: redirectCount > 0 },
        });
      await response.body?.cancel();
      if (firstRequest.redirect === 'error' || redirectCount === MAX_REDIRECTS)
        throw new TypeError(
          `fetch failed: ${request.url} redirects to ${location}${redirectCount > 0 ? `, after ${redirectCount} redirects` : ''}`,
        );
      request = redirectedRequest(request, {
        url: new URL(location, request.url),
        status: response.status,
        sent: sentChunks,
      });
      if (new URL(request.url).origin !== new URL(firstRequest.url).origin) return fetch(request);
    }
  }

  /**
   * Sends one request without following redirects. The chunks of the request's body are appended to
   * `sent`, so that a redirect can send them again.
   */
  async #send(request: Request, sent: Uint8Array[]): Promise<Response> {
    const { method, signal: aborted } = request;
    aborted.throwIfAborted();
    const endController = new AbortController();
    const { signal } = endController;
    const record = new RequestRecord(this.#log, request.headers.get('x-request-id'));
    const { pathname, search } = new URL(request.url);
    // The listener references `request` to keep it from being garbage-collected. A `Request`'s
    // signal follows the caller's signal only as long as the `Request` is alive.
    const removeAbortListener = onAbort(aborted, () => endRequest(undefined, request));
    const endRequest = (status?: number, _request?: Request): void => {
      if (signal.aborted) return;
      removeAbortListener();
      endController.abort(REQUEST_ENDED);
      this.#router.end(signal);
      record.end(status);
    };
    let failure: TypeError | undefined;
    const chunks = recordChunks(request.body, sent, (cause) => {
      failure = new TypeError('fetch failed', { cause });
      endRequest();
    });
    const body = { chunks, length: undefined, encoding: request.headers.get('content-encoding') ?? undefined };
    const headers = endToEndHeaders([...request.headers].flat());
    const result = await this.#router.respond({ method, target: pathname + search, headers, body, signal, record });
    // If the request was aborted, the router may have reserved memory after `end` ran, so release
    // the request again.
    if (signal.aborted) this.#router.end(signal);
    aborted.throwIfAborted();
    if (failure !== undefined) throw failure;
    const hasBody = method !== 'HEAD' && !BODYLESS_STATUSES.has(result.status);
    const content = await this.#toResponseBody(result, { hasBody, aborted, end: endRequest });
    const anthropicId = anthropicIdHeader(record, pathname, request.headers.get('anthropic-version'));
    return toResponse(content, {
      ...result,
      headers: { ...anthropicId, ...result.headers, 'x-request-id': record.id },
    });
  }

  async #toResponseBody(
    { status, body }: SentResponse,
    { hasBody, ...ending }: RequestLifetime & { readonly hasBody: boolean },
  ): Promise<ResponseBody> {
    if (typeof body === 'object' && 'next' in body) {
      const stream = toStream(body, status, ending);
      this.#droppedBodies.register(stream, ending.end);
      if (hasBody) return stream;
      await stream.pipeTo(new WritableStream());
    }
    ending.end(status);
    if (!hasBody) return undefined;
    return Array.isArray(body) ? Buffer.concat(body) : (body as string | Uint8Array | undefined);
  }
}

type ResponseBody = string | Uint8Array | ReadableStream<Uint8Array> | undefined;

interface RequestLifetime {
  readonly aborted: AbortSignal;
  /**
   * Ends the request and logs it. An undefined status means that the response did not reach its
   * end, for example because the caller aborted. Idempotent.
   */
  readonly end: (status?: number) => void;
}

/**
 * Yields the chunks of a request body, and also appends them to `kept`. Accepts strings as well as
 * bytes, as the `fetch` of Node.js does.
 */
async function* recordChunks(
  chunks: ReadableStream<unknown> | null,
  kept: Uint8Array[],
  onFailure: (cause: unknown) => void,
): AsyncGenerator<Uint8Array, void> {
  try {
    for await (const chunk of chunks ?? []) {
      const bytes = typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
      if (!isBytes(bytes))
        throw new TypeError(
          `Expected each chunk of the body to be a Uint8Array or a string, got ${Object.prototype.toString.call(chunk)}`,
        );
      kept.push(bytes);
      yield bytes;
    }
  } catch (cause) {
    onFailure(cause);
    throw cause;
  }
}

/**
 * Converts a response body to a web stream. The stream reads ahead, so that a short response ends
 * and frees its slot even if the caller only looks at the status.
 */
function toStream(
  parts: Exclude<SentResponse['body'], string | Buffer | Uint8Array[] | undefined>,
  status: number,
  { aborted, end }: RequestLifetime,
): ReadableStream<Uint8Array> {
  const finishStream = async (finalStatus?: number): Promise<void> => {
    await parts.return();
    end(finalStatus);
  };
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
    try {
      let part = await parts.next();
      while (!part.done && part.value.length === 0) part = await parts.next();
      const { done, value } = part;
      aborted.throwIfAborted();
      if (!done) return controller.enqueue(withOwnMemory(typeof value === 'string' ? Buffer.from(value) : value));
      await finishStream(status);
      controller.close();
    } catch (cause) {
      await finishStream();
      throw aborted.aborted ? aborted.reason : new TypeError('terminated', { cause });
    }
  };
  return new ReadableStream(
    { pull, cancel: () => finishStream() },
    { highWaterMark: READ_AHEAD_BYTES, size: ({ length }) => length },
  );
}

/** A small buffer is a view of Node's pool, whose `buffer` also holds the bytes of other responses. */
function withOwnMemory(bytes: Uint8Array): Uint8Array {
  if (bytes.buffer.byteLength === bytes.length) return bytes;
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copy.set(bytes);
  return copy;
}

function toResponse(content: ResponseBody, { status, headers }: SentResponse): Response {
  const responseHeaders = new Headers(
    Object.entries(headers).flatMap(([name, value]) => [value ?? []].flat().map((text) => [name, String(text)])),
  );
  const response = new Response(content, { status: status > 599 ? 502 : status, headers: responseHeaders });
  const encoding = responseHeaders.get('content-encoding');
  if (response.body === null || (encoding !== 'gzip' && encoding !== 'deflate')) return response;
  return new Response(response.body.pipeThrough(new DecompressionStream(encoding)), response);
}

function redirectedRequest(
  request: Request,
  { url, status, sent }: { url: URL; status: number; sent: Uint8Array[] },
): Request {
  const { method, signal } = request;
  const becomesGet = status === 303 ? method !== 'HEAD' : status < 303 && method === 'POST';
  const isOtherOrigin = url.origin !== new URL(request.url).origin;
  const isDroppedHeader = (name: string): boolean =>
    (becomesGet && name.startsWith('content-')) || (isOtherOrigin && CREDENTIAL_HEADERS.includes(name));
  const headers = [...request.headers].filter(([name]) => !isDroppedHeader(name));
  return new Request(url, {
    method: becomesGet ? 'GET' : method,
    headers,
    signal,
    body: becomesGet || sent.length === 0 ? null : Buffer.concat(sent),
  });
}

const PLACEHOLDER_ORIGIN = 'http://pool';
const REDIRECT_STATUSES: ReadonlySet<number> = new Set([301, 302, 303, 307, 308]);
const BODYLESS_STATUSES: ReadonlySet<number> = new Set([204, 205, 304]);
const CREDENTIAL_HEADERS = ['authorization', 'x-api-key', 'cookie'];
const MAX_REDIRECTS = 20;
const READ_AHEAD_BYTES = 65_536;
