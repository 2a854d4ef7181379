import { AsyncResource } from 'node:async_hooks';
import { passedOn } from '../../base/errors/failed-call.ts';
import { callOutcome, RpcError } from '../../base/errors/rpc-error.ts';
import type { LogFields } from '../../base/interfaces/environment.ts';
import { LazySignal, onAbort } from '../../base/util/abort.ts';
import { signalOf, withSignal } from '../../rpc/call-signal.ts';
import { NO_OPTIONS } from '../../rpc/channel.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import { countedError } from '../../rpc/meters/call-meter.ts';
import type { CallObservation } from '../../rpc/observed-calls.ts';
import { RESUMED_STREAM } from '../../rpc/retry/retry-policy.ts';
import { holdRequests } from '../../rpc/streams/held-requests.ts';
import { DONE, type Pulled, PullIterator, pull, settleQuietly, streamsRequests } from '../../rpc/streams/iteration.ts';
import { type StreamSource, toRequests } from '../../rpc/streams/request-source.ts';
import type { Attempt } from './attempt.ts';
import { CallAttempts, type Sender } from './call-attempts.ts';
import type { ClientContext, ClusterCall, WorkerTarget } from './client-context.ts';
import type { Success } from './hedge-race.ts';
import type { CallWatcher } from './own-calls.ts';
import { attemptFields, observe } from './worker-call.ts';

/**
 * The responses of a streaming call to a pool. The first `next()` starts the call, and tries
 * workers until one sends an item or ends the stream. All further items come from that worker.
 *
 * Written by hand, so that only an item that is waited for costs a promise. No item stays in memory
 * while the next one is awaited.
 */
export class WorkerStream<T> extends PullIterator<T> {
  readonly #context: ClientContext;
  readonly #call: ClusterCall;
  /** The async context of the caller. The first read may come from another. */
  readonly #scope = new AsyncResource('RpcStream');
  /** Aborts with the caller's signal, and when the caller leaves the stream. */
  readonly #abandon: LazySignal;
  readonly #watcher: CallWatcher;
  readonly #leaveSignal: (() => void) | undefined;
  readonly #releaseRequests: (() => void) | undefined;
  #observation: CallObservation | undefined;
  /** Resolves when the first read is over, however it went. */
  #opened: Promise<void> | undefined;
  #onOpened: (() => void) | undefined;
  #source: WinningStream<T> | undefined;
  /** Set while the stream holds a slot at its worker. */
  #onAborted: (() => void) | undefined;
  /** Whether the call has ended once. An interceptor of the connection may make it again. */
  #hasCallEnded = false;
  #pendingReads = 0;
  #isOver = false;
  /**
   * Whether the caller has left the stream or got its error. With several readers, the end can
   * overtake the error.
   */
  #callerKnows = false;

  constructor(context: ClientContext, call: ClusterCall, watcher: CallWatcher) {
    super();
    const signal = signalOf(call.options);
    this.#context = context;
    this.#watcher = watcher;
    this.#abandon = new LazySignal(signal);
    const request = streamsRequests(call.method) ? toRequests(call.request as StreamSource<unknown>) : call.request;
    if (streamsRequests(call.method)) this.#releaseRequests = holdRequests(request);
    // The call starts later, and its caller may change the options for another call meanwhile.
    const isFixed = call.options === NO_OPTIONS && request === call.request;
    this.#call = isFixed
      ? call
      : Object.assign({}, call, { request, options: withSignal(call.options, this.#abandon) });
    if (signal?.aborted) this.#onAbandoned();
    else this.#leaveSignal = signal && onAbort(this.#abandon, () => this.#onAbandoned());
  }

  pull(): Pulled<T> {
    if (this.#isOver) return Promise.resolve(DONE);
    if (this.#source === undefined)
      return this.#opened === undefined ? this.#open() : this.#opened.then(() => this.next());
    const { attempt, items } = this.#source;
    attempt.monitor.itemRequested();
    const result = pull(items);
    if (result instanceof Promise) return this.#waitFor(result);
    attempt.monitor.itemReceived();
    return result;
  }

  #waitFor(result: Promise<IteratorResult<T>>): Promise<IteratorResult<T>> {
    this.#pendingReads++;
    // What a call that is over has left comes at once. A reader that still waits after that waits
    // for an interceptor.
    if (this.#hasCallEnded)
      this.#context.runtime.clock.afterInput(() => {
        if (this.#pendingReads > 0 && !this.#isOver) this.#watcher.onCallBegun();
      });
    return result.then(this.#onResult, this.#onFailure);
  }

  #reportIfCallEnded({ attempt }: WinningStream<T>): void {
    const isEnded = this.#hasCallEnded && (this.#abandon.aborted || attempt.call?.isEnded === true);
    // After a failure that its reader has got, a resumed stream may have another call already.
    if (isEnded && this.#pendingReads === 0 && !this.#isOver) this.#watcher.onCallEnded();
  }

  async return(): Promise<IteratorResult<T>> {
    const wasOver = this.#isOver;
    this.#callerKnows = true;
    this.#end();
    this.#abort();
    await this.#opened;
    if (wasOver || !this.#source?.attempt.abandon()) return DONE;
    this.#observation?.end({ code: 'CANCELLED' }, this.#source.fields);
    await this.#source.items.return?.().catch(() => undefined);
    return DONE;
  }

  async #open(): Promise<IteratorResult<T>> {
    this.#opened = new Promise((resolve) => {
      this.#onOpened = resolve;
    });
    this.#watcher.onCallBegun();
    try {
      const attempts = this.#scope.runInAsyncScope(this.#prepare, this);
      const { attempt, response } = await this.#scope.runInAsyncScope(
        attempts.run<Success<Begun<T>>>,
        attempts,
        AS_IT_IS,
      );
      this.#source = new WinningStream(attempts, attempt, response.items);
      this.#releaseWhenOver(this.#source);
      this.#pendingReads++;
      return this.#onResult(response.takeFirst());
    } catch (thrown) {
      const error = RpcError.from(thrown);
      this.#observeEnd(error, attemptFields(error));
      return this.#fail(error);
    } finally {
      this.#onOpened?.();
    }
  }

  #prepare(): CallAttempts<Begun<T>> {
    try {
      this.#observation = observe(this.#context, this.#call);
      return new CallAttempts(this.#context, this.#call, new StreamSender(this.#abandon, this.#call.open));
    } catch (thrown) {
      // The error of a wrong option gets a new stack, because its ten frames do not reach the
      // caller.
      throw callOutcome(RpcError.from(thrown));
    }
  }

  readonly #onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    const source = this.#source as WinningStream<T>;
    const { attempt } = source;
    this.#pendingReads--;
    if (!result.done) {
      attempt.monitor.itemReceived();
      this.#reportIfCallEnded(source);
    }
    if (!result.done || this.#isOver) return result;
    this.#end();
    attempt.succeed();
    this.#observation?.end(undefined, source.fields);
    return DONE;
  };

  readonly #onFailure = (thrown: unknown): IteratorResult<T> => {
    if (this.#callerKnows) return DONE;
    const { attempts, attempt, fields } = this.#source as WinningStream<T>;
    const error = attempts.brokeOff(attempt, RpcError.from(thrown));
    this.#observeEnd(error, fields);
    return this.#fail(error);
  };

  /** The move of the key is a failure only for a caller without `resume`, who gets the error. */
  #observeEnd(error: RpcError | undefined, fields: LogFields): void {
    const { method, policy } = this.#call;
    this.#observation?.end(policy?.rules === RESUMED_STREAM ? countedError(method, error) : error, fields);
  }

  /** @throws the error, unless the caller has left */
  #fail(error: RpcError): IteratorResult<T> {
    if (this.#callerKnows) return DONE;
    this.#callerKnows = true;
    this.#end();
    this.#abort();
    throw passedOn(error, this.#call.method.name);
  }

  #abort(): void {
    const wasAborted = this.#abandon.aborted;
    this.#abandon.abort();
    if (!wasAborted) this.#onAbandoned();
  }

  #onAbandoned(): void {
    this.#releaseRequests?.();
    this.#onAborted?.();
  }

  #end(): void {
    this.#isOver = true;
    this.#leaveSignal?.();
    this.#releaseRequests?.();
  }

  /**
   * Frees the slot at the worker, the caller's signal and the process when the call has ended. Its
   * caller may read the rest much later, or never.
   */
  #releaseWhenOver(source: WinningStream<T>): void {
    const { attempt } = source;
    const signal = this.#abandon;
    const endSoon = (error: RpcError | undefined): void => {
      // A reader that waits goes first: it finds out that a worker is lost before the next call
      // gets its slot.
      this.#context.runtime.clock.afterInput(() => {
        // An interceptor may have made the call again.
        if (!signal.aborted && !attempt.call?.isEnded) return;
        this.#onAborted = undefined;
        this.#leaveSignal?.();
        this.#releaseRequests?.();
        // A caller that leaves is no failure of the worker.
        attempt.release(error?.code === 'CANCELLED' ? undefined : error);
        this.#observeEnd(error, source.fields);
        this.#hasCallEnded = true;
        this.#reportIfCallEnded(source);
      });
    };
    // The items may come from an interceptor, without a call that the signal would end.
    this.#onAborted = () => {
      if (!attempt.call?.isEnded || attempt.call.inbound?.error) source.attempts.noteEarlyEnd();
      endSoon(abortError(this.#call.method.name, signal));
    };
    attempt.onEnded = endSoon;
    if (attempt.call?.isEnded) endSoon(attempt.call.inbound?.error);
    else if (signal.aborted) this.#onAborted();
  }
}

const AS_IT_IS = {
  succeeded: <S>(success: S): S => success,
  failed(error: RpcError): never {
    throw error;
  },
};

// `StreamSender`, `Begun` and `WinningStream` are classes to avoid pretenuring (see `ItemResult`).
// As object literals, they would keep each finished stream until a full garbage collection.

class StreamSender<T> implements Sender<Begun<T>> {
  readonly signal: LazySignal;
  readonly #open: ClusterCall['open'];

  constructor(signal: LazySignal, open: ClusterCall['open']) {
    this.signal = signal;
    this.#open = open;
  }

  async send(attempt: Attempt, request: unknown): Promise<Begun<T>> {
    const { worker, owner } = attempt;
    const { method, context } = owner.route;
    // Workers often die together, and a call with few runs must not spend them on connections that
    // are dead already.
    if (owner.policy.rules.isRelayed && owner.policy.runs > 1)
      await context.connections.expectAlive(worker, this.signal);
    const stream: WorkerTarget['stream'] = (sent, value) =>
      context.connections.client(worker, attempt.startedAt).stream(sent, value as never, attempt.callOptions);
    const items = (this.#open ? this.#open({ worker, stream }) : stream(method, request)) as AsyncIterableIterator<T>;
    return new Begun(items, await items.next());
  }

  discard({ items }: Begun<T>): void {
    settleQuietly(() => items.return?.());
  }
}

/** A stream at one worker, whose first result has come. */
class Begun<T> {
  readonly items: AsyncIterableIterator<T>;
  #first: IteratorResult<T>;

  constructor(items: AsyncIterableIterator<T>, first: IteratorResult<T>) {
    this.items = items;
    this.#first = first;
  }

  /** The attempts keep this object, and must not keep the item. */
  takeFirst(): IteratorResult<T> {
    const first = this.#first;
    this.#first = DONE;
    return first;
  }
}

/** The attempt that has won. */
class WinningStream<T> {
  readonly attempts: CallAttempts<Begun<T>>;
  readonly attempt: Attempt;
  readonly items: AsyncIterableIterator<T>;

  constructor(attempts: CallAttempts<Begun<T>>, attempt: Attempt, items: AsyncIterableIterator<T>) {
    this.attempts = attempts;
    this.attempt = attempt;
    this.items = items;
  }

  /** What a log line says of the call. */
  get fields(): LogFields {
    return { worker: this.attempt.worker.label, attempts: this.attempts.made };
  }
}
