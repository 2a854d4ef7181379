import { KEY_HASH_KEY, RpcError } from '../../base/errors/rpc-error.ts';
import { findSimilarService } from '../../rpc/mistakes.ts';
import type { AnyMethod } from '../../rpc/wire/method.ts';
import type { Tags } from '../swim/node-info.ts';
import { hasSameTags } from '../swim/tags.ts';
import { addressOf, expectPublic, keyedAddress } from './call-options.ts';
import type { ClientContext, ClusterCall } from './client-context.ts';
import type { CallTimes } from './routing/call-times.ts';
import type { CandidatePool, WorkerGroup } from './routing/candidates.ts';
import type { MethodStats } from './routing/method-stats.ts';
import { announcedServices, LOCAL_ADVICE } from './routing/no-worker.ts';
import { type Address, addressedWorkers, hasUnmarked, type Workers, workerAt } from './routing/pick.ts';
import type { LiveWorker, Worker } from './routing/worker.ts';
import { listSets, type NodeIds } from './routing/worker-health.ts';
import type { Budgets } from './service-budgets.ts';
import type { ServiceCapacity } from './service-capacity.ts';

/**
 * What the client knows about one method at the workers that a call may reach. Calls share it, and
 * keep no state in it.
 */
export class Route {
  readonly context: ClientContext;
  readonly method: AnyMethod;
  /** Undefined if any worker may take the call. A route with an address is not shared. */
  address: Address | undefined;
  readonly stats: MethodStats;
  readonly capacity: ServiceCapacity;
  readonly budgets: Budgets;
  readonly #pool: CandidatePool;
  readonly #isBroadcast: boolean;
  readonly #filter: ClusterCall['filter'];
  /** A copy of the filter if it is an object, which may change. */
  readonly #tags: Tags | undefined;
  #timed: { readonly group: WorkerGroup; readonly times: CallTimes } | undefined;
  /** The owner of the key among these workers. Finding it takes a hash for each of them. */
  #owner: LiveWorker | undefined;
  #owners: readonly LiveWorker[] | undefined;

  /**
   * Returns the route of the method's last call if it fits, or else a new one.
   * @throws RpcError `INVALID_ARGUMENT` for an internal method, a wrong filter, or a wrong option
   * that steers the call.
   */
  static of(context: ClientContext, call: ClusterCall): Route {
    const address =
      call.method.ownerOf === undefined
        ? addressOf(call.options)
        : keyedAddress(call.method, call.request, call.options);
    if (address !== undefined) return new Route(context, call, address);
    const last = context.routes.get(call.method.name);
    const route = last instanceof Route && last.#fits(call) ? last : new Route(context, call, undefined);
    if (route !== last) context.routes.set(call.method.name, route);
    if (route.pool.leftOut) context.registry.warnOfOwnService(route.capacity.service);
    return route;
  }

  private constructor(
    context: ClientContext,
    { method, filter, isBroadcast = false, open }: ClusterCall,
    address: Address | undefined,
  ) {
    // Only the library opens attempts itself.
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

  #fits({ method, filter, isBroadcast = false }: ClusterCall): boolean {
    if (method !== this.method || filter !== this.#filter || isBroadcast !== this.#isBroadcast) return false;
    return this.#tags === undefined || hasSameTags(this.#tags, filter as Tags);
  }

  /** Takes the key's hash from the refusal of a worker that does not own it. */
  followRefusal({ notTaken, metadata }: RpcError): void {
    const hash = Number(metadata[KEY_HASH_KEY]);
    if (notTaken && this.address?.kind === 'owner' && Number.isInteger(hash)) this.address = { ...this.address, hash };
    this.#owners = undefined;
  }

  /** The workers that match the filter and have the service. */
  get pool(): CandidatePool {
    return this.#pool.updated();
  }

  /** The workers of the pool that the call's address leaves. */
  get workers(): Workers {
    return this.address === undefined ? this.pool : addressedWorkers(this.target, this.address);
  }

  /** The worker that the call's address stands for now. */
  get target(): LiveWorker | undefined {
    if (this.address?.kind !== 'owner') return this.address && workerAt(this.pool, this.address);
    const { pool } = this;
    if (this.#owners !== pool.owners) this.#owner = workerAt(pool, this.address);
    this.#owners = pool.owners;
    return this.#owner;
  }

  /**
   * The owner of the call's key, while it is suspect or unreachable. The call waits for it until it
   * is declared failed.
   */
  get silentOwner(): Worker | undefined {
    const owner = this.address?.kind === 'owner' ? this.target : undefined;
    return owner && (owner.health === 'suspect' || this.context.connections.unreachable.has(owner.nodeId))
      ? owner
      : undefined;
  }

  /** The same object for all pools that have the same workers. */
  get group(): WorkerGroup {
    return this.context.registry.groupOf(this.#pool);
  }

  /** The latencies of the method at these workers. */
  get times(): CallTimes {
    const { group } = this;
    if (this.#timed?.group !== group) this.#timed = { group, times: this.stats.timesIn(group) };
    return this.#timed.times;
  }

  /** The workers that a failing one is compared with. */
  get peers(): NodeIds {
    return this.stats.peersIn(this.group);
  }

  /** Whether the call may reach a worker that is not excluded. */
  hasWorker(exclude: readonly NodeIds[]): boolean {
    return hasUnmarked(this.workers, exclude);
  }

  /**
   * Workers that cannot take a call now: they have no connection or no such method, are not ready,
   * or are unfit for it.
   */
  unavailable(missing: NodeIds, unfit?: NodeIds): readonly NodeIds[] {
    const { connections } = this.context;
    // A broadcast has no other worker, and does not wait for a reconnect in the queue.
    const unreachable = this.#isBroadcast ? connections.stillUnreachable : connections.unreachable;
    const sets = listSets(unreachable, missing, this.pool.serviceWorkers.notServing);
    return unfit === undefined ? sets : [...sets, unfit];
  }

  /**
   * The workers that get no attempt because they lack the method. If all lack it, an attempt now
   * and then finds out whether that has changed.
   */
  missingForAttempt(now: number): NodeIds {
    // A broadcast cannot wait for its turn to ask.
    const missing = this.#isBroadcast ? NONE : this.stats.missing(now);
    if (missing.size === 0 || this.hasWorker([missing])) return missing;
    return this.hasWorker([this.context.connections.unreachable]) && this.stats.tryAskingAgain(now) ? NONE : missing;
  }

  /**
   * Whether a worker could take a call if it were not busy. A worker whose event loop is blocked
   * may have been declared failed.
   */
  hasBusyWorker(unfit: NodeIds | undefined): boolean {
    const { registry } = this.context;
    if (this.hasWorker(this.unavailable(this.stats.lacking, unfit))) return true;
    if (this.#isBroadcast) return false;
    const { address } = this;
    const silent = registry.silentWorkers(this.#pool);
    if (address?.kind === 'node') return silent.some(({ nodeId }) => nodeId === address.nodeId);
    return silent.length > 0 && this.target === undefined;
  }

  /**
   * Whether a worker is left to ask after the `unfit` ones could not read a request. An unreachable
   * one counts only if it is known to be newer.
   */
  hasPossibleReader(unfit: NodeIds = NONE): boolean {
    const { lacking, newerWorkers } = this.stats;
    const leftOut = new Set(this.context.connections.unreachableIds.filter((nodeId) => !newerWorkers.has(nodeId)));
    return this.hasWorker([unfit, lacking, leftOut]);
  }

  /** The error if workers match the filter, and none that the call may reach has the method. */
  missingMethodError(): RpcError | undefined {
    const { stats, method, context, pool, target } = this;
    if (!stats.mayCome) return undefined;
    if (target !== undefined) {
      if (!stats.lacking.has(target.nodeId)) return undefined;
      const subject = this.address?.kind === 'owner' ? `The owner of the key, ${target.label},` : 'it';
      return new RpcError('UNIMPLEMENTED', `${subject} lacks ${method.name}: check its name, or update the worker`, {
        notTaken: true,
      });
    }
    if (this.address?.kind === 'node' || !hasUnmarked(pool.anyService, []) || hasUnmarked(pool, [stats.lacking]))
      return undefined;
    if (pool.leftOut) {
      const message = `No other worker has ${method.name}. ${LOCAL_ADVICE}`;
      return this.address
        ? undefined
        : new RpcError(stats.wasTaken ? 'UNAVAILABLE' : 'UNIMPLEMENTED', message, { notTaken: true });
    }
    const elsewhere = context.registry.findElsewhere(pool);
    if (stats.wasTaken) {
      const advice = elsewhere ? `. ${elsewhere}` : ': check that its workers are running';
      return new RpcError('UNAVAILABLE', `No worker has ${method.name} any more${advice}`, { notTaken: true });
    }
    const similar = findSimilarService(this.capacity.service, announcedServices(context.registry.source.nodes()));
    const check = similar
      ? `: there is a service ${similar}`
      : `, and that a worker registers its service within waitForWorkerMs (${context.waitForWorkerMs})`;
    const advice = elsewhere ?? `Check its name${check}`;
    return new RpcError('UNIMPLEMENTED', `No worker has ${method.name}. ${advice}`, { notTaken: true });
  }
}

const NONE: NodeIds = new Set();
