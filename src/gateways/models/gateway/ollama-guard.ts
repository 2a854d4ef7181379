// Ollama drops what does not fit its context, and responds with 200. So the gateway refuses in its
// place.
import { DONE } from '../../../rpc/streams/iteration.ts';
import { withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import type { RelayedRequest, ResponsePart } from '../relay/relay-method.ts';
import type { ServerAnswer } from '../responses/server-failure.ts';

/** What Ollama needs to load a model as a request would. */
export interface OllamaModel {
  readonly model: string;
  readonly options?: unknown;
}

/** A request for Ollama that another kind of server has refused. */
export interface GuardedRequest {
  readonly request: RelayedRequest;
  readonly model: OllamaModel;
  /** The context that the request needs; infinite if no context would do. */
  readonly tokens: number;
  /** The response if the request does not fit. */
  readonly refusal: ServerAnswer;
  /** The largest response to one of the guard's own requests that is read. */
  readonly maxResponseBytes: number;
  readonly send: (request: RelayedRequest) => AsyncIterableIterator<ResponsePart>;
  /** Returns the body of the server's list of loaded or of installed models. */
  readonly listModels: (path: ListPath) => Promise<unknown>;
}

type ListPath = '/api/ps' | '/api/tags';

/**
 * Ollama's response to the request if its context is known to be long enough, and else the refusal.
 */
export class OllamaGuard implements AsyncIterator<ResponsePart> {
  readonly #guarded: GuardedRequest;
  readonly #parts = this.#run();
  #call: AsyncIterableIterator<ResponsePart> | undefined;
  #isLeft = false;

  constructor(guarded: GuardedRequest) {
    this.#guarded = guarded;
  }

  next(): Promise<IteratorResult<ResponsePart>> {
    return this.#parts.next();
  }

  /** A generator's own `return` would wait for the server's next part. */
  async return(): Promise<IteratorResult<ResponsePart>> {
    this.#isLeft = true;
    await this.#call?.return?.();
    return DONE;
  }

  async *#run(): AsyncGenerator<ResponsePart> {
    const { request, tokens, refusal, send } = this.#guarded;
    const fits = Number.isFinite(tokens) && tokens <= (await this.#contextLength());
    if (this.#isLeft) return;
    this.#call = fits ? send(request) : undefined;
    yield* this.#call ?? [{ head: { status: refusal.status, headers: refusal.headers }, bytes: refusal.body }];
  }

  /**
   * 0 if it is unknown. Ollama tells it only of a loaded model, and another client may have loaded
   * that with a context of its own.
   */
  async #contextLength(): Promise<number> {
    // Loading can take minutes, and is in vain at a server that does not list what it has loaded.
    if ((await this.#list('/api/ps')) === undefined) return 0;
    // Without an input, this route only loads a model, of any kind.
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
    // A model derived by `ollama create` has a digest of its own, and shares only the weights.
    const weights = await this.#weightsFile(model);
    if (weights === undefined) return undefined;
    for (const entry of loaded) if ((await this.#weightsFile(String(entry.name))) === weights) return entry;
    return undefined;
  }

  async #weightsFile(model: string): Promise<string | undefined> {
    const shown = parseJson((await this.#post('/api/show', { model })) ?? '');
    return isObject(shown) ? /^FROM (.+)$/mu.exec(String(shown.modelfile))?.[1] : undefined;
  }

  /**
   * Returns the body of the response if its status is 200. Sends nothing once the client has left.
   */
  async #post(target: string, json: OllamaModel): Promise<string | undefined> {
    if (this.#isLeft) return undefined;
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
