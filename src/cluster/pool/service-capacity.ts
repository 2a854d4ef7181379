import type { Clock } from '../../base/interfaces/environment.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { CallsAtWorker } from '../../rpc/meters/service-meter.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { serviceHash } from '../swim/service-loads.ts';
import type { QueueKey } from './queue-entry.ts';
import { capacityOf, type Worker } from './routing/worker.ts';
import type { NodeIds } from './routing/worker-health.ts';
import type { WorkerConnections } from './worker-connections.ts';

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
  readonly #windows = new Map<string, WorkerWindow>();
  readonly #full = new Set<string>();
  /**
   * The number of waiting calls, by the node id of the only worker that they can go to, and then by
   * priority. The key `undefined` is for calls that can go to any worker.
   */
  readonly #waiting = new Map<string | undefined, Map<number, number>>();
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
    return this.#full;
  }

  /** Returns the number of calls in flight at each worker, for the node's statistics. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#windows].map(([nodeId, { inUse }]) => ({ name: this.service, nodeId, count: inUse }));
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
    this.#update(window);
    return window;
  }

  /** Frees the window's slot of a call that has ended. */
  end(window: WorkerWindow): void {
    window.inUse--;
    window.hasJustGrown = false;
    this.#update(window);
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
    this.#update(window);
  }

  /**
   * Records that a call starts waiting, either for any worker or only for `nodeId`. The priorities
   * of waiting calls are passed on to full workers, which give their next slot to the most urgent
   * caller. Returns a function to call once when the wait ends.
   */
  recordWaiting(priority: number, nodeId?: string): () => void {
    const counts = this.#waiting.get(nodeId) ?? new Map<number, number>();
    const count = counts.get(priority) ?? 0;
    this.#waiting.set(nodeId, counts.set(priority, count + 1));
    const windows = nodeId === undefined ? this.#windows.values() : [this.#windows.get(nodeId)];
    for (const window of count === 0 ? windows : []) {
      if (window === undefined) continue;
      // If a reservation with a lower priority is pending, withdraw it. The worker then gets a
      // call, refuses it, and receives a new reservation request with the higher priority.
      if (window.request && window.request.priority < priority) window.request.withdrawal.abort();
      else if (!window.isReserving && this.#needsReservation(window)) void this.#reserveSlot(window);
    }
    return () => {
      const left = (counts.get(priority) ?? 1) - 1;
      if (left > 0) counts.set(priority, left);
      else counts.delete(priority);
      if (counts.size === 0) this.#waiting.delete(nodeId);
      // Each combination of workers that calls avoid gets its own queue key. Drop the keys when no
      // call is waiting and there are many, so that they do not accumulate.
      if (this.#waiting.size > 0 || this.#queueKeyCount <= MAX_IDLE_QUEUE_KEYS) return;
      this.#queueKeys = new WeakMap();
      this.#queueKeyCount = 0;
    };
  }

  /**
   * Updates a worker's window after its tags have changed, because its capacity may differ now.
   * Calls in flight are not affected.
   */
  retagged(worker: Worker): void {
    const window = this.#windows.get(worker.nodeId);
    const capacity = this.#capacityOf(worker);
    if (window === undefined) return;
    window.worker = worker;
    if (window.capacity === capacity) return;
    window.capacity = capacity;
    window.max = capacity;
    this.#update(window);
  }

  /**
   * Updates a worker's window after a connection has opened, because the new connection may have a
   * different `maxCalls`.
   */
  connected(nodeId: string): void {
    const window = this.#windows.get(nodeId);
    if (window !== undefined) this.retagged(window.worker);
  }

  /** Discards the window of a worker that is gone or has restarted. */
  forget(nodeId: string): void {
    this.#windows.delete(nodeId);
    this.#full.delete(nodeId);
  }

  close(): void {
    this.#windows.clear();
    this.#full.clear();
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
    const byMethod = this.#queueKeys.get(pool) ?? new Map<string, QueueKey>();
    if (!byMethod.has(method)) this.#queueKeyCount++;
    const key = byMethod.get(method) ?? { service: this.service, nodeId };
    this.#queueKeys.set(pool, byMethod.set(method, key));
    return key;
  }

  #windowOf(worker: Worker): WorkerWindow {
    let window = this.#windows.get(worker.nodeId);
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
      this.#windows.set(worker.nodeId, window);
    }
    return window;
  }

  #capacityOf(worker: Worker): number {
    return Math.min(capacityOf(worker.tags, `capacity.${this.service}`), this.#context.connections.maxCalls(worker));
  }

  #update(window: WorkerWindow): void {
    const { nodeId, capacity } = window.worker;
    if (this.#full.size === 0 && window.inUse < Math.min(window.max, capacity)) return;
    if (this.#windows.get(nodeId) !== window) return;
    if (window.inUse < window.max) {
      if (this.#full.delete(nodeId)) this.#context.onCapacity(nodeId);
    } else {
      this.#full.add(nodeId);
    }
    if (!window.isReserving && this.#needsReservation(window)) void this.#reserveSlot(window);
  }

  /**
   * Whether to ask a worker to reserve a slot. That is usually unnecessary if this client's own
   * calls fill the worker's whole capacity, because the end of a call shows that a slot is free.
   * But the worker would give that slot to another client, unless it knows that a more urgent call
   * is waiting here.
   */
  #needsReservation({ inUse, max, capacity, worker, lowestPriority }: WorkerWindow): boolean {
    if (inUse < Math.min(max, worker.capacity)) return false;
    return (
      (inUse >= max && max < capacity) || this.#prioritiesFor(worker).some((priority) => priority > lowestPriority)
    );
  }

  /** The priorities of the waiting calls that may go to the worker. */
  #prioritiesFor({ nodeId }: Worker): number[] {
    return [...(this.#waiting.get(undefined)?.keys() ?? []), ...(this.#waiting.get(nodeId)?.keys() ?? [])];
  }

  async #reserveSlot(window: WorkerWindow): Promise<void> {
    const { clock, connections } = this.#context;
    window.isReserving = true;
    // Pause before asking. When one of this client's calls ends, the next call takes its slot
    // immediately, and a reservation at the same moment would cause many refusals.
    if (window.inUse > 0 || window.hasJustGrown || window.isConnectionFull)
      await waitFor(undefined, { clock, ms: RESERVATION_DELAY_MS });
    if (this.#windows.get(window.worker.nodeId) !== window) return;
    // If the connection is at `maxCalls`, a reservation request would itself occupy the slot that
    // it asks for. So skip the request, and simply allow one more call.
    if (window.isConnectionFull) return this.#grow(window, window.max + 1);
    // Include the priority of the call that was just refused, because that call is not back in the
    // queue yet.
    let priority = window.refusedPriority;
    for (const waiting of this.#prioritiesFor(window.worker)) priority = Math.max(priority ?? waiting, waiting);
    const request = { priority: priority ?? 0, withdrawal: new AbortController() };
    window.request = request;
    window.refusedPriority = undefined;
    const onCapacity = (): void => {
      window.request = undefined;
      this.workersWithoutReservation = { size: this.#windows.size, has: (nodeId) => nodeId !== window.worker.nodeId };
      this.#grow(window, Math.ceil(WINDOW_GROWTH * window.inUse) + 1);
      this.workersWithoutReservation = undefined;
    };
    const isUsed = (): boolean => window.isNewSlotUsed && window.inUse > 0;
    await connections.awaitCapacity(window.worker, {
      ...request,
      service: this.service,
      retryAfterMs: window.retryAfterMs,
      onCapacity,
      isUsed,
    });
  }

  #grow(window: WorkerWindow, max: number): void {
    window.max = Math.min(max, window.capacity);
    window.isReserving = false;
    window.hasJustGrown = true;
    window.isNewSlotUsed = false;
    window.isConnectionFull = false;
    this.#update(window);
  }
}

/** The {@link ServiceCapacity} of each service that a client calls. */
export class ServiceCapacities {
  readonly #context: CapacityContext;
  readonly #byService = new Map<string, ServiceCapacity>();
  readonly #byMethod = new Map<string, ServiceCapacity>();

  constructor(context: CapacityContext) {
    this.#context = context;
  }

  of(method: string): ServiceCapacity {
    let capacity = this.#byMethod.get(method);
    if (capacity === undefined) {
      const service = serviceOf(method);
      capacity = this.#byService.get(service) ?? new ServiceCapacity(service, this.#context);
      this.#byService.set(service, capacity);
      this.#byMethod.set(method, capacity);
    }
    return capacity;
  }

  /** Returns the number of calls in flight by service and worker, for the node's statistics. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#byService.values()].flatMap((capacity) => capacity.atWorkers());
  }

  /** Discards all windows, which stops further reservation requests to the workers. */
  close(): void {
    for (const capacity of this.#byService.values()) capacity.close();
  }

  /** Updates a worker's windows for all services after its tags have changed. */
  retagged(worker: Worker): void {
    for (const capacity of this.#byService.values()) capacity.retagged(worker);
  }

  /**
   * Updates a worker's windows after a connection has opened, because the new connection may have a
   * different `maxCalls`.
   */
  connected(nodeId: string): void {
    for (const capacity of this.#byService.values()) capacity.connected(nodeId);
  }

  /** Discards the windows of a worker that is gone or has restarted. */
  forget(nodeId: string): void {
    for (const capacity of this.#byService.values()) capacity.forget(nodeId);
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
const WINDOW_GROWTH = 1.25;
