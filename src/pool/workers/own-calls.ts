import { propagatedError } from '../../base/errors/failed-call.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import { type Linked, LinkedList } from '../../base/util/lists.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { signalOf } from '../../rpc/calls/call-signal.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import { SENT_REQUEST } from '../../rpc/calls/internal-options.ts';
import { DONE, type Pulled, PullIterator, pull, settleQuietly } from '../../rpc/streams/iteration.ts';

/**
 * Tracks a node's outgoing calls to workers, so that a graceful shutdown can drain them. A call
 * counts once, across all of its waits, attempts and resumptions. A stream counts from its first
 * read until its call has ended or its reader has left.
 *
 * When a stream's call has ended, the reader may still have buffered items to read, or may have
 * dropped the stream. Such a stream does not keep the process alive. A drain waits until the stream
 * has been read to its end, left, aborted or garbage-collected.
 *
 * The states are open, draining (after {@link drain}) and closed (after {@link close}). A draining
 * node sends no new calls, because a loop of calls would otherwise continue until the end of the
 * grace period cuts one off. The exception is a call with a single response while a stream is open,
 * because the stream's reader may need to make such a call for each item.
 */
export class OwnCalls {
  readonly owner: CallOwner;
  /** Whether a call was refused because it was made during or after the shutdown. */
  hasRefused = false;
  /** Whether the program has created a client for workers. */
  hasClient = false;
  /** The total size of the encoded requests of the calls that {@link size} counts. */
  requestBytes = 0;
  readonly #clock: Clock;
  readonly #runningStreams = new LinkedList<StreamRef>();
  readonly #droppedStreams = new FinalizationRegistry<StreamRef>((ref) => this.endStream(ref));
  readonly #whenClosed = new Deferred<void>();
  #unaryCount = 0;
  #streamCount = 0;
  /** The streams whose call has ended, but whose reader has not yet reached the end. */
  readonly #bufferedStreams = new LinkedList<StreamRef>();
  #openingCount = 0;
  #isOpen = true;
  #isClosed = false;
  #whenIdle: Deferred<void> | undefined;
  #sweepTimer: ScheduledTask | undefined;

  constructor(clock: Clock, owner: CallOwner = { name: 'node' }) {
    this.owner = owner;
    this.#clock = clock;
  }

  get size(): number {
    return this.#unaryCount + this.#streamCount;
  }

  /** How many calls a close would cut off now, including streams that are still being read. */
  get unfinished(): number {
    return this.size + this.#bufferedStreams.toArray().length;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /**
   * Counts a call with a single response until {@link endUnary} is called. Returns false if the
   * call is not admitted, in which case the caller must call {@link refuse}.
   */
  beginUnary(options: CallOptions): boolean {
    if (
      !this.#isOpen &&
      this.#streamCount === 0 &&
      this.#bufferedStreams.first === undefined &&
      this.#openingCount === 0
    )
      return false;
    this.#unaryCount++;
    this.requestBytes += requestBytesOf(options);
    if (this.size === 1) this.owner.onBusy?.(true);
    return true;
  }

  endUnary(options: CallOptions): void {
    this.#unaryCount--;
    this.requestBytes -= requestBytesOf(options);
    this.#recordEnd();
  }

  /**
   * Runs `open` for an operation that was already admitted but has not yet started its calls, such
   * as a broadcast. A drain refuses no calls until `open` has finished.
   */
  async whileOpening<T>(open: () => Promise<T>): Promise<T> {
    this.#openingCount++;
    return open().finally(() => this.#openingCount--);
  }

  /**
   * Wraps the iterator that `open` returns, so that the stream is counted while it is being read.
   * That iterator must not start its call before the first read.
   */
  stream<T>(
    open: (watcher: CallWatcher) => AsyncIterator<T>,
    call: StreamCall,
    onEnd?: OnStreamEnd,
  ): AsyncIterableIterator<T> {
    return new OwnStream(open, this, { call, onEnd });
  }

  /**
   * Counts a stream until {@link endStream} is called. Returns undefined if the stream is not
   * admitted, in which case the caller must call {@link refuse}.
   */
  beginStream(stream: Cancellable, options: CallOptions): StreamRef | undefined {
    if (!this.#isOpen && this.#openingCount === 0) return undefined;
    const streamRef = new StreamRef(stream, requestBytesOf(options));
    this.recordRunning(streamRef);
    return streamRef;
  }

  /** Records that the stream has a call in flight, either its first call or a resumption. */
  recordRunning(ref: StreamRef): void {
    // After `close`, do not count the stream, because `onBusy` would reactivate the closed pool.
    // The call fails anyway, since the connections are closed.
    if (ref.list === this.#runningStreams || this.#isClosed) return;
    ref.list?.remove(ref);
    this.#runningStreams.push(ref);
    this.#streamCount++;
    this.requestBytes += ref.requestBytes;
    if (this.size === 1) this.owner.onBusy?.(true);
    this.#sweepTimer ??= this.#clock.schedule(SWEEP_INTERVAL_MS, this.#sweepStreams, { unref: true });
  }

  /** Records that the stream's call has ended, although its reader may still have items to read. */
  recordBuffered(ref: StreamRef): void {
    if (ref.list === this.#bufferedStreams) return;
    const wasRunning = this.#removeStream(ref);
    this.#bufferedStreams.push(ref);
    if (wasRunning) this.#recordEnd();
  }

  endStream(ref: StreamRef): void {
    const wasRunning = this.#removeStream(ref);
    if (ref.weak) this.#droppedStreams.unregister(ref);
    ref.strong = undefined;
    ref.weak = undefined;
    if (wasRunning) this.#recordEnd();
    else if (this.#isIdle) this.#whenIdle?.resolve();
  }

  /** Removes a stream from its list. Returns whether it was counted as a call in flight. */
  #removeStream(ref: StreamRef): boolean {
    const wasRunning = ref.list === this.#runningStreams;
    ref.list?.remove(ref);
    if (wasRunning) this.#streamCount--;
    if (wasRunning) this.requestBytes -= ref.requestBytes;
    return wasRunning;
  }

  /**
   * Fails a call that was made during or after the shutdown. The error is delayed until the node
   * has closed, or until the call's own signal or timeout ends it. If the error came earlier and
   * was not caught, it would terminate the process along with the calls that are still draining.
   * @throws RpcError `CANCELLED`
   */
  async refuse(method: string, { signal, timeoutMs }: CallOptions): Promise<never> {
    this.hasRefused = true;
    await waitFor(this.#whenClosed.promise, { clock: this.#clock, signal, ms: timeoutMs || Number.POSITIVE_INFINITY });
    // Yield first, so that a loop that catches the error and calls again cannot block the event
    // loop.
    await this.#nextIteration();
    throw propagatedError(
      new RpcError('CANCELLED', `${method} was not sent, because this ${this.owner.name} is closing or closed`, {
        notTaken: true,
      }),
      method,
    );
  }

  /** Stops admitting calls, and waits up to `ms` milliseconds for the calls in flight to end. */
  async drain(ms: number): Promise<void> {
    this.#isOpen = false;
    for (const streamRef of this.#bufferedStreams.toArray()) streamRef.stream?.followSignal();
    if (this.#isIdle || ms <= 0) return;
    this.#whenIdle ??= new Deferred();
    await waitFor(this.#whenIdle.promise, { clock: this.#clock, ms });
  }

  /**
   * Cancels the remaining streams and fails the refused calls. Call this after the connections have
   * been closed. Resolves when the callers' `then` and `catch` callbacks have run. Idempotent.
   */
  async close(): Promise<void> {
    this.#isOpen = false;
    this.#isClosed = true;
    this.#whenClosed.resolve();
    if (this.#runningStreams.first || this.#bufferedStreams.first) await this.#nextIteration();
    for (const streamRef of this.#allStreamRefs) streamRef.stream?.cancel();
    this.#sweepTimer?.cancel();
    // Wait for two event-loop iterations: refused calls fail in the first, so their callers'
    // callbacks have run by the second.
    await this.#nextIteration();
    await this.#nextIteration();
  }

  readonly #sweepStreams = (): void => {
    this.#sweepTimer = undefined;
    for (const streamRef of this.#allStreamRefs) {
      if (streamRef.strong === undefined) continue;
      streamRef.weak = new WeakRef(streamRef.strong);
      this.#droppedStreams.register(streamRef.strong, streamRef, streamRef);
      streamRef.strong = undefined;
    }
  };

  get #allStreamRefs(): StreamRef[] {
    return [...this.#runningStreams.toArray(), ...this.#bufferedStreams.toArray()];
  }

  get #isIdle(): boolean {
    return this.size === 0 && this.#bufferedStreams.first === undefined;
  }

  #recordEnd(): void {
    if (this.size === 0) this.owner.onBusy?.(false);
    if (this.#whenIdle !== undefined && this.#isIdle) this.#whenIdle.resolve();
  }

  #nextIteration(): Promise<void> {
    return new Promise((resolve) => this.#clock.afterInput(resolve));
  }
}

function requestBytesOf(options: CallOptions): number {
  return options?.[SENT_REQUEST]?.byteLength ?? 0;
}

interface CallOwner {
  /** What error messages call the object that makes the calls: a cluster node, or a pool. */
  readonly name: 'node' | 'pool';
  /**
   * Called with true when the number of calls in flight rises above zero, and with false when it
   * returns to zero.
   */
  readonly onBusy?: (isBusy: boolean) => void;
}

/**
 * Is notified when each call of a stream begins and ends. A stream with `resume` can have several
 * calls, one after another.
 */
export interface CallWatcher {
  onCallBegun(): void;
  /** Called when the call has ended, but the stream's reader has not yet reached the end. */
  onCallEnded(): void;
}

interface Cancellable {
  /**
   * Makes the stream end when its signal aborts, or immediately if the signal has already aborted.
   */
  followSignal(): void;
  cancel(): void;
}

/**
 * A reference to a stream that starts out strong and becomes weak within {@link SWEEP_INTERVAL_MS},
 * so that a stream that its reader drops without ending it can be garbage-collected. Short streams
 * never get a `WeakRef`, because only a full garbage collection frees the target of a `WeakRef`.
 */
class StreamRef implements Linked<StreamRef> {
  readonly requestBytes: number;
  strong: Cancellable | undefined;
  weak: WeakRef<Cancellable> | undefined = undefined;
  list: LinkedList<StreamRef> | undefined = undefined;
  previous: StreamRef | undefined = undefined;
  next: StreamRef | undefined = undefined;

  constructor(stream: Cancellable, requestBytes: number) {
    this.requestBytes = requestBytes;
    this.strong = stream;
  }

  get stream(): Cancellable | undefined {
    return this.strong ?? this.weak?.deref();
  }
}

const SWEEP_INTERVAL_MS = 1_000;

interface StreamCall {
  readonly method: { readonly name: string };
  readonly options: CallOptions;
}

/** Called once, when the reader reaches the end, gets an error or leaves. */
type OnStreamEnd = (error?: RpcError) => void;

/**
 * A stream must not keep this object literal, or V8 may allocate it in the old generation
 * (pretenuring), where it keeps the whole call alive.
 */
interface StreamParts {
  readonly call: StreamCall;
  readonly onEnd: OnStreamEnd | undefined;
}

/** A stream that tells {@link OwnCalls} when it begins and ends. */
class OwnStream<T> extends PullIterator<T> implements CallWatcher {
  readonly #itemIterator: AsyncIterator<T>;
  readonly #ownCalls: OwnCalls;
  readonly #call: StreamCall;
  #onEnd: OnStreamEnd | undefined;
  #hasBegun = false;
  #streamRef: StreamRef | undefined;
  #pendingReads = 0;
  #isCancelled = false;
  #isCallOver = false;
  readonly #signal: AnySignal | undefined;
  #removeAbortListener: (() => void) | undefined;

  constructor(open: (watcher: CallWatcher) => AsyncIterator<T>, calls: OwnCalls, { call, onEnd }: StreamParts) {
    super();
    this.#ownCalls = calls;
    this.#call = call;
    this.#onEnd = onEnd;
    this.#signal = signalOf(call.options);
    this.#itemIterator = open(this);
  }

  onCallBegun(): void {
    if (!this.#isCallOver || this.#streamRef === undefined) return;
    this.#isCallOver = false;
    this.#ownCalls.recordRunning(this.#streamRef);
    this.followSignal();
  }

  onCallEnded(): void {
    if (this.#streamRef === undefined) return;
    this.#isCallOver = true;
    // Remove the abort listener, so that a long-lived signal does not keep a dropped stream in
    // memory. From here on, an abort only matters during a drain.
    if (this.#ownCalls.isOpen) this.#removeAbortListener?.();
    this.#ownCalls.recordBuffered(this.#streamRef);
  }

  pull(): Pulled<T> {
    if (!this.#hasBegun && !this.#beginStream()) {
      settleQuietly(() => this.#itemIterator.return?.());
      return this.#ownCalls.refuse(this.#call.method.name, this.#call.options);
    }
    const result = pull(this.#itemIterator);
    if (!(result instanceof Promise || result.done)) return result;
    this.#pendingReads++;
    return result instanceof Promise ? result.then(this.#onResult, this.#onFailure) : this.#onResult(result);
  }

  return(): Promise<IteratorResult<T>> {
    if (this.#hasBegun) this.#reportEnd();
    this.#hasBegun = true;
    this.#endStream();
    return this.#itemIterator.return?.() ?? Promise.resolve(DONE);
  }

  /**
   * Ends the stream and fails any pending read. Closing the connections is not enough for that,
   * because a stream that is between two resumptions has no call on any connection.
   */
  cancel(): void {
    this.#endStream();
    if (this.#pendingReads === 0) return;
    this.#isCancelled = true;
    settleQuietly(() => this.#itemIterator.return?.());
  }

  #beginStream(): boolean {
    this.#hasBegun = true;
    if (this.#signal?.aborted) return true;
    this.#streamRef = this.#ownCalls.beginStream(this, this.#call.options);
    if (this.#streamRef !== undefined) this.followSignal();
    return this.#streamRef !== undefined;
  }

  followSignal(): void {
    const signal = this.#signal;
    if (signal?.aborted) return this.#endStream();
    this.#removeAbortListener?.();
    this.#removeAbortListener = signal && onAbort(signal, () => this.#endStream());
  }

  readonly #onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    this.#pendingReads--;
    if (!result.done) return result;
    this.#reportEnd();
    this.#endStream();
    if (!this.#isCancelled) return result;
    this.#isCancelled = false;
    const methodName = this.#call.method.name;
    throw propagatedError(
      new RpcError('CANCELLED', `${methodName} was cancelled, because this ${this.#ownCalls.owner.name} has closed`),
      methodName,
    );
  };

  readonly #onFailure = (error: unknown): never => {
    this.#pendingReads--;
    this.#reportEnd(RpcError.from(error));
    this.#endStream();
    throw error;
  };

  #reportEnd(error?: RpcError): void {
    this.#onEnd?.(error);
    this.#onEnd = undefined;
  }

  #endStream(): void {
    this.#removeAbortListener?.();
    const streamRef = this.#streamRef;
    this.#streamRef = undefined;
    if (streamRef) this.#ownCalls.endStream(streamRef);
  }
}
