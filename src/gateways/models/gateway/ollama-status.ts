import type { Clock } from '../../../base/interfaces/environment.ts';
import { waitFor } from '../../../base/util/wait.ts';
import { CONTINUES_TEXT_TAG, MODEL_SERVICE, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { ClusterClient } from '../../../pool/client/cluster-client.ts';
import { isServing, type Worker } from '../../../pool/routing/worker.ts';
import { toOllamaModel } from '../dialects/ollama.ts';
import { ollamaStatusMethod, withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import type { Catalog } from './catalog.ts';

/**
 * Serves Ollama's `/api/tags`, `/api/ps` and `/api/version` for the whole pool, by combining the
 * responses of the pool's Ollama servers.
 */
export class OllamaStatus {
  readonly #workers: ClusterClient;
  readonly #catalog: Catalog;
  readonly #clock: Clock;
  /**
   * The running round of requests to the servers, for each path. Clients that ask at the same time
   * share one round.
   */
  readonly #pendingQueryByPath = new Map<string, Promise<readonly OllamaReport[]>>();

  constructor(workers: ClusterClient, catalog: Catalog, clock: Clock) {
    this.#workers = workers;
    this.#catalog = catalog;
    this.#clock = clock;
  }

  /** Returns the combined response body for `/api/tags`, `/api/ps` or `/api/version`. */
  async read(path: string): Promise<JsonObject> {
    const pendingQuery =
      this.#pendingQueryByPath.get(path) ??
      this.#queryAllServers(path).finally(() => this.#pendingQueryByPath.delete(path));
    this.#pendingQueryByPath.set(path, pendingQuery);
    const reports = await pendingQuery;
    if (path === '/api/version') return { version: oldestVersion(reports) };
    const entriesByModel = new Map(reports.flatMap((report) => this.#entriesOf(report)));
    const models = this.#catalog.models.flatMap((model) => {
      const { name } = model;
      const entry = entriesByModel.get(withoutLatest(name));
      return entry || path === '/api/tags' ? [{ ...toOllamaModel(model), ...entry, name, model: name }] : [];
    });
    return { models };
  }

  async #queryAllServers(path: string): Promise<readonly OllamaReport[]> {
    const reports: OllamaReport[] = [];
    const queryServer = async (worker: Worker): Promise<void> => {
      const body = await askOllama(this.#workers, worker, path);
      if (isObject(body)) reports.push({ worker, body });
    };
    // A server is left out if it is slow or cannot be reached.
    await waitFor(Promise.allSettled(this.#workers.registry.workers().filter(mayBeOllama).map(queryServer)), {
      clock: this.#clock,
      ms: STATUS_TIMEOUT_MS,
    });
    return reports.toSorted((a, b) => (a.worker.nodeId < b.worker.nodeId ? -1 : 1));
  }

  /**
   * Returns the report's entries for the models that the worker offers, keyed by the names that the
   * gateway's clients use.
   */
  #entriesOf({ worker, body: { models } }: OllamaReport): [string, JsonObject][] {
    const modelEntries = Array.isArray(models) ? models.filter(isObject) : [];
    const entriesByName = new Map(modelEntries.map((entry) => [withoutLatest(String(entry.name)), entry]));
    return this.#catalog.offersAt(worker).models.flatMap(({ name, ownName }) => {
      const entry = entriesByName.get(withoutLatest(ownName));
      return entry ? [[withoutLatest(name), entry]] : [];
    });
  }
}

/**
 * Fetches one of Ollama's status paths from one server, and returns the parsed JSON.
 * @throws RpcError
 */
export async function askOllama(workers: ClusterClient, worker: Worker, path: string): Promise<unknown> {
  const responseBytes = await workers.callInternal(worker, ollamaStatusMethod, {
    request: Buffer.from(path),
    timeoutMs: STATUS_TIMEOUT_MS,
  });
  return parseJson(Buffer.from(responseBytes).toString());
}

interface OllamaReport {
  readonly worker: Worker;
  readonly body: JsonObject;
}

/**
 * Whether a worker is a ready model server that could be Ollama. A worker with `CONTINUES_TEXT_TAG`
 * is not Ollama, because among model servers only llama.cpp, vLLM and SGLang get that tag.
 */
function mayBeOllama({ tags, health }: Worker): boolean {
  return health === 'healthy' && SERVER_TAG in tags && !(CONTINUES_TEXT_TAG in tags) && isServing(tags, MODEL_SERVICE);
}

/**
 * Returns the oldest version among the servers, because clients decide from the version which
 * features to use. The default, 0.0.0, is what Ollama itself reports when it does not know its
 * version.
 */
function oldestVersion(reports: readonly OllamaReport[]): string {
  const versions = reports.map(({ body }) => body.version).filter((version) => typeof version === 'string');
  return versions.sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))[0] ?? '0.0.0';
}

const STATUS_TIMEOUT_MS = 2_000;
