import { AsyncResource } from 'node:async_hooks';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import { type BackoffSettings, backoffMs, Deferred, waitFor } from '../../base/util/wait.ts';
import { withSignal } from '../../rpc/calls/call-signal.ts';
import type { Client } from '../../rpc/client/client.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import { ConnectionPool } from '../../rpc/client/connection-pool.ts';
import { DEFAULT_CALL_SETTINGS } from '../../rpc/engine/call-settings.ts';
import { LogThrottle } from '../../rpc/runtime/throttled-log.ts';
import {
  healthCheckMethod,
  outsideSlotReservationMethod,
  SLOT_RESERVATION_MS,
  slotReservationMethod,
} from '../../rpc/services/health.ts';
import type { UnreachableWorker } from '../routing/no-worker.ts';
import type { NodeIds } from '../routing/node-ids.ts';
import type { Worker } from '../routing/worker.ts';
import type { PoolHost } from './pool-host.ts';

/** The settings and callbacks of {@link WorkerConnections}. */
export interface WorkerConnectionsOptions {
  readonly idleMs: number;
  readonly connection: ClientOptions | undefined;
  /**
   * Throws an error that says where a misplaced option of `connection` belongs, if there is one.
   */
  readonly explainOptions: () => void;
  /** Called when a worker that was unreachable has been reconnected. */
  readonly onReachable: () => void;
  /** Called when a connection to a worker has opened, so that the worker's `maxCalls` is known. */
  readonly onConnected: (nodeId: string) => void;
}

/** Makes the calls to one worker. */
export type WorkerClient = Pick<Client, 'unary' | 'stream' | 'lacksMethod'>;

interface CapacityRequest {
  readonly service: string;
  /** The priority of the most urgent waiting call. */
  readonly priority: number;
  /**
   * Aborting this controller withdraws the request. `onCapacity` is then called as if the worker
   * had a free slot.
   */
  readonly withdrawal: AbortController;
  readonly retryAfterMs: number;
  readonly onCapacity: () => void;
  /** Returns whether a call has started using the reserved slot since `onCapacity` was called. */
  readonly isUsed: () => boolean;
}

/**
 * Manages the connections of a cluster client to its workers. The {@link PoolHost} determines how
 * connections are opened and verified.
 *
 * When a connection breaks or cannot be opened, the worker gets no calls until it is reachable
 * again. Reconnection happens in the background, so that no call has to wait for it.
 */
export class WorkerConnections {
  /**
   * The clients for workers that are not cluster nodes, by worker id. They are used instead of
   * connections.
   */
  readonly direct: Map<string, WorkerClient> = new Map();
  readonly #host: PoolHost;
  /** The async context for requests that serve several calls, and pass the client's interceptors. */
  readonly #asyncScope = new AsyncResource('RpcPool');
  readonly #connectionPool: ConnectionPool;
  readonly #unreachableWorkers = new Map<string, Worker>();
  readonly #stillUnreachableIds = new Set<string>();
  /** The latest connection error of each unreachable worker. */
  readonly #connectErrors = new WeakMap<Worker, RpcError>();
  readonly #onReachable: () => void;
  readonly #explainOptions: () => void;
  readonly #unsubscribe: () => void;
  /**
   * For each worker, by node id, a controller that aborts its pending reservation requests. Those
   * requests would otherwise keep the connection to an unresponsive worker open.
   */
  readonly #reservationAborts = new Map<string, AbortController>();
  readonly #refusalLogThrottle: LogThrottle;
  readonly #refreshThrottle: LogThrottle;
  #isClosed = false;

  constructor(host: PoolHost, options: WorkerConnectionsOptions) {
    const { idleMs, connection, onReachable, onConnected } = options;
    this.#explainOptions = options.explainOptions;
    this.#host = host;
    this.#refusalLogThrottle = new LogThrottle(host.runtime.clock);
    this.#refreshThrottle = new LogThrottle(host.runtime.clock, 1_000);
    this.#onReachable = onReachable;
    this.#connectionPool = new ConnectionPool({
      ...host.dialOptions(connection),
      runtime: host.runtime,
      idleMs,
      onConnected: ({ nodeId = '' }) => onConnected(nodeId),
      sendsNodeId: true,
    });
    this.#unsubscribe = host.onExpulsion((nodeId) => this.#connectionPool.expel(nodeId));
  }

  /**
   * Returns the client for a worker. Do not close the client, because the connection pool owns it.
   */
  client(worker: Worker, now?: number): WorkerClient {
    const directClient = this.direct.size === 0 ? undefined : this.direct.get(worker.nodeId);
    try {
      return directClient ?? this.#connectionPool.client(worker, now);
    } catch (error) {
      // The options of a connection are first checked here, by a client that knows only its own.
      this.#explainOptions();
      throw error;
    }
  }

  /** Whether there is a connection to the worker right now. */
  isOpen(worker: Worker): boolean {
    return this.#connectionPool.isOpen(worker) || this.direct.has(worker.nodeId);
  }

  /**
   * Returns how many concurrent calls the connection to a worker allows. Until the worker has
   * announced its limit, returns the default limit of servers.
   */
  maxCalls(worker: Worker): number {
    return this.#connectionPool.maxCalls(worker) ?? DEFAULT_CALL_SETTINGS.maxCalls;
  }

  /**
   * Checks that a worker is alive by sending it a health check. Almost any response, including an
   * error, counts as proof.
   * @throws RpcError `UNAVAILABLE` with `notTaken` if the worker does not respond, or `CANCELLED`
   * if the signal aborts.
   */
  async expectAlive(worker: Worker, signal: AnySignal | undefined): Promise<void> {
    try {
      await this.client(worker).unary(
        healthCheckMethod,
        '',
        withSignal({ timeoutMs: ALIVE_TIMEOUT_MS, idempotent: false }, signal),
      );
    } catch (thrown) {
      const cause = RpcError.from(thrown);
      if (signal?.aborted) throw cause;
      if (cause.code === 'UNAVAILABLE' || cause.code === 'DEADLINE_EXCEEDED')
        throw new RpcError('UNAVAILABLE', `${worker.label} does not respond: ${cause.message}`, {
          notTaken: true,
          cause,
        });
    }
  }

  /**
   * Pings the open connection to a worker, if there is one, and waits for at most `ms`. Unlike with
   * {@link expectAlive}, a silent worker passes, because it may only be busy.
   * @throws RpcError `UNAVAILABLE` with `notTaken` if the connection turns out to be lost.
   */
  async expectNotLost(worker: Worker, ms: number, signal: AnySignal): Promise<void> {
    const isAlive = this.#connectionPool.client(worker).confirmConnection();
    if (isAlive === undefined) return;
    const limits = { clock: this.#host.runtime.clock, ms: Math.min(ms, ALIVE_TIMEOUT_MS), signal };
    if ((await waitFor(isAlive, limits)) === 'done' && !(await isAlive))
      throw new RpcError('UNAVAILABLE', `The connection to ${worker.label} was lost`, { notTaken: true });
  }

  /**
   * Fetches the membership list from a worker that keeps refusing a key which, according to this
   * caller's list, it owns. Does so at most once a second.
   */
  refreshView(worker: Worker): void {
    if (this.#refreshThrottle.allows('')) this.#host.refreshView?.(worker);
  }

  /** Workers that cannot be reached, by node id. */
  get unreachable(): NodeIds {
    return this.#unreachableWorkers;
  }

  /**
   * The unreachable workers for which a reconnect has also failed. The other unreachable workers
   * may only have needed longer to connect than a call's timeout allowed.
   */
  get stillUnreachable(): NodeIds {
    return this.#stillUnreachableIds;
  }

  /**
   * If one of these workers is unreachable, returns that worker with its latest connection error.
   */
  findUnreachable(nodeIds: NodeIds): UnreachableWorker | undefined {
    const worker = [...this.#unreachableWorkers.values()].findLast(({ nodeId }) => nodeIds.has(nodeId));
    const error = worker && this.#connectErrors.get(worker);
    return worker && error && { worker, error };
  }

  /** The node ids of the unreachable workers, as a list. */
  get unreachableIds(): readonly string[] {
    return [...this.#unreachableWorkers.keys()];
  }

  /**
   * Marks a worker as unreachable because its connection broke or could not be opened, and starts
   * reconnecting. Returns false if the worker was already marked, or if the client is closed.
   */
  markUnreachable(worker: Worker, error: RpcError): boolean {
    const { nodeId, label, address } = worker;
    if (this.#unreachableWorkers.has(nodeId) || this.#isClosed) return false;
    this.#unreachableWorkers.set(nodeId, worker);
    this.#connectErrors.set(worker, error);
    this.#host.runtime.logger.info('a worker cannot be reached and gets no calls for now', {
      worker: label,
      address,
      reason: error.message,
    });
    void this.#reconnect(worker);
    return true;
  }

  /**
   * Asks a full worker to reserve a slot for the service, and calls `onCapacity` when the slot is
   * free. The worker holds the slot for the call that starts then. If the request fails, this
   * method waits for the `retryAfterMs` of the worker's last refusal instead.
   */
  awaitCapacity(worker: Worker, request: CapacityRequest): Promise<void> {
    return this.#asyncScope.runInAsyncScope(this.#reserveSlot, this, worker, request);
  }

  async #reserveSlot(worker: Worker, request: CapacityRequest): Promise<void> {
    const { service, priority, withdrawal, retryAfterMs, onCapacity, isUsed } = request;
    const { clock } = this.#host.runtime;
    const slotReserved = new Deferred<void>();
    const reservationAbort = this.#reservationAborts.get(worker.nodeId) ?? new AbortController();
    this.#reservationAborts.set(worker.nodeId, reservationAbort);
    const removeAbortListener = onAbort(reservationAbort.signal, () => withdrawal.abort());
    const { signal } = withdrawal;
    const client = this.#connectionPool.client(worker);
    const metadata = this.#host.credentials?.(this.#connectionPool.peer(worker));
    const options = { signal, priority, onResponseMetadata: () => slotReserved.resolve() };
    const reservationStream = metadata
      ? client.streamUnintercepted(slotReservationMethod, service, { ...options, metadata })
      : client.stream(outsideSlotReservationMethod, service, options);
    await Promise.race([slotReserved.promise, reservationStream.next()]).catch((thrown: unknown) => {
      if (metadata === undefined) this.#warnOfRefusal(worker, RpcError.from(thrown));
      return waitFor(undefined, { clock, ms: retryAfterMs, signal });
    });
    onCapacity();
    await new Promise<void>((resolve) => clock.afterInput(resolve));
    // If a call has started, keep the reservation until that call arrives and the worker ends the
    // reservation stream. Otherwise release the slot now, so that another caller can use it.
    if (isUsed())
      await waitFor(
        reservationStream.next().catch(() => undefined),
        { clock, ms: SLOT_RESERVATION_MS },
      );
    await reservationStream.return?.().catch(() => undefined);
    removeAbortListener();
  }

  #warnOfRefusal({ nodeId, label }: Worker, { code, message }: RpcError): void {
    if (code === 'CANCELLED' || code === 'UNAVAILABLE' || !this.#refusalLogThrottle.allows(nodeId)) return;
    const advice = 'check its outsideCallers, and let rpcnet.pool.room pass its interceptors';
    this.#host.runtime.logger.warn(
      `a full worker reserves no slot for this pool, so members are served first: ${advice}`,
      {
        worker: label,
        reason: message,
      },
    );
  }

  /**
   * Stops using the connection to a worker that is gone or has restarted. Calls in flight continue,
   * but no new calls use the connection.
   */
  retire(worker: Worker): void {
    this.#unreachableWorkers.delete(worker.nodeId);
    this.#stillUnreachableIds.delete(worker.nodeId);
    this.#reservationAborts.get(worker.nodeId)?.abort();
    this.#reservationAborts.delete(worker.nodeId);
    this.#connectionPool.retire(worker);
  }

  /**
   * Records that the worker has just responded. The host ignores this if the worker has restarted
   * since it was chosen.
   */
  recordContact({ nodeId, epoch }: Worker, now?: number): void {
    this.#host.noteContact?.(nodeId, epoch, now);
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Closes every connection. Idempotent. */
  close(): void {
    this.#isClosed = true;
    for (const reservationAbort of this.#reservationAborts.values()) reservationAbort.abort();
    this.#unsubscribe();
    this.#unreachableWorkers.clear();
    this.#connectionPool.close();
  }

  async #reconnect(worker: Worker): Promise<void> {
    const { nodeId, label, address } = worker;
    const { clock, random, logger } = this.#host.runtime;
    const needsReconnect = (): boolean => this.#unreachableWorkers.get(nodeId) === worker;
    for (let attempt = 1; needsReconnect(); attempt++) {
      if (this.#host.quiet !== undefined) await this.#host.quiet;
      if (!needsReconnect()) return;
      try {
        // Use a longer timeout than calls do. A handshake takes several iterations of the worker's
        // event loop, and each iteration is long when the worker is busy.
        await this.#connectionPool.client(worker).connectWithLongerTimeout(CONNECT_TIMEOUT_FACTOR);
        if (!needsReconnect()) return;
        this.#unreachableWorkers.delete(nodeId);
        this.#stillUnreachableIds.delete(nodeId);
        logger.info('a worker can be reached again', { worker: label, address });
        return this.#onReachable();
      } catch (error) {
        if (needsReconnect()) this.#stillUnreachableIds.add(nodeId);
        this.#connectErrors.set(worker, RpcError.from(error));
        logger.debug('a worker still cannot be reached', {
          worker: label,
          address,
          reason: RpcError.from(error).message,
        });
        const backoffPause = new Deferred<void>();
        clock.schedule(backoffMs(attempt, RECONNECT_BACKOFF, random), backoffPause.resolve, { unref: true });
        await backoffPause.promise;
      }
    }
  }
}

const ALIVE_TIMEOUT_MS = 2_000;
const RECONNECT_BACKOFF: BackoffSettings = { firstMs: 50, factor: 2, maxMs: 3_000, jitter: 0.2 };
/**
 * The factor by which background reconnects multiply `connectTimeoutMs`. The result is 10 s by
 * default, which is as long as a server waits for a handshake.
 */
const CONNECT_TIMEOUT_FACTOR = 5;
