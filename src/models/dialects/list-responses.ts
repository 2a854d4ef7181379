// The responses that a gateway makes from its catalog.
import type { ListedModel } from '../relay/model-list.ts';
import type { JsonObject } from '../relay/openai-error.ts';

/** A model as `/v1/models` has it, with all that its servers say of it. */
export function toOpenAiModel({ name, details }: ListedModel): JsonObject {
  return { object: 'model', created: 0, owned_by: 'rpcnet', ...details, id: name };
}

/** A model as Ollama's `/api/tags` has it. Servers tell neither size nor digest in `/v1/models`. */
export function toOllamaModel({ name, details: { created } }: ListedModel): JsonObject {
  const seconds = typeof created === 'number' && created > 0 && created < 1e11 ? created : 0;
  const details = { parent_model: '', format: '', family: '', families: [], parameter_size: '', quantization_level: '' };
  return { name, model: name, modified_at: new Date(1_000 * seconds).toISOString(), size: 0, digest: '', details };
}
