// Ollama silently truncates a prompt that does not fit its context window, and responds with 200.
// So if another kind of server has refused a request, the gateway checks Ollama's context length
// first, and refuses the request on Ollama's behalf if the prompt does not fit.
import { DONE } from '../../../rpc/streams/iteration.ts';
import { withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import type { RelayedRequest, ResponsePart } from '../relay/relay-method.ts';
import type { UpstreamResponse } from '../responses/server-failure.ts';

/**
 * The fields that make Ollama load a model with the same settings as the client's request would.
 */
export interface OllamaModel {
  readonly model: string;
  readonly options?: unknown;
}

/** A request for Ollama that another kind of server has refused. */
export interface GuardedRequest {
  readonly request: RelayedRequest;
  readonly model: OllamaModel;
  /**
   * The context length that the request needs, in tokens. Infinite if Ollama must never get the
   * request.
   */
  readonly tokens: number;
  /**
   * The earlier server's refusal, which is returned as Ollama's response if the request does not
   * fit.
   */
  readonly refusal: UpstreamResponse;
  /** The maximum size of a response to one of the guard's own requests to Ollama. */
  readonly maxResponseBytes: number;
  readonly send: (request: RelayedRequest) => AsyncIterableIterator<ResponsePart>;
  /** Returns the body of the server's list of loaded or of installed models. */
  readonly listModels: (path: ListPath) => Promise<unknown>;
}

type ListPath = '/api/ps' | '/api/tags';

/**
 * Sends the request to Ollama and yields the response, if Ollama's context is known to be long
 * enough. Otherwise yields the earlier server's refusal.
 */
export class OllamaGuard implements AsyncIterator<ResponsePart> {
  readonly #guarded: GuardedRequest;
  readonly #parts = this.#run();
  #call: AsyncIterableIterator<ResponsePart> | undefined;
  #isCancelled = false;

  constructor(guarded: GuardedRequest) {
    this.#guarded = guarded;
  }

  next(): Promise<IteratorResult<ResponsePart>> {
    return this.#parts.next();
  }

  /**
   * Cancels the current call directly, because the generator's own `return()` would wait until the
   * server sends its next part.
   */
  async return(): Promise<IteratorResult<ResponsePart>> {
    this.#isCancelled = true;
    await this.#call?.return?.();
    return DONE;
  }

  async *#run(): AsyncGenerator<ResponsePart> {
    const { request, tokens, refusal, send } = this.#guarded;
    const fits = Number.isFinite(tokens) && tokens <= (await this.#contextLength());
    if (this.#isCancelled) return;
    this.#call = fits ? send(request) : undefined;
    yield* this.#call ?? [{ head: { status: refusal.status, headers: refusal.headers }, bytes: refusal.body }];
  }

  /**
   * Loads the model and returns its context length, or 0 if the length cannot be determined. Ollama
   * reports the length only for a loaded model. The model is loaded even if it is already listed,
   * because another client may have loaded it with a different context length.
   */
  async #contextLength(): Promise<number> {
    // Loading can take minutes, so first check that the server can list its loaded models.
    // Otherwise the context length could not be read afterwards.
    if ((await this.#list('/api/ps')) === undefined) return 0;
    // Without an input, `/api/embed` only loads the model. This works for every kind of model.
    if ((await this.#post('/api/embed', this.#guarded.model)) === undefined) return 0;
    const length = (await this.#findLoaded())?.context_length;
    return typeof length === 'number' ? length : 0;
  }

  /**
   * Returns the entry of `/api/ps` that serves the model. Ollama runs all models that have the same
   * weights in one process, and lists that process only under the name that loaded it.
   */
  async #findLoaded(): Promise<JsonObject | undefined> {
    const { model } = this.#guarded.model;
    const hasName = ({ name }: JsonObject): boolean => keyOf(String(name)) === keyOf(model);
    const loaded = (await this.#list('/api/ps')) ?? [];
    if (loaded.length === 0 || loaded.some(hasName)) return loaded.find(hasName);
    // A copy made by `ollama cp` has the same digest, even after its name has been deleted.
    const digest = (await this.#list('/api/tags'))?.find(hasName)?.digest;
    const copy = loaded.find((entry) => digest !== undefined && entry.digest === digest);
    if (copy !== undefined) return copy;
    // A model derived by `ollama create` has its own digest, and shares only the weights file with
    // its base model.
    const weights = await this.#weightsFile(model);
    if (weights === undefined) return undefined;
    for (const entry of loaded) if ((await this.#weightsFile(String(entry.name))) === weights) return entry;
    return undefined;
  }

  async #weightsFile(model: string): Promise<string | undefined> {
    const modelInfo = parseJson((await this.#post('/api/show', { model })) ?? '');
    return isObject(modelInfo) ? /^FROM (.+)$/mu.exec(String(modelInfo.modelfile))?.[1] : undefined;
  }

  /**
   * Posts JSON to Ollama, and returns the response's body if the status is 200. Sends nothing once
   * the client has disconnected.
   */
  async #post(target: string, json: OllamaModel): Promise<string | undefined> {
    if (this.#isCancelled) return undefined;
    const { request, send, maxResponseBytes } = this.#guarded;
    this.#call = send({ ...request, target, body: Buffer.from(JSON.stringify(json)) });
    let status: number | undefined;
    let receivedBytes = 0;
    const chunks: Uint8Array[] = [];
    for await (const { head, bytes } of this.#call) {
      status ??= head?.status;
      receivedBytes += bytes.length;
      if (receivedBytes > maxResponseBytes) return undefined;
      chunks.push(bytes);
    }
    return status === 200 ? Buffer.concat(chunks).toString() : undefined;
  }

  async #list(path: ListPath): Promise<readonly JsonObject[] | undefined> {
    const list = await this.#guarded.listModels(path).catch(() => undefined);
    return isObject(list) && Array.isArray(list.models) ? list.models.filter(isObject) : undefined;
  }
}

function keyOf(name: string): string {
  return withoutLatest(name.toLowerCase());
}
