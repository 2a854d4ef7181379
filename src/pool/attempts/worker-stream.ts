import { propagatedError } from '../../base/errors/failed-call.ts';
import { callOutcome, RpcError } from '../../base/errors/rpc-error.ts';
import type { LogFields } from '../../base/interfaces/environment.ts';
import { LazySignal, onAbort } from '../../base/util/abort.ts';
import { Deferred } from '../../base/util/wait.ts';
import { signalOf } from '../../rpc/calls/call-signal.ts';
import type { CallObservation } from '../../rpc/calls/observed-calls.ts';
import { abortError } from '../../rpc/client/outgoing-call.ts';
import { countedError } from '../../rpc/meters/call-meter.ts';
import { RESUMED_STREAM } from '../../rpc/retry/retry-policy.ts';
import { createCallScope } from '../../rpc/runtime/call-scope.ts';
import { holdRequests, type ReleaseHold } from '../../rpc/streams/held-requests.ts';
import { DONE, type Pulled, PullIterator, pull, settleQuietly, streamsRequests } from '../../rpc/streams/iteration.ts';
import { type StreamSource, toRequests } from '../../rpc/streams/request-source.ts';
import type { CallWatcher } from '../workers/own-calls.ts';
import type { Attempt } from './attempt.ts';
import { CallAttempts, type OutcomeHandler, type Sender } from './call-attempts.ts';
import type { ClientContext, ClusterCall, WorkerTarget } from './client-context.ts';
import { EndedStream } from './ended-streams.ts';
import type { Success } from './hedge-race.ts';
import { attemptFields, observe } from './worker-call.ts';

/**
 * The responses of a streaming call to a pool. The first `next()` starts the call, and tries
 * workers until one sends an item or ends the stream. All further items come from that worker.
 *
 * This is a hand-written iterator rather than an async generator, so that an item that is already
 * buffered costs no promise, and no item stays in memory while the next one is awaited.
 */
export class WorkerStream<T> extends PullIterator<T> implements OutcomeHandler<IteratorResult<T>, IteratorResult<T>> {
  readonly #context: ClientContext;
  readonly #call: ClusterCall;
  /**
   * The async context in which the stream was created. The call runs in this context, even if the
   * first read comes from a different one.
   */
  readonly #asyncScope = createCallScope('RpcStream');
  /** Aborts with the caller's signal, and when the caller leaves the stream. */
  readonly #abandonSignal: LazySignal;
  readonly #watcher: CallWatcher;
  readonly #removeAbortListener: (() => void) | undefined;
  readonly #releaseRequests: ReleaseHold | undefined;
  #observation: CallObservation | undefined;
  #attempts: CallAttempts<IteratorResult<T>> | undefined;
  /** Whether the first read is in progress. */
  #isOpening = false;
  /** Resolves when the first read has finished. Created only if something waits for that. */
  #opened: Deferred<void> | undefined;
  #winningStream: WinningStream<T> | undefined;
  /** Whether the stream holds a slot at the worker, which an abort must release. */
  #holdsSlot = false;
  /** The cleanup that is due because the call has ended. */
  #dueCleanup: EndedStream | undefined;
  /**
   * Whether the call has ended at least once. An interceptor of the connection may still repeat the
   * call afterwards.
   */
  #hasCallEnded = false;
  #pendingReads = 0;
  #isStreamOver = false;
  /**
   * Whether the caller has left the stream or has already received its error. This is separate from
   * `#isStreamOver`, because with concurrent reads, one read can see the end before another sees
   * the error.
   */
  #hasCallerSeenEnd = false;

  constructor(context: ClientContext, call: ClusterCall, watcher: CallWatcher) {
    super();
    const signal = signalOf(call.options);
    this.#context = context;
    this.#watcher = watcher;
    this.#abandonSignal = new LazySignal(signal);
    const request = streamsRequests(call.method) ? toRequests(call.request as StreamSource<unknown>) : call.request;
    if (streamsRequests(call.method)) this.#releaseRequests = holdRequests(request);
    this.#call = request === call.request ? call : Object.assign({}, call, { request });
    if (signal?.aborted) this.#onAbandoned();
    else this.#removeAbortListener = signal && onAbort(this.#abandonSignal, () => this.#onAbandoned());
  }

  pull(): Pulled<T> {
    if (this.#isStreamOver) return Promise.resolve(DONE);
    if (this.#winningStream === undefined) return this.#isOpening ? this.#pullWhenOpened() : this.#openStream();
    const { attempt, items } = this.#winningStream;
    attempt.monitor.itemRequested();
    const result = pull(items);
    if (result instanceof Promise) return this.#waitForResult(result);
    if (result.done) return this.#completeStream(this.#winningStream);
    attempt.monitor.itemReceived();
    return result;
  }

  #waitForResult(result: Promise<IteratorResult<T>>): Promise<IteratorResult<T>> {
    this.#pendingReads++;
    // After the call has ended, its buffered items arrive immediately. If a read is still pending
    // after that, it is waiting for an interceptor, so count the stream as a running call again.
    if (this.#hasCallEnded)
      this.#context.runtime.clock.afterInput(() => {
        if (this.#pendingReads > 0 && !this.#isStreamOver) this.#watcher.onCallBegun();
      });
    return result.then(this.#onResult, this.#onFailure);
  }

  #reportIfCallEnded({ attempt }: WinningStream<T>): void {
    const isEnded = this.#hasCallEnded && (this.#abandonSignal.aborted || attempt.call?.isEnded === true);
    // Do not notify the watcher once this stream is over. A stream with `resume` shares one watcher
    // among its calls, and may already have started the next call.
    if (isEnded && this.#pendingReads === 0 && !this.#isStreamOver) this.#watcher.onCallEnded();
  }

  async return(): Promise<IteratorResult<T>> {
    const wasOver = this.#isStreamOver;
    this.#hasCallerSeenEnd = true;
    this.#endStream();
    this.#abortStream();
    await this.#whenOpened();
    if (wasOver || !this.#winningStream?.attempt.abandon()) return DONE;
    this.#observation?.end({ code: 'CANCELLED' }, this.#winningStream.fields);
    await this.#winningStream.items.return?.().catch(() => undefined);
    return DONE;
  }

  #whenOpened(): Promise<void> | undefined {
    if (this.#isOpening) this.#opened ??= new Deferred();
    return this.#opened?.promise;
  }

  async #pullWhenOpened(): Promise<IteratorResult<T>> {
    await this.#whenOpened();
    return this.next();
  }

  #openStream(): Promise<IteratorResult<T>> {
    this.#isOpening = true;
    this.#watcher.onCallBegun();
    try {
      this.#attempts = this.#asyncScope.runInAsyncScope(this.#prepareAttempts, this);
      return this.#asyncScope.runInAsyncScope(this.#attempts.run<IteratorResult<T>>, this.#attempts, this);
    } catch (thrown) {
      return this.#failToStart(thrown);
    }
  }

  async #failToStart(thrown: unknown): Promise<IteratorResult<T>> {
    return this.failed(RpcError.from(thrown));
  }

  /** Returns the result of the first read. */
  succeeded({ attempt, response }: Success<IteratorResult<T>>): IteratorResult<T> {
    this.#endOpening();
    this.#winningStream = new WinningStream(this.#attempts as CallAttempts<IteratorResult<T>>, attempt);
    this.#releaseWhenOver(attempt);
    this.#pendingReads++;
    return this.#onResult(response);
  }

  /** Fails the first read. */
  failed(error: RpcError): IteratorResult<T> {
    this.#endOpening();
    this.#observeEnd(error, attemptFields(error));
    return this.#failStream(error);
  }

  #endOpening(): void {
    this.#isOpening = false;
    this.#opened?.resolve();
  }

  #prepareAttempts(): CallAttempts<IteratorResult<T>> {
    try {
      this.#observation = observe(this.#context, this.#call);
      return new CallAttempts(this.#context, this.#call, new StreamSender(this.#abandonSignal, this.#call.open));
    } catch (thrown) {
      // Give the error for an invalid option a new stack trace, because the ten frames of the
      // original do not reach back to the application's code.
      throw callOutcome(RpcError.from(thrown));
    }
  }

  readonly #onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    const winningStream = this.#winningStream as WinningStream<T>;
    const { attempt } = winningStream;
    this.#pendingReads--;
    if (!result.done) {
      attempt.monitor.itemReceived();
      this.#reportIfCallEnded(winningStream);
    }
    return !result.done || this.#isStreamOver ? result : this.#completeStream(winningStream);
  };

  #completeStream(winningStream: WinningStream<T>): IteratorResult<T> {
    // Readers often call `return()` after the last item, which must not count as giving up.
    this.#holdsSlot = false;
    this.#dueCleanup?.cancel();
    this.#endStream();
    winningStream.attempt.succeed();
    this.#observation?.end(undefined, winningStream.fields);
    return DONE;
  }

  readonly #onFailure = (thrown: unknown): IteratorResult<T> => {
    if (this.#hasCallerSeenEnd) return DONE;
    const { attempts, attempt, fields } = this.#winningStream as WinningStream<T>;
    const error = attempts.recordStreamFailure(attempt, RpcError.from(thrown));
    this.#observeEnd(error, fields);
    return this.#failStream(error);
  };

  /**
   * Reports the end of the call to metrics and logs. If the stream ended because its key moved,
   * that counts as a failure only without `resume`, because only then does the caller see the
   * error.
   */
  #observeEnd(error: RpcError | undefined, fields: LogFields): void {
    const { method, policy } = this.#call;
    this.#observation?.end(policy?.rules === RESUMED_STREAM ? countedError(method, error) : error, fields);
  }

  /**
   * Ends the stream with an error.
   * @throws RpcError the error, unless the caller has left the stream or has already received an
   * error.
   */
  #failStream(error: RpcError): IteratorResult<T> {
    if (this.#hasCallerSeenEnd) return DONE;
    this.#hasCallerSeenEnd = true;
    this.#endStream();
    this.#abortStream();
    throw propagatedError(error, this.#call.method.name);
  }

  #abortStream(): void {
    const wasAborted = this.#abandonSignal.aborted;
    this.#abandonSignal.abort();
    if (!wasAborted) this.#onAbandoned();
  }

  #onAbandoned(): void {
    this.#releaseRequests?.();
    if (this.#holdsSlot) this.#releaseAborted();
  }

  #endStream(): void {
    this.#isStreamOver = true;
    this.#removeAbortListener?.();
    this.#releaseRequests?.();
  }

  /**
   * Arranges the cleanup for the moment when the call ends: frees the slot at the worker, removes
   * the listener from the caller's signal, and stops keeping the process alive. This cannot wait
   * for the reader, which may read the remaining items much later or never.
   */
  #releaseWhenOver(attempt: Attempt): void {
    this.#holdsSlot = true;
    attempt.onEnded = (error) => this.#cleanUpSoon(error);
    if (attempt.call?.isEnded) this.#cleanUpSoon(attempt.call.inbound?.error);
    else if (this.#abandonSignal.aborted) this.#releaseAborted();
  }

  /**
   * An abort is handled here as well, because the items may come from an interceptor, in which case
   * there is no running call that the signal would end.
   */
  #releaseAborted(): void {
    const { attempts, attempt } = this.#winningStream as WinningStream<T>;
    if (!attempt.call?.isEnded || attempt.call.inbound?.error) attempts.recordEarlyEnd();
    this.#cleanUpSoon(abortError(this.#call.method.name, this.#abandonSignal));
  }

  /**
   * Lets a waiting reader run first. If the worker was lost, that reader records the failure before
   * the slot is given to the next call.
   */
  #cleanUpSoon(error: RpcError | undefined): void {
    this.#dueCleanup = new EndedStream(() => this.#asyncScope.runInAsyncScope(this.#cleanUp, this, error));
    this.#context.endedStreams.add(this.#dueCleanup);
  }

  #cleanUp(error: RpcError | undefined): void {
    const winningStream = this.#winningStream as WinningStream<T>;
    const { attempt } = winningStream;
    // Do nothing if an interceptor has repeated the call in the meantime.
    if (!this.#abandonSignal.aborted && !attempt.call?.isEnded) return;
    this.#holdsSlot = false;
    this.#removeAbortListener?.();
    this.#releaseRequests?.();
    // A cancellation by the caller is not counted as an error of the worker.
    attempt.release(error?.code === 'CANCELLED' ? undefined : error);
    this.#observeEnd(error, winningStream.fields);
    this.#hasCallEnded = true;
    this.#reportIfCallEnded(winningStream);
  }
}

// `StreamSender` and `WinningStream` are classes to avoid V8's pretenuring (see
// `ItemResult`). As object literals, they would keep each finished stream in memory until a full
// garbage collection.

class StreamSender<T> implements Sender<IteratorResult<T>> {
  readonly signal: LazySignal;
  readonly #customOpen: ClusterCall['open'];

  constructor(signal: LazySignal, open: ClusterCall['open']) {
    this.signal = signal;
    this.#customOpen = open;
  }

  send(attempt: Attempt, request: unknown): Promise<IteratorResult<T>> {
    const workerCheck = this.#checkWorker(attempt);
    return workerCheck?.then(() => this.#open(attempt, request)) ?? this.#open(attempt, request);
  }

  /** At most one of the two checks applies, because `RESUMED_STREAM` lacks `mayBreakWorkers`. */
  #checkWorker({ worker, owner, startedAt }: Attempt): Promise<void> | undefined {
    const { connections, runtime } = owner.route.context;
    // A request that may break workers gets only a few runs. Workers often die together, so check
    // that the worker is alive before such a request is repeated. The request would otherwise waste
    // its runs on connections that are already dead.
    if (owner.policy.rules.mayBreakWorkers && owner.policy.runs > 1)
      return connections.expectAlive(worker, this.signal);
    // A resumable stream ends at its second crash, and a worker that has died together with the
    // first must not count as that crash.
    if (owner.policy.rules !== RESUMED_STREAM || !owner.policy.hasRecentCrash(startedAt)) return undefined;
    const remainingMs = owner.deadlineAt - runtime.clock.now();
    const waitMs = Math.min(remainingMs, owner.options.itemTimeoutMs || remainingMs);
    return connections.expectNotLost(worker, waitMs, this.signal);
  }

  #open(attempt: Attempt, request: unknown): Promise<IteratorResult<T>> {
    const { worker, owner } = attempt;
    const { method, context } = owner.route;
    const openStream: WorkerTarget['stream'] = (sent, value) =>
      context.connections.client(worker, attempt.startedAt).stream(sent, value as never, attempt.callOptions);
    const items = (
      this.#customOpen
        ? this.#customOpen({ worker, reason: attempt.reason, stream: openStream })
        : openStream(method, request)
    ) as AsyncIterableIterator<T>;
    attempt.items = items;
    return items.next();
  }

  discard({ items }: Attempt): void {
    settleQuietly(() => items?.return?.());
  }
}

/** The attempt that delivered the first result, and from which all further items are read. */
class WinningStream<T> {
  readonly attempts: CallAttempts<IteratorResult<T>>;
  readonly attempt: Attempt;
  readonly items: AsyncIterableIterator<T>;

  constructor(attempts: CallAttempts<IteratorResult<T>>, attempt: Attempt) {
    this.attempts = attempts;
    this.attempt = attempt;
    this.items = attempt.items as AsyncIterableIterator<T>;
  }

  get fields(): LogFields {
    return { worker: this.attempt.worker.label, attempts: this.attempts.attemptCount };
  }
}
