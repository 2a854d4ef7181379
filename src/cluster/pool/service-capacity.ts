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
 * How many calls of one service each worker takes from this client at once.
 *
 * The window of a worker starts at its tag `capacity.<service>` or its `maxCalls`, whichever is
 * less. When the worker refuses a call, the window shrinks to the calls that it took. While the
 * window is full, the client asks the worker to report free capacity.
 */
export class ServiceCapacity {
  /** Set while a worker's report of free capacity is dispatched: all other workers. */
  notOffering: NodeIds | undefined;
  readonly service: string;
  readonly serviceHash: number;
  readonly #context: CapacityContext;
  /** By node id. */
  readonly #windows = new Map<string, WorkerWindow>();
  readonly #full = new Set<string>();
  /**
   * How many calls wait, by the node id of the one worker that they can go to, and then by
   * priority. Undefined stands for any worker.
   */
  readonly #waiting = new Map<string | undefined, Map<number, number>>();
  #pools = new WeakMap<object, Map<string, QueueKey>>();
  #poolCount = 0;

  constructor(service: string, context: CapacityContext) {
    this.service = service;
    this.serviceHash = serviceHash(service);
    this.#context = context;
  }

  /** The workers that take no more calls now. */
  get full(): NodeIds {
    return this.#full;
  }

  /** For operators. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#windows].map(([nodeId, { inUse }]) => ({ name: this.service, nodeId, count: inUse }));
  }

  /** A call goes to the worker. To be passed to {@link end} or {@link refused}. */
  begin(worker: Worker, priority = 0): WorkerWindow {
    const window = this.#windowOf(worker);
    window.lowestPriority = window.inUse === 0 ? priority : Math.min(window.lowestPriority, priority);
    window.inUse++;
    window.isNewSlotUsed = true;
    this.#update(window);
    return window;
  }

  /** The call has ended. */
  end(window: WorkerWindow): void {
    window.inUse--;
    window.hasJustGrown = false;
    this.#update(window);
  }

  /**
   * The call was refused: by a full worker, which said when to try again, or without `retryAfterMs`
   * by a full connection.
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
   * A call begins to wait, for any worker or only for `nodeId`. Returns what to call once when it
   * no longer does. Workers give their slots to the most urgent caller.
   */
  noteWaiting(priority: number, nodeId?: string): () => void {
    const counts = this.#waiting.get(nodeId) ?? new Map<number, number>();
    const count = counts.get(priority) ?? 0;
    this.#waiting.set(nodeId, counts.set(priority, count + 1));
    const windows = nodeId === undefined ? this.#windows.values() : [this.#windows.get(nodeId)];
    for (const window of count === 0 ? windows : []) {
      if (window === undefined) continue;
      // Such a worker gets a call, refuses it, and is asked again.
      if (window.request && window.request.priority < priority) window.request.withdrawal.abort();
      else if (!window.isAsking && this.#needsAsking(window)) void this.#ask(window);
    }
    return () => {
      const left = (counts.get(priority) ?? 1) - 1;
      if (left > 0) counts.set(priority, left);
      else counts.delete(priority);
      if (counts.size === 0) this.#waiting.delete(nodeId);
      // Each set of avoided workers has a queue, and those must not pile up.
      if (this.#waiting.size > 0 || this.#poolCount <= MAX_IDLE_POOLS) return;
      this.#pools = new WeakMap();
      this.#poolCount = 0;
    };
  }

  /** The worker may have another capacity. Its calls in flight stay. */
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

  /** A new connection to the worker may have another `maxCalls`. */
  connected(nodeId: string): void {
    const window = this.#windows.get(nodeId);
    if (window !== undefined) this.retagged(window.worker);
  }

  /** The worker is gone or has restarted. */
  forget(nodeId: string): void {
    this.#windows.delete(nodeId);
    this.#full.delete(nodeId);
  }

  close(): void {
    this.#windows.clear();
    this.#full.clear();
  }

  /**
   * Calls of this service wait apart from others, which may find a free slot. `pool` stands for the
   * workers that they may go to; `method` is empty for all methods. `nodeId` is their only worker,
   * if they have an address.
   */
  poolIn(pool: object, method: string, nodeId?: string): QueueKey {
    const byMethod = this.#pools.get(pool) ?? new Map<string, QueueKey>();
    if (!byMethod.has(method)) this.#poolCount++;
    const own = byMethod.get(method) ?? { service: this.service, nodeId };
    this.#pools.set(pool, byMethod.set(method, own));
    return own;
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
        isAsking: false,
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
    if (!window.isAsking && this.#needsAsking(window)) void this.#ask(window);
  }

  /**
   * A worker that is full of this client's own calls need not be asked, because their end shows a
   * free slot. But it would give that slot to another client, unless it knows that a more urgent
   * call waits here.
   */
  #needsAsking({ inUse, max, capacity, worker, lowestPriority }: WorkerWindow): boolean {
    if (inUse < Math.min(max, worker.capacity)) return false;
    return (
      (inUse >= max && max < capacity) || this.#prioritiesFor(worker).some((priority) => priority > lowestPriority)
    );
  }

  /** The priorities of the waiting calls that may go to the worker. */
  #prioritiesFor({ nodeId }: Worker): number[] {
    return [...(this.#waiting.get(undefined)?.keys() ?? []), ...(this.#waiting.get(nodeId)?.keys() ?? [])];
  }

  async #ask(window: WorkerWindow): Promise<void> {
    const { clock, connections } = this.#context;
    window.isAsking = true;
    // When a call ends, the next one takes its slot at once. Asking at the same time would cause
    // many refusals.
    if (window.inUse > 0 || window.hasJustGrown || window.isConnectionFull)
      await waitFor(undefined, { clock, ms: PAUSE_MS });
    if (this.#windows.get(window.worker.nodeId) !== window) return;
    // Asking is a call too, and would take the slot that it asks for. So one more call is simply
    // tried.
    if (window.isConnectionFull) return this.#grow(window, window.max + 1);
    // A call that was just refused is not in the queue yet.
    let priority = window.refusedPriority;
    for (const waiting of this.#prioritiesFor(window.worker)) priority = Math.max(priority ?? waiting, waiting);
    const request = { priority: priority ?? 0, withdrawal: new AbortController() };
    window.request = request;
    window.refusedPriority = undefined;
    const onCapacity = (): void => {
      window.request = undefined;
      this.notOffering = { size: this.#windows.size, has: (nodeId) => nodeId !== window.worker.nodeId };
      this.#grow(window, Math.ceil(GROWTH * window.inUse) + 1);
      this.notOffering = undefined;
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
    window.isAsking = false;
    window.hasJustGrown = true;
    window.isNewSlotUsed = false;
    window.isConnectionFull = false;
    this.#update(window);
  }
}

/** The capacities of all services that a client calls. */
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

  /** The calls in flight, by service and worker, for operators. */
  atWorkers(): CallsAtWorker[] {
    return [...this.#byService.values()].flatMap((capacity) => capacity.atWorkers());
  }

  /** Stops asking workers for capacity. */
  close(): void {
    for (const capacity of this.#byService.values()) capacity.close();
  }

  /** The worker may have other capacities. */
  retagged(worker: Worker): void {
    for (const capacity of this.#byService.values()) capacity.retagged(worker);
  }

  /** A new connection to the worker may have another `maxCalls`. */
  connected(nodeId: string): void {
    for (const capacity of this.#byService.values()) capacity.connected(nodeId);
  }

  /** The worker is gone or has restarted. */
  forget(nodeId: string): void {
    for (const capacity of this.#byService.values()) capacity.forget(nodeId);
  }
}

interface CapacityContext {
  readonly clock: Clock;
  readonly connections: Pick<WorkerConnections, 'awaitCapacity' | 'maxCalls'>;
  /** A worker that was full has capacity. */
  readonly onCapacity: (nodeId: string) => void;
}

/** How many calls of a service a worker takes from this client at once. */
export interface WorkerWindow {
  worker: Worker;
  inUse: number;
  max: number;
  /** The worker's capacity tag or `maxCalls`, whichever is less. */
  capacity: number;
  retryAfterMs: number;
  isAsking: boolean;
  /** The request for capacity that the worker has. */
  request: { readonly priority: number; readonly withdrawal: AbortController } | undefined;
  /** Of the last call that was refused since the worker was last asked. */
  refusedPriority: number | undefined;
  /** Of the calls since the window was empty. */
  lowestPriority: number;
  /**
   * No call has ended since `max` was raised. A worker that offers a slot and then refuses is not
   * asked again at once.
   */
  hasJustGrown: boolean;
  /** A call has begun since `max` was raised. */
  isNewSlotUsed: boolean;
  /** The last refusal was at `maxCalls`. */
  isConnectionFull: boolean;
}

const MAX_IDLE_POOLS = 256;
const PAUSE_MS = 25;
/** Each report of free capacity widens the window by a quarter. */
const GROWTH = 1.25;
