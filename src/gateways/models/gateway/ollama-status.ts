import type { Clock } from '../../../base/interfaces/environment.ts';
import { waitFor } from '../../../base/util/wait.ts';
import { CONTINUES_TAG, MODEL_SERVICE, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { ClusterClient } from '../../../cluster/pool/cluster-client.ts';
import { isServing, type Worker } from '../../../cluster/pool/routing/worker.ts';
import { toOllamaModel } from '../dialects/ollama.ts';
import { ollamaStatusMethod, withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import type { Catalog } from './catalog.ts';

/**
 * Ollama's `/api/tags`, `/api/ps` and `/api/version` for a whole pool, put together from the
 * responses of its Ollama servers.
 */
export class OllamaStatus {
  readonly #workers: ClusterClient;
  readonly #catalog: Catalog;
  readonly #clock: Clock;
  /** By path. Clients that ask at the same time share one round of requests. */
  readonly #rounds = new Map<string, Promise<readonly Report[]>>();

  constructor(workers: ClusterClient, catalog: Catalog, clock: Clock) {
    this.#workers = workers;
    this.#catalog = catalog;
    this.#clock = clock;
  }

  /** Returns the body for one of the three paths. */
  async read(path: string): Promise<JsonObject> {
    const round = this.#rounds.get(path) ?? this.#askAll(path).finally(() => this.#rounds.delete(path));
    this.#rounds.set(path, round);
    const reports = await round;
    if (path === '/api/version') return { version: oldestVersion(reports) };
    const entries = new Map(reports.flatMap((report) => this.#entriesOf(report)));
    const models = this.#catalog.models.flatMap((model) => {
      const { name } = model;
      const entry = entries.get(withoutLatest(name));
      return entry || path === '/api/tags' ? [{ ...toOllamaModel(model), ...entry, name, model: name }] : [];
    });
    return { models };
  }

  async #askAll(path: string): Promise<readonly Report[]> {
    const reports: Report[] = [];
    const ask = async (worker: Worker): Promise<void> => {
      const body = await askOllama(this.#workers, worker, path);
      if (isObject(body)) reports.push({ worker, body });
    };
    // A server that is slow, or whose sidecar lacks the method, is left out.
    await waitFor(Promise.allSettled(this.#workers.registry.workers().filter(mayBeOllama).map(ask)), {
      clock: this.#clock,
      ms: TIMEOUT_MS,
    });
    return reports.toSorted((a, b) => (a.worker.nodeId < b.worker.nodeId ? -1 : 1));
  }

  /** The entries of the models that the worker offers, by the gateway's names. */
  #entriesOf({ worker, body: { models } }: Report): [string, JsonObject][] {
    const entries = Array.isArray(models) ? models.filter(isObject) : [];
    const byName = new Map(entries.map((entry) => [withoutLatest(String(entry.name)), entry]));
    return this.#catalog.offersAt(worker).models.flatMap(({ name, ownName }) => {
      const entry = byName.get(withoutLatest(ownName));
      return entry ? [[withoutLatest(name), entry]] : [];
    });
  }
}

/** Returns the JSON that one server has at one of the three paths. @throws RpcError */
export async function askOllama(workers: ClusterClient, worker: Worker, path: string): Promise<unknown> {
  const bytes = await workers.ask(worker, ollamaStatusMethod, { request: Buffer.from(path), timeoutMs: TIMEOUT_MS });
  return parseJson(Buffer.from(bytes).toString());
}

interface Report {
  readonly worker: Worker;
  readonly body: JsonObject;
}

/** Only llama.cpp, vLLM and SGLang have `CONTINUES_TAG`. */
function mayBeOllama({ tags, health }: Worker): boolean {
  return health === 'healthy' && SERVER_TAG in tags && !(CONTINUES_TAG in tags) && isServing(tags, MODEL_SERVICE);
}

/** Clients choose their features by the version. Ollama itself says 0.0.0 when it knows none. */
function oldestVersion(reports: readonly Report[]): string {
  const versions = reports.map(({ body }) => body.version).filter((version) => typeof version === 'string');
  return versions.sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))[0] ?? '0.0.0';
}

const TIMEOUT_MS = 2_000;
