import { isObject, type JsonObject, type OpenAiError } from '../relay/openai-error.ts';
import type { StreamFormat } from '../responses/passed-stream.ts';
import { toEvent } from '../responses/server-events.ts';
import { isFailureStatus } from '../responses/server-failure.ts';
import { type Dialect, readNonResumable } from './dialect.ts';

/** Anthropic's Messages API. */
export const ANTHROPIC_DIALECT: Dialect = {
  prompt: { context: ['tools', 'system'], conversation: ['messages'] },
  prepare: () => readNonResumable(STREAM_FORMAT, ({ type, stop_reason: reason }) => type === 'message' && !reason),
  errorBody,
};

const STREAM_FORMAT: StreamFormat = {
  contentType: 'text/event-stream',
  // `message_delta` is listed so that a request that is aborted before its first token fails over.
  preambleTypes: ['message_start', 'content_block_start', 'message_delta'],
  isChunk: ({ type }) => type === 'content_block_delta',
  isLast: ({ type }) => type === 'message_stop',
  stopReasonIn: ({ type, delta }) => (type === 'message_delta' && isObject(delta) ? delta.stop_reason : undefined),
  failureEvent,
  errorEvent: (error) =>
    toErrorEvent(isFailureStatus(error.status) ? withRetryHint(errorBody(error)) : errorBody(error)),
};

function errorBody({ status, body }: OpenAiError): JsonObject {
  const type = ERROR_TYPES[status] ?? (status < 500 ? 'invalid_request_error' : 'api_error');
  return { type: 'error', error: { type, message: body.error.message } };
}

/**
 * Adds a retry hint (see {@link withRetryHint}) to the event in which a server reports its failure.
 * Returns undefined if the event can be passed on unchanged. llama.cpp sends the fields of its
 * error without Anthropic's envelope, so the envelope is added here.
 */
function failureEvent(sent: JsonObject): string | undefined {
  const event = sent.error === undefined ? { type: 'error', error: sent } : sent;
  return isObject(event.error) && event.error.type !== 'overloaded_error'
    ? toErrorEvent(withRetryHint(event))
    : undefined;
}

/**
 * Appends "Try again later" to the message of an error event. An event has no HTTP status, so
 * coding agents such as opencode decide from the wording whether to retry the request.
 */
function withRetryHint(event: JsonObject): JsonObject {
  const error = event.error as JsonObject;
  return {
    ...event,
    error: { ...error, message: `${String(error.message ?? error.type).replace(/\.$/u, '')}. Try again later` },
  };
}

function toErrorEvent(event: JsonObject): string {
  return toEvent(JSON.stringify(event), 'error');
}

const ERROR_TYPES: Readonly<Record<number, string>> = {
  401: 'authentication_error',
  403: 'permission_error',
  404: 'not_found_error',
  413: 'request_too_large',
  429: 'rate_limit_error',
  503: 'overloaded_error',
  504: 'timeout_error',
};
