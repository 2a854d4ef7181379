import { isFromNoHandler, peerError, type RpcError } from '../../../base/errors/rpc-error.ts';
import { HTTP_STATUS, HttpError, toPublicError } from '../../http/http-error.ts';

/** An error as OpenAI clients expect it. */
export interface OpenAiError {
  readonly status: number;
  readonly body: {
    readonly error: {
      readonly message: string;
      readonly type: string;
      readonly param: string | null;
      readonly code: string;
    };
  };
  readonly headers: Readonly<Record<string, string>>;
}

/** A request that the gateway refuses, with OpenAI's code for it. */
export class RequestError extends HttpError {
  readonly openAiCode: string;
  readonly param: string | null;

  constructor(
    status: number,
    code: string,
    details: { message: string; param?: string; headers?: Record<string, string> },
  ) {
    super(status, 'INVALID_ARGUMENT', details);
    this.openAiCode = code;
    this.param = details.param ?? null;
  }
}

/**
 * A model server has failed. `what` completes "The model server …", and is shown to the client: it
 * must name no address.
 */
export function badGateway(what: string): RpcError {
  return peerError('UNAVAILABLE', `The model server ${what}`, { metadata: { [BAD_GATEWAY_KEY]: '1' } });
}

/** What a client may know of an error: as at the HTTP gateway, nothing that could name workers. */
export function toOpenAiError(error: RpcError): OpenAiError {
  const { status, message, code } = describe(error);
  const retryAfter =
    error.retryAfterMs === undefined ? {} : { 'retry-after': String(Math.ceil(error.retryAfterMs / 1_000)) };
  const param = error instanceof RequestError ? error.param : null;
  const headers = { ...retryAfter, ...(error instanceof HttpError && error.headers) };
  return { status, body: { error: { message, type: typeOf(status), param, code } }, headers };
}

function describe(error: RpcError): { readonly status: number; readonly message: string; readonly code: string } {
  const { message } = error;
  if (error instanceof RequestError) return { status: error.status, message, code: error.openAiCode };
  if (error.code === 'NOT_FOUND') return { status: 404, message, code: 'not_found' };
  if (error.metadata[BAD_GATEWAY_KEY] !== undefined) return { status: 502, message, code: 'bad_gateway' };
  if (error.code === 'RESOURCE_EXHAUSTED' && !(error instanceof HttpError)) {
    if (!error.retryable)
      return { status: 413, message: "The body is larger than this model's worker accepts", code: 'request_too_large' };
    if (isFromNoHandler(error))
      return { status: HTTP_STATUS[error.code], message: 'All servers are busy', code: 'rate_limit_exceeded' };
  }
  const { status, body } = toPublicError(error);
  if (status === 503)
    return { status, message: "No server of this model is available; the gateway's log says why", code: 'unavailable' };
  return { status, message: body.message, code: status === 413 ? 'request_too_large' : body.code.toLowerCase() };
}

/**
 * The body of a server's own error in OpenAI's shape: unchanged if it has that, else with the text
 * that it has in any usual place.
 */
export function toErrorBody(status: number, text: string): string {
  const body = parseJson(text);
  if (isObject(body) && isObject(body.error) && typeof body.error.message === 'string') return text;
  const said = isObject(body) ? (body.error ?? body.message ?? body.detail) : undefined;
  const detail = said === undefined ? text.trim() : typeof said === 'string' ? said : JSON.stringify(said);
  const message =
    said === undefined ? `The model server responded with ${status}: ${detail.slice(0, MAX_QUOTED)}` : detail;
  return JSON.stringify({ error: { message, type: typeOf(status), param: null, code: 'server_response' } });
}

/** Undefined for a text that is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

export type JsonObject = Record<string, unknown>;

export function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function typeOf(status: number): string {
  if (status === 429) return 'rate_limit_error';
  return status < 500 ? 'invalid_request_error' : 'server_error';
}

const BAD_GATEWAY_KEY = 'rpcnet-bad-gateway';
const MAX_QUOTED = 300;
