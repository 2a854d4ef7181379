import { createHash } from 'node:crypto';
import type { ListedModel } from '../relay/model-list.ts';
import type { JsonObject } from '../relay/openai-error.ts';
import type { StreamFormat } from '../responses/passed-stream.ts';
import { type Dialect, readPassed } from './dialect.ts';

/** Ollama's own API, under `/api`. */
export const OLLAMA: Dialect = {
  prompt: { context: ['tools', 'system'], conversation: ['messages', 'prompt'] },
  prepare: () => readPassed(STREAM),
  errorBody: ({ body }) => ({ error: body.error.message }),
};

/**
 * A model as Ollama's `/api/tags` has it. `/v1/models` has neither size nor digest, and
 * `ollama list` crashes without a digest.
 */
export function toOllamaModel({ name, details: { created } }: ListedModel): JsonObject {
  const seconds = typeof created === 'number' && created > 0 && created < 1e11 ? created : 0;
  const details = {
    parent_model: '',
    format: '',
    family: '',
    families: [],
    parameter_size: '',
    quantization_level: '',
  };
  return {
    name,
    model: name,
    modified_at: new Date(1_000 * seconds).toISOString(),
    size: 0,
    digest: createHash('sha256').update(name).digest('hex'),
    details,
  };
}

const STREAM: StreamFormat = {
  contentType: 'application/x-ndjson',
  // Ollama gives an error no code, and reports those of the request by its status.
  errorCode: 500,
  isChunk: ({ done }) => done === false,
  isLast: ({ done }) => done === true,
  errorEvent: (error) => `${JSON.stringify(OLLAMA.errorBody(error))}\n`,
};
