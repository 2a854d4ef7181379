import type { Clock } from '../../../base/interfaces/environment.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import { IDEMPOTENT_TAG, isMainServer, MODEL_SERVICE, MODEL_TAG, PATH_TAG } from '../../../cluster/admin/model-tags.ts';
import type { ClusterClient } from '../../../cluster/pool/cluster-client.ts';
import { describedFilter, type TagFilterInput } from '../../../cluster/pool/routing/tag-filter.ts';
import { isServing, type Worker } from '../../../cluster/pool/routing/worker.ts';
import type { Tags } from '../../../cluster/swim/node-info.ts';
import {
  LIST_TAG,
  type ListedModel,
  listMethod,
  mergeDetails,
  parseModelList,
  withoutLatest,
} from '../relay/model-list.ts';
import { Offers } from '../relay/offers.ts';
import { matchesPath } from '../relay/path-patterns.ts';

/** The servers that have the model of a request. */
export interface ModelPool {
  /** The name of the model in the list, the log and the metrics. */
  readonly name: string;
  readonly filter: TagFilterInput;
  /** What the request must call the model at a worker. */
  nameAt(worker: Worker): string | undefined;
}

/** The servers that have listed the path of a request. */
export interface PathPool {
  /** The first pattern that fits, for the log and the metrics. */
  readonly pattern: string;
  readonly filter: TagFilterInput;
  /** Whether all of these servers say that the request is safe to repeat. */
  readonly isIdempotent: boolean;
}

/**
 * What a gateway was told of before any server has it. A model whose `ownName` differs renames that
 * model of every server, unless its own name is declared too.
 */
export interface Declared {
  readonly models: readonly ListedModel[];
  readonly paths: readonly string[];
}

/**
 * The models and paths that a gateway takes requests for: those of its workers, those that it was
 * told of, and for ten minutes those whose last worker has gone, because it may be restarting.
 */
export class Catalog {
  readonly #workers: ClusterClient;
  readonly #clock: Clock;
  readonly #declared: Offers;
  readonly #names: readonly ListedModel[];
  /** The lists of workers, by the value of their tag. Undefined while one is fetched. */
  readonly #lists = new Map<string, readonly ListedModel[] | undefined>();
  readonly #fetches = new Set<Promise<void>>();
  /** What workers offered before they changed or left, by the names in it. */
  readonly #earlier = new Map<string, { readonly offers: Offers; readonly tags: Tags; readonly at: number }>();
  /** A filter keeps its identity, because the registry remembers which workers match it. */
  readonly #filters = new Map<string, TagFilterInput>();
  #offers = new WeakMap<Tags, Offers>();
  #present: readonly Offers[] | undefined;

  constructor(workers: ClusterClient, clock: Clock, { models, paths }: Declared) {
    this.#workers = workers;
    this.#clock = clock;
    this.#declared = new Offers(
      models.map(({ name }) => ({ name, ownName: name, details: {} })),
      { paths },
    );
    this.#names = models;
    workers.registry.subscribe((event) => {
      const { tags } = event.kind === 'workerUpdated' ? event.previous : event.worker;
      const offers = this.#offersOf(tags);
      const key = JSON.stringify([offers.models.map(({ name }) => name), offers.paths, isMainServer(tags)]);
      // A server that is not ready may have models that it has not listed yet.
      if (offers.models.length > 0 || isServing(tags, MODEL_SERVICE))
        keepRecent(this.#earlier, { key, value: { offers, tags, at: clock.now() }, limit: MAX_REMEMBERED });
      this.#present = undefined;
      this.#fetchLists();
    });
    this.#fetchLists();
  }

  /** Resolves when the lists of all present workers are known, or could not be had. */
  async settled(): Promise<void> {
    await Promise.all(this.#fetches);
  }

  /**
   * The models that a worker has now, or that the gateway was told of. `x` and `x:latest` are one.
   */
  get models(): readonly ListedModel[] {
    const byKey = new Map<string, ListedModel>();
    for (const model of this.#allPresent().flatMap(({ models }) => models)) {
      const key = withoutLatest(model.name);
      const known = byKey.get(key);
      byKey.set(key, {
        ...model,
        name: known?.name === key ? key : model.name,
        details: known ? mergeDetails(known.details, model.details) : model.details,
      });
    }
    return [...byKey.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /**
   * Returns the servers of a model; undefined if the gateway takes no requests for it. With `path`,
   * only those that have listed that pattern.
   */
  poolOf(requested: string, path?: string): ModelPool | undefined {
    const nameIn = (all: readonly Offers[]): string | undefined => {
      let shortest: string | undefined;
      for (const offers of all) {
        const name = offers.find(requested)?.name;
        if (name !== undefined && (shortest === undefined || name.length < shortest.length)) shortest = name;
      }
      return shortest;
    };
    const name = nameIn(this.#allPresent()) ?? nameIn(this.#allEarlier());
    if (name === undefined) return undefined;
    const hasPath = (tags: Tags): boolean => path === undefined || tags[PATH_TAG + path] !== undefined;
    const filter = this.#filter(
      `${path} ${requested}`,
      { [MODEL_TAG + name]: '', ...(path !== undefined && { [PATH_TAG + path]: '' }) },
      (tags) => Boolean(hasPath(tags) && this.#offersOf(tags).find(requested)),
    );
    return { name, filter, nameAt: ({ tags }) => this.#offersOf(tags).find(requested)?.sentName };
  }

  /**
   * Returns the servers that have listed a path, or only those of them without models; undefined if
   * the gateway knows of none.
   */
  serversOf(path: string, which: 'all' | 'withoutModels'): PathPool | undefined {
    const fits = (pattern: string): boolean => matchesPath(pattern, path);
    const isWanted = (offers: Offers): boolean => which === 'all' || (!offers.hasModels && offers !== this.#declared);
    const among = (all: readonly Offers[]): readonly Offers[] =>
      all.filter((offers) => isWanted(offers) && offers.paths.some(fits));
    const present = among(this.#allPresent());
    const servers = present.length > 0 ? present : among(this.#allEarlier());
    const patterns = [...new Set(servers.flatMap(({ paths }) => paths.filter(fits)))].sort();
    const [pattern] = patterns;
    if (pattern === undefined) return undefined;
    const marking = servers.filter((offers) => offers !== this.#declared);
    const isIdempotent = marking.length > 0 && marking.every(({ idempotentPaths }) => idempotentPaths.some(fits));
    const matches = (offers: Offers): boolean => isWanted(offers) && offers.paths.some((own) => patterns.includes(own));
    const filter = this.#filter(`${which} ${patterns.join(' ')}`, { [PATH_TAG + pattern]: '' }, (tags) =>
      matches(this.#offersOf(tags)),
    );
    return { pattern, filter, isIdempotent };
  }

  /** Returns all servers with models, for a request that only reads. */
  modelServers(pattern: string): PathPool {
    const filter = this.#filter('any model', { [`${MODEL_TAG}*`]: '' }, (tags) => this.#offersOf(tags).hasModels);
    return { pattern, filter, isIdempotent: true };
  }

  /** Whether a main server matches the filter, or did so lately and may be restarting. */
  hasMainServer(input: TagFilterInput): boolean {
    const { filter, matching } = this.#workers.registry.poolOf(input);
    return [...matching, ...this.#remembered()].some(({ tags }) => isMainServer(tags) && filter.matches(tags));
  }

  /** The paths and the models of one worker, by the gateway's names. */
  offersAt({ tags }: Worker): Offers {
    return this.#offersOf(tags);
  }

  #filter(key: string, shownAs: Tags, matches: (tags: Tags) => boolean): TagFilterInput {
    const filter = this.#filters.get(key) ?? describedFilter(shownAs, matches);
    if (!this.#filters.has(key)) keepRecent(this.#filters, { key, value: filter, limit: MAX_REMEMBERED });
    return filter;
  }

  #allPresent(): readonly Offers[] {
    this.#present ??= [...this.#workers.registry.workers().map(({ tags }) => this.#offersOf(tags)), this.#declared];
    return this.#present;
  }

  #allEarlier(): readonly Offers[] {
    return this.#remembered().map(({ offers }) => offers);
  }

  #remembered(): readonly { readonly offers: Offers; readonly tags: Tags }[] {
    const now = this.#clock.now();
    return [...this.#earlier.values()].filter(({ at }) => now - at < REMEMBERED_MS);
  }

  #offersOf(tags: Tags): Offers {
    const known = this.#offers.get(tags);
    if (known !== undefined) return known;
    const named = (prefix: string): [string, string][] =>
      Object.entries(tags).flatMap(([key, value]) =>
        key.startsWith(prefix) ? [[key.slice(prefix.length), value]] : [],
      );
    const own =
      this.#lists.get(tags[LIST_TAG] ?? '') ??
      named(MODEL_TAG).map(([name, own]) => ({ name, ownName: own || name, details: {} }));
    const [paths = [], idempotentPaths = []] = [PATH_TAG, IDEMPOTENT_TAG].map((prefix) =>
      named(prefix).map(([path]) => path),
    );
    const offers = new Offers(this.#renamed(own), { paths, idempotentPaths, hasList: tags[LIST_TAG] !== undefined });
    this.#offers.set(tags, offers);
    return offers;
  }

  #renamed(models: readonly ListedModel[]): readonly ListedModel[] {
    if (this.#names.length === 0) return models;
    const offers = new Offers(models);
    return models.flatMap((model) => {
      const names = this.#names.filter(({ ownName }) => offers.find(ownName)?.name === model.name);
      return names.length === 0
        ? [model]
        : names.map(({ name, ownName }) => (name === ownName ? model : { ...model, name }));
    });
  }

  #fetchLists(): void {
    const byList = new Map(this.#workers.registry.workers().map((worker) => [worker.tags[LIST_TAG], worker]));
    for (const id of this.#lists.keys()) if (!byList.has(id)) this.#lists.delete(id);
    for (const [id, worker] of byList) {
      if (id === undefined || this.#lists.has(id)) continue;
      this.#lists.set(id, undefined);
      const fetching: Promise<void> = this.#fetchList(id, worker).finally(() => this.#fetches.delete(fetching));
      this.#fetches.add(fetching);
    }
  }

  async #fetchList(id: string, worker: Worker): Promise<void> {
    const { registry } = this.#workers;
    try {
      const bytes = await this.#workers.ask(worker, listMethod, {
        request: new Uint8Array(0),
        timeoutMs: FETCH_TIMEOUT_MS,
      });
      if (this.#lists.has(id)) this.#lists.set(id, parseModelList(bytes));
    } catch {
      // The worker's tags name its first models meanwhile.
      this.#lists.delete(id);
      if (!this.#workers.isClosed) this.#clock.schedule(REFETCH_MS, () => this.#fetchLists(), { unref: true });
      return;
    }
    this.#offers = new WeakMap();
    for (const { nodeId, tags } of registry.workers()) if (tags[LIST_TAG] === id) registry.matchAgain(nodeId);
  }
}

const REMEMBERED_MS = 600_000;
const MAX_REMEMBERED = 1_000;
const FETCH_TIMEOUT_MS = 3_000;
const REFETCH_MS = 5_000;
