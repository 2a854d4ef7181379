// The gateway's own errors, in the shape that the clients of a route parse.
import type { OpenAiError } from '../relay/openai-error.ts';
import type { Route } from './routes.ts';

/** The body of a response with this error. */
export function errorBodyFor(api: Route['api'] | undefined, { status, body }: OpenAiError): object {
  const { message } = body.error;
  if (api === 'ollama') return { error: message };
  if (api !== 'anthropic') return body;
  return { type: 'error', error: { type: ANTHROPIC_TYPES[status] ?? (status < 500 ? 'invalid_request_error' : 'api_error'), message } };
}

/** What ends a stream with this error. `sequence` is the number of events before it. */
export function errorEventFor(api: Route['api'], error: OpenAiError, sequence: number): string {
  const body = errorBodyFor(api, error);
  if (api === 'ollama') return `${JSON.stringify(body)}\n`;
  if (api === 'anthropic') return `event: error\ndata: ${JSON.stringify(body)}\n\n`;
  if (api !== 'responses') return `data: ${JSON.stringify(body)}\n\n`;
  // The API describes the flat fields, and the official client throws only at `error`.
  return `event: error\ndata: ${JSON.stringify({ ...error.body.error, ...body, type: 'error', sequence_number: sequence })}\n\n`;
}

const ANTHROPIC_TYPES: Readonly<Record<number, string>> = {
  401: 'authentication_error',
  403: 'permission_error',
  404: 'not_found_error',
  413: 'request_too_large',
  429: 'rate_limit_error',
  503: 'overloaded_error',
  504: 'timeout_error',
};
