import type { Clock } from '../../../base/interfaces/environment.ts';
import { shorten } from '../../../base/util/shorten.ts';
import type { ClusterClient } from '../../../pool/client/cluster-client.ts';
import { jsonResponse } from '../../http/route.ts';
import type { SentResponse } from '../../http/send-response.ts';
import { toOpenAiModel } from '../dialects/openai.ts';
import { OLLAMA_STATUS_PATHS, withoutLatest } from '../relay/model-list.ts';
import { isOllamas } from '../relay/offers.ts';
import { RequestError } from '../relay/openai-error.ts';
import type { Catalog } from './catalog.ts';
import { FreshLists } from './fresh-lists.ts';
import { ModelWait } from './model-wait.ts';
import { OllamaStatus } from './ollama-status.ts';

/**
 * Produces the gateway's own responses about its models: the model lists, and the error for an
 * unknown model.
 */
export class ModelDirectory {
  readonly wait: ModelWait;
  readonly #catalog: Catalog;
  readonly #freshLists: FreshLists;
  readonly #ollamaStatus: OllamaStatus;
  readonly #timeoutMs: number;

  constructor(workers: ClusterClient, catalog: Catalog, { clock, timeoutMs }: { clock: Clock; timeoutMs: number }) {
    this.wait = new ModelWait(workers.registry, clock, workers.waitForWorkerMs);
    this.#catalog = catalog;
    this.#freshLists = new FreshLists(workers, clock);
    this.#ollamaStatus = new OllamaStatus(workers, catalog, clock);
    this.#timeoutMs = timeoutMs;
  }

  /**
   * If the gateway handles this path itself through {@link respond}, returns the route's name, and
   * otherwise undefined. The gateway always handles `/v1/models`. It handles `/` and Ollama's
   * status paths only if `isListed` is false, which means that no model server exposes the path.
   */
  routeOf(path: string, isListed: boolean): string | undefined {
    if (/^\/v1\/models(?:\/|$)/u.test(path)) return '/v1/models';
    return !isListed && (path === '/' || OLLAMA_STATUS_PATHS.includes(path)) ? path : undefined;
  }

  /** @throws RequestError */
  async respond(path: string, signal: AbortSignal): Promise<SentResponse> {
    const catalog = this.#catalog;
    await catalog.settled();
    // Ollama's clients request `/` to test their connection, and some of them check the text of the
    // response.
    if (path === '/')
      return {
        status: 200,
        headers: PLAIN_TEXT_HEADERS,
        body: `${catalog.models.some(isOllamas) ? 'Ollama' : 'RpcNet'} is running`,
      };
    if (OLLAMA_STATUS_PATHS.includes(path)) return jsonResponse(200, await this.#ollamaStatus.read(path));
    const escapedName = path.slice('/v1/models/'.length);
    if (escapedName === '') return jsonResponse(200, { object: 'list', data: catalog.models.map(toOpenAiModel) });
    const name = new URLSearchParams(`id=${escapedName.replaceAll('+', '%2B').replaceAll('&', '%26')}`).get(
      'id',
    ) as string;
    await this.waitFor(name, signal);
    const pool = catalog.poolOf(name);
    if (pool === undefined) throw this.unknownModel(name);
    const details =
      catalog.models.find((model) => withoutLatest(model.name) === withoutLatest(pool.name))?.details ?? {};
    return jsonResponse(200, toOpenAiModel({ name, ownName: name, details }));
  }

  /**
   * Waits until the model is known, or until it is clear that no server has the model. If `name` is
   * undefined, waits for any model.
   * @throws RequestError with status 503 if the wait ends while servers may still be starting
   */
  async waitFor(name: string | undefined, signal: AbortSignal): Promise<void> {
    const catalog = this.#catalog;
    const isKnown = async (): Promise<boolean> => {
      await catalog.settled();
      return name === undefined ? catalog.models.length > 0 : catalog.poolOf(name) !== undefined;
    };
    if (!(await isKnown())) await this.wait.waitDuring(this.#freshLists.fetch(), isKnown);
    if (await this.wait.until(isKnown, { signal, timeoutMs: this.#timeoutMs })) return;
    const modelDescription = name === undefined ? 'a model' : `the model "${shorten(name)}"`;
    const message = `No server has ${modelDescription} yet, but servers may still be starting. Try again later. ${this.#knownModelsText()}`;
    throw new RequestError(503, 'unavailable', { message, param: 'model' });
  }

  unknownModel(model: unknown): RequestError {
    const knownModelsText = this.#knownModelsText();
    if (typeof model !== 'string' || model === '')
      return new RequestError(400, 'missing_model', {
        message: `The body needs "model", the name of a model. ${knownModelsText}`,
        param: 'model',
      });
    return new RequestError(404, 'model_not_found', {
      message: `The model "${shorten(model)}" does not exist. ${knownModelsText}`,
      param: 'model',
    });
  }

  #knownModelsText(): string {
    const modelNames = this.#catalog.models.map(({ name }) => name);
    const omittedCount = modelNames.splice(MAX_SHOWN_MODELS).length;
    if (modelNames.length === 0)
      return 'There is no model yet: start a server of --server, or run rpcnet expose beside one';
    return `The models are: ${modelNames.join(', ')}${omittedCount > 0 ? ` and ${omittedCount} more` : ''}`;
  }
}

const PLAIN_TEXT_HEADERS = { 'content-type': 'text/plain; charset=utf-8' };
const MAX_SHOWN_MODELS = 50;
