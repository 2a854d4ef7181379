import { AsyncResource } from 'node:async_hooks';
import { expectBooleans, expectNames, invalidArgument, invalidSecret } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, LogFields } from '../../base/interfaces/environment.ts';
import { systemClock, systemRandom } from '../../base/system/system-clock.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { MembershipEvent } from '../../gossip/swim/effects.ts';
import { isActive, type NodeInfo, type Tags } from '../../gossip/swim/node-info.ts';
import { isWorkerFault } from '../../rpc/retry/failure.ts';
import { warnOfMisspelledService, warnOnce } from '../../rpc/runtime/mistakes.ts';
import type { Affinity } from '../routing/affinity.ts';
import {
  type CandidatePool,
  CandidatePools,
  type FilterFailure,
  isMatch,
  type WorkerGroup,
  WorkerTable,
} from '../routing/candidates.ts';
import type { ErrorRates } from '../routing/error-rates.ts';
import {
  announcedServices,
  findElsewhere,
  namedWorkerError,
  noWorkerError,
  type UnreachableWorker,
} from '../routing/no-worker.ts';
import type { NodeIds } from '../routing/node-ids.ts';
import { listSets, NO_NODE_ID_SETS } from '../routing/node-ids.ts';
import { expectNodeSource, type NodeSource } from '../routing/node-source.ts';
import { freeWorkers } from '../routing/pick.ts';
import { createStrategy, type Strategy, type StrategyName } from '../routing/strategies.ts';
import { parseTagFilter, type TagFilter, type TagFilterInput } from '../routing/tag-filter.ts';
import {
  createWorker,
  isSameWorker,
  type LiveWorker,
  mayHaveService,
  toSnapshot,
  type Worker,
  type WorkerEvent,
} from '../routing/worker.ts';
import { WorkerHealth } from '../routing/worker-health.ts';
import { type CallToken, WorkerLoads } from '../routing/worker-loads.ts';
import { bindFilter, parseBoundFilter } from './bound-filter.ts';
import { EjectionLog } from './ejection-log.ts';

/** The settings of a {@link WorkerRegistry}. All are optional. */
export interface WorkerRegistryOptions {
  /** The tags that make a node a worker. Default `role=worker`. */
  readonly workerFilter?: string | Tags;
  /**
   * Whether a call that may go to any worker can go to the local node. Default false, with a
   * warning if the node calls a service that it has itself. Calls with `ownerOf` or `nodeId`, and
   * broadcasts, can always reach the local node.
   */
  readonly includeLocal?: boolean;
  /**
   * Prefers the workers whose tag `zone` has this value, as long as they have no more than twice as
   * many calls each as the other workers. Default: no preference.
   */
  readonly zone?: string;
  /**
   * Workers that match this filter get every call while at least one of them is healthy and has a
   * free slot. Otherwise calls go to the other workers. Give the preferred workers a `capacity`, or
   * they are never full. Default: no preference.
   *
   * @example
   * prefer: 'region=eu'
   */
  readonly prefer?: TagFilterInput;
}

/** The options of {@link WorkerRegistry.selectWorker}. */
export interface SelectOptions {
  /** Node ids that must not be chosen, for example those that already failed this call. */
  readonly exclude?: readonly string[];
  /** Node ids that are chosen only when no other healthy worker matches. */
  readonly avoid?: ReadonlySet<string>;
  /**
   * Sends related calls to the same worker, for as long as that worker is healthy and has no more
   * than its share of the calls.
   */
  readonly affinity?: Affinity;
}

/** The inputs, other than load, to the choice among free workers. */
interface WorkerChoiceOptions {
  readonly affinity?: Affinity | undefined;
  readonly errorRates?: ErrorRates;
  readonly method?: string;
}

/**
 * Keeps track of the workers of a cluster, and chooses one for each call.
 *
 * A worker is an alive or suspect node whose tags match `workerFilter`. Healthy workers are ranked
 * first, then workers that are ejected or listed in `avoid`, then suspect workers. The strategy
 * chooses within the first of these groups that is not empty.
 *
 * @example
 * const registry = new WorkerRegistry(cluster, 'leastConnections');
 * const { label, address } = registry.selectWorker('role=worker,zone=eu');
 */
export class WorkerRegistry {
  /** @internal The cluster whose workers these are. */
  readonly source: NodeSource;
  /** The circuit breaker that tracks the workers' failures across all methods. @internal */
  readonly health: WorkerHealth;
  /** @internal */
  readonly ejectionLog: EjectionLog;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #strategy: Strategy;
  /**
   * Whether workers with high error rates are throttled (see {@link ErrorRates}). This applies only
   * to built-in strategies that use load, because a worker that fails quickly looks idle to them.
   */
  readonly #usesErrorRates: boolean;
  readonly #workerFilter: TagFilter;
  readonly #includeLocal: boolean | undefined;
  readonly #zone: string | undefined;
  readonly #preferredPool: CandidatePool | undefined;
  readonly #workers = new WorkerTable();
  readonly #onFilterFailure = ({ filter, nodeId, error }: FilterFailure): void =>
    this.warn('a filter threw for a node, which counts as not matching', error, {
      filter: filter.description,
      node: nodeId,
    });
  readonly #pools = new CandidatePools(this.#workers, this.#onFilterFailure, parseBoundFilter);
  readonly #unfilteredPool = this.#pools.poolFor(ANY_TAGS);
  #acquiringService: number | undefined;
  readonly #loads = new WorkerLoads();
  readonly #listeners = new Set<(event: WorkerEvent) => void>();
  readonly #unsubscribers: readonly ((() => void) | undefined)[];
  /**
   * The processes that are no longer workers but are still finishing their calls, because they have
   * left gracefully or changed their tags. The key is the node id.
   */
  readonly #departedWorkers = new Map<string, { readonly epoch: number; hasLeft: boolean }>();
  /**
   * The workers that were declared failed while they had calls from this process, by node id. Such
   * a worker may be alive, with its event loop blocked by a long computation.
   */
  readonly #failedWithCalls = new Map<string, Worker>();
  /** The ids of the workers from {@link putDirect}. */
  readonly #directWorkerIds = new Set<string>();
  readonly #lastWarningTimes = new Map<string, number>();
  /** The services for which {@link warnOfOwnService} has logged. */
  readonly #warnedServices = new Set<string>();

  /** @throws RpcError `INVALID_ARGUMENT` for an unknown strategy or option, or a wrong filter. */
  constructor(
    source: NodeSource,
    strategy: StrategyName | Strategy = 'leastConnections',
    options: AllowUndefined<WorkerRegistryOptions> = {},
  ) {
    expectNames('', options, REGISTRY_OPTIONS);
    expectBooleans({ includeLocal: options.includeLocal });
    if (typeof (options.zone ?? '') !== 'string') throw invalidArgument('zone', 'a string', options.zone);
    expectNodeSource(source);
    this.source = source;
    const logger = source.runtime?.logger;
    this.#clock = source.runtime?.clock ?? systemClock;
    const labelOf = (nodeId: string): string => this.#workers.get(nodeId)?.label ?? nodeId;
    this.ejectionLog = new EjectionLog({ clock: this.#clock, logger }, labelOf);
    this.health = new WorkerHealth(() => this.workerCount(), { listener: this.ejectionLog });
    this.#strategy =
      typeof strategy === 'string' ? createStrategy(strategy, source.runtime?.random ?? systemRandom) : strategy;
    this.#usesErrorRates = typeof strategy === 'string' && this.#strategy.usesLoad === true;
    this.#workerFilter = parseTagFilter(options.workerFilter ?? 'role=worker');
    this.#includeLocal = options.includeLocal;
    bindFilter(options.prefer);
    this.#preferredPool =
      options.prefer === undefined ? undefined : this.#pools.create(parseBoundFilter(options.prefer, 'prefer'));
    this.#zone = options.zone;
    const wantedLoads = (now: number): readonly string[] =>
      this.#loads.refresh(now).filter((nodeId) => nodeId !== this.#workers.excludedLocalId);
    this.#unsubscribers = [
      source.subscribe((event) => this.#onEvent(event), { coalesceMs: 0 }),
      source.onLocalChange?.((node) => this.#onLocalChange(node)),
      source.onLoad?.((report) => this.#loads.report(report)),
      this.#strategy.usesLoad === false ? undefined : source.followLoads?.({ wantedLoads }),
    ];
    this.refresh();
  }

  /** @internal */
  get workerFilter(): TagFilter {
    return this.#workerFilter;
  }

  /** The option as the program has passed it. @internal */
  get includeLocal(): boolean | undefined {
    return this.#includeLocal;
  }

  /** @internal */
  get strategyName(): string {
    return this.#strategy.name;
  }

  /** Reloads all nodes from the source. @internal */
  refresh(): void {
    this.#resetWorkers(this.source.nodes());
  }

  /**
   * Adds or updates a worker that is not a node of the cluster, and that only this process can
   * call.
   * @internal
   */
  putDirect(node: NodeInfo): void {
    this.#directWorkerIds.add(node.nodeId);
    this.#emit([this.#updateWorker(node)]);
  }

  /**
   * Evaluates all filters again for a worker. This is needed for internal filters that depend on
   * more than the worker's tags. @internal
   */
  matchAgain(nodeId: string): void {
    const worker = this.#workers.get(nodeId);
    if (worker === undefined) return;
    this.#workers.put(worker);
    this.#emit([{ kind: 'workerUpdated', worker, previous: worker }]);
  }

  /**
   * Returns a snapshot of the workers that match the filter, in ascending order of node id.
   * @throws RpcError `INVALID_ARGUMENT` for an invalid filter.
   */
  workers(filter: TagFilterInput = ANY_TAGS): readonly Worker[] {
    const parsedFilter = parseTagFilter(filter);
    return this.#workers.listed
      .filter((worker) => isMatch(parsedFilter, worker, this.#onFilterFailure))
      .map(toSnapshot);
  }

  /** Returns the number of workers, including suspect ones. */
  workerCount(): number {
    return this.#workers.size;
  }

  /**
   * Chooses a worker that matches the filter. The `callsInFlight` of the returned worker stays up
   * to date.
   * @throws RpcError `UNAVAILABLE` when none matches, `INVALID_ARGUMENT` for a wrong filter or
   * option.
   */
  selectWorker(filter: TagFilterInput = ANY_TAGS, options: AllowUndefined<SelectOptions> = {}): Worker {
    // expectNames allocates, and this is the hot path: it is only called to report an error.
    for (const name in options) if (!(name in SELECT_OPTION_NAMES)) expectNames('', options, SELECT_OPTION_NAMES);
    const { exclude = [], avoid, affinity } = options;
    if (typeof affinity === 'object' && 'ownerOf' in Object(affinity))
      throw invalidSecret(
        'affinity',
        'a string or { prefixOf: string }: an owner depends on the service, so ask workers.ownerOf() for it',
      );
    const now = this.#clock.now();
    const ejectedWorkers = this.health.ejected(now);
    bindFilter(filter);
    const pool = this.poolOf(filter);
    const excludedSets = listSets(pool.serviceWorkers.notServing, exclude.length === 0 ? undefined : new Set(exclude));
    const ejectedOrAvoided = listSets(ejectedWorkers, avoid);
    const { preferred } = this;
    const failingSets = preferred.length === 0 ? NO_NODE_ID_SETS : [this.health.failing(now)];
    // Unlike a `ClusterClient`, this method cannot queue a call. So full workers are not excluded,
    // but only chosen last.
    const availableWorkers = freeWorkers(pool, {
      excluded: excludedSets,
      ejected: ejectedOrAvoided,
      failed: NO_NODE_ID_SETS,
      full: NO_NODE_ID_SETS,
      fallback: NO_NODE_ID_SETS,
      deprioritized: listSets(this.full),
      preferred,
      failing: failingSets,
    });
    const worker = this.choose(pool, availableWorkers, { affinity });
    if (worker === undefined) throw this.noWorkerError(pool);
    return worker;
  }

  /**
   * Lets the strategy choose among the `free` workers, which come from `freeWorkers`. Returns
   * undefined if the list is empty. @internal
   */
  choose(
    pool: CandidatePool,
    free: readonly LiveWorker[],
    { affinity, errorRates, method = '' }: WorkerChoiceOptions,
  ): Worker | undefined {
    if (free.length === 0) return undefined;
    const candidates = pool.serviceWorkers.weigh(
      free,
      this.#loads,
      affinity !== undefined && this.#strategy.affinities !== undefined,
    );
    const { nodeId } =
      errorRates?.hasFailing && this.#usesErrorRates && affinity === undefined
        ? errorRates.choose(
            candidates,
            (eligible) => this.#pickWorker(eligible, pool),
            (throttledId, rates) => this.ejectionLog.onThrottled(throttledId, method, rates),
          )
        : this.#pickWorker(candidates, pool, affinity);
    if (this.#strategy.usesLoad !== false) this.#loads.recordChoice(nodeId);
    return this.#workers.get(nodeId);
  }

  /** The workers whose tag `capacity` is used up by calls from this process. @internal */
  get full(): NodeIds {
    return this.#loads.full;
  }

  /**
   * The workers that match the option `prefer`, in the form that `PickFilters.preferred` takes. The
   * list is empty if the option is not set. @internal
   */
  get preferred(): readonly NodeIds[] {
    return this.#preferredPool === undefined ? NO_NODE_ID_SETS : [this.#preferredPool.updated().nodeIds];
  }

  #pickWorker(candidates: readonly LiveWorker[], pool: CandidatePool, affinity?: Affinity): LiveWorker {
    const zone = this.#zone;
    const context =
      affinity === undefined ? pool.context : { ...pool.context, affinity, poolSize: workerCountOf(pool) };
    if (zone === undefined) return this.#strategy.pick(candidates, context);
    const affinityTarget = affinity === undefined ? undefined : this.affinityTargetOf(pool, affinity);
    // If the call's cache is outside the preferred zone, the call needs a larger load difference to
    // move back (hysteresis). With a single threshold, calls with the same key would keep changing
    // zones, and lose their cache each time.
    const isCachedElsewhere = affinityTarget !== undefined && affinityTarget.tags.zone !== zone;
    return this.#strategy.pick(chooseZone(candidates, zone, isCachedElsewhere), context);
  }

  /**
   * Returns the worker that most likely has the cache for a call with this affinity. Returns
   * undefined if the application has its own strategy. @internal
   */
  affinityTargetOf(pool: CandidatePool, affinity: Affinity): LiveWorker | undefined {
    const [preferredIds] = this.preferred;
    const preferredWorkers =
      preferredIds === undefined ? [] : pool.healthy.filter(({ nodeId }) => preferredIds.has(nodeId));
    const firstChoices = preferredWorkers.length > 0 ? preferredWorkers : pool.healthy;
    const workersInZone = this.#zone === undefined ? [] : firstChoices.filter(({ tags }) => tags.zone === this.#zone);
    const nodeId = this.#strategy.affinities?.targetOf(
      pool.healthy,
      affinity,
      workersInZone.length > 0 ? workersInZone : firstChoices,
    );
    return nodeId === undefined ? undefined : this.#workers.get(nodeId);
  }

  /**
   * Records that the worker refused a call with this affinity, and so has not cached its prompt.
   * @internal
   */
  recordRefusal(nodeId: string, affinity: Affinity): void {
    this.#strategy.affinities?.recordRefusal(nodeId, affinity);
  }

  /** Returns the pool of workers that match a filter. Equal filters share a pool. @internal */
  poolOf(filter: TagFilterInput = ANY_TAGS): CandidatePool {
    return filter === ANY_TAGS ? this.#unfilteredPool.updated() : this.#pools.poolFor(filter);
  }

  /**
   * Returns the group object that is shared by all pools that currently have the same workers.
   * @internal
   */
  groupOf(pool: CandidatePool): WorkerGroup {
    return this.#pools.groupOf(pool);
  }

  /**
   * Calls `listener` whenever a worker that was full has a free slot. Returns a function that
   * unsubscribes it. @internal
   */
  onFreeSlot(listener: (nodeId: string) => void): () => void {
    this.#loads.freeSlotListeners.add(listener);
    return () => void this.#loads.freeSlotListeners.delete(listener);
  }

  /** Whether the worker is still in the registry, with the same epoch and address. @internal */
  isCurrent({ nodeId, epoch, address }: Worker): boolean {
    const currentWorker = this.#workers.get(nodeId);
    return currentWorker?.epoch === epoch && currentWorker.address === address;
  }

  /**
   * Whether the worker has stopped being a worker voluntarily, by leaving or by changing its tags.
   * Such a worker still finishes its calls in flight. @internal
   */
  hasDeparted({ nodeId, epoch }: Worker): boolean {
    return this.#departedWorkers.get(nodeId)?.epoch === epoch;
  }

  /**
   * Whether the worker has left the cluster because it is shutting down, as opposed to only
   * changing its tags. @internal
   */
  hasLeft(worker: Worker): boolean {
    return this.hasDeparted(worker) && this.#departedWorkers.get(worker.nodeId)?.hasLeft === true;
  }

  /**
   * Returns the workers that would belong to the pool but were declared failed, and that still have
   * calls in flight from this process. @internal
   */
  failedWorkersWithCalls({ filter, service = '' }: CandidatePool): readonly Worker[] {
    for (const nodeId of this.#failedWithCalls.keys())
      if (!this.#loads.hasOwnCalls(nodeId)) this.#failedWithCalls.delete(nodeId);
    return [...this.#failedWithCalls.values()].filter(
      (worker) => mayHaveService(worker, service) && isMatch(filter, worker, this.#onFilterFailure),
    );
  }

  /**
   * Returns the error for a call that found no worker in the pool, or did not find the worker that
   * its `nodeId` names.
   * @internal
   */
  noWorkerError(pool: CandidatePool = this.poolOf(), nodeId?: string, unreachable?: UnreachableWorker): RpcError {
    const listingError = this.source.listing?.lastError();
    if (listingError) return new RpcError(listingError.code, listingError.message, { notTaken: true });
    const workerFilter = this.#workerFilter;
    if (nodeId === undefined)
      return noWorkerError(pool, {
        workers: this.#workers.listed,
        workerFilter,
        elsewhere: this.findElsewhere(pool),
        unreachable,
        isSimulated: this.source.runtime?.isSimulated,
      });
    const node = this.source.nodes().find((known) => known.nodeId === nodeId);
    return namedWorkerError(pool, { node, worker: this.#workers.get(nodeId), workerFilter, unreachable });
  }

  /**
   * If no worker of the pool announces the pool's service, returns a sentence that says which node
   * does, and why that node gets no calls. @internal
   */
  findElsewhere(pool: CandidatePool): string | undefined {
    return findElsewhere(pool, this.source.nodes(), this.#workerFilter);
  }

  /**
   * Logs a warning if no worker of the pool has the service, and the likely cause is a misspelled
   * service name or a missing tag. This is for functions such as `broadcast`, which return an empty
   * result in that case instead of an error. @internal
   */
  warnOfEmpty(usedIn: string, pool: CandidatePool): void {
    const { service = '', matching } = pool.updated();
    const logger = this.source.runtime?.logger;
    if (!logger || matching.some(({ services }) => services?.includes(service))) return;
    warnOfMisspelledService(logger, { usedIn, service }, announcedServices(this.source.nodes()));
    // Ignore the caller's filter here, because a filter that matches no worker may be intentional.
    // Skip this warning for `onOwnersChange`, because the workers may get their tags later.
    const elsewhereHint =
      usedIn === 'onOwnersChange' ? undefined : this.findElsewhere(this.poolOf().withService(service));
    if (elsewhereHint) warnOnce(logger, `${usedIn} found no worker. ${elsewhereHint}`, `${usedIn} ${service}`);
  }

  /**
   * Warns once for each service that this node calls although it could serve the calls itself. No
   * warning is logged if the program has set `includeLocal` to either true or false. @internal
   */
  warnOfOwnService(service: string): void {
    if (this.#includeLocal !== undefined || this.#warnedServices.has(service)) return;
    if (!this.#workers.get(this.#workers.excludedLocalId ?? '')?.services?.includes(service)) return;
    this.#warnedServices.add(service);
    this.source.runtime?.logger?.warn(
      'this node calls a service that it has too, and these calls fail when no other worker is left: set workers.includeLocal to true, or to false to keep calling only others',
      { service },
    );
  }

  /**
   * Logs an error that a filter or strategy threw, at most once a minute for each message.
   * @throws RpcError the given error, if the source has no logger.
   * @internal
   */
  warn(message: string, error: RpcError, fields: LogFields): void {
    const { clock, logger } = this.source.runtime ?? {};
    if (!clock || !logger) throw error;
    const now = clock.now();
    if (now - (this.#lastWarningTimes.get(message) ?? Number.NEGATIVE_INFINITY) < WARNING_INTERVAL_MS) return;
    this.#lastWarningTimes.set(message, now);
    logger.warn(message, { ...fields, reason: error.message });
  }

  /**
   * Counts a call on a node until the returned token is released, even if the node is no longer a
   * worker.
   */
  acquire(nodeId: string): CallToken {
    return this.#loads.acquire(nodeId, this.#acquiringService);
  }

  /** As {@link acquire}, for a call of the service with this hash. @internal */
  acquireFor(nodeId: string, service: number): CallToken {
    // Pass the service through a field rather than as an argument, because a subclass that
    // overrides `acquire` would not forward an extra argument.
    this.#acquiringService = service;
    try {
      return this.acquire(nodeId);
    } finally {
      this.#acquiringService = undefined;
    }
  }

  /**
   * Calls `listener` after every change. Returns a function that unsubscribes it. If a listener
   * throws, the others are still called, and the error goes to the membership, which logs it.
   */
  subscribe(listener: (event: WorkerEvent) => void): () => void {
    return this.subscribeWithLocal((event) => {
      if (event.worker.nodeId !== this.#workers.excludedLocalId) listener(event);
    });
  }

  /**
   * Like {@link subscribe}, but includes the events of the local node even if `includeLocal` is not
   * set.
   * @internal
   */
  subscribeWithLocal(listener: (event: WorkerEvent) => void): () => void {
    // Any request can cause an event, for example by changing the local node's tags.
    const subscription = AsyncResource.bind((event: WorkerEvent): void => listener(event));
    this.#listeners.add(subscription);
    return () => {
      this.#listeners.delete(subscription);
    };
  }

  /** Stops following the cluster. Idempotent. */
  close(): void {
    for (const unsubscribe of this.#unsubscribers) unsubscribe?.();
    this.#listeners.clear();
  }

  #onEvent(event: MembershipEvent): void {
    if ('nodes' in event) this.#resetWorkers(event.nodes);
    else if ('node' in event) this.#emit([this.#updateWorker(event.node)]);
  }

  /**
   * Applies a change of the local node. After the node has left the cluster, it still serves its
   * own calls while its `onClose` tasks run. So it remains a worker in this registry, and only
   * loses its keys.
   */
  #onLocalChange(node: NodeInfo): void {
    if (isActive(node.state)) return this.#emit([this.#updateWorker(node)]);
    this.#workers.departedLocalId = node.nodeId;
    this.matchAgain(node.nodeId);
  }

  #resetWorkers(nodes: readonly NodeInfo[]): void {
    const currentNodeIds = new Set([...nodes.map((node) => node.nodeId), ...this.#directWorkerIds]);
    const forgottenWorkers = this.#workers.ordered.filter((worker) => !currentNodeIds.has(worker.nodeId));
    this.#emit([
      ...forgottenWorkers.map((worker) => this.#removeWorker(worker, 'forgotten')),
      ...nodes.map((node) => this.#updateWorker(node)),
    ]);
  }

  /**
   * Applies the current state of a node. Returns the event for subscribers if that changes a
   * worker.
   */
  #updateWorker(node: NodeInfo): WorkerEvent | undefined {
    const previousWorker = this.#workers.get(node.nodeId);
    if (node.isLocal && !this.#includeLocal) this.#workers.excludedLocalId = node.nodeId;
    const departure = this.#departedWorkers.get(node.nodeId);
    if (node.state === 'failed') this.#departedWorkers.delete(node.nodeId);
    if (node.state === 'left' && departure?.epoch === node.epoch) departure.hasLeft = true;
    if (!this.#isWorker(node)) return previousWorker && this.#removeWorker(previousWorker, node.state, node.epoch);
    this.#failedWithCalls.delete(node.nodeId);
    if (departure?.epoch === node.epoch) this.#departedWorkers.delete(node.nodeId);
    const isChanged = !previousWorker || !isSameWorker(previousWorker, node);
    const worker = isChanged
      ? createWorker(node, (error) => this.#recordReportedOutcome(node.nodeId, error))
      : previousWorker;
    if (isChanged) this.#workers.put(worker);
    this.#loads.attach(worker, { isNewInstance: previousWorker?.epoch !== node.epoch });
    this.#loads.report({ nodeId: node.nodeId, load: node.load, atMs: node.loadAtMs, serviceLoads: node.serviceLoads });
    if (!isChanged) return undefined;
    if (previousWorker?.epoch !== node.epoch || previousWorker.health !== worker.health)
      this.health.forget(node.nodeId, this.#clock.now());
    return previousWorker
      ? { kind: 'workerUpdated', worker, previous: previousWorker }
      : { kind: 'workerJoined', worker };
  }

  #removeWorker(worker: Worker, state: NodeInfo['state'] | 'forgotten', epoch?: number): WorkerEvent {
    const { nodeId } = worker;
    if (state === 'failed' && this.#loads.hasOwnCalls(nodeId))
      keepRecent(this.#failedWithCalls, { key: nodeId, value: worker, limit: MAX_FORMER_WORKERS });
    if (state !== 'failed' && epoch === worker.epoch)
      keepRecent(this.#departedWorkers, {
        key: nodeId,
        value: { epoch, hasLeft: state === 'left' },
        limit: MAX_FORMER_WORKERS,
      });
    this.#workers.delete(worker.nodeId);
    this.#loads.detach(worker.nodeId);
    this.health.forget(worker.nodeId, this.#clock.now());
    if (state === 'failed') return { kind: 'workerFailed', worker };
    return { kind: 'workerLeft', worker, reason: state === 'left' || state === 'forgotten' ? state : 'retagged' };
  }

  #recordReportedOutcome(nodeId: string, error: unknown): void {
    const now = this.#clock.now();
    // Ignore reports while the worker is ejected. They come from calls that began before the
    // ejection, and say nothing new.
    if (this.health.ejected(now).has(nodeId)) return;
    const failure = error === undefined ? undefined : RpcError.from(error);
    if (failure === undefined || !isWorkerFault(failure)) return this.health.succeeded(nodeId, now, now);
    const { method, code } = failure;
    this.health.failed(nodeId, { startedAt: now, method, reason: 'calls_fail', measurements: { code } }, now);
  }

  #isWorker(node: NodeInfo): boolean {
    if (this.#directWorkerIds.has(node.nodeId)) return true;
    if (!isActive(node.state)) return false;
    // If a restarted node's tags have not arrived yet, it is unknown whether the node is a worker,
    // so treat it as not being one.
    if (!node.hasCurrentTags && Object.keys(node.tags).length === 0) return false;
    return isMatch(this.#workerFilter, node, this.#onFilterFailure);
  }

  #emit(events: readonly (WorkerEvent | undefined)[]): void {
    const errors: unknown[] = [];
    for (const event of events) {
      if (!event) continue;
      for (const listener of this.#listeners) {
        try {
          listener(event);
        } catch (error) {
          errors.push(error);
        }
      }
    }
    if (errors.length === 1) throw errors[0];
    if (errors.length > 1) throw new AggregateError(errors, `${errors.length} event listeners threw`);
  }
}

function workerCountOf({ healthy, suspect }: CandidatePool): number {
  return healthy.length + suspect.length;
}

/**
 * Narrows the candidates by zone. Normally only the workers of the preferred `zone` remain. All
 * candidates remain if that zone has no workers, or if its workers have about twice the load of the
 * others.
 *
 * If the call's cache is in another zone (`isCachedElsewhere`), only the workers outside `zone`
 * remain. The call returns to `zone` once the outside workers have twice the load of those inside.
 */
function chooseZone(
  candidates: readonly LiveWorker[],
  zone: string,
  isCachedElsewhere: boolean,
): readonly LiveWorker[] {
  const workersInZone = candidates.filter(({ tags }) => tags.zone === zone);
  if (workersInZone.length === 0 || workersInZone.length === candidates.length) return candidates;
  const workersOutsideZone = candidates.filter(({ tags }) => tags.zone !== zone);
  const lowestCostOf = (workers: readonly LiveWorker[]): number => Math.min(...workers.map(({ cost }) => cost));
  if (isCachedElsewhere)
    return 2 * lowestCostOf(workersInZone) <= lowestCostOf(workersOutsideZone) ? workersInZone : workersOutsideZone;
  return 2 * lowestCostOf(workersOutsideZone) + 1 <= lowestCostOf(workersInZone) ? candidates : workersInZone;
}

const MAX_FORMER_WORKERS = 1_000;
const WARNING_INTERVAL_MS = 60_000;
const ANY_TAGS: Tags = {};
/** The names of all options of a {@link WorkerRegistry}, used to reject unknown options. */
export const REGISTRY_OPTIONS: Readonly<Record<keyof WorkerRegistryOptions, true>> = {
  workerFilter: true,
  includeLocal: true,
  zone: true,
  prefer: true,
};
const SELECT_OPTION_NAMES: Readonly<Record<keyof SelectOptions, true>> = { exclude: true, avoid: true, affinity: true };
