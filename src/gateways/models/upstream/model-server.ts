import type { IncomingMessage } from 'node:http';
import { expectInteger, invalidArgument } from '../../../base/errors/expect.ts';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock } from '../../../base/interfaces/environment.ts';
import {
  CONTINUES_TAG,
  FALLBACK_TAG,
  FAULT_TAG,
  GONE_TAG,
  IDEMPOTENT_TAG,
  MODEL_TAG,
  PATH_TAG,
} from '../../../cluster/admin/model-tags.ts';
import { NOT_RESPONDING_TAG } from '../../../cluster/pool/routing/worker.ts';
import type { Tags } from '../../../cluster/swim/node-info.ts';
import { MAX_TAG_BYTES, MAX_TAGS } from '../../../cluster/swim/tags.ts';
import { DEFAULT_PATHS, expandPaths, needsModels, ROUTES } from '../dialects/routes.ts';
import { expectPaths } from '../model-node.ts';
import { LIST_TAG, type ListedModel, listTagOf, OLLAMA_STATUS_PATHS, parseModelNames } from '../relay/model-list.ts';
import { matchesPath } from '../relay/path-patterns.ts';
import {
  endToEndHeaders,
  type HeaderList,
  type RelayedRequest,
  SLOTLESS_TAG,
  unlistedPath,
} from '../relay/relay-method.ts';
import { MODELS_PATH, type ServerState, ServerWatch, type WatchOptions } from './server-watch.ts';
import { Upstream } from './upstream.ts';
import { UNREACHABLE, UpstreamCall } from './upstream-call.ts';

/** What an operator says of a model server. */
export interface ModelServerOptions {
  readonly health?: string | undefined;
  readonly capacity?: number | 'auto' | undefined;
  readonly paths?: readonly string[] | undefined;
  readonly idempotentPaths?: readonly string[] | undefined;
  readonly models?: readonly string[] | undefined;
  /** The models of a server that lists none. */
  readonly fallbackModels?: readonly ListedModel[];
  readonly apiKey?: string | undefined;
  /** Whether the server gets requests only while no other one has a free slot. */
  readonly fallback?: boolean | undefined;
}

/** What the owner of a server is told. */
export interface ServerListener {
  /** The server has a new state, and these tags for it. */
  onChange(state: ServerState, tags: Tags): void;
  /** The server refuses the key that the operator has given, or needs one. */
  onKeyRefused(status: number): void;
}

interface RelayOptions {
  /** False for a gateway of commit 2dc8f708. */
  readonly isVerbatim: boolean;
  /** Called once, when the server has no more work with the request. */
  onEnd(error: RpcError | undefined): void;
}

/**
 * A model server as a worker, whether a sidecar stands for it or a gateway calls it directly: its
 * paths, its state, and its requests.
 */
export class ModelServer {
  readonly upstream: Upstream;
  /** The tags that follow from the options alone. */
  readonly fixedTags: Tags;
  readonly #options: ModelServerOptions;
  readonly #paths: readonly string[];
  /**
   * The paths that were given by name, and whose requests a gateway may pass on without reading
   * them.
   */
  readonly #listedPaths: readonly string[];
  readonly #models: readonly ListedModel[] | undefined;
  #watch: ServerWatch | undefined;
  #listener: ServerListener | undefined;
  #list: Buffer = Buffer.from('[]');

  /** @throws RpcError `INVALID_ARGUMENT` */
  constructor(url: string | URL, options: ModelServerOptions) {
    const { health = MODELS_PATH, idempotentPaths = [], capacity = 'auto', models, fallback = false } = options;
    if (typeof fallback !== 'boolean') throw invalidArgument('fallback', 'true or false', fallback);
    expectPaths('health', [health]);
    expectPaths('idempotentPaths', idempotentPaths);
    expectPaths('paths', options.paths ?? []);
    const paths = [...(options.paths ?? (idempotentPaths.length > 0 ? [] : [DEFAULT_PATHS])), ...idempotentPaths];
    if (capacity !== 'auto') expectInteger('capacity', capacity, 1);
    this.upstream = new Upstream(url, options.apiKey);
    this.#options = options;
    this.#paths = expandPaths(paths);
    this.#models = models && parseModelNames(models);
    this.#listedPaths = paths.filter((path) => path !== DEFAULT_PATHS && !needsModels(path));
    const keys = [
      ...this.#listedPaths.map((path) => PATH_TAG + path),
      ...idempotentPaths.map((path) => IDEMPOTENT_TAG + path),
    ];
    keys.push(SLOTLESS_TAG, ...(fallback ? [FALLBACK_TAG] : []));
    this.fixedTags = { role: 'worker', ...Object.fromEntries(keys.map((key) => [key, ''])) };
  }

  /**
   * Begins to ask the server how it is. The tags for each new state fit beside `otherTags`.
   * Resolves after the first health check.
   */
  watch(clock: Clock, otherTags: Tags, listener: ServerListener): Promise<void> {
    const { health = MODELS_PATH, capacity, fallbackModels } = this.#options;
    const listing = this.#listing;
    // Other programs than model servers may guard every unknown path.
    const onKeyRefused = (status: number): void => (listing === 'needed' ? listener.onKeyRefused(status) : undefined);
    const options = { clock, health, listing, capacity, models: this.#models, fallbackModels, onKeyRefused };
    this.#listener = listener;
    this.#watch = new ServerWatch(this.upstream, options, (state) => {
      this.#list = Buffer.from(JSON.stringify(state.models));
      listener.onChange(state, this.#tagsOf(state, otherTags));
    });
    return this.#watch.firstCheck;
  }

  /** The response of `listMethod`. */
  async list(request: Uint8Array): Promise<Buffer> {
    if (request.length > 0 && this.#models === undefined && this.#listing !== 'none') await this.#watch?.refresh();
    return this.#list;
  }

  /** Passes a request on. */
  relay(request: RelayedRequest, { isVerbatim, onEnd }: RelayOptions): UpstreamCall {
    const { upstream } = this;
    const [path = ''] = request.target.split('?', 1);
    const fits = (pattern: string): boolean => matchesPath(pattern, path);
    const isRead = request.method === 'GET' || request.method === 'HEAD';
    const isInference = request.method === 'POST' && (needsModels(path) || !this.#listedPaths.some(fits));
    const send = (): ReturnType<Upstream['send']> => {
      if (!this.#passes(path)) throw unlistedPath(path, this.#paths);
      return upstream.send(request).on('response', ({ statusCode }) => {
        if (statusCode === 401 && isInference && !upstream.passesCredentials(request))
          this.#listener?.onKeyRefused(statusCode);
      });
    };
    return new UpstreamCall(send, {
      opensAtOnce: isVerbatim && !isInference,
      refuses503: !isVerbatim && (needsModels(path) || isRead),
      headersOf: (response) => this.#headersOf(response, isVerbatim),
      onHeard: () => void upstream.heard++,
      onEnd: (error) => {
        if (error?.cause === UNREACHABLE) this.#watch?.setUnreachable(error.message);
        onEnd(error);
      },
    });
  }

  /** The response of `ollamaStatusMethod`. It is empty if the server has none. */
  async ollamaStatus(request: Uint8Array): Promise<Buffer> {
    const path = Buffer.from(request).toString();
    if (!OLLAMA_STATUS_PATHS.includes(path) || !this.#passes('/api/chat')) return Buffer.alloc(0);
    // The health check reports a server that does not respond.
    const response = await this.upstream.get(path).catch(() => undefined);
    return Buffer.from(response?.status === 200 ? JSON.stringify(response.body ?? null) : '');
  }

  /**
   * Whether it takes neither chats, completions nor embeddings, and was given no models by name.
   */
  get hasOnlyOtherRoutes(): boolean {
    return this.#models === undefined && ![...ROUTES.keys()].some((path) => needsModels(path) && this.#passes(path));
  }

  close(): void {
    this.#watch?.close();
  }

  get #listing(): WatchOptions['listing'] {
    if (this.#paths.some(needsModels)) return 'needed';
    return [...ROUTES.keys()].some((path) => this.#passes(path)) ? 'wanted' : 'none';
  }

  #passes(path: string): boolean {
    return this.#paths.some((pattern) => matchesPath(pattern, path));
  }

  #headersOf({ rawHeaders, headers }: IncomingMessage, hasLength: boolean): HeaderList {
    const length = hasLength ? headers['content-length'] : undefined;
    const passed = endToEndHeaders(rawHeaders).map(([name, value]) =>
      name === 'location' || name === 'content-location'
        ? ([name, this.upstream.publicLocation(value)] as const)
        : ([name, value] as const),
    );
    return length === undefined ? passed : [...passed, ['content-length', length]];
  }

  #tagsOf({ models, fault, isSilent, isGone, continues }: ServerState, otherTags: Tags): Tags {
    const listTag = listTagOf(this.#list);
    return {
      ...modelTags(models, otherTags),
      ...(listTag !== undefined && { [LIST_TAG]: listTag }),
      ...(fault !== undefined && { [FAULT_TAG]: fault.slice(0, MAX_FAULT_LENGTH) }),
      ...(isSilent && { [NOT_RESPONDING_TAG]: '' }),
      ...(isGone && { [GONE_TAG]: '' }),
      ...(continues && { [CONTINUES_TAG]: '' }),
    };
  }
}

/** The tags of as many models as fit. Gateways learn of the others from the list. */
function modelTags(models: readonly ListedModel[], otherTags: Tags): Tags {
  const tags: [string, string][] = [];
  let bytes = Buffer.byteLength(JSON.stringify(otherTags));
  for (const { name, ownName, details } of models.slice(0, MAX_TAGS - RESERVED_TAGS - Object.keys(otherTags).length)) {
    // Gateways of commit 2dc8f708 use only a tag without a value.
    const tag: [string, string] = [MODEL_TAG + name, name === ownName || name === details.id ? '' : ownName];
    bytes += Buffer.byteLength(JSON.stringify(tag));
    if (bytes > MAX_TAG_BYTES - RESERVED_BYTES) break;
    tags.push(tag);
  }
  return Object.fromEntries(tags);
}

const MAX_FAULT_LENGTH = 200;
/** For the tags of the server's state, health and capacity. */
const RESERVED_TAGS = 8;
const RESERVED_BYTES = 1_024;
