import { RpcError } from '../../../base/errors/rpc-error.ts';
import { ServiceWorkers } from './service-workers.ts';
import { firstAfter, type PickContext } from './strategies.ts';
import { parseTagFilter, type TagFilter, type TagFilterInput } from './tag-filter.ts';
import { isServing, type LiveWorker, mayHaveService } from './worker.ts';

/**
 * Caches which workers match a filter until the workers change, so that a call does not compare the
 * tags of a thousand workers.
 */
export class CandidatePools {
  readonly #workers: WorkerTable;
  readonly #onFailure: OnFilterFailure;
  readonly #byInput = new Map<string, CandidatePool>();
  /** Different ways to write a filter share a pool. */
  readonly #byDescription = new Map<string, CandidatePool>();
  readonly #byFunction = new WeakMap<object, CandidatePool>();
  #groups = new Groups([]);

  constructor(workers: WorkerTable, onFailure: OnFilterFailure) {
    this.#workers = workers;
    this.#onFailure = onFailure;
  }

  /**
   * Returns the pool of workers that match a filter. Its lists are valid until the workers change.
   * @throws RpcError `INVALID_ARGUMENT` for an invalid filter.
   */
  poolFor(input: TagFilterInput): CandidatePool {
    return (typeof input === 'function' ? this.#functionPool(input) : this.#pairsPool(input)).updated();
  }

  /** Creates a pool for a filter without caching it, so that no other filter shares the pool. */
  create(filter: TagFilter): CandidatePool {
    return new CandidatePool(filter, { workers: this.#workers, onFailure: this.#onFailure });
  }

  /**
   * Returns an object that is shared by all pools that currently have the same workers, so that
   * statistics can be kept for that set of workers. A pool keeps its group object when workers join
   * or leave, unless the pools of the group then no longer have the same workers.
   */
  groupOf(pool: CandidatePool): WorkerGroup {
    const workers = this.#workers.ordered;
    pool.updated();
    if (this.#groups.workers !== workers || this.#groups.size > MAX_REMEMBERED_FILTERS)
      this.#groups = new Groups(workers);
    if (pool.groupedBy !== this.#groups) this.#groups.add(pool);
    return pool.group;
  }

  #functionPool(input: TagFilterInput & object): CandidatePool {
    const pool = this.#byFunction.get(input) ?? this.create(parseTagFilter(input));
    this.#byFunction.set(input, pool);
    return pool;
  }

  #pairsPool(input: TagFilterInput): CandidatePool {
    // Only string filters are cached by input. An object is parsed on every call, because the
    // application may have modified it.
    const known = typeof input === 'string' ? this.#byInput.get(input) : undefined;
    if (known) return known;
    const filter = parseTagFilter(input);
    const pool = this.#byDescription.get(filter.description) ?? this.create(filter);
    cachePool(this.#byDescription, filter.description, pool);
    if (typeof input === 'string') cachePool(this.#byInput, input, pool);
    return pool;
  }
}

/**
 * The workers that match one tag filter and, optionally, have one service. Each list is in
 * ascending order of node id.
 */
export class CandidatePool {
  readonly filter: TagFilter;
  /** The service that the workers must have. Undefined if the pool only applies the filter. */
  readonly service: string | undefined;
  /** The pool of the same filter without a service. */
  readonly withoutService: CandidatePool;
  /**
   * The context that a strategy gets for calls without an affinity. It is created once, to avoid an
   * allocation for each call.
   */
  readonly context: PickContext = { pool: this };
  /** All workers of the pool, the local node included. */
  matching: readonly LiveWorker[] = [];
  healthy: readonly LiveWorker[] = [];
  suspect: readonly LiveWorker[] = [];
  /**
   * The local node, if it could serve the calls of this pool and is missing from `healthy` only
   * because `includeLocal` is not set.
   */
  excludedLocal: LiveWorker | undefined;
  /** The first error that the filter function threw, with the worker for which it threw. */
  failure: FilterFailure | undefined;
  /**
   * The group of all pools with the same workers. Use {@link CandidatePools.groupOf} to read an
   * up-to-date value.
   */
  group: WorkerGroup = { nodeIds: NO_IDS };
  groupedBy: object | undefined;
  readonly #source: PoolSource;
  #workers: readonly LiveWorker[] = [];
  #owners: readonly LiveWorker[] | undefined;
  #nodeIds: ReadonlySet<string> | undefined;
  #serviceWorkers: ServiceWorkers | undefined;
  #byService: Map<string, CandidatePool> | undefined;

  constructor(
    filter: TagFilter,
    source: PoolSource,
    narrowed?: { readonly from: CandidatePool; readonly service: string },
  ) {
    this.filter = filter;
    this.service = narrowed?.service;
    this.withoutService = narrowed?.from ?? this;
    this.#source = source;
  }

  /**
   * Returns the workers of this pool that have the service, or may have it: see
   * {@link mayHaveService}.
   */
  withService(service: string): CandidatePool {
    this.#byService ??= new Map();
    let pool = this.#byService.get(service);
    if (pool === undefined) {
      pool = new CandidatePool(this.filter, this.#source, { from: this, service });
      cachePool(this.#byService, service, pool);
    }
    return pool.updated();
  }

  /** The `matching` workers, without the local node once it has left its cluster. */
  get members(): readonly LiveWorker[] {
    return this.matching.filter(({ nodeId }) => nodeId !== this.#source.workers.departedLocalId);
  }

  /**
   * The workers among which the service's keys are distributed: the members that are ready. A
   * worker that does not announce its services may lack this service, so such workers count only if
   * no worker of the pool announces any.
   */
  get owners(): readonly LiveWorker[] {
    if (this.#owners !== undefined) return this.#owners;
    const { members } = this;
    const announced = members.filter(({ services = [] }) => services.length > 0);
    const counted = announced.length > 0 ? announced : members.filter(({ services }) => services === undefined);
    this.#owners = counted.filter(({ tags }) => isServing(tags, this.service ?? ''));
    return this.#owners;
  }

  /**
   * The readiness and capacity that the `matching` workers announce for the pool's service, or for
   * their whole server if the pool has no service.
   */
  get serviceWorkers(): ServiceWorkers {
    this.#serviceWorkers ??= new ServiceWorkers(this.service ?? '', this.matching);
    return this.#serviceWorkers;
  }

  /** The ids of the `matching` workers. */
  get nodeIds(): ReadonlySet<string> {
    this.#nodeIds ??= new Set(this.matching.map(({ nodeId }) => nodeId));
    return this.#nodeIds;
  }

  /** Brings the lists up to date if the workers have changed, and returns the pool. */
  updated(): this {
    const { ordered, excludedLocalId } = this.#source.workers;
    if (ordered === this.#workers) return this;
    this.matching = this.#match(ordered);
    const local = this.matching.find(({ nodeId }) => nodeId === excludedLocalId);
    this.excludedLocal = this.service !== undefined && local?.services?.length === 0 ? undefined : local;
    this.healthy = this.matching.filter((worker) => worker.health === 'healthy' && worker !== local);
    this.suspect = this.matching.filter((worker) => worker.health === 'suspect' && worker !== local);
    this.#owners = undefined;
    this.#nodeIds = undefined;
    this.#serviceWorkers = undefined;
    this.#workers = ordered;
    return this;
  }

  #match(workers: readonly LiveWorker[]): readonly LiveWorker[] {
    const { service } = this;
    if (service !== undefined) {
      this.failure = this.withoutService.updated().failure;
      return this.withoutService.matching.filter((worker) => mayHaveService(worker, service));
    }
    this.failure = undefined;
    const recordFailure = (failure: FilterFailure): void => {
      this.failure ??= failure;
      this.#source.onFailure(failure);
    };
    return workers.filter((worker) => isMatch(this.filter, worker, recordFailure));
  }
}

interface PoolSource {
  readonly workers: WorkerTable;
  readonly onFailure: OnFilterFailure;
}

/**
 * A set of workers that one or more filters match. Latency statistics and queues are kept for each
 * group.
 */
export interface WorkerGroup {
  nodeIds: ReadonlySet<string>;
}

const NO_IDS: ReadonlySet<string> = new Set();

/**
 * Assigns pools with the same workers to the same group. An instance is valid for one version of
 * the worker list, and is replaced when the workers change.
 */
class Groups {
  readonly workers: readonly LiveWorker[];
  readonly #byNodeIds = new Map<string, WorkerGroup>();
  readonly #inUse = new Set<object>();

  constructor(workers: readonly LiveWorker[]) {
    this.workers = workers;
  }

  get size(): number {
    return this.#inUse.size;
  }

  add(pool: CandidatePool): void {
    const nodeIds = [...pool.healthy, ...pool.suspect].map(({ nodeId }) => nodeId);
    const key = JSON.stringify(nodeIds);
    const known = this.#byNodeIds.get(key);
    pool.group = known ?? (this.#inUse.has(pool.group) ? { nodeIds: NO_IDS } : pool.group);
    pool.groupedBy = this;
    if (known !== undefined) return;
    pool.group.nodeIds = new Set(nodeIds);
    this.#byNodeIds.set(key, pool.group);
    this.#inUse.add(pool.group);
  }
}

/**
 * Whether a node matches a filter. If the application's filter function throws, for example because
 * a tag is missing, the error goes to `onFailure` and the node does not match. One unusual node
 * therefore cannot make all calls fail.
 */
export function isMatch(
  filter: TagFilter,
  { nodeId, tags }: Pick<LiveWorker, 'nodeId' | 'tags'>,
  onFailure: OnFilterFailure,
): boolean {
  try {
    return filter.matches(tags);
  } catch (thrown) {
    onFailure({ filter, nodeId, error: RpcError.from(thrown) });
    return false;
  }
}

/** An error that a filter function threw for a node. */
export interface FilterFailure {
  readonly filter: TagFilter;
  readonly nodeId: string;
  readonly error: RpcError;
}

type OnFilterFailure = (failure: FilterFailure) => void;

/**
 * Adds a pool to a cache, and clears the cache first if it is full. The size is limited because
 * filters may be built from user input.
 */
function cachePool(pools: Map<string, CandidatePool>, name: string, pool: CandidatePool): void {
  if (pools.size >= MAX_REMEMBERED_FILTERS) pools.clear();
  pools.set(name, pool);
}

const MAX_REMEMBERED_FILTERS = 1000;

/** Stores the workers, both indexed by node id and sorted by node id. */
export class WorkerTable {
  readonly #byId = new Map<string, LiveWorker>();
  #ordered: readonly LiveWorker[] = [];
  /**
   * The id of the local node if `includeLocal` is not set. The local node then gets only calls that
   * are addressed to it, by node id or by a key that it owns.
   */
  excludedLocalId: string | undefined;
  /**
   * The id of the local node after it has left its cluster. From then on, the node owns no keys.
   */
  departedLocalId: string | undefined;

  /**
   * All workers in ascending order of node id. Every change creates a new array, so callers can
   * detect changes by comparing references.
   */
  get ordered(): readonly LiveWorker[] {
    return this.#ordered;
  }

  /** The workers of `ordered`, without the local node unless `includeLocal` is set. */
  get listed(): readonly LiveWorker[] {
    return this.size === this.#ordered.length
      ? this.#ordered
      : this.#ordered.filter(({ nodeId }) => nodeId !== this.excludedLocalId);
  }

  /** The number of workers in `listed`. */
  get size(): number {
    return this.#ordered.length - (this.excludedLocalId !== undefined && this.#byId.has(this.excludedLocalId) ? 1 : 0);
  }

  get(nodeId: string): LiveWorker | undefined {
    return this.#byId.get(nodeId);
  }

  /** Adds a worker, or replaces the one with its id. */
  put(worker: LiveWorker): void {
    const replaced = this.#byId.has(worker.nodeId) ? 1 : 0;
    this.#ordered = this.#ordered.toSpliced(firstAfter(this.#ordered, worker.nodeId) - replaced, replaced, worker);
    this.#byId.set(worker.nodeId, worker);
  }

  delete(nodeId: string): void {
    if (this.#byId.delete(nodeId)) this.#ordered = this.#ordered.toSpliced(firstAfter(this.#ordered, nodeId) - 1, 1);
  }
}
