import { type ClusterNode, joinCluster } from '../cluster/join-cluster.ts';
import { expectInteger } from '../errors/expect.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { ScheduledTask } from '../ports/environment.ts';
import type { CallContext } from '../rpc/service.ts';
import { expectModels, expectPaths, type ModelNodeOptions, nodeOptions, showModels } from './model-node.ts';
import { isObject } from './openai-error.ts';
import {
  INFERENCE_PATHS,
  MODEL_SERVICE,
  MODEL_TAG,
  PATH_TAG,
  type RelayedRequest,
  type ResponsePart,
  relayService,
  unlistedPath,
} from './relay-method.ts';
import { UNREACHABLE, Upstream } from './upstream.ts';

/** How an HTTP server becomes a worker, besides the options of `joinCluster`. */
export interface ExposeOptions extends ModelNodeOptions {
  /** The path that is asked every second. The server gets requests while it responds with 2xx. Default `/v1/models`. */
  readonly health?: string;
  /** How many requests the server gets at once, from all gateways. Default: `total_slots` of llama.cpp's `/props`, else `auto`. */
  readonly capacity?: number | 'auto';
  /** The only paths that are passed on. Default: chat completions, completions and embeddings. */
  readonly paths?: readonly string[];
  /** The models that the server gets requests for. Default: those that its `/v1/models` lists. */
  readonly models?: readonly string[];
  /** Sent to the server as a bearer token, in place of the client's. */
  readonly apiKey?: string;
}

/**
 * Makes the HTTP server at a URL a worker, for the gateways of `startGateway`. The server need not run yet. Closing the node finishes its
 * requests.
 *
 * A health check that responds late changes nothing. The models of one server share its slots, which the metrics of this node report: the
 * servers of a model are `count(rpcnet_service_capacity{rpc_service="model:NAME"} > 0)`.
 *
 * @throws RpcError as `joinCluster`
 *
 * @example
 * await exposeServer('http://127.0.0.1:8000', { seeds: ['10.0.0.1:4001'], capacity: 16 });
 */
export async function exposeServer(url: string | URL, options: ExposeOptions = {}): Promise<ClusterNode> {
  const join = nodeOptions(options, OWN_OPTIONS);
  const { health = MODELS_PATH, paths = INFERENCE_PATHS, capacity = 'auto' } = options;
  expectPaths('health', [health]);
  expectPaths('paths', paths);
  expectModels(options.models ?? []);
  if (capacity !== 'auto') expectInteger('capacity', capacity, 1);
  const upstream = new Upstream(url, options.apiKey);
  let watch: ServerWatch | undefined;
  async function* handle(request: RelayedRequest, { signal }: CallContext): AsyncGenerator<ResponsePart, void> {
    const [path = ''] = request.target.split('?', 1);
    if (!paths.includes(path)) throw unlistedPath(path, paths);
    try {
      yield* upstream.relay(request, signal);
    } catch (error) {
      if (error instanceof RpcError && error.cause === UNREACHABLE) watch?.setFault(error.message);
      throw error;
    }
  }
  const pathTags = paths.filter((path) => !INFERENCE_PATHS.includes(path)).map((path) => [PATH_TAG + path, '']);
  const node = await joinCluster({
    ...join,
    initialHealth: 'NOT_SERVING',
    tags: { role: 'worker', ...Object.fromEntries([...pathTags, ...modelTags(options.models ?? [])]), ...join.tags },
    services: [{ ...relayService(handle), capacity }, ...(join.services ?? [])],
  });
  showModels(node);
  watch = new ServerWatch(node, upstream, { ...options, health, paths });
  return node;
}

/** Keeps the health, the models and the capacity of a node those of its server. */
class ServerWatch {
  readonly #node: ClusterNode;
  readonly #upstream: Upstream;
  readonly #options: WatchOptions;
  /** Why the server gets no requests; empty before the first check. */
  #fault: string | undefined = '';
  #models: readonly string[] = [];
  #next: ScheduledTask | undefined;
  #isClosed = false;

  constructor(node: ClusterNode, upstream: Upstream, options: WatchOptions) {
    this.#node = node;
    this.#upstream = upstream;
    this.#options = options;
    node.server.onClose(() => {
      this.#isClosed = true;
      this.#next?.cancel();
    });
    void this.#poll();
  }

  /** Undefined when the server is healthy. */
  setFault(fault: string | undefined): void {
    if (this.#isClosed || fault === this.#fault) return;
    const { health, runtime } = this.#node.server;
    const server = this.#upstream.origin;
    this.#fault = fault;
    health.set('', fault === undefined ? 'SERVING' : 'NOT_SERVING');
    if (fault === undefined) runtime.logger.info('the server is ready', { server, models: (this.#options.models ?? this.#models).join() });
    else runtime.logger.warn('the server gets no requests until it is ready', { server, reason: fault });
  }

  async #poll(): Promise<void> {
    try {
      this.setFault(await this.#examine());
    } catch (error) {
      const { code, name, message } = error as NodeJS.ErrnoException;
      // A server that computes may respond late, so that changes nothing.
      if (code !== 'ABORT_ERR' && name !== 'TimeoutError')
        this.setFault(error instanceof RpcError ? message : `The model server cannot be reached (${code})`);
    }
    if (!this.#isClosed) this.#next = this.#node.server.runtime.clock.schedule(POLL_MS, () => void this.#poll(), { unref: true });
  }

  /** Returns what is wrong with the server, if anything. */
  async #examine(): Promise<string | undefined> {
    const { health, models, paths, capacity } = this.#options;
    const checked = await this.#upstream.get(health);
    if (checked.status >= 300) return statusText(health, checked.status);
    if (models === undefined && paths.some((path) => INFERENCE_PATHS.includes(path))) {
      const listed = health === MODELS_PATH ? checked : await this.#upstream.get(MODELS_PATH);
      const names = modelsIn(listed.body);
      if (names === undefined) return `${statusText(MODELS_PATH, listed.status)}. It lists no models: name them with --model`;
      this.#setModels(names);
    }
    // The server may have been restarted with other settings.
    if (capacity === undefined && this.#fault !== undefined) await this.#readCapacity();
    return undefined;
  }

  #setModels(names: readonly string[]): void {
    if (this.#isClosed || names.join('\n') === this.#models.join('\n')) return;
    const { cluster } = this.#node;
    for (const name of this.#models) if (!names.includes(name)) cluster.removeTag(MODEL_TAG + name);
    cluster.updateTags(Object.fromEntries(modelTags(names)));
    this.#models = names;
  }

  async #readCapacity(): Promise<void> {
    const { body } = await this.#upstream.get('/props');
    const slots = isObject(body) ? body.total_slots : undefined;
    if (Number.isSafeInteger(slots) && (slots as number) > 0) this.#node.server.setCapacity(MODEL_SERVICE, slots as number);
  }
}

type WatchOptions = ExposeOptions & Required<Pick<ExposeOptions, 'health' | 'paths'>>;

function modelTags(names: readonly string[]): [string, string][] {
  return names.map((name) => [MODEL_TAG + name, '']);
}

/** The names in a response of `/v1/models`. Ollama has `null` for none. */
function modelsIn(body: unknown): readonly string[] | undefined {
  const data = isObject(body) && body.data !== undefined ? (body.data ?? []) : undefined;
  if (!Array.isArray(data)) return undefined;
  return data.flatMap((model) => (isObject(model) && typeof model.id === 'string' ? [model.id] : [])).sort();
}

function statusText(path: string, status: number): string {
  const text = `${path} responds with ${status}`;
  if (status === 401 || status === 403) return `${text}: give its API key with --api-key-file or RPCNET_SERVER_API_KEY`;
  return status === 404 ? `${text}: check the URL, or name another path with --health` : text;
}

const MODELS_PATH = '/v1/models';
const POLL_MS = 1_000;
const OWN_OPTIONS: Readonly<Record<Exclude<keyof ExposeOptions, keyof ModelNodeOptions>, true>> = {
  health: true,
  capacity: true,
  paths: true,
  models: true,
  apiKey: true,
};
