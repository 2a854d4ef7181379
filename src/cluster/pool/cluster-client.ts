import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { passedOn } from '../../base/errors/failed-call.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { waitFor } from '../../base/util/wait.ts';
import { type CallOptions, type Channel, NO_OPTIONS, type RequestOrStream } from '../../rpc/channel.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import { resumedStream, resumes } from '../../rpc/client/resumed-stream.ts';
import type { ClientChannel, ClientSource } from '../../rpc/client-source.ts';
import { warnOnce } from '../../rpc/mistakes.ts';
import { logsCalls } from '../../rpc/observed-calls.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { RESUMED_STREAM, RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import { type AnyMethod, type MethodDescriptor, rawUnaryMethod } from '../../rpc/wire/method.ts';
import type { NodeInfo } from '../swim/node-info.ts';
import { hasSameServices } from '../swim/services.ts';
import { type Broadcast, type BroadcastPool, createBroadcast, type WorkerOutcome } from './broadcast.ts';
import { expectNoAddress, expectPublic, keyedMethodError } from './call-options.ts';
import { CallWatch, type WatchedCall } from './call-watch.ts';
import type { ClientContext, ClusterCall, WorkerTarget } from './client-context.ts';
import { KeyOwners, type OwnersListener } from './key-owners.ts';
import { KeyedStreams } from './keyed-streams.ts';
import type { CallWatcher, OwnCalls } from './own-calls.ts';
import { hostOf } from './pool-host.ts';
import { MethodStatsTable } from './routing/method-stats.ts';
import type { TagFilterInput } from './routing/tag-filter.ts';
import { toSnapshot, type Worker, type WorkerEvent } from './routing/worker.ts';
import { WorkerHealth } from './routing/worker-health.ts';
import { ServiceBudgets } from './service-budgets.ts';
import { ServiceCapacities } from './service-capacity.ts';
import { WaitingCalls } from './waiting-calls.ts';
import { callForResponse } from './worker-call.ts';
import { type WorkerClient, WorkerConnections } from './worker-connections.ts';
import type { WorkerRegistry } from './worker-registry.ts';
import { WorkerStream } from './worker-stream.ts';

/** Settings of a {@link ClusterClient}; every one optional. */
export interface ClusterClientOptions {
  /**
   * How to connect to workers. Default: the cluster's `tls`, else the certificate, key and `ca`
   * that its server has at that time; `connectTimeoutMs` 2000. Attempts in the background get five
   * times that.
   */
  readonly connection?: ConnectionOptions;
  /**
   * Attempts of one call, the first included; those that reached no handler do not count. Default
   * 3; more than 5 counts as 5. `@retry` in a definition overrides it.
   */
  readonly maxAttempts?: number;
  /**
   * Timeout of unary calls that have none, for all attempts together. Default 30,000 ms; 0 is no
   * timeout.
   */
  readonly defaultTimeoutMs?: number;
  /**
   * How long a call waits while no worker is ready for it, for example because the only one
   * restarts or loads its model. Default 10,000 ms; 0 is not at all. For workers that are busy it
   * waits until its timeout.
   */
  readonly waitForWorkerMs?: number;
  /**
   * How many calls may wait for a worker at the same time. Above it, the least important one fails
   * with `RESOURCE_EXHAUSTED`. Default: no limit.
   */
  readonly maxWaitingCalls?: number;
  /**
   * Whether workers are avoided for a while when most of their calls fail or hang, and those of
   * others do not. Default true.
   */
  readonly ejectWorkers?: boolean;
  /**
   * Whether another worker tries too when an idempotent call takes longer than 19 of 20 do. The
   * first response wins, and the other call is cancelled. Causes up to 5 % more calls. Default
   * false.
   */
  readonly hedging?: boolean;
  /** A connection to a worker is closed after this long without calls. Default 60,000 ms. */
  readonly idleConnectionMs?: number;
}

/** The options of a `Client`, for the connections to workers. */
type ConnectionOptions = Omit<ClientOptions, 'transport' | 'whenDisconnected' | 'defaultTimeoutMs' | 'metrics'> & {
  /** @deprecated Has no effect: set `defaultTimeoutMs` beside `connection`. */
  readonly defaultTimeoutMs?: number;
  /**
   * @deprecated Has no effect: use an admin port, or `rpcNetMetrics()` of `rpcnet/opentelemetry`.
   */
  readonly metrics?: boolean;
};

/** What a {@link ClusterClient} has done, and how it sees its workers now. */
export interface ClusterClientStats {
  /**
   * Attempts at workers so far, by reason: the `first` of each call, `failover` after a worker that
   * did not take the call, `retry` after one that failed it, and `hedge` while another one takes
   * long.
   */
  readonly attempts: Readonly<Record<'first' | 'failover' | 'retry' | 'hedge', number>>;
  /**
   * How many calls may be retried right now, for the service with the fewest left. A budget grows
   * with the number of calls.
   */
  readonly retriesLeft: number;
  /**
   * Node ids of workers that get no calls of some method for a while, because they failed or asked
   * for a pause.
   */
  readonly ejectedWorkers: readonly string[];
  /** Node ids of workers that get no calls until they can be reached again. */
  readonly unreachableWorkers: readonly string[];
  /** Calls that wait for a worker. */
  readonly waitingCalls: number;
}

/**
 * Calls workers of a cluster: chooses one for each call, reuses connections, and moves a call to
 * another worker if it reached no handler or is idempotent. Workers that cannot be reached, fail or
 * hang get no calls until they work again.
 *
 * @example
 * const workers = new ClusterClient(new WorkerRegistry(cluster));
 * const compute = new ComputeClient(workers.channel('role=worker'));
 * await compute.processTask('task-1', data);
 */
export class ClusterClient {
  readonly registry: WorkerRegistry;
  readonly #connections: WorkerConnections;
  readonly #context: ClientContext;
  readonly #unsubscribe: () => void;
  readonly #unsubscribeCapacity: () => void;
  readonly #ownCalls: OwnCalls;

  /** @throws RpcError `INVALID_ARGUMENT` for a wrong option. */
  constructor(registry: WorkerRegistry, options: AllowUndefined<ClusterClientOptions> = {}) {
    expectNames('', options, CLUSTER_CLIENT_OPTIONS);
    const {
      maxAttempts = 3,
      defaultTimeoutMs = 30_000,
      idleConnectionMs = DEFAULT_IDLE_CONNECTION_MS,
      waitForWorkerMs = 10_000,
      connection,
    } = options as ClusterClientOptions;
    const { ejectWorkers = true, hedging = false, maxWaitingCalls = Number.MAX_SAFE_INTEGER } = options;
    expectInteger('maxAttempts', maxAttempts, 1);
    expectInteger('defaultTimeoutMs', defaultTimeoutMs, 0);
    expectInteger('idleConnectionMs', idleConnectionMs, 1);
    expectInteger('waitForWorkerMs', waitForWorkerMs, 0);
    expectInteger('maxWaitingCalls', maxWaitingCalls, 0);
    for (const [name, value] of Object.entries({ ejectWorkers, hedging }))
      if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value);
    const host = registry?.source && hostOf(registry.source);
    if (host === undefined) throw invalidArgument('registry', 'a WorkerRegistry of a cluster', registry);
    warnOfIgnored(host.runtime.logger, connection);
    const waiting = new WaitingCalls(host.runtime.clock, maxWaitingCalls);
    this.registry = registry;
    this.#ownCalls = host.ownCalls;
    this.#ownCalls.hasClient = true;
    this.#connections = new WorkerConnections(host, {
      idleMs: idleConnectionMs,
      connection,
      onReachable: () => waiting.dispatch(),
      onConnected: (nodeId) => this.#context.capacities.connected(nodeId),
    });
    this.#context = {
      registry,
      connections: this.#connections,
      capacities: new ServiceCapacities({
        clock: host.runtime.clock,
        connections: this.#connections,
        onCapacity: (nodeId) => waiting.dispatch(nodeId),
      }),
      methodStats: new MethodStatsTable(
        () => new WorkerHealth(() => registry.workerCount(), { ejects: ejectWorkers }),
        ejectWorkers ? registry.health : undefined,
      ),
      routes: new Map(),
      ownCalls: host.ownCalls,
      isLogged: logsCalls(host.runtime.logger),
      budgets: new ServiceBudgets({ hedging }),
      waiting,
      keyedStreams: new KeyedStreams(registry, this.#connections, host.runtime.clock),
      attempts: { first: 0, failover: 0, retry: 0, hedge: 0 },
      callsMade: host.callsMade,
      watch: new CallWatch(
        host,
        () => this.#context.capacities.atWorkers(),
        (now) => this.#context.methodStats.inTrouble(now),
      ),
      runtime: host.runtime,
      maxAttempts: maxAttempts,
      defaultTimeoutMs,
      waitForWorkerMs,
    };
    this.#unsubscribe = registry.subscribeWithLocal((event) => this.#onWorkerEvent(event));
    this.#unsubscribeCapacity = registry.onRoom((nodeId) => waiting.dispatch(nodeId));
    const { clusterClients } = host.runtime.meter;
    // The meters of the process would keep a sleeping pool from being garbage-collected.
    if (host.onWake) host.onWake((isAwake) => (isAwake ? clusterClients.add(this) : clusterClients.delete(this)));
    else clusterClients.add(this);
  }

  /**
   * What generated clients take: each call goes to a worker that matches the filter, or to any
   * worker without one.
   */
  channel(filter?: TagFilterInput): ClientChannel {
    return this.#channel({ filter, isBroadcast: false });
  }

  #channel(scope: Scope): Channel {
    const { watch, runtime, defaultTimeoutMs } = this.#context;
    return {
      timing: { clock: runtime.clock, defaultTimeoutMs },
      unary: (method, request, options = NO_OPTIONS) =>
        watch.unary(new ChannelCall(scope, { method, request, options }), this.#runUnary),
      stream: (method, request, options = NO_OPTIONS) =>
        watch.stream(new ChannelCall(scope, { method, request, options }), this.#runStream),
    };
  }

  /**
   * Returns a typed client whose methods call every worker that has the service and matches the
   * filter, this node included. A call returns an outcome for each worker. A stream yields an
   * outcome for each item, and one for each worker that fails.
   *
   * A broadcast waits for a slot at each worker, but not for a worker that is unreachable or not
   * ready: that one gets an error as its outcome. A worker that falls silent holds it up like any
   * call, so give it a `timeoutMs`. An upload must be an array, a `Set`, a `Blob` or a function,
   * because it is read once for each worker.
   *
   * @example
   * for (const outcome of await workers.broadcast(CacheClient).invalidate('user-7')) {
   *   if (!outcome.ok) console.error(outcome.worker.label, outcome.error.message);
   * }
   */
  broadcast<TClient>(client: ClientSource<TClient>, filter?: TagFilterInput): Broadcast<TClient> {
    const ofFilter = this.registry.poolOf(filter);
    const withWorkers: BroadcastPool['withWorkers'] = async (
      method,
      options,
      task,
    ): Promise<Awaited<ReturnType<typeof task>>> => {
      const { name } = method;
      expectPublic(name);
      if (method.ownerOf !== undefined) throw keyedMethodError(method, 'broadcast');
      const pool = ofFilter.withService(serviceOf(name));
      return await this.#withTimeLeft(name, options, async (left) => {
        const workers = pool.updated().members.filter(({ services }) => services?.length !== 0);
        if (workers.length === 0) this.registry.warnOfEmpty('broadcast', pool);
        // A pool that began to close while it fetched its workers has admitted the broadcast, and
        // so its calls.
        const [result] = await this.#ownCalls.whileOpening(async () => [task(workers.map(toSnapshot), left)] as const);
        return await result;
      });
    };
    return createBroadcast(client, { channel: this.#channel({ filter, isBroadcast: true }), withWorkers });
  }

  /**
   * Returns the worker that calls with `{ affinity: { ownerOf: key } }` reach now, or undefined
   * while no worker is ready. `service` is the name in the definition, such as `CacheService`, and
   * `filter` must be that of the calls.
   * @throws RpcError `INVALID_ARGUMENT` for a wrong argument; of a `createPool`, also why it cannot
   * learn the workers.
   */
  async ownerOf(service: string, key: string, filter?: TagFilterInput): Promise<Worker | undefined> {
    const owners = new KeyOwners(this.registry, service, filter);
    return this.registry.source.listing
      ? this.withWorkers(service, {}, async () => owners.lookUp(key))
      : owners.lookUp(key);
  }

  /**
   * Calls `listener` whenever keys of the service may have other owners: a worker has come, gone,
   * restarted or changed its readiness. Returns a function that unsubscribes it. A `createPool`
   * learns of changes only while it is in use.
   *
   * If this node serves the service with `@ownerOf`, the listener also runs at the start, and lost
   * keys move only when its promise has settled, or after 10 s. `filter` then says which workers
   * share the keys.
   *
   * @example
   * workers.onOwnersChange('CacheService', (ownerOf) => {
   *   for (const key of entries.keys()) if (ownerOf(key)?.nodeId !== ownId) entries.delete(key);
   * });
   */
  onOwnersChange(service: string, listener: OwnersListener, filter?: TagFilterInput): () => void {
    return new KeyOwners(this.registry, service, filter).subscribe(listener);
  }

  /**
   * Makes a streaming call whose attempts the caller opens itself, with a policy that may have
   * served earlier calls. @internal
   */
  relay<T>(
    call: ClusterCall & { readonly open: (target: WorkerTarget) => AsyncIterableIterator<T> },
  ): AsyncIterableIterator<T> {
    return this.#context.watch.stream(call, (watched, watcher) => new WorkerStream(this.#context, watched, watcher));
  }

  /** Makes one of the library's own calls to one worker, without a slot or a retry. @internal */
  async ask<TRequest, T>(
    worker: Worker,
    method: MethodDescriptor<TRequest, T>,
    call: { request: TRequest; timeoutMs: number },
  ): Promise<T> {
    return this.#connections
      .client(worker)
      .unary(method, call.request as RequestOrStream<TRequest>, { timeoutMs: call.timeoutMs });
  }

  /**
   * Adds or updates a worker that is no node of the cluster. Its calls go to `client`. @internal
   */
  putDirectWorker(node: NodeInfo, client: WorkerClient): void {
    this.#connections.direct.set(node.nodeId, client);
    this.registry.putDirect(node);
  }

  /**
   * Runs `task` once the workers are known, for callers that read the registry before they call. It
   * all counts as one call in flight.
   * @throws RpcError why they are not known, after `waitForWorkerMs` or the call's timeout
   * @internal
   */
  async withWorkers<T>(method: string, options: CallOptions, task: () => Promise<T>): Promise<T> {
    if (!this.#ownCalls.beginUnary()) return this.#ownCalls.refuse(method, options);
    try {
      if (this.registry.source.listing) await waitForListing(this.#context, method, options);
      return await task();
    } finally {
      this.#ownCalls.endUnary();
    }
  }

  /** @internal */
  get waitForWorkerMs(): number {
    return this.#context.waitForWorkerMs;
  }

  /** @internal */
  get isClosed(): boolean {
    return this.#connections.isClosed;
  }

  readonly #runUnary = (call: ClusterCall): Promise<never> => callForResponse(this.#context, call) as Promise<never>;

  readonly #runStream = (call: ClusterCall, watcher: CallWatcher): AsyncIterableIterator<never> => {
    if (!resumes(call.options)) return new WorkerStream(this.#context, call, watcher);
    const policy = new RetryPolicy(RESUMED_STREAM);
    const streamsWith =
      (secondRequest?: ClusterCall['secondRequest']): Channel['stream'] =>
      (method, request, options = NO_OPTIONS) =>
        new WorkerStream(
          this.#context,
          Object.assign(new ChannelCall(call, { method, request, options }), { policy, secondRequest }),
          watcher,
        );
    const { method, request, options } = call;
    const resumable = { method, request, options, policy, withSecond: streamsWith };
    return resumedStream(streamsWith(), resumable, this.#context.runtime) as AsyncIterableIterator<never>;
  };

  /**
   * Calls a unary method of one worker with bytes.
   * @throws RpcError `UNAVAILABLE` if no worker matches or none could be reached,
   * `INVALID_ARGUMENT` for an internal method of the cluster, otherwise what the worker answered.
   */
  // biome-ignore lint/complexity/useMaxParams: method, bytes and filter are the documented call; options are rare
  callWorker(
    method: string,
    request: Uint8Array,
    filter?: TagFilterInput,
    options: AllowUndefined<CallOptions> = {},
  ): Promise<Uint8Array> {
    return this.#context.watch.unary(
      { method: rawUnaryMethod(method), request, filter, options: options as CallOptions },
      this.#runUnary,
    );
  }

  /**
   * Calls a unary method of every worker that matches, whatever its services, all at once and
   * without retries. Returns the response or error of each. {@link broadcast} is the typed form.
   */
  // biome-ignore lint/complexity/useMaxParams: as callWorker
  async callAllWorkers(
    method: string,
    request: Uint8Array,
    filter?: TagFilterInput,
    options: AllowUndefined<CallOptions> = {},
  ): Promise<WorkerOutcome[]> {
    expectPublic(method);
    // The affinities that released versions have ignored here stay allowed.
    if (options.nodeId !== undefined || Object(options.affinity).ownerOf !== undefined)
      expectNoAddress('callAllWorkers', options as CallOptions);
    return this.#withTimeLeft(method, options as CallOptions, (left) =>
      this.#callEach(this.registry.workers(filter), { method, request, options: left }),
    );
  }

  /** As {@link withWorkers}. `task` gets the options with the time that is left after the wait. */
  #withTimeLeft<T>(method: string, options: CallOptions, task: (options: CallOptions) => Promise<T>): Promise<T> {
    const { clock } = this.#context.runtime;
    const startedAt = clock.now();
    return this.withWorkers(method, options, () => {
      const { timeoutMs = 0 } = options;
      const waitedMs = Math.floor(clock.now() - startedAt);
      const timeLeft = timeoutMs > 0 && waitedMs > 0 ? { timeoutMs: Math.max(timeoutMs - waitedMs, 1) } : {};
      return task({ ...options, ...timeLeft });
    });
  }

  #callEach(
    workers: readonly Worker[],
    { method, request, options }: { method: string; request: Uint8Array; options: CallOptions },
  ): Promise<WorkerOutcome[]> {
    return Promise.all(
      workers.map(async (worker): Promise<WorkerOutcome> => {
        const call = this.registry.acquire(worker.nodeId);
        const { callsMade, runtime } = this.#context;
        const meter = callsMade.begin(worker.nodeId, method);
        const startedAt = runtime.clock.now();
        let error: RpcError | undefined;
        try {
          const value = await this.#connections.client(worker).unary(rawUnaryMethod(method), request, options);
          this.#connections.noteContact(worker);
          return { worker, ok: true, value };
        } catch (thrown) {
          error = passedOn(thrown, method);
          return { worker, ok: false, error };
        } finally {
          call.release();
          meter?.end(runtime.clock.now() - startedAt, error);
        }
      }),
    );
  }

  /** What this client has done so far, and how it sees its workers now. */
  stats(): ClusterClientStats {
    const { attempts, budgets, methodStats, waiting, runtime } = this.#context;
    const now = runtime.clock.now();
    return {
      attempts: { ...attempts },
      retriesLeft: budgets.retriesLeft(now),
      ejectedWorkers: methodStats.avoided(now),
      unreachableWorkers: this.#connections.unreachableIds,
      waitingCalls: waiting.size,
    };
  }

  /**
   * Closes every connection; calls in flight, waiting and later ones fail with `CANCELLED`. The
   * registry stays open. Idempotent.
   */
  close(): Promise<void> {
    this.#unsubscribe();
    this.#unsubscribeCapacity();
    this.#context.waiting.close();
    this.#context.capacities.close();
    this.#context.watch.close();
    this.#connections.close();
    this.#context.runtime.meter.clusterClients.delete(this);
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #onWorkerEvent(event: WorkerEvent): void {
    const { methodStats, capacities, waiting, keyedStreams } = this.#context;
    keyedStreams.handleEvent(event);
    const worker = event.kind === 'workerUpdated' ? event.previous : event.worker;
    if (event.kind === 'workerJoined') return waiting.workersChanged();
    if (event.kind === 'workerUpdated') {
      const isNewProcess = event.worker.epoch !== worker.epoch || event.worker.address !== worker.address;
      const hasRecovered = worker.health === 'suspect' && event.worker.health === 'healthy';
      if (isNewProcess || hasRecovered) methodStats.forget(worker.nodeId);
      else if (!hasSameServices(event.worker, worker)) methodStats.forgetMissing(worker.nodeId);
      if (isNewProcess) {
        capacities.forget(worker.nodeId);
        this.#connections.retire(worker);
      } else capacities.retagged(event.worker);
      return waiting.workersChanged();
    }
    capacities.forget(worker.nodeId);
    methodStats.forget(worker.nodeId);
    // Calls in flight stay: a worker that is only busy answers them later. If it has failed,
    // idempotent ones are tried elsewhere too.
    this.#connections.retire(worker);
    // Workers that were second choice may be all that is left.
    waiting.workersChanged();
  }
}

function warnOfIgnored(logger: Logger, connection: ClientOptions = {}): void {
  for (const [name, advice] of Object.entries(IGNORED_IN_CONNECTION))
    if (connection[name as keyof ClientOptions] !== undefined)
      warnOnce(logger, `the option connection.${name} has no effect: ${advice}`);
}

const IGNORED_IN_CONNECTION: Partial<Record<keyof ClientOptions, string>> = {
  defaultTimeoutMs: 'set defaultTimeoutMs beside connection, or timeoutMs in a call',
  metrics: 'leave it out. To count calls to workers, open an admin port or use rpcNetMetrics() of rpcnet/opentelemetry',
  runtime: 'give runtime to joinCluster or createPool',
  transport: 'leave it out. A node calls workers with its server.transport',
  whenDisconnected: 'set waitForWorkerMs beside connection',
};

/** Waits until a source that fetches its nodes has some. @throws RpcError why it has none */
async function waitForListing(
  context: ClientContext,
  method: string,
  { signal, timeoutMs }: CallOptions,
): Promise<void> {
  const { registry, waiting, runtime } = context;
  const { clock } = runtime;
  const { listing } = registry.source;
  const ms = timeoutMs || Number.POSITIVE_INFINITY;
  const endsAt = clock.now() + Math.min(ms, context.waitForWorkerMs);
  if (listing?.pending !== undefined) await waitFor(listing.pending, { clock, signal, ms });
  while (registry.source.nodes().length === 0) {
    if (signal?.aborted) throw abortError(method, signal);
    if (listing?.isRefused || clock.now() >= endsAt) throw registry.noWorkerError();
    await waiting.pause(Math.min(LISTING_CHECK_MS, endsAt - clock.now()), signal);
  }
}

const LISTING_CHECK_MS = 100;

/** What all calls of a channel share. */
type Scope = Pick<ClusterCall, 'filter' | 'isBroadcast'>;

/**
 * A class for the reason given at `ItemResult`: made by a literal, it would keep its request until
 * a full garbage collection.
 */
class ChannelCall implements ClusterCall {
  readonly method: AnyMethod;
  readonly request: unknown;
  readonly options: CallOptions;
  readonly filter: TagFilterInput | undefined;
  readonly isBroadcast: boolean | undefined;

  constructor({ filter, isBroadcast }: Scope, { method, request, options }: WatchedCall) {
    this.method = method;
    this.request = request;
    this.options = options;
    this.filter = filter;
    this.isBroadcast = isBroadcast;
  }
}

/** @internal */
export const DEFAULT_IDLE_CONNECTION_MS = 60_000;

export const CLUSTER_CLIENT_OPTIONS: Readonly<Record<keyof ClusterClientOptions, true>> = {
  connection: true,
  maxAttempts: true,
  defaultTimeoutMs: true,
  waitForWorkerMs: true,
  maxWaitingCalls: true,
  ejectWorkers: true,
  hedging: true,
  idleConnectionMs: true,
};
