import { type ListedModel, withoutLatest } from './model-list.ts';

/** A model that a request has found at one server. */
export interface FoundModel {
  /** The model's name in the gateway's list. */
  readonly name: string;
  /** The name by which the request must ask that server for the model. */
  readonly sentName: string;
}

interface OtherOffers {
  readonly paths?: readonly string[];
  readonly idempotentPaths?: readonly string[];
  readonly hasList?: boolean;
}

/** The models and the paths of one server, and the names by which requests find them. */
export class Offers {
  readonly models: readonly ListedModel[];
  readonly paths: readonly string[];
  readonly idempotentPaths: readonly string[];
  /** Also true while the list of its models is on its way. */
  readonly hasModels: boolean;
  /** By name, with and without `:latest`. */
  readonly #byName = new Map<string, ListedModel>();
  /** The models of a server that ignores case, by their names in lower case. */
  readonly #byLowerCase = new Map<string, ListedModel>();

  constructor(models: readonly ListedModel[], { paths = [], idempotentPaths = [], hasList = false }: OtherOffers = {}) {
    this.idempotentPaths = idempotentPaths;
    this.hasModels = hasList || models.length > 0;
    this.models = models;
    this.paths = paths;
    for (const model of models) this.#byName.set(withoutLatest(model.name), model);
    for (const model of models) {
      this.#byName.set(model.name, model);
      if (isOllamas(model) || model.details.owned_by === 'llamacpp')
        this.#byLowerCase.set(withoutLatest(model.name.toLowerCase()), model);
    }
  }

  find(requested: string): FoundModel | undefined {
    const model =
      this.#byName.get(requested) ??
      this.#byName.get(withoutLatest(requested)) ??
      this.#byLowerCase.get(withoutLatest(requested.toLowerCase()));
    if (model === undefined) return this.#findAdapter(requested);
    const isUnderstood = model.name === model.ownName && isOllamas(model);
    return { name: model.name, sentName: isUnderstood ? requested : model.ownName };
  }

  /** `BASE:ADAPTER`, as SGLang takes it. vLLM takes the adapter's name alone. */
  #findAdapter(requested: string): FoundModel | undefined {
    for (let at = requested.indexOf(':'); at > 0 && at < MAX_BASE_LENGTH; at = requested.indexOf(':', at + 1)) {
      const [base, adapter] = [this.#byName.get(requested.slice(0, at)), this.#byName.get(requested.slice(at + 1))];
      if (base === undefined || adapter === undefined || isOllamas(base)) continue;
      const isWhole = adapter.details.owned_by === 'vllm' || adapter.ownName.startsWith(`${base.ownName}:`);
      return { name: adapter.name, sentName: isWhole ? adapter.ownName : `${base.ownName}:${adapter.ownName}` };
    }
    return undefined;
  }
}

/**
 * Ollama gives each model a tag after a colon. It takes a name in any case, and without `:latest`.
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
 * Whether the server is Ollama, and does not only name a model like it. Ollama lists a model's
 * namespace as its owner.
 */
export function isListedByOllama(model: ListedModel): boolean {
  const { owned_by: owner = 'library' } = model.details;
  return isOllamas(model) && (owner === 'library' || owner === 'ollama' || model.ownName.includes(`${owner}/`));
}

const MAX_BASE_LENGTH = 1_024;
