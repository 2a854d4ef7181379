import { createHash } from 'node:crypto';
import { escapeLineEnds } from '../../http/event-stream.ts';
import type { ListedModel } from '../relay/model-list.ts';
import type { JsonObject } from '../relay/openai-error.ts';
import type { StreamFormat } from '../responses/passed-stream.ts';
import { type Dialect, readNonResumable } from './dialect.ts';

/** Ollama's native API, under `/api`. */
export const OLLAMA_DIALECT: Dialect = {
  prompt: { context: ['tools', 'system'], conversation: ['messages', 'prompt'] },
  // Ollama never marks its response to `_debug_render_only` as done.
  prepare: () => readNonResumable(STREAM_FORMAT, ({ done, _debug_info: rendered }) => done === false && !rendered),
  errorBody: ({ body }) => ({ error: body.error.message }),
};

/**
 * Returns a model's entry in the format of Ollama's `/api/tags`. The source, `/v1/models`, has
 * neither a size nor a digest. The digest is made up from the name, because `ollama list` crashes
 * without one.
 */
export function toOllamaModel({ name, details: { created } }: ListedModel): JsonObject {
  const createdSeconds = typeof created === 'number' && created > 0 && created < 1e11 ? created : 0;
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
    modified_at: new Date(1_000 * createdSeconds).toISOString(),
    size: 0,
    digest: createHash('sha256').update(name).digest('hex'),
    details,
  };
}

const STREAM_FORMAT: StreamFormat = {
  contentType: 'application/x-ndjson',
  // Ollama's error events have no code. Ollama reports a bad request through the HTTP status, so an
  // error event always means that the server has failed.
  errorCode: 500,
  isChunk: ({ done }) => done === false,
  isLast: ({ done }) => done === true,
  errorEvent: (error) => `${escapeLineEnds(JSON.stringify(OLLAMA_DIALECT.errorBody(error)))}\n`,
};
