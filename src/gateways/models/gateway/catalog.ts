import type { Clock } from '../../../base/interfaces/environment.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import {
  IDEMPOTENT_TAG_PREFIX,
  isMainServer,
  MODEL_SERVICE,
  MODEL_TAG_PREFIX,
  PATH_TAG_PREFIX,
  SERVER_KIND_TAG,
} from '../../../cluster/admin/model-tags.ts';
import type { Tags } from '../../../gossip/swim/node-info.ts';
import type { ClusterClient } from '../../../pool/client/cluster-client.ts';
import { describedFilter, type TagFilterInput } from '../../../pool/routing/tag-filter.ts';
import { isServing, type Worker } from '../../../pool/routing/worker.ts';
import {
  LIST_TAG,
  type ListedModel,
  listMethod,
  mergeDetails,
  parseModelList,
  withoutLatest,
} from '../relay/model-list.ts';
import { Offers, type ServerKind } from '../relay/offers.ts';
import { matchesPath } from '../relay/path-patterns.ts';

/** The servers that have the model of a request. */
export interface ModelPool {
  /** The name of the model in the list, the log and the metrics. */
  readonly name: string;
  readonly filter: TagFilterInput;
  /** Returns the name under which this worker's server knows the model. */
  nameAt(worker: Worker): string | undefined;
}

/** The servers that explicitly expose the path of a request. */
export interface PathPool {
  /** The first path pattern that matches the request, for the log and the metrics. */
  readonly pattern: string;
  readonly filter: TagFilterInput;
  /** Whether all of these servers have marked the path as safe to retry. */
  readonly isIdempotent: boolean;
}

/**
 * The models and paths that the gateway's options declare. The gateway accepts requests for them
 * even before a server offers them.
 *
 * A declared model can be a renaming: with `name: 'chat'` and `ownName: 'llama3'`, clients see the
 * `llama3` of every server as `chat`. They can still ask for `llama3` only if that name is declared
 * too.
 */
export interface Declared {
  readonly models: readonly ListedModel[];
  readonly paths: readonly string[];
}

/**
 * The catalog of the models and paths for which a gateway accepts requests: those that its workers
 * offer, and those that its options declare. A model or path stays in the catalog for ten minutes
 * after its last worker has gone, because that worker may be restarting.
 */
export class Catalog {
  readonly #workers: ClusterClient;
  readonly #clock: Clock;
  readonly #declaredOffers: Offers;
  readonly #declaredModels: readonly ListedModel[];
  /**
   * The workers' model lists, keyed by the value of `LIST_TAG`. A value is undefined while the list
   * is being fetched.
   */
  readonly #modelLists = new Map<string, readonly ListedModel[] | undefined>();
  readonly #pendingFetches = new Set<Promise<void>>();
  /**
   * What workers offered before they changed or left the cluster. The key is made of the model
   * names, the paths and the kind of server, so that equal offers share an entry.
   */
  readonly #pastOffers = new Map<string, { readonly offers: Offers; readonly tags: Tags; readonly seenAt: number }>();
  /**
   * Caches filters so that the same object is reused, because the worker registry remembers the
   * matching workers for each filter object.
   */
  readonly #filterCache = new Map<string, TagFilterInput>();
  /** How each filter was made, from which {@link narrowToKinds} derives another. */
  readonly #filterSources = new WeakMap<Matches, FilterSource>();
  #offersByTags = new WeakMap<Tags, Offers>();
  #currentOffers: readonly Offers[] | undefined;

  constructor(workers: ClusterClient, clock: Clock, { models, paths }: Declared) {
    this.#workers = workers;
    this.#clock = clock;
    this.#declaredOffers = new Offers(
      models.map(({ name }) => ({ name, ownName: name, details: {} })),
      { paths },
    );
    this.#declaredModels = models;
    workers.registry.subscribe((event) => {
      const { tags } = event.kind === 'workerUpdated' ? event.previous : event.worker;
      const offers = this.#offersOf(tags);
      const modelNames = offers.models.map(({ name }) => name);
      const key = JSON.stringify([modelNames, offers.paths, isMainServer(tags), tags[SERVER_KIND_TAG]]);
      // Remember what the worker offered, if it has models or is ready. Otherwise its empty model
      // list may only mean that the server has not listed its models yet.
      if (offers.models.length > 0 || isServing(tags, MODEL_SERVICE))
        keepRecent(this.#pastOffers, { key, value: { offers, tags, seenAt: clock.now() }, limit: MAX_CACHE_ENTRIES });
      this.#currentOffers = undefined;
      this.#fetchLists();
    });
    this.#fetchLists();
  }

  /**
   * Resolves when every fetch of a worker's model list that is in progress has succeeded or failed.
   */
  async settled(): Promise<void> {
    await Promise.all(this.#pendingFetches);
  }

  /**
   * The models that a worker currently offers or that the gateway's options declare. The names `x`
   * and `x:latest` count as one model.
   */
  get models(): readonly ListedModel[] {
    const modelsByKey = new Map<string, ListedModel>();
    for (const model of this.#allCurrentOffers().flatMap(({ models }) => models)) {
      const key = withoutLatest(model.name);
      const knownModel = modelsByKey.get(key);
      modelsByKey.set(key, {
        ...model,
        name: knownModel?.name === key ? key : model.name,
        details: knownModel ? mergeDetails(knownModel.details, model.details) : model.details,
      });
    }
    return [...modelsByKey.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /**
   * Returns the servers of a model, or undefined if the gateway does not know the model. If `path`
   * is given, only servers that expose this path pattern are included.
   */
  poolOf(requested: string, path?: string): ModelPool | undefined {
    const findModelName = (all: readonly Offers[]): string | undefined => {
      let shortestName: string | undefined;
      for (const offers of all) {
        const name = offers.find(requested)?.name;
        if (name !== undefined && (shortestName === undefined || name.length < shortestName.length))
          shortestName = name;
      }
      return shortestName;
    };
    const name = findModelName(this.#allCurrentOffers()) ?? findModelName(this.#allPastOffers());
    if (name === undefined) return undefined;
    const hasPath = (tags: Tags): boolean => path === undefined || tags[PATH_TAG_PREFIX + path] !== undefined;
    const filter = this.#cachedFilter(
      `${path} ${requested}`,
      { [MODEL_TAG_PREFIX + name]: '', ...(path !== undefined && { [PATH_TAG_PREFIX + path]: '' }) },
      (tags) => Boolean(hasPath(tags) && this.#offersOf(tags).find(requested)),
    );
    return { name, filter, nameAt: ({ tags }) => this.#offersOf(tags).find(requested)?.sentName };
  }

  /**
   * Returns the servers that explicitly expose a path, or undefined if the gateway knows of none.
   * With `withoutModels`, only servers that have no models are included.
   */
  serversOf(path: string, which: 'all' | 'withoutModels'): PathPool | undefined {
    const matchesRequest = (pattern: string): boolean => matchesPath(pattern, path);
    const isWanted = (offers: Offers): boolean =>
      which === 'all' || (!offers.hasModels && offers !== this.#declaredOffers);
    const matchingOffers = (all: readonly Offers[]): readonly Offers[] =>
      all.filter((offers) => isWanted(offers) && offers.paths.some(matchesRequest));
    const presentOffers = matchingOffers(this.#allCurrentOffers());
    const serverOffers = presentOffers.length > 0 ? presentOffers : matchingOffers(this.#allPastOffers());
    const pathPatterns = [...new Set(serverOffers.flatMap(({ paths }) => paths.filter(matchesRequest)))].sort();
    const [firstPattern] = pathPatterns;
    if (firstPattern === undefined) return undefined;
    const workerOffers = serverOffers.filter((offers) => offers !== this.#declaredOffers);
    const isIdempotent =
      workerOffers.length > 0 && workerOffers.every(({ idempotentPaths }) => idempotentPaths.some(matchesRequest));
    const matchesOffers = (offers: Offers): boolean =>
      isWanted(offers) && offers.paths.some((own) => pathPatterns.includes(own));
    const filter = this.#cachedFilter(
      `${which} ${pathPatterns.join(' ')}`,
      { [PATH_TAG_PREFIX + firstPattern]: '' },
      (tags) => matchesOffers(this.#offersOf(tags)),
    );
    return { pattern: firstPattern, filter, isIdempotent };
  }

  /** Returns all servers that have models, for a read-only request that names no model. */
  modelServers(pattern: string): PathPool {
    const filter = this.#cachedFilter(
      'any model',
      { [`${MODEL_TAG_PREFIX}*`]: '' },
      (tags) => this.#offersOf(tags).hasModels,
    );
    return { pattern, filter, isIdempotent: true };
  }

  /** Narrows one of this catalog's filters to the servers that are of one of these kinds. */
  narrowToKinds(filter: TagFilterInput, kinds: readonly ServerKind[]): TagFilterInput {
    const matches = filter as Matches;
    const { key, shownAs } = this.#filterSources.get(matches) as FilterSource;
    // The description stays the same, because it is a label of the metrics.
    return this.#cachedFilter(
      `${kinds.join()} ${key}`,
      shownAs,
      (tags) => kinds.some((kind) => kind === tags[SERVER_KIND_TAG]) && matches(tags),
    );
  }

  /** Whether a server matches the filter, or matched it recently and may be restarting. */
  hasServer(input: TagFilterInput): boolean {
    return this.#workers.registry.poolOf(input).matching.length > 0 || this.#knownTags(input).length > 0;
  }

  /** The same as {@link hasServer}, for main servers (servers that are not fallbacks). */
  hasMainServer(input: TagFilterInput): boolean {
    return this.#knownTags(input).some(isMainServer);
  }

  /**
   * Returns the paths and models that a worker offers, with the models named as the gateway's
   * clients see them.
   */
  offersAt({ tags }: Worker): Offers {
    return this.#offersOf(tags);
  }

  #cachedFilter(key: string, shownAs: Tags, matches: Matches): TagFilterInput {
    const cachedFilter = this.#filterCache.get(key);
    if (cachedFilter !== undefined) return cachedFilter;
    const filter = describedFilter(shownAs, matches);
    this.#filterSources.set(matches, { key, shownAs });
    keepRecent(this.#filterCache, { key, value: filter, limit: MAX_CACHE_ENTRIES });
    return filter;
  }

  /** Returns the tags of the servers that match the filter now, or have matched it recently. */
  #knownTags(input: TagFilterInput): readonly Tags[] {
    const { filter, matching } = this.#workers.registry.poolOf(input);
    return [...matching, ...this.#recentPastOffers()].map(({ tags }) => tags).filter((tags) => filter.matches(tags));
  }

  #allCurrentOffers(): readonly Offers[] {
    this.#currentOffers ??= [
      ...this.#workers.registry.workers().map(({ tags }) => this.#offersOf(tags)),
      this.#declaredOffers,
    ];
    return this.#currentOffers;
  }

  #allPastOffers(): readonly Offers[] {
    return this.#recentPastOffers().map(({ offers }) => offers);
  }

  #recentPastOffers(): readonly { readonly offers: Offers; readonly tags: Tags }[] {
    const now = this.#clock.now();
    return [...this.#pastOffers.values()].filter(({ seenAt }) => now - seenAt < PAST_OFFERS_TTL_MS);
  }

  #offersOf(tags: Tags): Offers {
    const cachedOffers = this.#offersByTags.get(tags);
    if (cachedOffers !== undefined) return cachedOffers;
    const tagsWithPrefix = (prefix: string): [string, string][] =>
      Object.entries(tags).flatMap(([key, value]) =>
        key.startsWith(prefix) ? [[key.slice(prefix.length), value]] : [],
      );
    const serverModels =
      this.#modelLists.get(tags[LIST_TAG] ?? '') ??
      tagsWithPrefix(MODEL_TAG_PREFIX).map(([name, own]) => ({ name, ownName: own || name, details: {} }));
    const [paths = [], idempotentPaths = []] = [PATH_TAG_PREFIX, IDEMPOTENT_TAG_PREFIX].map((prefix) =>
      tagsWithPrefix(prefix).map(([path]) => path),
    );
    const offers = new Offers(this.#withDeclaredNames(serverModels), {
      paths,
      idempotentPaths,
      hasList: tags[LIST_TAG] !== undefined,
    });
    this.#offersByTags.set(tags, offers);
    return offers;
  }

  #withDeclaredNames(models: readonly ListedModel[]): readonly ListedModel[] {
    if (this.#declaredModels.length === 0) return models;
    const offers = new Offers(models);
    return models.flatMap((model) => {
      const declaredMatches = this.#declaredModels.filter(({ ownName }) => offers.find(ownName)?.name === model.name);
      return declaredMatches.length === 0
        ? [model]
        : declaredMatches.map(({ name, ownName }) => (name === ownName ? model : { ...model, name }));
    });
  }

  #fetchLists(): void {
    const workersByListId = new Map(this.#workers.registry.workers().map((worker) => [worker.tags[LIST_TAG], worker]));
    for (const listId of this.#modelLists.keys()) if (!workersByListId.has(listId)) this.#modelLists.delete(listId);
    for (const [listId, worker] of workersByListId) {
      if (listId === undefined || this.#modelLists.has(listId)) continue;
      this.#modelLists.set(listId, undefined);
      const pendingFetch: Promise<void> = this.#fetchList(listId, worker).finally(() =>
        this.#pendingFetches.delete(pendingFetch),
      );
      this.#pendingFetches.add(pendingFetch);
    }
  }

  async #fetchList(id: string, worker: Worker): Promise<void> {
    const { registry } = this.#workers;
    try {
      const listBytes = await this.#workers.callInternal(worker, listMethod, {
        request: new Uint8Array(0),
        timeoutMs: FETCH_TIMEOUT_MS,
      });
      if (this.#modelLists.has(id)) this.#modelLists.set(id, parseModelList(listBytes));
    } catch {
      // The fetch is retried later. Until then, the gateway knows only the models that fit into the
      // worker's tags.
      this.#modelLists.delete(id);
      if (!this.#workers.isClosed) this.#clock.schedule(REFETCH_DELAY_MS, () => this.#fetchLists(), { unref: true });
      return;
    }
    this.#offersByTags = new WeakMap();
    for (const { nodeId, tags } of registry.workers()) if (tags[LIST_TAG] === id) registry.matchAgain(nodeId);
  }
}

type Matches = (tags: Tags) => boolean;

interface FilterSource {
  readonly key: string;
  readonly shownAs: Tags;
}

const PAST_OFFERS_TTL_MS = 600_000;
const MAX_CACHE_ENTRIES = 1_000;
const FETCH_TIMEOUT_MS = 3_000;
const REFETCH_DELAY_MS = 5_000;
