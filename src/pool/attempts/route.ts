import { KEY_HASH_KEY, RpcError } from '../../base/errors/rpc-error.ts';
import type { AnyMethod } from '../../codecs/layout/method.ts';
import type { Tags } from '../../gossip/swim/node-info.ts';
import { hasSameTags } from '../../gossip/swim/tags.ts';
import { SENT_REQUEST } from '../../rpc/calls/internal-options.ts';
import { findSimilarService } from '../../rpc/runtime/mistakes.ts';
import type { ServiceCapacity } from '../queue/service-capacity.ts';
import type { CallTimes } from '../routing/call-times.ts';
import type { CandidatePool, WorkerGroup } from '../routing/candidates.ts';
import type { MethodStats } from '../routing/method-stats.ts';
import { announcedServices, INCLUDE_LOCAL_ADVICE } from '../routing/no-worker.ts';
import { listSets, type NodeIds } from '../routing/node-ids.ts';
import { type Address, addressedWorkers, hasWorkerOutside, type Workers, workerAt } from '../routing/pick.ts';
import type { TenantShare, TenantShares } from '../routing/tenant-shares.ts';
import type { LiveWorker, Worker } from '../routing/worker.ts';
import { addressOf, expectPublic, keyedAddress } from './call-options.ts';
import type { ClientContext, ClusterCall } from './client-context.ts';
import type { Budgets } from './service-budgets.ts';

/**
 * The routing information for one method: the workers that a call may reach, and the client's
 * statistics, capacities and retry budgets for them.
 *
 * A call that must reach one particular worker gets a route of its own. Other consecutive calls
 * share one route, so a shared route holds no state of an individual call.
 */
export class MethodRoute {
  readonly context: ClientContext;
  readonly method: AnyMethod;
  /**
   * The one worker that the call must reach, or undefined if any worker may take it. A route with
   * an address belongs to a single call.
   */
  address: Address | undefined;
  readonly stats: MethodStats;
  readonly capacity: ServiceCapacity;
  readonly budgets: Budgets;
  readonly #pool: CandidatePool;
  readonly #isBroadcast: boolean;
  readonly #filter: ClusterCall['filter'];
  /**
   * A copy of the filter if the filter is an object, used to detect that the application has
   * modified the object between calls.
   */
  readonly #tags: Tags | undefined;
  #cachedRecords: GroupRecords | undefined;
  /**
   * The cached owner of the call's key, valid for the list in `#ownerCandidates`. It is cached
   * because finding the owner takes one hash for each worker.
   */
  #keyOwner: LiveWorker | undefined;
  #ownerCandidates: readonly LiveWorker[] | undefined;

  /**
   * Returns the route for a call. The route of the method's previous call is reused if possible.
   * @throws RpcError `INVALID_ARGUMENT` for an internal method, an invalid filter, or an invalid
   * routing option.
   */
  static of(context: ClientContext, call: ClusterCall): MethodRoute {
    const address =
      call.method.ownerOf === undefined
        ? addressOf(call.options)
        : keyedAddress(call.method, requestAtCall(call), call.options);
    if (address !== undefined) return new MethodRoute(context, call, address);
    const cachedRoute = context.routes.get(call.method.name);
    const route =
      cachedRoute instanceof MethodRoute && cachedRoute.#isReusableFor(call)
        ? cachedRoute
        : new MethodRoute(context, call, undefined);
    if (route !== cachedRoute) context.routes.set(call.method.name, route);
    if (route.pool.excludedLocal) context.registry.warnOfOwnService(route.capacity.service);
    return route;
  }

  private constructor(
    context: ClientContext,
    { method, filter, isBroadcast = false, open }: ClusterCall,
    address: Address | undefined,
  ) {
    // Only the library itself sets `open`, and it may call internal methods.
    if (open === undefined) expectPublic(method.name);
    this.#isBroadcast = isBroadcast;
    this.#filter = filter;
    this.#tags = typeof filter === 'object' ? { ...filter } : undefined;
    this.context = context;
    this.method = method;
    this.address = address;
    this.stats = context.methodStats.of(method);
    this.capacity = context.capacities.of(method.name);
    this.budgets = context.budgets.of(this.capacity.service);
    this.#pool = context.registry.poolOf(filter).withService(this.capacity.service);
  }

  #isReusableFor({ method, filter, isBroadcast = false }: ClusterCall): boolean {
    if (method !== this.method || filter !== this.#filter || isBroadcast !== this.#isBroadcast) return false;
    return this.#tags === undefined || hasSameTags(this.#tags, filter as Tags);
  }

  /**
   * If a worker refused the call because it does not own the key, adopts the key hash that the
   * worker computed, so that the next attempt finds the right owner.
   */
  adoptKeyHash({ notTaken, metadata }: RpcError): void {
    const keyHash = Number(metadata[KEY_HASH_KEY]);
    if (notTaken && this.address?.kind === 'owner' && Number.isInteger(keyHash))
      this.address = { ...this.address, hash: keyHash };
    this.#ownerCandidates = undefined;
  }

  /** The workers that match the filter and have the service. */
  get pool(): CandidatePool {
    return this.#pool.updated();
  }

  /**
   * The workers that are considered for the call: the whole pool, or only the worker at the call's
   * address.
   */
  get workers(): Workers {
    return this.address === undefined ? this.pool : addressedWorkers(this.target, this.address);
  }

  /** The worker that the call's address currently resolves to, if the call has an address. */
  get target(): LiveWorker | undefined {
    if (this.address?.kind !== 'owner') return this.address && workerAt(this.pool, this.address);
    const { pool } = this;
    if (this.#ownerCandidates !== pool.owners) this.#keyOwner = workerAt(pool, this.address);
    this.#ownerCandidates = pool.owners;
    return this.#keyOwner;
  }

  /**
   * The owner of the call's key, if that owner is suspect or unreachable. The call waits for such
   * an owner until it recovers or is declared failed.
   */
  get unresponsiveOwner(): Worker | undefined {
    const owner = this.address?.kind === 'owner' ? this.target : undefined;
    return owner && (owner.health === 'suspect' || this.context.connections.unreachable.has(owner.nodeId))
      ? owner
      : undefined;
  }

  /**
   * The group that represents this route's workers. All pools with the same workers share the
   * object.
   */
  get group(): WorkerGroup {
    return this.context.registry.groupOf(this.#pool);
  }

  /** Returns a tenant's use of this route's workers. Its calls at other workers do not count. */
  shareOf(tenant: string): TenantShare {
    const { target } = this;
    return (target ? this.capacity.sharesAt(target) : this.#groupRecords.shares).of(tenant);
  }

  /** The latencies of the method at these workers. */
  get times(): CallTimes {
    return this.#groupRecords.times;
  }

  get #groupRecords(): GroupRecords {
    const { group } = this;
    if (this.#cachedRecords?.group !== group)
      this.#cachedRecords = { group, times: this.stats.timesIn(group), shares: this.capacity.sharesIn(group) };
    return this.#cachedRecords;
  }

  /** The workers with which outlier detection compares a worker that fails this method. */
  get peers(): NodeIds {
    return this.stats.peersIn(this.group);
  }

  /** Whether at least one worker for this method is in none of the excluded sets. */
  hasWorker(exclude: readonly NodeIds[]): boolean {
    return hasWorkerOutside(this.workers, exclude);
  }

  /**
   * Returns the sets of workers that cannot take the call now: those that are unreachable, lack the
   * method, are not ready, or are incompatible with the request.
   */
  unavailable(missing: NodeIds, incompatible?: NodeIds): readonly NodeIds[] {
    const { connections } = this.context;
    // A broadcast call has no other worker to go to, and does not wait in the queue for a
    // reconnect. So one failed connection does not exclude its worker. The worker is excluded only
    // after a reconnect has failed too.
    const unreachableWorkers = this.#isBroadcast ? connections.stillUnreachable : connections.unreachable;
    const excludedSets = listSets(unreachableWorkers, missing, this.pool.serviceWorkers.notServing);
    return incompatible === undefined ? excludedSets : [...excludedSets, incompatible];
  }

  /**
   * Returns the workers to exclude from an attempt because they lack the method. If all workers
   * lack it, an empty set is returned now and then, so that one attempt can find out whether a
   * worker has gained the method.
   */
  missingForAttempt(now: number): NodeIds {
    // A broadcast call always tries its worker, because it cannot wait until the next probe is
    // allowed.
    const workersLackingMethod = this.#isBroadcast ? NO_NODE_IDS : this.stats.missing(now);
    if (workersLackingMethod.size === 0 || this.hasWorker([workersLackingMethod])) return workersLackingMethod;
    return this.hasWorker([this.context.connections.unreachable]) && this.stats.tryProbe(now)
      ? NO_NODE_IDS
      : workersLackingMethod;
  }

  /** Whether some worker is reachable and ready for the call, with or without a free slot. */
  hasReadyWorker(incompatible: NodeIds | undefined): boolean {
    return this.hasWorker(this.unavailable(this.stats.lacking, incompatible));
  }

  /**
   * Whether some worker could take the call if it had a free slot.
   *
   * A worker that was declared failed also counts while it still has calls from this client,
   * because its event loop may only be blocked. There are two exceptions:
   * - A broadcast never waits for a failed worker.
   * - A call that already resolves to one worker waits for a failed worker only if it names that
   *   worker's node id.
   */
  hasBusyWorker(incompatible: NodeIds | undefined): boolean {
    const { registry } = this.context;
    if (this.hasReadyWorker(incompatible)) return true;
    if (this.#isBroadcast) return false;
    const { address } = this;
    const failedBusyWorkers = registry.failedWorkersWithCalls(this.#pool);
    if (address?.kind === 'node') return failedBusyWorkers.some(({ nodeId }) => nodeId === address.nodeId);
    return failedBusyWorkers.length > 0 && this.target === undefined;
  }

  /**
   * The `incompatible` workers could not decode the call's request. Returns whether another worker
   * is left that might decode it. An unreachable worker counts only if it is known to have a newer
   * definition of the method.
   */
  hasPossibleDecoder(incompatible: NodeIds = NO_NODE_IDS): boolean {
    const { lacking, newerWorkers } = this.stats;
    const leftOutIds = new Set(this.context.connections.unreachableIds.filter((nodeId) => !newerWorkers.has(nodeId)));
    return this.hasWorker([incompatible, lacking, leftOutIds]);
  }

  /**
   * Returns the error for the case that workers match the filter, but none that the call may reach
   * has the method. Returns undefined in any other case. `waitForWorkerMs` is the call's limit.
   */
  missingMethodError(waitForWorkerMs: number): RpcError | undefined {
    const { stats, method, context, pool, target } = this;
    if (!stats.mayBecomeAvailable) return undefined;
    if (target !== undefined) {
      if (!stats.lacking.has(target.nodeId)) return undefined;
      const messageSubject = this.address?.kind === 'owner' ? `The owner of the key, ${target.label},` : 'it';
      return new RpcError(
        'UNIMPLEMENTED',
        `${messageSubject} lacks ${method.name}: check its name, or update the worker`,
        {
          notTaken: true,
        },
      );
    }
    if (
      this.address?.kind === 'node' ||
      !hasWorkerOutside(pool.withoutService, []) ||
      hasWorkerOutside(pool, [stats.lacking])
    )
      return undefined;
    if (pool.excludedLocal) {
      const message = `No other worker has ${method.name}. ${INCLUDE_LOCAL_ADVICE}`;
      return this.address
        ? undefined
        : new RpcError(stats.wasEverAccepted ? 'UNAVAILABLE' : 'UNIMPLEMENTED', message, { notTaken: true });
    }
    const elsewhereHint = context.registry.findElsewhere(pool);
    if (stats.wasEverAccepted) {
      const advice = elsewhereHint ? `. ${elsewhereHint}` : ': check that its workers are running';
      return new RpcError('UNAVAILABLE', `No worker has ${method.name} any more${advice}`, { notTaken: true });
    }
    const similarService = findSimilarService(
      this.capacity.service,
      announcedServices(context.registry.source.nodes()),
    );
    const nameHint = similarService
      ? `: there is a service ${similarService}`
      : `, and that a worker registers its service within waitForWorkerMs (${waitForWorkerMs})`;
    const advice = elsewhereHint ?? `Check its name${nameHint}`;
    return new RpcError('UNIMPLEMENTED', `No worker has ${method.name}. ${advice}`, { notTaken: true });
  }
}

/** What every attempt updates for its group of workers. */
interface GroupRecords {
  readonly group: WorkerGroup;
  readonly times: CallTimes;
  readonly shares: TenantShares;
}

const NO_NODE_IDS: NodeIds = new Set();

/** A stream is routed at its first read, when the caller may have changed the request's key. */
function requestAtCall({ method, request, options }: ClusterCall): unknown {
  return method.kind === 'unary' ? request : (options[SENT_REQUEST]?.asSent(request) ?? request);
}
