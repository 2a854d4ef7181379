import { AsyncResource } from 'node:async_hooks';
import { passedOn } from '../errors/failed-call.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { LogFields } from '../ports/environment.ts';
import { abortError } from '../rpc/client/outgoing-call.ts';
import type { CallObservation } from '../rpc/observed-calls.ts';
import { holdRequests } from '../rpc/streams/held-requests.ts';
import { DONE, settleQuietly, streamsRequests } from '../rpc/streams/iteration.ts';
import { type StreamSource, toRequests } from '../rpc/streams/request-source.ts';
import { CallAbortController, onAbort } from '../util/abort.ts';
import type { Attempt } from './attempt.ts';
import { attemptFields, CallAttempts } from './call-attempts.ts';
import type { ClientContext, ClusterCall, WorkerTarget } from './client-context.ts';

/**
 * The responses of a streaming call to a pool. The first `next()` starts the call, and tries workers until one sends an item or ends the
 * stream. All further items come from that worker.
 *
 * Written by hand, so that an item costs one promise more than at a plain client. No item stays in memory while the next one is awaited.
 */
export class WorkerStream<T> implements AsyncIterableIterator<T> {
  readonly #context: ClientContext;
  readonly #call: ClusterCall;
  readonly #begin: (call: ClusterCall) => CallObservation | undefined;
  /** The async context of the caller. The first read may come from another. */
  readonly #scope = new AsyncResource('RpcStream');
  /** Aborts with the caller's signal, and when the caller leaves the stream. */
  readonly #abandon = new CallAbortController();
  readonly #leaveSignal: (() => void) | undefined;
  readonly #releaseRequests: (() => void) | undefined;
  #observation: CallObservation | undefined;
  /** Resolves when the first read is over, however it went. */
  #opened: Promise<void> | undefined;
  #onOpened: (() => void) | undefined;
  #source: Source<T> | undefined;
  /** Set while the stream holds a slot at its worker. */
  #onAborted: (() => void) | undefined;
  #isOver = false;
  /** Whether the caller has left the stream or got its error. With several readers, the end can overtake the error. */
  #callerKnows = false;

  /** `begin` is called when the call starts. It may refuse it by throwing. */
  constructor(context: ClientContext, call: ClusterCall, begin: (call: ClusterCall) => CallObservation | undefined) {
    const { signal } = call.options;
    this.#context = context;
    const request = streamsRequests(call.method) ? toRequests(call.request as StreamSource<unknown>) : call.request;
    if (streamsRequests(call.method)) this.#releaseRequests = holdRequests(request);
    // A literal that begins with a spread would give each call a hidden class of its own in Node.js 20.
    this.#call = Object.assign({}, call, { request, options: Object.assign({}, call.options, { signal: this.#abandon.signal }) });
    this.#begin = begin;
    if (signal?.aborted) this.#abort(signal.reason);
    else this.#leaveSignal = signal && onAbort(signal, () => this.#abort(signal.reason));
  }

  next(): Promise<IteratorResult<T>> {
    if (this.#isOver) return Promise.resolve(DONE);
    if (this.#source === undefined) return this.#opened === undefined ? this.#open() : this.#opened.then(() => this.next());
    this.#source.attempt.monitor.itemRequested();
    return this.#source.items.next().then(this.#onResult, this.#onFailure);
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

  [Symbol.asyncIterator](): this {
    return this;
  }

  async #open(): Promise<IteratorResult<T>> {
    this.#opened = new Promise((resolve) => {
      this.#onOpened = resolve;
    });
    try {
      const attempts = this.#scope.runInAsyncScope(this.#prepare, this);
      const { attempt, response } = await this.#scope.runInAsyncScope(attempts.run, attempts);
      this.#source = { attempts, attempt, items: response.items, fields: { worker: attempt.worker.label, attempts: attempts.made } };
      this.#releaseWhenOver(this.#source);
      return this.#onResult(response.arrived.pop() as IteratorResult<T>);
    } catch (thrown) {
      const error = RpcError.from(thrown);
      this.#observation?.end(error, attemptFields(error));
      return this.#fail(error);
    } finally {
      this.#onOpened?.();
    }
  }

  #prepare(): CallAttempts<Begun<T>> {
    const { connections } = this.#context;
    const { method, open } = this.#call;
    this.#observation = this.#begin(this.#call);
    return new CallAttempts<Begun<T>>(this.#context, this.#call, {
      async send(attempt, request) {
        const { worker, owner } = attempt;
        // Workers often die together, and a call with few runs must not spend them on connections that are dead already.
        if (owner.policy.countsRuns && owner.policy.runs > 1) await connections.expectAlive(worker, owner.options.signal);
        const stream: WorkerTarget['stream'] = (sent, value) =>
          connections.client(worker).stream(sent, value as never, attempt.callOptions);
        const items = (open ? open({ worker, stream }) : stream(method, request)) as AsyncIterableIterator<T>;
        return { items, arrived: [await items.next()] };
      },
      discard: ({ items }) => settleQuietly(() => items.return?.()),
    });
  }

  readonly #onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    const { attempt, fields } = this.#source as Source<T>;
    if (!result.done) attempt.monitor.itemReceived();
    if (!result.done || this.#isOver) return result;
    this.#end();
    attempt.succeed();
    this.#observation?.end(undefined, fields);
    return DONE;
  };

  readonly #onFailure = (thrown: unknown): IteratorResult<T> => {
    if (this.#callerKnows) return DONE;
    const { attempts, attempt, fields } = this.#source as Source<T>;
    const error = attempts.brokeOff(attempt, RpcError.from(thrown));
    this.#observation?.end(error, fields);
    return this.#fail(error);
  };

  /** @throws the error, unless the caller has left */
  #fail(error: RpcError): IteratorResult<T> {
    if (this.#callerKnows) return DONE;
    this.#callerKnows = true;
    this.#end();
    this.#abort();
    throw passedOn(error, this.#call.method.name);
  }

  #abort(reason?: unknown): void {
    if (this.#abandon.signal.aborted) return;
    this.#releaseRequests?.();
    this.#abandon.abort(reason);
    this.#onAborted?.();
  }

  #end(): void {
    this.#isOver = true;
    this.#leaveSignal?.();
    this.#releaseRequests?.();
  }

  /** Frees the slot at the worker when the call has ended. Its caller may read the rest much later, or never. */
  #releaseWhenOver({ attempt, fields }: Source<T>): void {
    const { signal } = this.#abandon;
    const endSoon = (error: RpcError | undefined): void => {
      // A reader that waits goes first: it finds out that a worker is lost before the next call gets its slot.
      this.#context.runtime.clock.afterInput(() => {
        // An interceptor may have made the call again.
        if (!signal.aborted && !attempt.call?.isEnded) return;
        this.#onAborted = undefined;
        this.#releaseRequests?.();
        // A caller that leaves is no failure of the worker.
        attempt.release(error?.code === 'CANCELLED' ? undefined : error);
        this.#observation?.end(error, fields);
      });
    };
    // The items may come from an interceptor, without a call that the signal would end.
    this.#onAborted = () => endSoon(abortError(this.#call.method.name, signal));
    attempt.onEnded = endSoon;
    if (attempt.call?.isEnded) endSoon(attempt.call.inbound?.error);
    else if (signal.aborted) this.#onAborted();
  }
}

/** A stream at one worker. Its first result is taken out of `arrived`, because the attempts keep this object. */
interface Begun<T> {
  readonly items: AsyncIterableIterator<T>;
  readonly arrived: IteratorResult<T>[];
}

/** The attempt that has won. */
interface Source<T> {
  readonly attempts: CallAttempts<Begun<T>>;
  readonly attempt: Attempt;
  readonly items: AsyncIterableIterator<T>;
  readonly fields: LogFields;
}
