import type { ListedModel } from '../relay/model-list.ts';
import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { StreamFormat } from '../responses/passed-stream.ts';
import { type Dialect, readPassed } from './dialect.ts';

/** OpenAI's routes for audio and images, and those that servers add in the same style. */
export const OPENAI: Dialect = { prepare: () => readPassed(STREAM), errorBody: ({ body }) => body };

/** OpenAI's Responses API. */
export const RESPONSES: Dialect = {
  prompt: {
    context: ['tools', 'instructions'],
    conversation: ['input'],
    isAnswer: ({ type }) => typeof type === 'string' && /^reasoning$|_call$/u.test(type),
  },
  prepare: () => readPassed(RESPONSES_STREAM),
  errorBody: ({ body }) => body,
};

/** A model as `/v1/models` has it, with all that its servers say of it. */
export function toOpenAiModel({ name, details }: ListedModel): JsonObject {
  return { object: 'model', created: 0, owned_by: 'rpcnet', ...details, id: name };
}

const STREAM: StreamFormat = {
  contentType: 'text/event-stream',
  isChunk: ({ type }) => String(type).endsWith('delta'),
  errorEvent: ({ body }) => `data: ${JSON.stringify(body)}\n\n`,
};

const RESPONSES_STREAM: StreamFormat = {
  ...STREAM,
  openingTypes: [
    'response.created',
    'response.queued',
    'response.in_progress',
    'response.output_item.added',
    'response.content_part.added',
  ],
  isLast: ({ type }) => type === 'response.completed' || type === 'response.incomplete',
  nestedError: ({ type, response }) => (type === 'response.failed' && isObject(response) ? response : undefined),
  // The API describes the flat fields, and the official client throws only at `error`.
  errorEvent: ({ body }, sequence) =>
    `event: error\ndata: ${JSON.stringify({ ...body.error, ...body, type: 'error', sequence_number: sequence })}\n\n`,
};
