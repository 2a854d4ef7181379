/**
 * Broadcast (scatter-gather): sends a call to every worker that has the call's service. Each worker
 * gets an ordinary call with the option `nodeId`, so the call waits for a free slot at that worker.
 */
import { propagatedError } from '../../base/errors/failed-call.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { LazySignal } from '../../base/util/abort.ts';
import { Queue } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import type { AnyMethod } from '../../codecs/layout/method.ts';
import { holdRecord } from '../../rpc/calls/call-snapshot.ts';
import { type CallOptions, type Channel, expectTimeoutMs, resolveTimeoutMs } from '../../rpc/calls/channel.ts';
import { type ClientSource, createClient } from '../../rpc/calls/client-source.ts';
import type { CallParts } from '../../rpc/calls/observed-calls.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import { DeferredStream, settleQuietly, streamsRequests } from '../../rpc/streams/iteration.ts';
import {
  isCollection,
  isReplayable,
  releaseRequests,
  type StreamSource,
  toRequests,
} from '../../rpc/streams/request-source.ts';
import { expectNoAddress } from '../attempts/call-options.ts';
import type { Worker } from '../routing/worker.ts';

/**
 * One worker's result in a call that went to all workers: its response, one item of its stream, or
 * its error.
 */
export type WorkerOutcome<T = Uint8Array> =
  | { readonly worker: Worker; readonly ok: true; readonly value: T }
  | { readonly worker: Worker; readonly ok: false; readonly error: RpcError };

/**
 * A client whose methods each call every worker. A method that returns a response returns a list of
 * outcomes instead, and a method that returns a stream returns a stream of outcomes.
 */
export type Broadcast<TClient> = {
  readonly [Name in keyof TClient as Exclude<Name, symbol | OwnMethod<TClient>>]: TClient[Name] extends (
    ...args: infer Args
  ) => infer Result
    ? (...args: Args) => Outcomes<Result>
    : never;
};

type Outcomes<TResult> =
  TResult extends AsyncIterable<infer Item>
    ? AsyncIterableIterator<WorkerOutcome<Item>>
    : Promise<WorkerOutcome<Awaited<TResult>>[]>;

/**
 * Names the `close` method of a generated client, which is not a method of the service and so is
 * not broadcast.
 */
type OwnMethod<TClient> = TClient extends AsyncDisposable ? 'close' : never;

/** The functions of a `ClusterClient` that a broadcast uses. */
export interface BroadcastPool {
  /**
   * The channel for the call to each worker. Such a call waits for a free slot, but not for a
   * worker that is gone.
   */
  readonly channel: Channel;
  /** Returns options that hold the call's request and options as they are now. */
  snapshot(call: CallParts): CallOptions;
  /**
   * Runs `task` once the workers are known. The task gets the workers that have the method's
   * service, and options whose timeout is reduced by the time spent waiting.
   */
  withWorkers<T>(
    method: AnyMethod,
    options: CallOptions,
    task: (workers: readonly Worker[], options: CallOptions) => T,
  ): Promise<Awaited<T>>;
}

/**
 * Returns a client whose channel turns each call into one call for each worker.
 * @throws RpcError `INVALID_ARGUMENT` if `source` is neither a client class nor a service
 * definition.
 */
export function createBroadcast<TClient>(source: ClientSource<TClient>, pool: BroadcastPool): Broadcast<TClient> {
  const channel = {
    unary: (method: AnyMethod, request: unknown, options: CallOptions = {}) => {
      const call = toCall(pool, { method, request, options });
      return holdRecord(call.options, callEachWorker(pool, call));
    },
    stream: (method: AnyMethod, request: unknown, options: CallOptions = {}) =>
      streamFromEach(pool, toCall(pool, { method, request, options })),
  } as Channel;
  return createClient('broadcast', source, channel) as Broadcast<TClient>;
}

function toCall(pool: BroadcastPool, { method, request: given, options }: CallParts): CallParts {
  const request = streamsRequests(method) && isCollection(given) ? toRequests(given) : given;
  return { method, request, options: pool.snapshot({ method, request, options }) };
}

async function callEachWorker(pool: BroadcastPool, call: CallParts): Promise<WorkerOutcome<unknown>[]> {
  const { method, request } = call;
  expectBroadcastable(call);
  return pool.withWorkers(method, call.options, (workers, options) =>
    Promise.all(
      workers.map((worker) =>
        pool.channel.unary(method, request, { ...options, nodeId: worker.nodeId }).then(
          (value): WorkerOutcome<unknown> => ({ worker, ok: true, value }),
          (thrown: unknown): WorkerOutcome<unknown> => ({
            worker,
            ok: false,
            error: propagatedError(thrown, method.name),
          }),
        ),
      ),
    ),
  );
}

function streamFromEach(pool: BroadcastPool, call: CallParts): AsyncIterableIterator<WorkerOutcome<unknown>> {
  const { method, request } = call;
  const openStreams = async ({ signal }: LazySignal): Promise<AsyncIterableIterator<WorkerOutcome<unknown>>> => {
    expectBroadcastable(call);
    return pool.withWorkers(method, { ...call.options, signal }, (workers, options) => {
      const mergedStreams = new MergedStreams(method, signal);
      for (const worker of workers)
        mergedStreams.add(worker, pool.channel.stream(method, request, { ...options, nodeId: worker.nodeId }));
      return mergedStreams.outcomes();
    });
  };
  return new DeferredStream(method, openStreams, call.options.signal);
}

/**
 * Validates the arguments before any worker is called, so that a caller's mistake fails the whole
 * broadcast instead of being reported once for each worker.
 */
function expectBroadcastable({ method, request, options }: CallParts): void {
  const requests = streamsRequests(method) ? toRequests(request as StreamSource<unknown>) : [];
  if (!isReplayable(requests)) {
    releaseRequests(requests);
    const advice = 'pass an array, a Set, a Blob or a function that opens the stream';
    throw new RpcError(
      'INVALID_ARGUMENT',
      `A broadcast of ${method.name} reads its upload once for each worker: ${advice}`,
    );
  }
  resolveTimeoutMs(method, options, 0);
  expectTimeoutMs('itemTimeoutMs', options.itemTimeoutMs ?? 0);
  expectNoAddress('broadcast', options);
}

/**
 * Merges the streams of several workers into one, in the order in which their items arrive. At most
 * one item is read ahead from each stream.
 */
class MergedStreams {
  readonly #method: AnyMethod;
  readonly #signal: AbortSignal;
  readonly #openStreams = new Set<AsyncIterator<unknown>>();
  readonly #arrivedOutcomes = new Queue<{
    readonly items: AsyncIterator<unknown>;
    readonly outcome: WorkerOutcome<unknown>;
  }>();
  #nextChange = new Deferred<void>();

  /** The caller must make sure that the added streams end when `signal` aborts. */
  constructor(method: AnyMethod, signal: AbortSignal) {
    this.#method = method;
    this.#signal = signal;
  }

  /** Adds a worker's stream and reads its first item, which starts the call. */
  add(worker: Worker, items: AsyncIterator<unknown>): void {
    this.#openStreams.add(items);
    void this.#readNextItem(worker, items);
  }

  async *outcomes(): AsyncGenerator<WorkerOutcome<unknown>, undefined, undefined> {
    try {
      while (this.#openStreams.size > 0 || this.#arrivedOutcomes.length > 0) {
        if (this.#signal.aborted) throw abortError(this.#method.name, this.#signal);
        const { items, outcome } = this.#arrivedOutcomes.shift() ?? {};
        if (items === undefined || outcome === undefined) {
          this.#nextChange = new Deferred();
          await this.#nextChange.promise;
          continue;
        }
        yield outcome;
        if (outcome.ok) void this.#readNextItem(outcome.worker, items);
      }
      return undefined;
    } finally {
      for (const openStream of this.#openStreams) settleQuietly(() => openStream.return?.());
    }
  }

  async #readNextItem(worker: Worker, items: AsyncIterator<unknown>): Promise<void> {
    try {
      const { done, value } = await items.next();
      if (done) this.#openStreams.delete(items);
      else this.#arrivedOutcomes.push({ items, outcome: { worker, ok: true, value } });
    } catch (thrown) {
      this.#openStreams.delete(items);
      this.#arrivedOutcomes.push({
        items,
        outcome: { worker, ok: false, error: propagatedError(thrown, this.#method.name) },
      });
    }
    this.#nextChange.resolve();
  }
}
