// The models of a server, as its worker tells them to gateways. Tags hold only so many names, and
// none of their details.
import { invalidArgument } from '../../../base/errors/expect.ts';
import { hashText } from '../../../base/util/hash-text.ts';
import { type MethodDescriptor, rawUnaryMethod } from '../../../rpc/wire/method.ts';
import { isObject, type JsonObject, parseJson } from './openai-error.ts';

/** A model of one server. */
export interface ListedModel {
  /** What clients give as `model`. */
  readonly name: string;
  /** What the server is asked for. */
  readonly ownName: string;
  /** The model's entry in the server's `/v1/models`. */
  readonly details: JsonObject;
}

/**
 * Responds with the JSON of a list of {@link ListedModel}. Its request is empty, or
 * {@link FRESH_LIST}.
 */
export const listMethod: MethodDescriptor<Uint8Array, Uint8Array> = rawUnaryMethod('rpcnet.models.list');

/** Has the worker ask its server first. Workers up to version 0.2.0 ignore that. */
export const FRESH_LIST: Uint8Array = Uint8Array.of(1);

/**
 * Takes one of {@link OLLAMA_STATUS_PATHS}, and responds with what the server has there. It needs
 * no slot, so a busy server answers too.
 */
export const ollamaStatusMethod: MethodDescriptor<Uint8Array, Uint8Array> =
  rawUnaryMethod('rpcnet.models.ollamaStatus');

export const OLLAMA_STATUS_PATHS: readonly string[] = ['/api/tags', '/api/ps', '/api/version'];

/** The tag of a worker that has {@link listMethod}. Its value changes with the list. */
export const LIST_TAG = 'modelList';

/**
 * The value of {@link LIST_TAG} for a response of {@link listMethod}; undefined for an empty list.
 */
export function listTagOf(bytes: Uint8Array): string | undefined {
  const text = Buffer.from(bytes).toString();
  return text === '[]' ? undefined : `${bytes.length}-${hashText(text)}`;
}

/** Reads a response of {@link listMethod}. */
export function parseModelList(bytes: Uint8Array): readonly ListedModel[] {
  const list = parseJson(Buffer.from(bytes).toString());
  const isModel = (model: unknown): model is ListedModel =>
    isObject(model) && typeof model.name === 'string' && typeof model.ownName === 'string' && isObject(model.details);
  return Array.isArray(list) ? list.filter(isModel) : [];
}

/**
 * Reads names as operators give them: `NAME`, or `PUBLIC=OWN`. @throws RpcError `INVALID_ARGUMENT`
 */
export function parseModelNames(models: readonly string[]): readonly ListedModel[] {
  if (!Array.isArray(models)) throw invalidArgument('models', 'a list of names', models);
  return models.map((text: unknown) => {
    const [, name, ownName = name] = (typeof text === 'string' && /^([^=]+)(?:=(.+))?$/su.exec(text)) || [];
    if (name === undefined || ownName === undefined)
      throw invalidArgument('models', 'names, each as NAME or as PUBLIC=OWN', text);
    return { name, ownName, details: {} };
  });
}

/** The models in the entries of a server's `/v1/models`, base models first. */
export function modelsOfEntries(entries: readonly JsonObject[]): readonly ListedModel[] {
  const models = entries.flatMap((details): ListedModel[] => {
    const { id, parent, aliases, owned_by: owner } = details as JsonObject & { readonly id: string };
    // SGLang lists an adapter by its own name, but answers that name with the base model.
    const ownName = owner === 'sglang' && typeof parent === 'string' ? `${parent}:${id}` : id;
    const others = Array.isArray(aliases) ? aliases.filter((alias) => typeof alias === 'string' && alias !== id) : [];
    return [{ name: id, ownName, details }, ...others.map((name) => ({ name, ownName: name, details }))];
  });
  const isAdapter = ({ details }: ListedModel): number => Number(typeof details.parent === 'string');
  return models.sort((a, b) => isAdapter(a) - isAdapter(b) || (a.name < b.name ? -1 : 1));
}

/**
 * What two servers say of one model. The first one counts, unless only the second has loaded it.
 * The context length is the smallest, because a prompt may go to either.
 */
export function mergeDetails(first: JsonObject, second: JsonObject): JsonObject {
  const lengthsIn = (fields: unknown): [string, number][] =>
    CONTEXT_FIELDS.flatMap((name) =>
      isObject(fields) && typeof fields[name] === 'number' && fields[name] > 0 ? [[name, fields[name]]] : [],
    );
  const smallest = Math.min(...[first, first.meta, second, second.meta].flatMap(lengthsIn).map(([, length]) => length));
  const capped = (fields: JsonObject): JsonObject => ({
    ...fields,
    ...Object.fromEntries(lengthsIn(fields).map(([name]) => [name, smallest])),
  });
  const merged = capped(isLoaded(second) && !isLoaded(first) ? { ...first, ...second } : { ...second, ...first });
  return isObject(merged.meta) ? { ...merged, meta: capped(merged.meta) } : merged;
}

/** llama.cpp's router says whether it has loaded a model. */
function isLoaded({ status }: JsonObject): boolean {
  return isObject(status) && status.value === 'loaded';
}

/** vLLM and SGLang have the first, and llama.cpp has the last one under `meta`. */
const CONTEXT_FIELDS = ['max_model_len', 'context_length', 'max_context_length', 'context_window', 'n_ctx'];

/** Ollama lists a model with its tag, and takes its name without. */
export function withoutLatest(name: string): string {
  return name.endsWith(':latest') ? name.slice(0, -':latest'.length) : name;
}
