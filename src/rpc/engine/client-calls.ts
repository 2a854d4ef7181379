import { changedError, fromShutdown, peerError, RpcError } from '../../base/errors/rpc-error.ts';
import type { CloseInfo, Connection } from '../../base/interfaces/transport.ts';
import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { Traffic } from '../meters/call-meter.ts';
import { type Frame, FrameFlag, FrameType, MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { Hello, HelloMethod } from '../wire/hello.ts';
import { type Metadata, readMetadata } from '../wire/metadata.ts';
import type { AnyMethod, MethodLayout } from '../wire/method.ts';
import type { ServedLayout } from '../wire/method-layout.ts';
import { readError, takeRefusalReason, writeRequestHead } from '../wire/payloads.ts';
import { Call, CallDeadlines, CallTable } from './call.ts';
import type { CallEnvironment, CallSettings } from './call-settings.ts';
import { CloseCode } from './close-code.ts';
import { CallConnection, type ConnectionCalls } from './connection.ts';
import type { FrameLane } from './lane.ts';
import { encodeInto } from './outbound.ts';
import { ServedMethods } from './served-methods.ts';

/**
 * The client's calls on one connection: starts them and hands each frame to the call it belongs to.
 *
 * A call is in the table from {@link start} until its result, error, END, cancellation or the end
 * of the connection. Frames that come later are dropped; only their credit is returned.
 */
export class ClientCalls implements ConnectionCalls {
  readonly methods: readonly HelloMethod[] = [];
  readonly connection: CallConnection;
  /**
   * Ids are never used twice, because a call may outlive billions of others. After the last one,
   * calls need a new connection.
   */
  lastId = 0;
  readonly #events: ClientConnectionEvents;
  readonly #calls = new CallTable<ClientCall>();
  readonly #deadlines: CallDeadlines;
  readonly #served = new ServedMethods();
  /** Calls started in this tick whose deadline is not set yet. */
  readonly #untimed: ClientCall[] = [];
  /** The last call that was sent before the server's HELLO. */
  #lastEarlyId = 0;
  #isDraining = false;
  #hasGoaway = false;

  constructor(
    transport: Connection,
    events: ClientConnectionEvents,
    options: { readonly settings: CallSettings; readonly environment: CallEnvironment; readonly traffic?: Traffic },
  ) {
    this.#events = events;
    this.#deadlines = new CallDeadlines(options.environment.deadlines, this.#calls);
    this.connection = new CallConnection(transport, this, { ...options, isServer: false });
  }

  get address(): string {
    return this.connection.transport.peer.address;
  }

  get inFlight(): number {
    return this.#calls.size;
  }

  /** Whether new calls may be started. */
  get isUsable(): boolean {
    return this.connection.isOpen && !this.#isDraining;
  }

  /** Whether it has as many calls in flight as the server allows. */
  get isFull(): boolean {
    const { hello } = this.connection;
    return hello !== undefined && this.#calls.size >= hello.maxCalls;
  }

  /**
   * Whether this call may be started now: before the server's HELLO, only one that can go early.
   */
  accepts(call: ClientCall): boolean {
    const { hello, closed } = this.connection;
    return hello === undefined ? closed === undefined && call.canGoEarly : this.isUsable;
  }

  /**
   * Whether the server was silent for so long that it should be asked before the next call: it may
   * have been restarted, or this machine was asleep.
   */
  get isStale(): boolean {
    const { liveness } = this.connection;
    if (this.#calls.size === 0) return liveness.isStale;
    // While calls are open the server is watched, and its silence may mean that it is busy. A call
    // of this tick has looked at the clock already.
    return this.#untimed.length === 0 && liveness.isStale && liveness.wasAway;
  }

  /** Starts no more calls, and closes the connection after the last one. */
  retire(): void {
    this.#isDraining = true;
    this.#closeWhenDrained();
  }

  /**
   * Starts a call.
   * @throws RpcError before anything was sent (`notTaken`): `UNAVAILABLE` when closed or draining,
   * `RESOURCE_EXHAUSTED` at a limit, `FAILED_PRECONDITION` or `UNIMPLEMENTED` when the server's
   * method differs, `UNAVAILABLE` while it {@link mustCompare}, `INVALID_ARGUMENT` when the request
   * does not match its type.
   */
  start(call: ClientCall, options: CallStart): void {
    const { connection } = this;
    call.timeoutMs = options.timeoutMs;
    if (connection.sending.isEncoding) throw calledWhileEncoding(call.method);
    const obstacle = this.#obstacle(call);
    if (obstacle) throw obstacle;
    const { kind } = call.method;
    const place = connection.hello === undefined ? call.method : this.#served.place(call.method, this.address);
    call.lane = connection.chooseLane(kind !== 'unary');
    call.id = this.lastId + 1;
    this.#writeRequest(call, place, options);
    // No frame of the call may overtake a large request on the bulk lane.
    call.lane = call.sendLane;
    if (++this.lastId === MAX_CALL_ID) this.#isDraining = true;
    call.owner = this;
    if (kind !== 'unary')
      call.openStreams(connection, { out: kind !== 'serverStreaming', in: kind !== 'clientStreaming' });
    if (call.isRelayed) call.inbound?.relay();
    this.#calls.add(call);
    if (options.timeoutMs !== 0) this.#beginDeadline(call);
    connection.liveness.callStarted();
    if (kind === 'unary' && call.lane.unaryBegun(call.isPooled ? MIN_POOLED_HALF : 1)) connection.transport.flush?.();
  }

  /**
   * Reading the clock is a tenth of the cost of a small call, so calls with long timeouts share one
   * reading when they are sent.
   */
  #beginDeadline(call: ClientCall): void {
    if (
      call.timeoutMs >= LONG_TIMEOUT_MS &&
      call.method.kind === 'unary' &&
      call.deadlineAt === Number.POSITIVE_INFINITY
    )
      return void this.#untimed.push(call);
    call.startClock(this.connection.clock.now());
    this.#deadlines.begin(call, call.timeoutMs);
  }

  onFlushed(): void {
    if (this.#untimed.length === 0) return;
    const now = this.connection.clock.now();
    for (let call = this.#untimed.pop(); call !== undefined; call = this.#untimed.pop()) {
      call.startClock(now);
      if (!call.isEnded) this.#deadlines.begin(call, call.timeoutMs);
    }
  }

  /** Whether the server's HELLO named the method. It may have registered others since. */
  hasAnnounced(name: string): boolean {
    return this.#served.has(name);
  }

  /**
   * Whether the method's definition must be compared with the server's before it can be called: see
   * {@link learnLayout}.
   */
  mustCompare(method: AnyMethod): boolean {
    return this.connection.hello !== undefined && this.#served.mustCompare(method);
  }

  /**
   * Takes the server's layout of a method; undefined when it could not tell. After that the method
   * can be called, or {@link start} throws what differs.
   */
  learnLayout(method: AnyMethod, served: ServedLayout | undefined): void {
    this.#served.learnLayout(method, served, this.address);
  }

  /** Ends a call from this side. */
  cancel(call: ClientCall, error: RpcError, keepsItems = false): void {
    if (call.isEnded) return;
    if (this.connection.sending.isEncoding)
      return void Promise.resolve().then(() => this.cancel(call, error, keepsItems));
    call.lane?.sendEmpty(FrameType.CANCEL, call.id);
    this.#finish(call);
    call.inbound?.finish(error);
    // The caller gave up, so unread messages are dropped at once: other calls need their credit.
    if (!keepsItems) call.inbound?.discard();
    call.onEnded(error);
  }

  /** Ends all calls from this side. */
  cancelAll(error: RpcError): void {
    for (const call of this.#calls.values()) this.cancel(call, error);
  }

  /** Closes the connection; calls in flight fail. */
  close(reason = 'the client closed'): void {
    this.connection.close(CloseCode.NORMAL, reason);
  }

  find(callId: number): ClientCall | undefined {
    return this.#calls.get(callId);
  }

  all(): ClientCall[] {
    return this.#calls.values();
  }

  onOpen(hello: Hello): void {
    this.#lastEarlyId = this.lastId;
    this.#served.learn(hello.methods);
    this.#events.onOpen();
  }

  onFrame(lane: FrameLane, frame: Frame): void {
    switch (frame.type) {
      case FrameType.RESPONSE:
        return this.#onResponse(this.#callOf(frame), frame);
      case FrameType.MESSAGE:
        return this.#onMessage(frame);
      case FrameType.END:
        return this.#onEnd(this.#callOf(frame), frame);
      case FrameType.ERROR:
        return this.#onError(this.#callOf(frame), frame);
      case FrameType.METADATA: {
        const call = this.#callOf(frame);
        if (call) this.#takeMetadata(call, frame);
        return;
      }
      case FrameType.GOAWAY:
        return this.#onGoaway(frame);
      case FrameType.CONFIRM:
        return this.#calls.get(frame.callId)?.onConfirmed();
      default:
        return this.connection.onOtherFrame(lane, frame);
    }
  }

  onClosed(error: RpcError, info: CloseInfo): void {
    const calls = this.#calls.values();
    this.#calls.clear();
    this.#deadlines.stop();
    if (this.#hasGoaway) fromShutdown(error);
    for (const call of calls) {
      this.#finish(call);
      const wentEarly = this.connection.hello === undefined && error.code !== 'CANCELLED';
      call.onEnded(wentEarly ? tooEarly(this.address, error) : error);
    }
    this.#events.onClosed(error, info);
  }

  #onResponse(call: ClientCall | undefined, frame: Frame): void {
    if (!call) return;
    if (call.inbound) return this.#misused(call, 'a single response');
    const start = (frame.flags & FrameFlag.METADATA) === 0 ? frame.start : this.#takeMetadata(call, frame);
    if (call.isEnded) return;
    if ((frame.flags & FrameFlag.MORE) === 0 && frame.end - start <= this.connection.settings.maxMessageBytes) {
      this.#finish(call);
      return call.onResponse(frame.bytes, start, frame.end);
    }
    if (call.whole) return this.connection.violate('a second RESPONSE for one call');
    if (call.receiveFirst(this.connection, frame, start) === 'tooLarge') this.#tooLarge(call);
  }

  #onMessage(frame: Frame): void {
    const { receiving } = this.connection;
    if (!receiving.take(frame)) return this.connection.violate('more bytes than the connection has credit for');
    const call = this.#callOf(frame);
    if (!call) return receiving.giveBack(frame.charge);
    const outcome = call.receive(frame);
    if (outcome === 'overdrawn') return this.connection.violate(`more bytes than ${call.method.name} has credit for`);
    if (outcome === 'tooLarge') return this.#tooLarge(call);
    if (outcome === 'unexpected') return this.#misused(call, 'a stream');
    if (outcome !== 'complete' || !call.whole) return;
    const { bytes, start, end } = call.whole.message;
    this.#finish(call);
    call.onResponse(bytes, start, end);
  }

  #onEnd(call: ClientCall | undefined, frame: Frame): void {
    if (!call) return;
    if (!call.inbound) return this.#misused(call, 'a stream');
    if (call.inbound.isPartial) return this.connection.violate('END in the middle of a message');
    if ((frame.flags & FrameFlag.METADATA) !== 0) this.#takeMetadata(call, frame);
    if (call.isEnded) return;
    this.#finish(call);
    call.onEnded(undefined);
  }

  #onError(call: ClientCall | undefined, frame: Frame): void {
    if (!call) return;
    const { reader, settings } = this.connection;
    const answer = readCallError(call.method, frame, { reader, maxMetadataBytes: settings.maxMetadataBytes });
    // A call that went early knew neither the server's definition nor its `maxCalls`.
    const wasTooMany =
      answer.notTaken && call.id <= this.#lastEarlyId && call.id > (this.connection.hello?.maxCalls ?? 0);
    const error = wasTooMany || this.mustCompare(call.method) ? tooEarly(this.address, answer) : answer;
    if (this.#hasGoaway) fromShutdown(error);
    this.#finish(call);
    const checked =
      error.details instanceof Promise
        ? error.details.then((details) => changedError(error, { details }))
        : call.checkRequest(error, this.#served.otherLayouts.get(call.method));
    if (checked === undefined) return call.onEnded(error);
    call.waitForSchema(checked).then(
      (final) => call.onEnded(final),
      (thrown: RpcError) => call.onEnded(thrown),
    );
  }

  #onGoaway(frame: Frame): void {
    // Each one walks through all calls.
    if (this.#hasGoaway) return;
    this.#hasGoaway = true;
    const reader = this.connection.reader.reset(frame.bytes, frame.start, frame.end);
    const lastTaken = reader.readUint32();
    const reason = reader.readString();
    this.#isDraining = true;
    for (const call of this.#calls.values()) {
      if (call.id <= lastTaken) continue;
      this.#finish(call);
      call.onEnded(
        new RpcError('UNAVAILABLE', `${this.address} did not accept ${call.method.name}: ${reason}`, {
          notTaken: true,
        }),
      );
    }
    this.#events.onDraining(reason);
    this.#closeWhenDrained();
  }

  #closeWhenDrained(): void {
    if (this.#isDraining && this.#calls.size === 0) this.close('drained');
  }

  /**
   * The call of a frame; undefined when it has ended here. An id that was never used is a
   * violation.
   */
  #callOf(frame: Frame): ClientCall | undefined {
    const call = this.#calls.get(frame.callId);
    if (!call && (frame.callId === 0 || frame.callId > this.lastId))
      this.connection.violate(`a frame for call ${frame.callId}, which was never made`);
    return call;
  }

  /**
   * The server's method has another kind, which HELLO could not show because it was registered
   * later.
   */
  #misused(call: ClientCall, answer: string): void {
    const { kind, name } = call.method;
    this.cancel(
      call,
      new RpcError('INTERNAL', `${this.address} answered ${name} with ${answer}, but the client knows it as ${kind}`),
    );
  }

  #tooLarge(call: ClientCall): void {
    const { maxMessageBytes } = this.connection.settings;
    const message = `The response to ${call.method.name} has more than ${maxMessageBytes} bytes. Stream it, or raise maxMessageBytes`;
    this.cancel(call, new RpcError('RESOURCE_EXHAUSTED', message, { retryable: false }));
  }

  /** Why no call can be started; undefined when one can. */
  #obstacle(call: ClientCall): RpcError | undefined {
    const { hello, closed } = this.connection;
    const inFlight = this.#calls.size;
    if (hello && inFlight < hello.maxCalls && !closed && !this.#isDraining) return undefined;
    if (this.#isDraining)
      return new RpcError('UNAVAILABLE', `${this.address} is shutting down and accepts no new calls`, {
        notTaken: true,
      });
    if (closed) return new RpcError(closed.code, closed.message, { notTaken: true, cause: closed });
    if (!hello) return call.canGoEarly ? undefined : tooEarly(this.address);
    const message = `${inFlight} calls are in flight to ${this.address}, which is its limit (maxCalls). Make fewer at once, or raise the limit there`;
    return new RpcError('RESOURCE_EXHAUSTED', message, { notTaken: true });
  }

  #writeRequest(call: ClientCall, place: number | HelloMethod, options: CallStart): void {
    const { connection } = this;
    const lane = call.lane as FrameLane;
    const { out } = lane;
    const sendsOne = call.method.kind === 'unary' || call.method.kind === 'serverStreaming';
    const start = out.begin(
      FrameType.REQUEST,
      (sendsOne ? FrameFlag.DATA : 0) | (call.isRelayed ? FrameFlag.RELAYED : 0),
      call.id,
    );
    const remainingMs = options.timeoutMs === 0 ? Number.POSITIVE_INFINITY : options.timeoutMs;
    try {
      const head = { method: place, remainingMs, metadata: options.metadata };
      out.addFlags(start, writeRequestHead(head, out.writer, connection.settings.maxMetadataBytes));
    } catch (error) {
      lane.dropFrame(start);
      throw error;
    }
    if (sendsOne) {
      const size = encodeInto(lane, start, call.method.request, options.request, connection.sending);
      if (size > MAX_FRAME_PAYLOAD_BYTES && connection.hello === undefined) {
        // The rest would need credit, which comes with HELLO.
        lane.dropFrame(start);
        throw tooEarly(this.address);
      }
      if (size > MAX_FRAME_PAYLOAD_BYTES) return call.sendInParts(connection, start);
    }
    out.finish(start);
    lane.flushSoon();
  }

  #finish(call: ClientCall): void {
    if (call.isEnded) return;
    call.isEnded = true;
    this.#calls.delete(call.id);
    this.#deadlines.end(call);
    call.lane?.clientCallEnded(call.method.kind === 'unary');
    call.outbound?.stop();
    call.whole?.discard();
    if (this.#isDraining) this.#closeWhenDrained();
    this.#events.onCallEnded?.();
  }

  /**
   * Passes the metadata at the beginning of the payload to the call and returns where the rest
   * begins. Metadata that is too large, or that the caller's listener throws at, ends the call and
   * not the connection.
   */
  #takeMetadata(call: ClientCall, frame: Frame): number {
    const reader = this.connection.reader.reset(frame.bytes, frame.start, frame.end);
    try {
      const metadata = readMetadata(reader, this.connection.settings.maxMetadataBytes);
      const { position } = reader;
      call.onMetadata(metadata);
      return position;
    } catch (thrown) {
      if (thrown instanceof MalformedBytesError) throw thrown;
      const { code, message } = RpcError.from(thrown);
      const text = `The metadata in the response to ${call.method.name}: ${message}`;
      this.cancel(call, new RpcError(code, text, { retryable: false, cause: thrown }));
      return frame.end;
    }
  }
}

/**
 * A call as its client sees it. `rpc/` extends it with the promise or iterator that the caller
 * waits for.
 */
export abstract class ClientCall extends Call {
  readonly method: AnyMethod;
  /**
   * The client makes the call for a caller of its own, and passes its streams on, as a gateway
   * does.
   */
  isRelayed = false;
  /** The call is one of a pool, which keeps several servers busy. */
  isPooled = false;
  /** Set when the call has started. */
  owner: ClientCalls | undefined = undefined;
  /** How long the call may take; 0 means no deadline. */
  timeoutMs = 0;

  constructor(method: AnyMethod) {
    super();
    this.method = method;
  }

  /** Sets the deadline from {@link timeoutMs}, unless it is set. */
  startClock(now: number): void {
    if (this.timeoutMs !== 0 && this.deadlineAt === Number.POSITIVE_INFINITY) this.deadlineAt = now + this.timeoutMs;
  }

  /**
   * Whether the call may go together with HELLO, before the server has answered. It may then be
   * made a second time.
   */
  get canGoEarly(): boolean {
    return false;
  }

  /**
   * The result of a unary or client-streaming call. The bytes are valid during this call only,
   * unless they are kept as a view.
   */
  abstract onResponse(bytes: Buffer, start: number, end: number): void;
  /** The call ended without a result: with an error, or with undefined at the end of a stream. */
  abstract onEnded(error: RpcError | undefined): void;
  /**
   * Waits for an asynchronous schema to check what the server sent. `rpc/` ends the wait at the
   * call's deadline or signal.
   */
  waitForSchema<T>(checked: Promise<T>): Promise<T> {
    return checked;
  }
  /** Metadata from the server: with the result or the end, or before items of a stream. */
  onMetadata(_metadata: Metadata): void {}
  /**
   * For a call that has other servers to try: finds out whether one could read its request. Returns
   * a promise of the call's error if it does.
   */
  checkRequest(_error: RpcError, _layout: MethodLayout | undefined): Promise<RpcError> | undefined {
    return undefined;
  }

  /** The server has accepted the call: see {@link FrameType.CONFIRM}. */
  onConfirmed(): void {}

  /**
   * Sends a message of the client's stream. False: wait for {@link onWritable}. Dropped when the
   * call has ended.
   */
  sendMessage(value: unknown): boolean {
    if (this.isEnded || !this.outbound) return true;
    return this.outbound.send(this.method.request, value);
  }

  /** Ends the client's stream after the messages that wait. */
  endMessages(): void {
    this.outbound?.whenDrained(() => {
      if (!this.isEnded) this.sendLane.sendEmpty(FrameType.END, this.id);
    });
  }

  /**
   * Ends the call with an error and tells the server to stop its handler. Does nothing after the
   * end.
   */
  cancel(error: RpcError, options?: { readonly keepsItems: boolean }): void {
    this.owner?.cancel(this, error, options?.keepsItems);
  }

  onDeadline(): void {
    const timeoutMs = Math.round(this.timeoutMs);
    this.cancel(
      new RpcError(
        'DEADLINE_EXCEEDED',
        `${this.method.name} on ${this.owner?.address} got no response within ${timeoutMs} ms`,
      ),
    );
  }
}

const LONG_TIMEOUT_MS = 10_000;

/** A pool has other servers to keep it busy, so an extra packet pays only for this many calls. */
const MIN_POOLED_HALF = 4;

const MAX_CALL_ID = 2 ** 31 - 1;

function calledWhileEncoding({ name }: AnyMethod): RpcError {
  const message = `${name} was called by a getter of a message that the same client is sending. Read such values before the call`;
  return new RpcError('INVALID_ARGUMENT', message, { notTaken: true });
}

/**
 * The error of a call that has to be made again when the connection is open. Only idempotent calls
 * go before, so it is safe in any case.
 */
function tooEarly(address: string, cause?: RpcError): RpcError {
  const reason = cause === undefined ? 'it is not open yet' : cause.message;
  return new RpcError('UNAVAILABLE', `The connection to ${address} could not take the call early: ${reason}`, {
    notTaken: true,
    cause,
  });
}

/**
 * Reads the error in an ERROR frame, with its details in the service's own type. @throws
 * MalformedBytesError
 */
function readCallError(
  method: AnyMethod,
  frame: Frame,
  using: { readonly reader: ByteReader; readonly maxMetadataBytes: number },
): RpcError {
  const payload = readError(using.reader.reset(frame.bytes, frame.start, frame.end), using.maxMetadataBytes);
  const { code, message, retryable, retryAfterMs, details } = payload;
  const notTaken = (frame.flags & FrameFlag.NOT_TAKEN) !== 0;
  const refusal = notTaken ? takeRefusalReason(payload.metadata) : undefined;
  return peerError(code, message, {
    retryable,
    metadata: refusal?.metadata ?? payload.metadata,
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    notTaken,
    details: details === undefined ? refusal?.details : decodeDetails(method, details),
  });
}

/**
 * Unreadable details must not hide the error: they are passed on as bytes. An asynchronous schema
 * returns a promise.
 */
function decodeDetails(method: AnyMethod, details: Buffer): unknown {
  if (!method.error) return details;
  try {
    const reader = new ByteReader(details);
    reader.isSharing = false;
    const decoded = method.error.decode(reader);
    return decoded instanceof Promise ? decoded.catch(() => details) : decoded;
  } catch (error) {
    if (error instanceof MalformedBytesError) return details;
    throw error;
  }
}

/** What happens to a client's connection. */
export interface ClientConnectionEvents {
  onOpen(): void;
  /** The server accepts no new calls; those it accepted continue. */
  onDraining(reason: string): void;
  /** A slot is free. The listener must not start a call before it returns. */
  onCallEnded?(): void;
  onClosed(error: RpcError, info: CloseInfo): void;
}

export interface CallStart {
  /** The request of a unary or server-streaming call. */
  readonly request?: unknown;
  readonly metadata: Metadata;
  /** 0 means no deadline. */
  readonly timeoutMs: number;
}
