/**
 * A call at every worker that has its service. Each worker gets an ordinary call that names it, and
 * so waits for a slot there.
 */
import { passedOn } from '../../base/errors/failed-call.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { LazySignal } from '../../base/util/abort.ts';
import { Queue } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import { type CallOptions, type Channel, expectTimeoutMs, resolveTimeoutMs } from '../../rpc/channel.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import { type ClientSource, createClient } from '../../rpc/client-source.ts';
import { DeferredStream, settleQuietly, streamsRequests } from '../../rpc/streams/iteration.ts';
import { isReplayable, releaseRequests, type StreamSource, toRequests } from '../../rpc/streams/request-source.ts';
import type { AnyMethod } from '../../rpc/wire/method.ts';
import { expectNoAddress } from './call-options.ts';
import type { Worker } from './routing/worker.ts';

/**
 * What one worker answered to a call that went to all: its response, one item of its stream, or its
 * error.
 */
export type WorkerOutcome<T = Uint8Array> =
  | { readonly worker: Worker; readonly ok: true; readonly value: T }
  | { readonly worker: Worker; readonly ok: false; readonly error: RpcError };

/**
 * The methods of a client, each of which calls every worker. A response becomes a list of outcomes,
 * and a stream a stream of outcomes.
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

/** The `close` of a generated client is no method of its service. */
type OwnMethod<TClient> = TClient extends AsyncDisposable ? 'close' : never;

/** What a broadcast needs of its cluster client. */
export interface BroadcastPool {
  /** Makes the call to one worker. It waits for a slot, but not for a worker that is gone. */
  readonly channel: Channel;
  /**
   * Runs `task` with the workers that have the method's service, and with the options that have the
   * remaining time.
   */
  withWorkers<T>(
    method: AnyMethod,
    options: CallOptions,
    task: (workers: readonly Worker[], options: CallOptions) => T,
  ): Promise<Awaited<T>>;
}

/**
 * Returns a client on a channel that turns each call into one for each worker. @throws RpcError
 * `INVALID_ARGUMENT` for anything but a client.
 */
export function createBroadcast<TClient>(source: ClientSource<TClient>, pool: BroadcastPool): Broadcast<TClient> {
  const channel = {
    unary: (method: AnyMethod, request: unknown, options: CallOptions = {}) =>
      callEach(pool, { method, request, options }),
    stream: (method: AnyMethod, request: unknown, options: CallOptions = {}) =>
      streamFromEach(pool, { method, request, options }),
  } as Channel;
  return createClient('broadcast', source, channel) as Broadcast<TClient>;
}

interface BroadcastCall {
  readonly method: AnyMethod;
  readonly request: unknown;
  readonly options: CallOptions;
}

async function callEach(pool: BroadcastPool, call: BroadcastCall): Promise<WorkerOutcome<unknown>[]> {
  const { method, request } = call;
  expectBroadcastable(call);
  return pool.withWorkers(method, call.options, (workers, options) =>
    Promise.all(
      workers.map((worker) =>
        pool.channel.unary(method, request, { ...options, nodeId: worker.nodeId }).then(
          (value): WorkerOutcome<unknown> => ({ worker, ok: true, value }),
          (thrown: unknown): WorkerOutcome<unknown> => ({ worker, ok: false, error: passedOn(thrown, method.name) }),
        ),
      ),
    ),
  );
}

function streamFromEach(pool: BroadcastPool, call: BroadcastCall): AsyncIterableIterator<WorkerOutcome<unknown>> {
  const { method, request } = call;
  const open = async ({ signal }: LazySignal): Promise<AsyncIterableIterator<WorkerOutcome<unknown>>> => {
    expectBroadcastable(call);
    return pool.withWorkers(method, { ...call.options, signal }, (workers, options) => {
      const merged = new MergedStreams(method, signal);
      for (const worker of workers)
        merged.add(worker, pool.channel.stream(method, request, { ...options, nodeId: worker.nodeId }));
      return merged.outcomes();
    });
  };
  return new DeferredStream(method, open, call.options.signal);
}

/** A mistake of the caller fails the whole broadcast, and is not reported once for each worker. */
function expectBroadcastable({ method, request, options }: BroadcastCall): void {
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
 * The streams of several workers as one, in the order of arrival. It reads at most one item ahead
 * in each.
 */
class MergedStreams {
  readonly #method: AnyMethod;
  readonly #signal: AbortSignal;
  readonly #open = new Set<AsyncIterator<unknown>>();
  readonly #arrived = new Queue<{ readonly items: AsyncIterator<unknown>; readonly outcome: WorkerOutcome<unknown> }>();
  #change = new Deferred<void>();

  /** The streams must end when `signal` aborts. */
  constructor(method: AnyMethod, signal: AbortSignal) {
    this.#method = method;
    this.#signal = signal;
  }

  /** Starts the call of a stream. */
  add(worker: Worker, items: AsyncIterator<unknown>): void {
    this.#open.add(items);
    void this.#read(worker, items);
  }

  async *outcomes(): AsyncGenerator<WorkerOutcome<unknown>, undefined, undefined> {
    try {
      while (this.#open.size > 0 || this.#arrived.length > 0) {
        if (this.#signal.aborted) throw abortError(this.#method.name, this.#signal);
        const { items, outcome } = this.#arrived.shift() ?? {};
        if (items === undefined || outcome === undefined) {
          this.#change = new Deferred();
          await this.#change.promise;
          continue;
        }
        yield outcome;
        if (outcome.ok) void this.#read(outcome.worker, items);
      }
      return undefined;
    } finally {
      for (const items of this.#open) settleQuietly(() => items.return?.());
    }
  }

  async #read(worker: Worker, items: AsyncIterator<unknown>): Promise<void> {
    try {
      const { done, value } = await items.next();
      if (done) this.#open.delete(items);
      else this.#arrived.push({ items, outcome: { worker, ok: true, value } });
    } catch (thrown) {
      this.#open.delete(items);
      this.#arrived.push({ items, outcome: { worker, ok: false, error: passedOn(thrown, this.#method.name) } });
    }
    this.#change.resolve();
  }
}
