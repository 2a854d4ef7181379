import type { Clock } from '../../ports/environment.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { waitFor } from '../../util/wait.ts';
import { capacityOf, type Worker } from '../../workers/worker.ts';
import type { NodeIds } from '../../workers/worker-health.ts';
import type { WorkerConnections } from './worker-connections.ts';

/**
 * How many calls of one service each worker takes from this client at once.
 *
 * A worker may have said so (tag `capacity.<service>`). Otherwise the client learns it when a call is refused: it then sends no more than were taken. While it could
 * use more, it asks the worker for room every now and then.
 */
export class ServiceRoom {
  /** While waiting calls hear that a worker offers room: all other workers. */
  notOffering: NodeIds | undefined;
  readonly #service: string;
  readonly #context: RoomContext;
  /** By node id. */
  readonly #shares = new Map<string, WorkerShare>();
  readonly #full = new Set<string>();
  readonly #pools = new WeakMap<object, Map<string, object>>();

  constructor(service: string, context: RoomContext) {
    this.#service = service;
    this.#context = context;
  }

  /** The workers that take no more calls now. */
  get full(): NodeIds {
    return this.#full;
  }

  /** A call goes to the worker. To be passed to {@link end} or {@link refused}. */
  begin(worker: Worker): WorkerShare {
    const share = this.#shareOf(worker);
    share.inUse++;
    share.isNewRoomUsed = true;
    this.#update(share);
    return share;
  }

  /** The call has ended. */
  end(share: WorkerShare): void {
    share.inUse--;
    share.hasJustGrown = false;
    this.#update(share);
  }

  /** The call was refused: by a full worker, which said when to try again, or without `retryAfterMs` by a full connection. */
  refused(share: WorkerShare, retryAfterMs: number | undefined): void {
    share.inUse--;
    share.max = share.inUse;
    share.isConnectionFull = retryAfterMs === undefined;
    share.retryAfterMs = retryAfterMs ?? share.retryAfterMs;
    this.#update(share);
  }

  /** The worker may have another capacity. Its calls in flight stay. */
  retagged(worker: Worker): void {
    const share = this.#shares.get(worker.nodeId);
    const capacity = this.#capacityOf(worker);
    if (share === undefined) return;
    share.worker = worker;
    if (share.capacity === capacity) return;
    share.capacity = capacity;
    share.max = capacity;
    this.#update(share);
  }

  /** A new connection to the worker may have another `maxCalls`. */
  connected(nodeId: string): void {
    const share = this.#shares.get(nodeId);
    if (share !== undefined) this.retagged(share.worker);
  }

  /** The worker is gone or has restarted. */
  forget(nodeId: string): void {
    this.#shares.delete(nodeId);
    this.#full.delete(nodeId);
  }

  close(): void {
    this.#shares.clear();
    this.#full.clear();
  }

  /** Calls of this service wait apart from others, which may have room. `pool` stands for the workers that they may go to; `method` is empty for all methods. */
  poolIn(pool: object, method: string): object {
    const byMethod = this.#pools.get(pool) ?? new Map<string, object>();
    const own = byMethod.get(method) ?? {};
    this.#pools.set(pool, byMethod.set(method, own));
    return own;
  }

  #shareOf(worker: Worker): WorkerShare {
    let share = this.#shares.get(worker.nodeId);
    if (share === undefined) {
      const capacity = this.#capacityOf(worker);
      share = {
        worker,
        inUse: 0,
        max: capacity,
        capacity,
        retryAfterMs: 0,
        isAsking: false,
        hasJustGrown: false,
        isNewRoomUsed: false,
        isConnectionFull: false,
      };
      this.#shares.set(worker.nodeId, share);
    }
    return share;
  }

  #capacityOf(worker: Worker): number {
    return Math.min(capacityOf(worker.tags, `capacity.${this.#service}`), this.#context.connections.maxCalls(worker));
  }

  #update(share: WorkerShare): void {
    const { nodeId } = share.worker;
    if (this.#shares.get(nodeId) !== share) return;
    if (share.inUse < share.max) {
      if (this.#full.delete(nodeId)) this.#context.onRoom();
    } else {
      this.#full.add(nodeId);
      if (share.max < share.capacity && !share.isAsking) void this.#ask(share);
    }
  }

  async #ask(share: WorkerShare): Promise<void> {
    const { clock, connections } = this.#context;
    share.isAsking = true;
    // Where a call from here has ended, the next one goes at once. If the answers to these questions led to others, many would be refused.
    if (share.inUse > 0 || share.hasJustGrown || share.isConnectionFull) await waitFor(undefined, { clock, ms: PAUSE_MS });
    if (this.#shares.get(share.worker.nodeId) !== share) return;
    // The question is a call too, and would take the place that it asks for. So one more call just tries.
    if (share.isConnectionFull) return this.#grow(share, share.max + 1);
    const onRoom = (): void => {
      this.notOffering = { size: this.#shares.size, has: (nodeId) => nodeId !== share.worker.nodeId };
      this.#grow(share, Math.ceil(GROWTH * share.inUse) + 1);
      this.notOffering = undefined;
    };
    const isUsed = (): boolean => share.isNewRoomUsed && share.inUse > 0;
    await connections.awaitRoom(share.worker, { service: this.#service, retryAfterMs: share.retryAfterMs, onRoom, isUsed });
  }

  #grow(share: WorkerShare, max: number): void {
    share.max = Math.min(max, share.capacity);
    share.isAsking = false;
    share.hasJustGrown = true;
    share.isNewRoomUsed = false;
    share.isConnectionFull = false;
    this.#update(share);
  }
}

/** The rooms of all services that a client calls. */
export class ServiceRooms {
  readonly #context: RoomContext;
  readonly #byService = new Map<string, ServiceRoom>();
  readonly #byMethod = new Map<string, ServiceRoom>();

  constructor(context: RoomContext) {
    this.#context = context;
  }

  of(method: string): ServiceRoom {
    let room = this.#byMethod.get(method);
    if (room === undefined) {
      const service = serviceOf(method);
      room = this.#byService.get(service) ?? new ServiceRoom(service, this.#context);
      this.#byService.set(service, room);
      this.#byMethod.set(method, room);
    }
    return room;
  }

  /** Asks no worker for room any more. */
  close(): void {
    for (const room of this.#byService.values()) room.close();
  }

  /** The worker may have other capacities. */
  retagged(worker: Worker): void {
    for (const room of this.#byService.values()) room.retagged(worker);
  }

  /** A new connection to the worker may have another `maxCalls`. */
  connected(nodeId: string): void {
    for (const room of this.#byService.values()) room.connected(nodeId);
  }

  /** The worker is gone or has restarted. */
  forget(nodeId: string): void {
    for (const room of this.#byService.values()) room.forget(nodeId);
  }
}

interface RoomContext {
  readonly clock: Clock;
  readonly connections: Pick<WorkerConnections, 'awaitRoom' | 'maxCalls'>;
  /** A worker that was full has room. */
  readonly onRoom: () => void;
}

/** What a worker takes from this client. */
export interface WorkerShare {
  worker: Worker;
  inUse: number;
  max: number;
  /** The worker's capacity tag or `maxCalls`, whichever is less. */
  capacity: number;
  retryAfterMs: number;
  isAsking: boolean;
  /** No call has ended since `max` was raised. A worker that promises room and then refuses is not asked again at once. */
  hasJustGrown: boolean;
  /** A call has begun since `max` was raised. */
  isNewRoomUsed: boolean;
  /** The last refusal was at `maxCalls`. */
  isConnectionFull: boolean;
}

const PAUSE_MS = 25;
/** Each time there is room, this client may have a quarter more calls at the worker. */
const GROWTH = 1.25;
