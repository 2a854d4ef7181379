import { passedOn } from '../../base/errors/failed-call.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import { type Linked, LinkedList } from '../../base/util/lists.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { signalOf } from '../../rpc/call-signal.ts';
import type { CallOptions } from '../../rpc/channel.ts';
import { DONE, type Pulled, PullIterator, pull, settleQuietly } from '../../rpc/streams/iteration.ts';

/**
 * The calls that a node has made to workers and that have not ended, so that the node can let them
 * finish when it closes. A call counts once, through all its waits, attempts and resumptions. A
 * stream counts from its first read until its call is over or its reader has left.
 *
 * The reader of a call that is over may still have items to read, or may have dropped the stream.
 * Such a stream does not keep the process alive. A drain waits until it has been read to its end,
 * left, aborted or collected as garbage.
 *
 * States: open, draining (after {@link drain}), closed (after {@link close}). A draining node sends
 * no new calls, or a loop of calls would last until the grace period cuts one off. The exception is
 * a call with a single response while a stream is open: the stream's reader may need one for each
 * item.
 */
export class OwnCalls {
  readonly owner: CallOwner;
  /** Whether a call has come too late. */
  hasRefused = false;
  /** Whether the program has created a client for workers. */
  hasClient = false;
  readonly #clock: Clock;
  readonly #streams = new LinkedList<StreamRef>();
  readonly #dropped = new FinalizationRegistry<StreamRef>((ref) => this.endStream(ref));
  readonly #closed = new Deferred<void>();
  #unaryCount = 0;
  #streamCount = 0;
  /** The streams whose call is over, and whose reader has not seen the end. */
  readonly #buffered = new LinkedList<StreamRef>();
  #openingCount = 0;
  #isOpen = true;
  #isClosed = false;
  #idle: Deferred<void> | undefined;
  #sweeping: ScheduledTask | undefined;

  constructor(clock: Clock, owner: CallOwner = { name: 'node' }) {
    this.owner = owner;
    this.#clock = clock;
  }

  get size(): number {
    return this.#unaryCount + this.#streamCount;
  }

  /** How many calls a close would cut off now, including streams that are still being read. */
  get unfinished(): number {
    return this.size + this.#buffered.toArray().length;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /**
   * Counts a call with a single response until {@link endUnary}. Returns false if the call must go
   * to {@link refuse} instead.
   */
  beginUnary(): boolean {
    if (!this.#isOpen && this.#streamCount === 0 && this.#buffered.first === undefined && this.#openingCount === 0)
      return false;
    this.#unaryCount++;
    if (this.size === 1) this.owner.onBusy?.(true);
    return true;
  }

  endUnary(): void {
    this.#unaryCount--;
    this.#noteEnd();
  }

  /**
   * Runs a request that has been admitted and has yet to make its calls. A drain refuses no call
   * meanwhile.
   */
  async whileOpening<T>(open: () => Promise<T>): Promise<T> {
    this.#openingCount++;
    return open().finally(() => this.#openingCount--);
  }

  /**
   * Returns the items of `open`, and counts the stream while it is read. They must not start its
   * call before the first read.
   */
  stream<T>(open: (watcher: CallWatcher) => AsyncIterator<T>, call: StreamCall): AsyncIterableIterator<T> {
    return new OwnStream(open, this, call);
  }

  /**
   * Counts a stream until {@link endStream}. Returns undefined if the stream must go to
   * {@link refuse} instead.
   */
  beginStream(stream: Cancellable): StreamRef | undefined {
    if (!this.#isOpen && this.#openingCount === 0) return undefined;
    const ref = new StreamRef(stream);
    this.noteRunning(ref);
    return ref;
  }

  /** The stream has a call, for the first time or again. */
  noteRunning(ref: StreamRef): void {
    // The owner of a closed pool must not wake again. The call fails for lack of connections.
    if (ref.list === this.#streams || this.#isClosed) return;
    ref.list?.remove(ref);
    this.#streams.push(ref);
    this.#streamCount++;
    if (this.size === 1) this.owner.onBusy?.(true);
    this.#sweepLater();
  }

  /** The call of the stream is over. */
  noteBuffered(ref: StreamRef): void {
    if (ref.list === this.#buffered) return;
    const wasRunning = this.#remove(ref);
    this.#buffered.push(ref);
    if (wasRunning) this.#noteEnd();
  }

  endStream(ref: StreamRef): void {
    const wasRunning = this.#remove(ref);
    if (ref.weak) this.#dropped.unregister(ref);
    ref.strong = undefined;
    ref.weak = undefined;
    if (wasRunning) this.#noteEnd();
    else if (this.#isIdle) this.#idle?.resolve();
  }

  /** Returns whether the stream has counted as a call. */
  #remove(ref: StreamRef): boolean {
    const wasRunning = ref.list === this.#streams;
    ref.list?.remove(ref);
    if (wasRunning) this.#streamCount--;
    return wasRunning;
  }

  /**
   * Fails a call that came too late, once the node has closed or the call's own signal or timeout
   * ends it. An earlier error, if uncaught, would end the process together with the calls in
   * flight.
   * @throws RpcError `CANCELLED`
   */
  async refuse(method: string, { signal, timeoutMs }: CallOptions): Promise<never> {
    this.hasRefused = true;
    await waitFor(this.#closed.promise, { clock: this.#clock, signal, ms: timeoutMs || Number.POSITIVE_INFINITY });
    // A loop that catches the error and calls again must not block the event loop.
    await this.#nextIteration();
    throw passedOn(
      new RpcError('CANCELLED', `${method} was not sent, because this ${this.owner.name} is closing or closed`, {
        notTaken: true,
      }),
      method,
    );
  }

  /** Admits no more calls, and waits up to `ms` for those in flight. */
  async drain(ms: number): Promise<void> {
    this.#isOpen = false;
    for (const ref of this.#buffered.toArray()) ref.stream?.followSignal();
    if (this.#isIdle || ms <= 0) return;
    this.#idle ??= new Deferred();
    await waitFor(this.#idle.promise, { clock: this.#clock, ms });
  }

  /**
   * To be called when the connections are closed. Resolves when the callers' `then` and `catch`
   * have run. Idempotent.
   */
  async close(): Promise<void> {
    this.#isOpen = false;
    this.#isClosed = true;
    this.#closed.resolve();
    if (this.#streams.first || this.#buffered.first) await this.#nextIteration();
    for (const ref of this.#refs) ref.stream?.cancel();
    this.#sweeping?.cancel();
    // Refused calls fail in the first iteration.
    await this.#nextIteration();
    await this.#nextIteration();
  }

  #sweepLater(): void {
    this.#sweeping ??= this.#clock.schedule(SWEEP_MS, this.#sweep, { unref: true });
  }

  readonly #sweep = (): void => {
    this.#sweeping = undefined;
    for (const ref of this.#refs) {
      if (ref.strong === undefined) continue;
      ref.weak = new WeakRef(ref.strong);
      this.#dropped.register(ref.strong, ref, ref);
      ref.strong = undefined;
    }
  };

  get #refs(): StreamRef[] {
    return [...this.#streams.toArray(), ...this.#buffered.toArray()];
  }

  get #isIdle(): boolean {
    return this.size === 0 && this.#buffered.first === undefined;
  }

  #noteEnd(): void {
    if (this.size === 0) this.owner.onBusy?.(false);
    if (this.#idle !== undefined && this.#isIdle) this.#idle.resolve();
  }

  #nextIteration(): Promise<void> {
    return new Promise((resolve) => this.#clock.afterInput(resolve));
  }
}

interface CallOwner {
  /** What errors call it. */
  readonly name: 'node' | 'pool';
  /** Called when the first call begins, and when the last one ends. */
  readonly onBusy?: (isBusy: boolean) => void;
}

/**
 * Told about each call of a stream. A stream with `resume` may have several, one after the other.
 */
export interface CallWatcher {
  onCallBegun(): void;
  /** The call is over, and its reader has not seen that yet. */
  onCallEnded(): void;
}

interface Cancellable {
  /** Ends the stream when its signal aborts, or at once if that has happened. */
  followSignal(): void;
  cancel(): void;
}

/**
 * A reader may drop a stream without ending it, so the reference turns weak within
 * {@link SWEEP_MS}. Short streams are spared that, because only a full garbage collection frees the
 * target of a `WeakRef`.
 */
class StreamRef implements Linked<StreamRef> {
  strong: Cancellable | undefined;
  weak: WeakRef<Cancellable> | undefined = undefined;
  list: LinkedList<StreamRef> | undefined = undefined;
  previous: StreamRef | undefined = undefined;
  next: StreamRef | undefined = undefined;

  constructor(stream: Cancellable) {
    this.strong = stream;
  }

  get stream(): Cancellable | undefined {
    return this.strong ?? this.weak?.deref();
  }
}

const SWEEP_MS = 1_000;

interface StreamCall {
  readonly method: { readonly name: string };
  readonly options: CallOptions;
}

/** A stream that tells {@link OwnCalls} when it begins and ends. */
class OwnStream<T> extends PullIterator<T> implements CallWatcher {
  readonly #items: AsyncIterator<T>;
  readonly #calls: OwnCalls;
  readonly #call: StreamCall;
  #hasBegun = false;
  #ref: StreamRef | undefined;
  #pendingReads = 0;
  #isCancelled = false;
  #isCallOver = false;
  readonly #signal: AnySignal | undefined;
  #leaveSignal: (() => void) | undefined;

  constructor(open: (watcher: CallWatcher) => AsyncIterator<T>, calls: OwnCalls, call: StreamCall) {
    super();
    this.#calls = calls;
    this.#call = call;
    this.#signal = signalOf(call.options);
    this.#items = open(this);
  }

  onCallBegun(): void {
    if (!this.#isCallOver || this.#ref === undefined) return;
    this.#isCallOver = false;
    this.#calls.noteRunning(this.#ref);
    this.followSignal();
  }

  onCallEnded(): void {
    if (this.#ref === undefined) return;
    this.#isCallOver = true;
    // A long-lived signal must not keep a dropped stream. Only a drain needs to hear of an abort.
    if (this.#calls.isOpen) this.#leaveSignal?.();
    this.#calls.noteBuffered(this.#ref);
  }

  pull(): Pulled<T> {
    if (!this.#hasBegun && !this.#begin()) {
      settleQuietly(() => this.#items.return?.());
      return this.#calls.refuse(this.#call.method.name, this.#call.options);
    }
    const result = pull(this.#items);
    if (!(result instanceof Promise)) return result;
    this.#pendingReads++;
    return result.then(this.#onResult, this.#onFailure);
  }

  return(): Promise<IteratorResult<T>> {
    this.#hasBegun = true;
    this.#end();
    return this.#items.return?.() ?? Promise.resolve(DONE);
  }

  /** Fails a read that no closed connection ends: that of a stream between two resumptions. */
  cancel(): void {
    this.#end();
    if (this.#pendingReads === 0) return;
    this.#isCancelled = true;
    settleQuietly(() => this.#items.return?.());
  }

  #begin(): boolean {
    this.#hasBegun = true;
    if (this.#signal?.aborted) return true;
    this.#ref = this.#calls.beginStream(this);
    if (this.#ref !== undefined) this.followSignal();
    return this.#ref !== undefined;
  }

  followSignal(): void {
    const signal = this.#signal;
    if (signal?.aborted) return this.#end();
    this.#leaveSignal?.();
    this.#leaveSignal = signal && onAbort(signal, () => this.#end());
  }

  readonly #onResult = (result: IteratorResult<T>): IteratorResult<T> => {
    this.#pendingReads--;
    if (!result.done) return result;
    this.#end();
    if (!this.#isCancelled) return result;
    this.#isCancelled = false;
    const method = this.#call.method.name;
    throw passedOn(
      new RpcError('CANCELLED', `${method} was cancelled, because this ${this.#calls.owner.name} has closed`),
      method,
    );
  };

  readonly #onFailure = (error: unknown): never => {
    this.#pendingReads--;
    this.#end();
    throw error;
  };

  #end(): void {
    this.#leaveSignal?.();
    const ref = this.#ref;
    this.#ref = undefined;
    if (ref) this.#calls.endStream(ref);
  }
}
