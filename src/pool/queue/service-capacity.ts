import type { Clock } from '../../base/interfaces/environment.ts';
import { findOrAdd, partitionPoint } from '../../base/util/lists.ts';
import { waitFor } from '../../base/util/wait.ts';
import { serviceHash } from '../../gossip/swim/service-loads.ts';
import type { CallsAtWorker } from '../../rpc/meters/service-meter.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import type { NodeIds } from '../routing/node-ids.ts';
import { TenantShares } from '../routing/tenant-shares.ts';
import { capacityOf, type Worker } from '../routing/worker.ts';
import type { WorkerConnections } from '../workers/worker-connections.ts';
import type { QueueKey } from './queue-entry.ts';

/**
 * A client-side concurrency limit: tracks how many calls of one service each worker accepts from
 * this client at once.
 *
 * This limit is the worker's "window". It starts at the worker's tag `capacity.<service>` or its
 * `maxCalls`, whichever is less. When the worker refuses a call, the window shrinks to the number
 * of calls that the worker has accepted. While a shrunken window is full, the client asks the
 * worker to reserve a slot and report when that slot is free, and the window then grows again.
 */
export class ServiceCapacity {
  /**
   * Set only while waiting calls are being dispatched to a worker that has just reserved a slot. It
   * contains all other workers, so that the call goes to the reserved slot.
   */
  workersWithoutReservation: NodeIds | undefined;
  readonly service: string;
  readonly serviceHash: number;
  readonly #context: CapacityContext;
  /** By node id. */
  readonly #windowsByWorker = new Map<string, WorkerWindow>();
  readonly #fullWorkers = new Set<string>();
  /**
   * The number of waiting calls, by the node id of the only worker that they can go to, and then by
   * priority, in ascending order. The key `undefined` is for calls that can go to any worker.
   */
  readonly #waitingCounts = new Map<string | undefined, { readonly priority: number; count: number }[]>();
  readonly #sharesByWorkers = new WeakMap<object, TenantShares>();
  #queueKeys = new WeakMap<object, Map<string, QueueKey>>();
  #queueKeyCount = 0;

  constructor(service: string, context: CapacityContext) {
    this.service = service;
    this.serviceHash = serviceHash(service);
    this.#context = context;
  }

  /**
   * The workers whose window is full, and which therefore get no more calls of this service for
   * now.
   */
  get full(): NodeIds {
    return this.#fullWorkers;
  }

  /** Returns the number of calls in flight at each worker, for the node's statistics. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#windowsByWorker].map(([nodeId, { inUse }]) => ({ name: this.service, nodeId, count: inUse }));
  }

  /**
   * Counts a call that is sent to the worker. Pass the returned window to {@link end} or
   * {@link refused} when the call is over.
   */
  begin(worker: Worker, priority = 0): WorkerWindow {
    const window = this.#windowOf(worker);
    window.lowestPriority = window.inUse === 0 ? priority : Math.min(window.lowestPriority, priority);
    window.inUse++;
    window.isNewSlotUsed = true;
    this.#updateWindow(window);
    return window;
  }

  /** Frees the window's slot of a call that has ended. */
  end(window: WorkerWindow): void {
    window.inUse--;
    window.hasJustGrown = false;
    this.#updateWindow(window);
  }

  /**
   * Shrinks the window after a call was refused for lack of capacity. `retryAfterMs` is the hint
   * from a full worker, and is undefined if the connection had reached its `maxCalls`.
   */
  refused(window: WorkerWindow, retryAfterMs: number | undefined, priority = 0): void {
    window.inUse--;
    window.refusedPriority = priority;
    window.max = window.inUse;
    window.isConnectionFull = retryAfterMs === undefined;
    window.retryAfterMs = retryAfterMs ?? window.retryAfterMs;
    this.#updateWindow(window);
  }

  /**
   * Records that a call starts waiting, either for any worker or only for `nodeId`. The priorities
   * of waiting calls are passed on to full workers, which give their next slot to the most urgent
   * caller. Returns a function to call once when the wait ends.
   */
  recordWaiting(priority: number, nodeId?: string): () => void {
    const levels = this.#waitingCounts.get(nodeId) ?? [];
    const findIndex = (): number => partitionPoint(levels, (other) => other.priority < priority);
    const found = levels[findIndex()];
    const level = found?.priority === priority ? found : { priority, count: 0 };
    const isNew = level.count++ === 0;
    if (isNew) levels.splice(findIndex(), 0, level);
    this.#waitingCounts.set(nodeId, levels);
    const windows = nodeId === undefined ? this.#windowsByWorker.values() : [this.#windowsByWorker.get(nodeId)];
    for (const window of isNew ? windows : []) {
      if (window === undefined) continue;
      // The worker may already have a reservation request with a lower priority. Withdraw that
      // request in order to replace it. This client then sends the worker a call, is refused, and
      // asks for a new reservation with the higher priority.
      if (window.request && window.request.priority < priority) window.request.withdrawal.abort();
      else if (!window.isReserving && this.#needsReservation(window)) void this.#reserveSlot(window);
    }
    return () => {
      if (--level.count === 0) levels.splice(findIndex(), 1);
      if (levels.length === 0) this.#waitingCounts.delete(nodeId);
      // Each combination of workers that calls avoid gets its own queue key. Drop the keys when no
      // call is waiting and there are many, so that they do not accumulate.
      if (this.#waitingCounts.size > 0 || this.#queueKeyCount <= MAX_IDLE_QUEUE_KEYS) return;
      this.#queueKeys = new WeakMap();
      this.#queueKeyCount = 0;
    };
  }

  /**
   * Updates a worker's window after its tags have changed, because its capacity may differ now.
   * Calls in flight are not affected.
   */
  retagged(worker: Worker): void {
    const window = this.#windowsByWorker.get(worker.nodeId);
    const capacity = this.#capacityOf(worker);
    if (window === undefined) return;
    window.worker = worker;
    if (window.capacity === capacity) return;
    window.capacity = capacity;
    window.max = capacity;
    this.#updateWindow(window);
  }

  /**
   * Updates a worker's window after a connection has opened, because the new connection may have a
   * different `maxCalls`.
   */
  connected(nodeId: string): void {
    const window = this.#windowsByWorker.get(nodeId);
    if (window !== undefined) this.retagged(window.worker);
  }

  /** Discards the window of a worker that is gone or has restarted. */
  forget(nodeId: string): void {
    this.#windowsByWorker.delete(nodeId);
    this.#fullWorkers.delete(nodeId);
  }

  close(): void {
    this.#windowsByWorker.clear();
    this.#fullWorkers.clear();
  }

  /**
   * Returns the key of a queue for this service's calls, and always the same key for the same
   * arguments. Each service has its own queues, because other services may still have free slots.
   * @param pool an object that represents the workers that the calls may go to
   * @param method distinguishes queues for the same workers, such as by method name; empty for the
   * queue that all methods share
   * @param nodeId the only worker of the calls, if they have an address
   */
  queueKeyFor(pool: object, method: string, nodeId?: string): QueueKey {
    const keysByMethod = this.#queueKeys.get(pool) ?? new Map<string, QueueKey>();
    if (keysByMethod.has(method)) return keysByMethod.get(method) as QueueKey;
    this.#queueKeyCount++;
    const key = { service: this.service, nodeId };
    this.#queueKeys.set(pool, keysByMethod.set(method, key));
    return key;
  }

  /** Returns how tenants share this service at an addressed worker. */
  sharesAt(target: Worker): TenantShares {
    // A worker's window outlasts a change of its tags, which replaces the worker's object.
    return this.sharesIn(this.#windowOf(target));
  }

  /** Returns how tenants share this service at the workers that `group` represents. */
  sharesIn(group: object): TenantShares {
    return this.#sharesByWorkers.get(group) ?? findOrAdd(this.#sharesByWorkers, group, () => new TenantShares());
  }

  #windowOf(worker: Worker): WorkerWindow {
    let window = this.#windowsByWorker.get(worker.nodeId);
    if (window === undefined) {
      const capacity = this.#capacityOf(worker);
      window = {
        worker,
        inUse: 0,
        max: capacity,
        capacity,
        retryAfterMs: 0,
        isReserving: false,
        request: undefined,
        refusedPriority: undefined,
        lowestPriority: 0,
        hasJustGrown: false,
        isNewSlotUsed: false,
        isConnectionFull: false,
      };
      this.#windowsByWorker.set(worker.nodeId, window);
    }
    return window;
  }

  #capacityOf(worker: Worker): number {
    return Math.min(capacityOf(worker.tags, `capacity.${this.service}`), this.#context.connections.maxCalls(worker));
  }

  #updateWindow(window: WorkerWindow): void {
    const { nodeId, capacity } = window.worker;
    if (this.#fullWorkers.size === 0 && window.inUse < Math.min(window.max, capacity)) return;
    if (this.#windowsByWorker.get(nodeId) !== window) return;
    if (window.inUse < window.max) {
      if (this.#fullWorkers.delete(nodeId)) this.#context.onCapacity(nodeId);
    } else {
      this.#fullWorkers.add(nodeId);
    }
    if (!window.isReserving && this.#needsReservation(window)) void this.#reserveSlot(window);
  }

  /**
   * Whether to ask a worker to reserve its next free slot for this client. When this client can
   * send the worker no more calls, there are two reasons to ask:
   * - Refusals have shrunk the window below the worker's capacity. Other clients may hold the
   *   remaining slots, and this client cannot see when their calls end.
   * - A waiting call is more urgent than one that this client has sent there. Unless the worker
   *   knows that, it would give its next slot to another client.
   */
  #needsReservation({ inUse, max, capacity, worker, lowestPriority }: WorkerWindow): boolean {
    if (inUse < Math.min(max, worker.capacity)) return false;
    return (
      (inUse >= max && max < capacity) || this.#prioritiesFor(worker).some((priority) => priority > lowestPriority)
    );
  }

  /** The highest priorities of the calls that wait for any worker, and for this worker. */
  #prioritiesFor({ nodeId }: Worker): number[] {
    const priorities = [undefined, nodeId].map((key) => this.#waitingCounts.get(key)?.at(-1)?.priority);
    return priorities.filter((priority) => priority !== undefined);
  }

  async #reserveSlot(window: WorkerWindow): Promise<void> {
    const { clock, connections } = this.#context;
    window.isReserving = true;
    // Pause before asking. When one of this client's calls ends, the next call takes its slot
    // immediately, and a reservation at the same moment would cause many refusals.
    if (window.inUse > 0 || window.hasJustGrown || window.isConnectionFull)
      await waitFor(undefined, { clock, ms: RESERVATION_DELAY_MS });
    if (this.#windowsByWorker.get(window.worker.nodeId) !== window) return;
    // If the connection is at `maxCalls`, a reservation request would itself occupy the slot that
    // it asks for. So skip the request, and simply allow one more call.
    if (window.isConnectionFull) return this.#growWindow(window, window.max + 1);
    // Include the priority of the call that was just refused, because that call is not back in the
    // queue yet.
    let priority = window.refusedPriority;
    for (const waitingPriority of this.#prioritiesFor(window.worker))
      priority = Math.max(priority ?? waitingPriority, waitingPriority);
    const request = { priority: priority ?? 0, withdrawal: new AbortController() };
    window.request = request;
    window.refusedPriority = undefined;
    const onCapacity = (): void => {
      window.request = undefined;
      this.workersWithoutReservation = {
        size: this.#windowsByWorker.size,
        has: (nodeId) => nodeId !== window.worker.nodeId,
      };
      this.#growWindow(window, Math.ceil(WINDOW_GROWTH_FACTOR * window.inUse) + 1);
      this.workersWithoutReservation = undefined;
    };
    const isSlotUsed = (): boolean => window.isNewSlotUsed && window.inUse > 0;
    await connections.awaitCapacity(window.worker, {
      ...request,
      service: this.service,
      retryAfterMs: window.retryAfterMs,
      onCapacity,
      isUsed: isSlotUsed,
    });
  }

  #growWindow(window: WorkerWindow, max: number): void {
    window.max = Math.min(max, window.capacity);
    window.isReserving = false;
    window.hasJustGrown = true;
    window.isNewSlotUsed = false;
    window.isConnectionFull = false;
    this.#updateWindow(window);
  }
}

/** The {@link ServiceCapacity} of each service that a client calls. */
export class ServiceCapacities {
  readonly #context: CapacityContext;
  readonly #capacityByService = new Map<string, ServiceCapacity>();
  readonly #capacityByMethod = new Map<string, ServiceCapacity>();

  constructor(context: CapacityContext) {
    this.#context = context;
  }

  of(method: string): ServiceCapacity {
    let capacity = this.#capacityByMethod.get(method);
    if (capacity === undefined) {
      const service = serviceOf(method);
      capacity = this.#capacityByService.get(service) ?? new ServiceCapacity(service, this.#context);
      this.#capacityByService.set(service, capacity);
      this.#capacityByMethod.set(method, capacity);
    }
    return capacity;
  }

  /** Returns the number of calls in flight by service and worker, for the node's statistics. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#capacityByService.values()].flatMap((capacity) => capacity.atWorkers());
  }

  /** Discards all windows, which stops further reservation requests to the workers. */
  close(): void {
    for (const capacity of this.#capacityByService.values()) capacity.close();
  }

  /** Updates a worker's windows for all services after its tags have changed. */
  retagged(worker: Worker): void {
    for (const capacity of this.#capacityByService.values()) capacity.retagged(worker);
  }

  /**
   * Updates a worker's windows after a connection has opened, because the new connection may have a
   * different `maxCalls`.
   */
  connected(nodeId: string): void {
    for (const capacity of this.#capacityByService.values()) capacity.connected(nodeId);
  }

  /** Discards the windows of a worker that is gone or has restarted. */
  forget(nodeId: string): void {
    for (const capacity of this.#capacityByService.values()) capacity.forget(nodeId);
  }
}

interface CapacityContext {
  readonly clock: Clock;
  readonly connections: Pick<WorkerConnections, 'awaitCapacity' | 'maxCalls'>;
  /** Called when a worker that was full can take a call again. */
  readonly onCapacity: (nodeId: string) => void;
}

/**
 * This client's concurrency limit for one service at one worker: `inUse` calls are in flight, and
 * `max` are currently allowed.
 */
export interface WorkerWindow {
  worker: Worker;
  inUse: number;
  max: number;
  /** The worker's capacity tag or `maxCalls`, whichever is less. */
  capacity: number;
  retryAfterMs: number;
  isReserving: boolean;
  /** The reservation request that is pending at the worker, if any. */
  request: { readonly priority: number; readonly withdrawal: AbortController } | undefined;
  /** The priority of the last call that the worker refused since the last reservation request. */
  refusedPriority: number | undefined;
  /** The lowest priority among the calls that were sent since the window was last empty. */
  lowestPriority: number;
  /**
   * Whether no call has ended since `max` was raised. The next reservation request is then delayed,
   * so that a worker that offers a slot and refuses the call is not asked in a tight loop.
   */
  hasJustGrown: boolean;
  /** Whether a call has begun since `max` was raised. */
  isNewSlotUsed: boolean;
  /** Whether the last refusal came from the connection's `maxCalls` rather than from the worker. */
  isConnectionFull: boolean;
}

const MAX_IDLE_QUEUE_KEYS = 256;
const RESERVATION_DELAY_MS = 25;
/**
 * Each time a worker reports a free slot, its window grows to this multiple of its calls in flight,
 * plus one.
 */
const WINDOW_GROWTH_FACTOR = 1.25;
