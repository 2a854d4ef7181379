import { type ListedModel, withoutLatest } from './model-list.ts';

/** The result of looking up a requested model among the models of one server. */
export interface FoundModel {
  /** The model's name in the gateway's list. */
  readonly name: string;
  /** The name that the request must use for the model when it is sent to this server. */
  readonly sentName: string;
}

interface OtherOffers {
  readonly paths?: readonly string[];
  readonly idempotentPaths?: readonly string[];
  readonly hasList?: boolean;
}

/**
 * The models and paths that one server offers, with a lookup of models by any name that the server
 * accepts.
 */
export class Offers {
  readonly models: readonly ListedModel[];
  readonly paths: readonly string[];
  readonly idempotentPaths: readonly string[];
  /**
   * Whether the server has models. This is already true while their list is still being fetched.
   */
  readonly hasModels: boolean;
  /** The models by name, both with and without the suffix `:latest`. */
  readonly #modelsByName = new Map<string, ListedModel>();
  /** The models of a server that ignores case, by their names in lower case. */
  readonly #byLowerCase = new Map<string, ListedModel>();

  constructor(models: readonly ListedModel[], { paths = [], idempotentPaths = [], hasList = false }: OtherOffers = {}) {
    this.idempotentPaths = idempotentPaths;
    this.hasModels = hasList || models.length > 0;
    this.models = models;
    this.paths = paths;
    for (const model of models) this.#modelsByName.set(withoutLatest(model.name), model);
    for (const model of models) {
      this.#modelsByName.set(model.name, model);
      if (isOllamas(model) || model.details.owned_by === 'llamacpp')
        this.#byLowerCase.set(withoutLatest(model.name.toLowerCase()), model);
    }
  }

  find(requested: string): FoundModel | undefined {
    const model =
      this.#modelsByName.get(requested) ??
      this.#modelsByName.get(withoutLatest(requested)) ??
      this.#byLowerCase.get(withoutLatest(requested.toLowerCase()));
    if (model === undefined) return this.#findAdapter(requested);
    const acceptsRequestedName = model.name === model.ownName && isOllamas(model);
    return { name: model.name, sentName: acceptsRequestedName ? requested : model.ownName };
  }

  /**
   * Looks up a LoRA adapter that is requested as `BASE:ADAPTER`. SGLang expects this form, whereas
   * vLLM expects only the adapter's name.
   */
  #findAdapter(requested: string): FoundModel | undefined {
    for (
      let colonIndex = requested.indexOf(':');
      colonIndex > 0 && colonIndex < MAX_BASE_LENGTH;
      colonIndex = requested.indexOf(':', colonIndex + 1)
    ) {
      const [baseModel, adapter] = [
        this.#modelsByName.get(requested.slice(0, colonIndex)),
        this.#modelsByName.get(requested.slice(colonIndex + 1)),
      ];
      if (baseModel === undefined || adapter === undefined || isOllamas(baseModel)) continue;
      const isCompleteName = adapter.details.owned_by === 'vllm' || adapter.ownName.startsWith(`${baseModel.ownName}:`);
      return {
        name: adapter.name,
        sentName: isCompleteName ? adapter.ownName : `${baseModel.ownName}:${adapter.ownName}`,
      };
    }
    return undefined;
  }
}

/**
 * Whether a model is named in Ollama's style, with a tag after a colon. Ollama accepts such a name
 * in upper or lower case, and without `:latest`.
 */
export function isOllamas({ ownName, details: { owned_by: owner, parent } }: ListedModel): boolean {
  return (
    ownName.includes(':') &&
    owner !== 'vllm' &&
    owner !== 'sglang' &&
    owner !== 'llamacpp' &&
    typeof parent !== 'string'
  );
}

/**
 * Whether the model's server really is Ollama, and does not merely use Ollama's style of names. The
 * model's `owned_by` shows this. Ollama reports `alice` for the model `alice/llama3:8b`, and
 * `library` or `ollama` for a name without such a prefix.
 */
export function isListedByOllama(model: ListedModel): boolean {
  const { owned_by: owner = 'library' } = model.details;
  return isOllamas(model) && (owner === 'library' || owner === 'ollama' || model.ownName.includes(`${owner}/`));
}

/** The servers that take `cache_salt` and `request_id`, as they call themselves in `owned_by`. */
export type ServerKind = 'vllm' | 'sglang';

/**
 * Returns the kind of the server that has listed these models, or undefined for any other server.
 */
export function serverKindOf(models: readonly ListedModel[]): ServerKind | undefined {
  return (['vllm', 'sglang'] as const).find((kind) => models.some(({ details }) => details.owned_by === kind));
}

const MAX_BASE_LENGTH = 1_024;
