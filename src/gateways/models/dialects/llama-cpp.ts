import type { StreamFormat } from '../responses/passed-stream.ts';
import { toEvent } from '../responses/server-events.ts';
import { type Dialect, readNonResumable } from './dialect.ts';

/** llama.cpp's native `/completion` and `/infill` routes, which code editors use. */
export const LLAMA_CPP_DIALECT: Dialect = {
  prompt: { context: ['input_extra'], conversation: ['input_prefix', 'prompt'] },
  prepare: () => readNonResumable(STREAM_FORMAT),
  errorBody: ({ body }) => body,
};

/**
 * This format has no `isLast`, because `stop: true` does not mark the last event: a request with
 * several prompts gets such an event for each prompt.
 */
const STREAM_FORMAT: StreamFormat = {
  contentType: 'text/event-stream',
  isChunk: ({ stop }) => stop === false,
  errorEvent: ({ body }) => toEvent(JSON.stringify(body)),
};
