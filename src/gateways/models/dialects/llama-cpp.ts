import type { StreamFormat } from '../responses/passed-stream.ts';
import { type Dialect, readPassed } from './dialect.ts';

/** llama.cpp's own `/completion` and `/infill`, which editors use. */
export const LLAMA_CPP: Dialect = {
  prompt: { context: ['input_extra'], conversation: ['input_prefix', 'prompt'] },
  prepare: () => readPassed(STREAM),
  errorBody: ({ body }) => body,
};

/** `stop` does not mark the last event: a request with several prompts has one for each. */
const STREAM: StreamFormat = {
  contentType: 'text/event-stream',
  isChunk: ({ stop }) => stop === false,
  errorEvent: ({ body }) => `data: ${JSON.stringify(body)}\n\n`,
};
