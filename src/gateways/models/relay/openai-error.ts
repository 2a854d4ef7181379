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

/**
 * An error for a request that the gateway itself refuses, with the matching error code of OpenAI's
 * API.
 */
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
 * Returns the error for a model server that has failed, which the client gets as a 502. `what`
 * completes the sentence "The model server …". The client sees this text, so it must not contain an
 * address.
 */
export function badGateway(what: string): RpcError {
  return peerError('UNAVAILABLE', `The model server ${what}`, { metadata: { [BAD_GATEWAY_KEY]: '1' } });
}

/** Whether {@link badGateway} has created the error, in this process or in a sidecar. */
export function isBadGateway(error: RpcError): boolean {
  return error.metadata[BAD_GATEWAY_KEY] !== undefined;
}

/**
 * Converts an error into the response that the client gets. As in the HTTP gateway, messages that
 * could reveal workers or their addresses are replaced.
 */
export function toOpenAiError(error: RpcError): OpenAiError {
  const { status, message, code } = describeError(error);
  const retryAfter =
    error.retryAfterMs === undefined ? {} : { 'retry-after': String(Math.ceil(error.retryAfterMs / 1_000)) };
  const param = error instanceof RequestError ? error.param : null;
  const headers = { ...retryAfter, ...(error instanceof HttpError && error.headers) };
  return { status, body: { error: { message, type: errorTypeOf(status), param, code } }, headers };
}

function describeError(error: RpcError): { readonly status: number; readonly message: string; readonly code: string } {
  const { message } = error;
  if (error instanceof RequestError) return { status: error.status, message, code: error.openAiCode };
  if (error.code === 'NOT_FOUND') return { status: 404, message, code: 'not_found' };
  if (isBadGateway(error)) return { status: 502, message, code: 'bad_gateway' };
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
 * Converts the body of a server's error response to OpenAI's error format. A body that already has
 * this format is returned unchanged. Otherwise the message is taken from `error`, `message` or
 * `detail`, or from the raw text.
 */
export function toErrorBody(status: number, text: string): string {
  const body = parseJson(text);
  if (isObject(body) && isObject(body.error) && typeof body.error.message === 'string') return text;
  const serverMessage = isObject(body) ? (body.error ?? body.message ?? body.detail) : undefined;
  const detail = typeof serverMessage === 'string' ? serverMessage : JSON.stringify(serverMessage);
  const message =
    serverMessage === undefined
      ? `The model server responded with ${status}: ${text.trim().slice(0, MAX_QUOTED_LENGTH)}`
      : detail;
  return JSON.stringify({ error: { message, type: errorTypeOf(status), param: null, code: 'server_response' } });
}

/** Parses JSON, and returns undefined instead of throwing if the text is not valid. */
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

function errorTypeOf(status: number): string {
  if (status === 429) return 'rate_limit_error';
  return status < 500 ? 'invalid_request_error' : 'server_error';
}

const BAD_GATEWAY_KEY = 'rpcnet-bad-gateway';
const MAX_QUOTED_LENGTH = 300;
