// Ollama drops what does not fit its context, and responds with 200. So the gateway refuses in its place.
import { DONE } from '../../rpc/streams/iteration.ts';
import { withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject } from '../relay/openai-error.ts';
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
  readonly send: (request: RelayedRequest) => AsyncIterableIterator<ResponsePart>;
  /** Returns the body of the server's `/api/ps`. */
  readonly listLoaded: () => Promise<unknown>;
}

/** Ollama's response to the request if its context is known to be long enough, and else the refusal. */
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

  /** 0 if it is unknown. Ollama tells it only of a loaded model, and another client may have loaded that with a context of its own. */
  async #contextLength(): Promise<number> {
    const { request, model, send } = this.#guarded;
    // Loading can take minutes, and is in vain at a server that does not list what it has loaded.
    if ((await this.#loaded()) === undefined || this.#isLeft) return 0;
    // Without an input, this route only loads a model, of any kind.
    this.#call = send({ ...request, target: '/api/embed', body: Buffer.from(JSON.stringify(model)) });
    let status: number | undefined;
    for await (const { head } of this.#call) status ??= head?.status;
    if (status !== 200) return 0;
    const length = (await this.#loaded())?.find(({ name }) => keyOf(String(name)) === keyOf(model.model))?.context_length;
    return typeof length === 'number' ? length : 0;
  }

  async #loaded(): Promise<readonly JsonObject[] | undefined> {
    const list = await this.#guarded.listLoaded().catch(() => undefined);
    return isObject(list) && Array.isArray(list.models) ? list.models.filter(isObject) : undefined;
  }
}

function keyOf(name: string): string {
  return withoutLatest(name.toLowerCase());
}
