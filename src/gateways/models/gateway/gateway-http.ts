import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { shorten } from '../../../base/util/shorten.ts';
import type { BufferedResponses } from '../../http/buffered-responses.ts';
import { bodyInvitation, cutOff } from '../../http/client-connection.ts';
import { jsonResponse } from '../../http/route.ts';
import { type SentResponse, sendResponse, unreadResponses } from '../../http/send-response.ts';
import type { ApiKeys } from '../api-keys.ts';
import { ROUTES } from '../dialects/routes.ts';
import { RequestError, toOpenAiError } from '../relay/openai-error.ts';
import { endToEndHeaders } from '../relay/relay-method.ts';
import type { Cors } from './cors.ts';
import { type ClientRequest, type ModelRouter, REQUEST_ENDED } from './model-router.ts';
import { type GatewayLog, RequestRecord } from './request-record.ts';

export interface HttpSettings {
  readonly keys: ApiKeys;
  readonly cors: Cors;
  readonly log: GatewayLog;
  readonly maxBufferedBytes: number;
}

/**
 * The HTTP side of a gateway: keys, browsers and the health probe. All else goes to its
 * {@link ModelRouter}.
 */
export class GatewayHttp {
  readonly #router: ModelRouter;
  readonly #settings: HttpSettings;
  readonly #unread: BufferedResponses<ServerResponse>;

  constructor(router: ModelRouter, settings: HttpSettings) {
    this.#router = router;
    this.#settings = settings;
    this.#unread = unreadResponses(settings.maxBufferedBytes, settings.log.clock, settings.log.throttled);
  }

  /** `ended` aborts the call of the request. Never rejects. */
  async serve(request: IncomingMessage, response: ServerResponse, ended: AbortController): Promise<void> {
    const { signal } = ended;
    const { cors, keys, log } = this.#settings;
    const { origin, 'x-request-id': id } = request.headers;
    const allowed = origin !== undefined && cors.allows(origin) ? cors.headersFor(origin) : undefined;
    const isLeftToServer = origin !== undefined && allowed === undefined && this.#hasOwnCors(request);
    // Browsers post forms and plain text without a preflight. So a gateway without keys must refuse
    // those requests itself.
    const isRefused =
      origin !== undefined && allowed === undefined && !isLeftToServer && (keys.isEmpty || isPreflight(request));
    const refusal = isRefused ? originError(origin) : undefined;
    const own = isLeftToServer ? undefined : this.#ownResponse(request, refusal);
    const record = new RequestRecord(log, id);
    let status: number | undefined;
    response.once('close', () => {
      this.#unread.hold(response, 0);
      ended.abort(REQUEST_ENDED);
    });
    try {
      const result =
        own ?? (await this.#route(response, { signal, record, refusal, isAllowedPage: allowed !== undefined }));
      request.resume();
      const passed = own || origin === undefined || isLeftToServer ? result.headers : withoutCors(result.headers);
      const headers = Object.assign({}, passed, allowed, { 'x-request-id': record.id });
      const reader = { disconnected: signal, unread: this.#unread, clock: log.clock, ownsServer: true };
      await sendResponse(response, { status: result.status, headers, body: result.body }, reader);
      if (!signal.aborted) status = result.status;
    } catch (error) {
      // The client has left, or a response that is no stream of events broke off: it must not look
      // complete.
      cutOff(response, error as Error);
    } finally {
      ended.abort(REQUEST_ENDED);
      this.#router.end(signal);
      if (own === undefined) record.end(status);
    }
  }

  /**
   * Whether CORS is left to the model server: only if the gateway has no API keys, and the path is
   * exposed but no inference route.
   */
  #hasOwnCors({ url = '' }: IncomingMessage): boolean {
    const [path = ''] = url.split('?', 1);
    return this.#settings.keys.isEmpty && !ROUTES.has(path) && this.#router.hasPath(path);
  }

  /**
   * The gateway's own response to a CORS preflight or a health probe, which need no key and are not
   * logged. Otherwise undefined.
   */
  #ownResponse(request: IncomingMessage, refusal: RequestError | undefined): SentResponse | undefined {
    const { method, url = '', headers } = request;
    if (refusal !== undefined) return isPreflight(request) ? jsonResponse(403, toOpenAiError(refusal).body) : undefined;
    if (isPreflight(request))
      return { status: 204, headers: this.#settings.cors.preflightHeaders(headers), body: undefined };
    if (!/^\/health(?:\?|$)/u.test(url) || (method !== 'GET' && method !== 'HEAD')) return undefined;
    // If a model server exposes `/health` itself, the request goes to that server, unless the
    // gateway needs a key and the request has no `Authorization` header. Then it is taken for a
    // probe of the gateway.
    const isPassed =
      this.#router.hasPath('/health') && (this.#settings.keys.isEmpty || headers.authorization !== undefined);
    return isPassed ? undefined : jsonResponse(200, { status: 'ok' });
  }

  #route(
    response: ServerResponse,
    parts: Pick<ClientRequest, 'signal' | 'record'> & {
      readonly refusal: RequestError | undefined;
      readonly isAllowedPage: boolean;
    },
  ): Promise<SentResponse> {
    const { signal, record, refusal, isAllowedPage } = parts;
    const { req: http } = response;
    const { keys } = this.#settings;
    const { method = '', url: target = '' } = http;
    const { 'content-length': length, 'content-encoding': encoding } = http.headers;
    // A key of this gateway is not meant for the servers, and Ollama and llama.cpp refuse pages
    // that they do not know themselves.
    const isOwn = (name: string): boolean =>
      PAGE_HEADERS.includes(name) ? isAllowedPage : !keys.isEmpty && KEY_HEADERS.includes(name);
    const headers = endToEndHeaders(http.rawHeaders).filter(([name]) => !isOwn(name));
    const body = {
      chunks: http,
      length: length === undefined ? undefined : Number(length),
      encoding,
      buffer: http,
      invite: bodyInvitation(response),
    };
    const request = { method, target, headers, body, signal, record };
    try {
      if (refusal !== undefined) throw refusal;
      record.keyName = keys.expect(http.headers);
    } catch (error) {
      return Promise.resolve(this.#router.refuse(request, RpcError.from(error)));
    }
    return this.#router.respond(request);
  }
}

function isPreflight({ method, headers }: IncomingMessage): boolean {
  return method === 'OPTIONS' && headers.origin !== undefined && headers['access-control-request-method'] !== undefined;
}

function originError(origin: string): RequestError {
  const message = `Pages of ${shorten(origin)} may not call this gateway: allow them with --cors`;
  return new RequestError(403, 'origin_not_allowed', { message });
}

/** The gateway, and not the server, says which pages may read this response. */
function withoutCors(headers: Readonly<OutgoingHttpHeaders>): OutgoingHttpHeaders {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => !name.startsWith('access-control-')));
}

const PAGE_HEADERS = ['origin', 'sec-fetch-site'];
const KEY_HEADERS = ['authorization', 'x-api-key'];
