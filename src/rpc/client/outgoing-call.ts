import { AsyncResource } from 'node:async_hooks';
import { failedCall, rejectCall, unsharedError } from '../../base/errors/failed-call.ts';
import { changedError, RpcError } from '../../base/errors/rpc-error.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { waitFor } from '../../base/util/wait.ts';
import { signalOf } from '../call-signal.ts';
import { type CallOptions, isIdempotentCall } from '../channel.ts';
import type { CallEnvironment } from '../engine/call-settings.ts';
import { ClientCall, type ClientCalls } from '../engine/client-calls.ts';
import { Gate, settleQuietly } from '../streams/iteration.ts';
import { isReplayable, openRequests } from '../streams/request-source.ts';
import { forApplication } from '../streams/shared-memory.ts';
import { type Metadata, NO_METADATA } from '../wire/metadata.ts';
import type { AnyMethod, MethodLayout } from '../wire/method.ts';
import { PRIORITY_KEY } from '../wire/payloads.ts';
import { findNewerRequest, mayBeNewerRequest } from './unread-request.ts';

/** The client that calls belong to. */
export interface CallHolder {
  readonly state: string;
  /** Whether idempotent calls are made again, once, when their connection was lost. */
  readonly repeatsLostCalls: boolean;
  /** @internal */
  readonly runtime: CallEnvironment;
  /**
   * Waits for a connection that can take the call, until its `deadlineAt` or until it is abandoned,
   * and calls `begin` with it. `abandoned` also follows the signal of the call. Default: that
   * signal.
   * @throws RpcError when there is none.
   */
  place<T>(call: OutgoingCall, begin: (place: Place) => T, abandoned?: AnySignal): Promise<T>;
}

/** Where a call can be made, and how long it may take there: 0 is no deadline. */
export interface Place {
  readonly connection: ClientCalls;
  readonly timeoutMs: number;
}

/** A call of any kind, with all that is needed to make it, once or again. */
export abstract class OutgoingCall extends ClientCall {
  /** Set when the call has started. */
  holder: CallHolder | undefined = undefined;
  /**
   * How often it was made before, because no handler had received it or its connection was lost.
   */
  restarts = 0;
  /** An iterable when the client streams. */
  readonly request: unknown;
  readonly options: CallOptions;
  sender: RequestSender | undefined = undefined;
  /** Whether the worker could not read a request that the caller's definition accepts. */
  isTooNew = false;
  #leaveSignal: (() => void) | undefined = undefined;
  /** The caller's async context, if its schema may have to check the request. */
  readonly #schemaScope: AsyncResource | undefined;

  constructor(method: AnyMethod, request: unknown, options: CallOptions) {
    super(method);
    this.request = request;
    this.isRelayed = options.isRelaying !== undefined;
    this.isPooled = options.handle !== undefined;
    this.#schemaScope = this.isPooled && method.request.accepts ? new AsyncResource('RpcSchema') : undefined;
    // The listener runs in the caller's async context, not the socket's, also when the call is made
    // again with these options.
    const listener = options.onResponseMetadata;
    this.options = listener ? { ...options, onResponseMetadata: AsyncResource.bind(listener) } : options;
  }

  /** How long its caller waits for an item; 0 is for ever. */
  get itemTimeoutMs(): number {
    return 0;
  }

  get isConnectionLost(): boolean {
    return this.owner?.connection.closed !== undefined;
  }

  /** Sends the request. @throws RpcError */
  start(holder: CallHolder, connection: ClientCalls, timeoutMs: number): void {
    const { request, options, method } = this;
    const { handle } = options;
    const signal = signalOf(options);
    if (signal?.aborted) throw abortError(method.name, signal);
    if (handle !== undefined) {
      if (handle.cancelled) throw handle.cancelled;
      handle.call = this;
    }
    this.holder = holder;
    connection.start(this, { request, metadata: metadataOf(options), timeoutMs });
    if (signal) this.#leaveSignal = onAbort(signal, () => this.cancel(abortError(method.name, signal)));
    if (method.kind === 'unary' || method.kind === 'serverStreaming') return;
    this.sender = new RequestSender(this, connection.connection.confirmsStreams && !Array.isArray(request));
    void this.sender.run(request as AsyncIterable<unknown>);
  }

  /**
   * Whether a call that failed can be made again: it reached no handler, because its server is
   * closing. A server that is overloaded would refuse it again, and not every stream of requests
   * can be read again.
   */
  canStartAgain(error: RpcError): boolean {
    if (!error.notTaken || error.code !== 'UNAVAILABLE' || error.retryAfterMs !== undefined) return false;
    return (this.sender === undefined || isReplayable(this.request)) && this.holder?.state !== 'closed';
  }

  override checkRequest(error: RpcError, layout: MethodLayout | undefined): Promise<RpcError> | undefined {
    const { method, options, sender } = this;
    if (options.handle === undefined || !mayBeNewerRequest(error, method)) return undefined;
    if (sender !== undefined && sender.parameters === undefined) return undefined;
    const mayRepeat = sender === undefined && isIdempotentCall(method, options);
    const { clock } = (this.holder as CallHolder).runtime;
    this.startClock(clock.now());
    const message = sender?.parameters ?? this.request;
    const isChecked = options.handle.isRequestChecked === true;
    const find = (): Promise<RpcError | undefined> =>
      findNewerRequest(error, { method, message, mayRepeat, layout, isChecked, clock, deadlineAt: this.deadlineAt });
    return (this.#schemaScope?.runInAsyncScope(find) ?? find()).then((found) => {
      this.isTooNew = found !== undefined;
      return found ?? error;
    });
  }

  /**
   * The caller has the result or the error: the call is not made again. For calls that are counted.
   */
  onSettled(_error: RpcError | undefined): void {}

  override onEnded(error: RpcError | undefined): void {
    this.#leaveSignal?.();
    this.sender?.onEnded();
    this.options.handle?.onEnded?.(error);
  }

  override async waitForSchema<T>(checked: Promise<T>): Promise<T> {
    const { clock } = (this.holder as CallHolder).runtime;
    const signal = signalOf(this.options);
    const outcome = await waitFor(checked, { clock, ms: this.deadlineAt - clock.now(), signal });
    if (outcome === 'done') return checked;
    const { name } = this.method;
    if (signal?.aborted) throw abortError(name, signal);
    throw new RpcError(
      'DEADLINE_EXCEEDED',
      `The schema of ${name} did not check the response in time: see what its checks wait for`,
    );
  }

  override onConfirmed(): void {
    this.sender?.onConfirmed();
  }

  override onWritable(): void {
    this.sender?.onWritable();
  }

  override onMetadata(metadata: Metadata): void {
    this.options.onResponseMetadata?.(metadata);
  }
}

function metadataOf({ metadata = NO_METADATA, priority }: CallOptions): Metadata {
  return priority === undefined ? metadata : { ...metadata, [PRIORITY_KEY]: String(priority) };
}

/** A call with one response: of the kind `unary` or `clientStreaming`. */
export class UnaryCall extends OutgoingCall {
  /** Whether the call was made before, and its connection was lost. */
  #isRepeated = false;
  /**
   * Whether the call was sent before on a connection that broke, so a handler may have received it.
   */
  #mayHaveRun = false;
  readonly #promise: Promise<unknown>;
  readonly #resolve: (value: unknown) => void;
  readonly #reject: (error: RpcError) => void;

  constructor(method: AnyMethod, request: unknown, options: CallOptions) {
    super(method, request, options);
    this.#promise = new Promise(settlers.capture);
    this.#resolve = settlers.resolve;
    this.#reject = settlers.reject;
  }

  override get canGoEarly(): boolean {
    const { method, options } = this;
    // A cluster client gives up a connection whose HELLO is late, and would send the call to a
    // second worker while the first one has it.
    if (options.handle !== undefined) return false;
    return this.restarts === 0 && method.kind === 'unary' && isIdempotentCall(method, options);
  }

  /**
   * Makes the call, and again while it reaches no handler, or once more if it is idempotent and its
   * connection was lost. Resolves with the response.
   */
  run(holder: CallHolder, connection: ClientCalls, timeoutMs: number): Promise<unknown> {
    try {
      this.start(holder, connection, timeoutMs);
    } catch (thrown) {
      const error = RpcError.from(thrown);
      if (this.#startAgain(error)) return this.#promise;
      // The caller is still on the stack, and may never await the call.
      this.#reject(failedCall(error, this.method.name));
      this.onSettled(error);
    }
    return this.#promise;
  }

  /** The same for a call that must wait for a connection first. Its `deadlineAt` is set. */
  async runLater(holder: CallHolder): Promise<unknown> {
    let isPlaced = false;
    try {
      return await holder.place(this, ({ connection, timeoutMs }) => {
        isPlaced = true;
        return this.run(holder, connection, timeoutMs);
      });
    } catch (thrown) {
      const error = RpcError.from(thrown);
      if (!isPlaced) this.onSettled(error);
      throw failedCall(this.#mayHaveRun ? asTaken(error) : error, this.method.name);
    }
  }

  /** The same call, to be made once more. */
  again(): UnaryCall {
    return new UnaryCall(this.method, this.request, this.options);
  }

  override onResponse(bytes: Buffer, start: number, end: number): void {
    let error: RpcError | undefined;
    try {
      const response: unknown = this.method.response.decode(scratch.reset(bytes, start, end));
      if (response instanceof Promise) return this.#resolveWhenChecked(response);
      this.#resolve(response);
    } catch (thrown) {
      error = malformedResponse(this, thrown);
      this.#resolve(rejectCall(error, this.method.name));
    }
    super.onEnded(undefined);
    this.onSettled(error);
  }

  #resolveWhenChecked(response: Promise<unknown>): void {
    super.onEnded(undefined);
    const checked = this.waitForSchema(response.catch((thrown) => Promise.reject(malformedResponse(this, thrown))));
    const settled = checked.then(
      (value) => {
        this.onSettled(undefined);
        return value;
      },
      (error: RpcError) => {
        this.onSettled(error);
        throw failedCall(error, this.method.name);
      },
    );
    this.#resolve(settled);
  }

  override onEnded(error: RpcError | undefined): void {
    this.#fail(error ?? new RpcError('INTERNAL', `${this.method.name} ended without a response`));
    super.onEnded(error);
  }

  #fail(error: RpcError): void {
    if (this.#startAgain(error)) return;
    this.#resolve(rejectCall(error, this.method.name));
    this.onSettled(error);
  }

  /** Makes the call again if that is possible, which its caller does not notice. */
  #startAgain(error: RpcError): boolean {
    const isLost = this.#isWorthRepeating(error);
    if (this.holder === undefined || !(isLost || this.canStartAgain(error))) return false;
    const again = this.again();
    this.startClock(this.holder.runtime.clock.now());
    again.deadlineAt = this.deadlineAt;
    again.restarts = this.restarts + 1;
    again.#isRepeated = this.#isRepeated || isLost;
    const closed = this.owner?.connection.closed;
    again.#mayHaveRun = this.#mayHaveRun || (closed !== undefined && (error === closed || error.cause === closed));
    this.#resolve(again.runLater(this.holder));
    return true;
  }

  /** A call is repeated only once: the request itself may be what ends the server. */
  #isWorthRepeating(error: RpcError): boolean {
    if (this.#isRepeated || error.code !== 'UNAVAILABLE' || error !== this.owner?.connection.closed) return false;
    const { method, options, holder } = this;
    const canResend = method.kind === 'unary' || isReplayable(this.request);
    return holder?.repeatsLostCalls === true && canResend && isIdempotentCall(method, options);
  }
}

/** The error without the promise that no handler received the call. */
export function asTaken(error: RpcError): RpcError {
  return error.notTaken ? changedError(error, { notTaken: false }) : error;
}

/**
 * The error when a response is not what its type says: whatever a codec throws at it means that.
 */
export function malformedResponse(call: ClientCall, cause: unknown): RpcError {
  return new RpcError(
    'INTERNAL',
    `${call.owner?.address} sent a malformed response to ${call.method.name}: ${RpcError.from(cause).message}`,
    { cause },
  );
}

/** Decoding is synchronous: one cursor serves every call. */
const scratch = forApplication(new ByteReader(Buffer.alloc(0)));

/**
 * The executor of every promise, so that a call needs no closure for it: it leaves behind what
 * settles the promise that was just made.
 */
const settlers = {
  resolve: (_value: unknown): void => undefined,
  reject: (_error: RpcError): void => undefined,
  capture: (resolve: (value: unknown) => void, reject: (error: RpcError) => void): void => {
    settlers.resolve = resolve;
    settlers.reject = reject;
  },
};

/**
 * Sends the items of an iterable as the messages of a call, as fast as credit allows, then ends the
 * client's stream. When the call ends first, the iterator's `return()` is called; when the iterable
 * fails, the call is cancelled with that error.
 */
export class RequestSender {
  /**
   * Since when it has waited for credit, or has sent everything. Infinity while the server may be
   * waiting for the next request.
   */
  waitsForServerSince: number = Number.POSITIVE_INFINITY;
  sentCount = 0;
  /** The first message of an upload, once it was sent. */
  parameters: unknown;
  /** Whether the iterable has ended the call with an error. */
  hasFailed = false;
  readonly #call: ClientCall;
  readonly #gate = new Gate();
  readonly #scope = new AsyncResource('RpcRequests');
  #iterator: AsyncIterator<unknown> | Iterator<unknown> | undefined;
  #awaitsConfirmation: boolean;
  #hasCredit = true;

  /**
   * With `awaitsConfirmation`, it reads only one item until the server has accepted the call, so
   * that another server can get them all after a refusal.
   */
  constructor(call: ClientCall, awaitsConfirmation: boolean) {
    this.#call = call;
    this.#awaitsConfirmation = awaitsConfirmation;
  }

  /** Runs until the iterable or the call ends; never rejects. */
  async run(requests: AsyncIterable<unknown> | Iterable<unknown>): Promise<void> {
    const call = this.#call;
    try {
      const iterator = openRequests(requests);
      this.#iterator = iterator;
      for (;;) {
        const item = await iterator.next();
        if (call.isEnded) return;
        if (item.done) break;
        if (++this.sentCount === 1 && call.method.upload) this.parameters = item.value;
        this.#hasCredit = call.sendMessage(item.value);
        if (this.#hasCredit && !this.#awaitsConfirmation) continue;
        this.#noteWaiting();
        await this.#gate.wait();
        if (call.isEnded) return;
        this.waitsForServerSince = Number.POSITIVE_INFINITY;
      }
      this.#noteWaiting();
      call.endMessages();
    } catch (thrown) {
      this.hasFailed = !call.isEnded;
      const error = RpcError.from(thrown, 'CANCELLED');
      call.cancel(
        thrown instanceof RpcError
          ? asTaken(error)
          : new RpcError('CANCELLED', `The requests of ${call.method.name} failed: ${error.message}`, {
              cause: thrown,
            }),
      );
    }
  }

  #noteWaiting(): void {
    this.waitsForServerSince = this.#call.owner?.connection.clock.now() ?? 0;
  }

  /** Credit came. */
  onWritable(): void {
    this.#hasCredit = true;
    if (!this.#awaitsConfirmation) this.#gate.open();
  }

  /** The server has accepted the call. */
  onConfirmed(): void {
    this.#awaitsConfirmation = false;
    if (this.#hasCredit) this.#gate.open();
  }

  /** The call ended: no more requests are sent. */
  onEnded(): void {
    this.#gate.open();
    const iterator = this.#iterator;
    this.#iterator = undefined;
    // A generator that waits inside its own `await` ends when that settles; its outcome no longer
    // matters.
    if (iterator) this.#scope.runInAsyncScope(settleQuietly, undefined, () => iterator.return?.());
  }
}

/** The error of a call whose signal aborted; an abort by `AbortSignal.timeout` is a deadline. */
export function abortError(method: string, signal: AnySignal): RpcError {
  const { reason } = signal;
  // The reason may be the error of another call, which says nothing about whether this one ran.
  if (reason instanceof RpcError) return unsharedError(asTaken(reason));
  const isTimeout = RpcError.from(reason).code === 'DEADLINE_EXCEEDED';
  return new RpcError(isTimeout ? 'DEADLINE_EXCEEDED' : 'CANCELLED', `${method} was ended by the caller's signal`, {
    cause: reason,
  });
}
