import { callOutcome, isRelayRefusal, peerError, RpcError } from '../../base/errors/rpc-error.ts';
import type { Peer } from '../../base/interfaces/transport.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { YieldCounter } from '../../base/util/scheduler.ts';
import type { ServiceMeter } from '../meters/service-meter.ts';
import { FrameFlag, FrameType, MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import { type Metadata, writeMetadata } from '../wire/metadata.ts';
import type { AnyMethod, Codec } from '../wire/method.ts';
import { writeError } from '../wire/payloads.ts';
import { isBytes } from '../wire/values/built-ins.ts';
import type { Admission } from './admission.ts';
import { Call } from './call.ts';
import type { CallLimit } from './call-limit.ts';
import type { CallConnection } from './connection.ts';
import type { FrameLane } from './lane.ts';
import { encodeInto } from './outbound.ts';

/** What the engine knows of a call when it arrives. */
export interface IncomingCall {
  readonly method: AnyMethod;
  readonly metadata: Metadata;
  readonly owner: CallOwner;
}

/** The connection that a call belongs to. */
export interface CallOwner {
  readonly connection: CallConnection;
  readonly admission: Admission;
  /** Counts the items that its handlers send. */
  readonly items: YieldCounter;
  /** Aborts when the connection accepts no new calls. */
  readonly closing: AbortSignal;
  /** Interceptors pass the call on to its handler. */
  admit(call: ServerCall): void;
  /** The call has ended. */
  forget(call: ServerCall): void;
  /** A handler has outlived its call, or with -1 has ended too. */
  countAbandoned(change: 1 | -1): void;
  /** Something waits for the client to read it, or to give credit for it. */
  onBacklog(): void;
}

/** A call as its server sees it. `rpc/` extends it with what runs the handler. */
export abstract class ServerCall extends Call {
  readonly method: AnyMethod;
  readonly metadata: Metadata;
  readonly owner: CallOwner;
  /** Whether the call is served however busy the server is. */
  isAlwaysTaken = false;
  /** Whether the call adds to the load of the server. */
  isCounted = false;
  /** What the client's metadata takes in memory. */
  metadataBytes = 0;
  /** What the request takes in memory, or the last message of the client's stream. */
  messageBytes = 0;
  /** Whether the call's handler, or an interceptor, has begun. */
  isStarted = false;
  /**
   * The bytes counted for the call in the server's memory, and whether they count as waiting input.
   */
  #heldBytes = 0;
  #isHeldAsInput = false;
  #keptBytes = 0;
  /** The limit of the call's service, if the service has one. */
  limit: CallLimit | undefined = undefined;
  /** Counts the items that it sends, once an operator watches. */
  itemMeter: ServiceMeter | undefined = undefined;
  /** When its handler began, if a limit may need to know. */
  startedAt = 0;
  /** False until interceptors have passed it on to its handler. */
  isHandled = true;
  /** Metadata that the handler has set and that was not sent yet. */
  responseMetadata: Metadata | undefined = undefined;
  /**
   * The call was cancelled, or ended by an interceptor, while its handler ran: it counts against
   * `maxCalls` until {@link handlerEnded}.
   */
  #isAbandoned = false;
  #keepsServerSlot = false;

  constructor(incoming: IncomingCall) {
    super();
    this.method = incoming.method;
    this.metadata = incoming.metadata;
    this.owner = incoming.owner;
  }

  get peer(): Peer {
    return this.owner.connection.transport.peer;
  }

  /**
   * The complete request of a unary or server-streaming call: run the handler. The bytes stay
   * valid.
   */
  abstract onRequest(bytes: Buffer, start: number, end: number): void;
  /** A call with a client's stream began: run the handler. */
  abstract onStarted(): void;
  /**
   * The caller gave up, the deadline passed, or the connection ended: stop the handler. Nothing can
   * be sent any more.
   */
  abstract onCancelled(error: RpcError): void;
  /** The handler's result cannot be sent: fail the call with an error that can. */
  abstract onUnsendable(thrown: unknown): void;
  /** Whether the handler runs. */
  get isRunning(): boolean {
    return false;
  }

  /** The call has ended in any way, with a result or an error: nothing more can be sent. */
  onFinished(_error: RpcError | undefined): void {}

  /** The call has ended with an error of the server's own: stop what its handler has begun. */
  onFailed(): void {}

  /**
   * Lets a cluster client send more than the first item of its stream. From then on, it cannot take
   * the call to another worker.
   */
  confirm(): void {
    if (this.inbound && !this.isEnded && this.owner.connection.confirmsStreams)
      this.lane?.sendEmpty(FrameType.CONFIRM, this.id);
  }

  /** Ends a unary or client-streaming call with its result. Dropped when the call has ended. */
  respond(value: unknown): void {
    if (this.isEnded) return;
    const { sending } = this.owner.connection;
    const lane = this.lane as FrameLane;
    const { out } = lane;
    const hasUnread = sending.waitingBytes > 0;
    try {
      const start = out.begin(FrameType.RESPONSE, 0, this.id);
      if (this.responseMetadata !== undefined) this.#appendMetadata(start);
      const size = encodeInto(lane, start, this.method.response, value, sending);
      if (size > MAX_FRAME_PAYLOAD_BYTES) {
        this.sendInParts(this.owner.connection, start);
        this.#awaitReading(hasUnread);
        // The service has done its work, and the client decides how long the rest takes.
        this.#leaveLimit();
        return this.outbound?.whenDrained(() => this.#finish());
      }
      out.finish(start);
      lane.flushSoon();
    } catch (error) {
      return this.onUnsendable(responseError(this.method, error));
    }
    this.#finish();
  }

  /**
   * Sends a message of the server's stream, after metadata that was set. Returns false when the
   * next one must wait for {@link onWritable}. If `isBatched`, the caller asks the connection for
   * the flush.
   * @throws RpcError when the message does not match its type or exceeds the limit.
   */
  sendMessage(value: unknown, isBatched = false): boolean {
    if (this.isEnded || !this.outbound) return true;
    if (this.itemMeter !== undefined) this.itemMeter.items++;
    if (this.responseMetadata !== undefined) {
      this.#sendMetadata(FrameType.METADATA);
      this.responseMetadata = undefined;
    }
    try {
      const hasUnread = this.owner.connection.sending.waitingBytes > 0;
      if (this.outbound.send(this.method.response, value, isBatched)) return true;
      this.#awaitReading(hasUnread);
      return this.isEnded;
    } catch (error) {
      throw responseError(this.method, error);
    }
  }

  /** A response or item waits for the client, perhaps behind others of its connection. */
  #awaitReading(hasUnread: boolean): void {
    const { admission } = this.owner;
    if (hasUnread && admission.memory.isOutputFull) this.failNow(admission.outputFull(this.method.name));
    else this.owner.onBacklog();
  }

  /** Ends a stream without an error, after the messages that wait. */
  end(): void {
    this.outbound?.whenDrained(() => {
      if (this.isEnded) return;
      if (this.responseMetadata === undefined) this.sendLane.sendEmpty(FrameType.END, this.id);
      else this.#sendMetadata(FrameType.END);
      this.#finish();
    });
  }

  /**
   * Ends the call with an error, after the messages that wait. A handler's `notTaken` may be about
   * another call, so only `isRefusal` counts.
   */
  fail(error: RpcError, isRefusal: boolean = isRelayRefusal(error)): void {
    if (this.isEnded) return;
    const details = encodeDetails(this.method.error, error.details);
    if (details instanceof Promise) void details.then((bytes) => this.#sendFailure(error, bytes, isRefusal));
    else this.#sendFailure(error, details, isRefusal);
  }

  #sendFailure(error: RpcError, details: Uint8Array | undefined, isRefusal: boolean): void {
    if (this.isEnded) return;
    const reply = {
      error: this.responseMetadata === undefined ? error : withMetadata(error, this.responseMetadata),
      details,
      flags: isRefusal ? FrameFlag.NOT_TAKEN : 0,
    };
    const send = (): void => {
      if (this.isEnded) return;
      sendError(this.sendLane, this.id, reply);
      this.#finish(error);
      this.onFailed();
    };
    if (this.outbound) this.outbound.whenDrained(send);
    else send();
  }

  /** Ends the call with an error at once, and stops the handler. */
  failNow(error: RpcError): void {
    if (this.isEnded) return;
    refuse(this.sendLane, this.id, error);
    this.cancel(error);
  }

  /** Ends the call without a word to the caller, and stops the handler. */
  cancel(error: RpcError): void {
    if (this.isEnded) return;
    // Before the queue is dropped: a handler that waits for the next message must learn why none
    // will come.
    this.inbound?.cutOff(error);
    if (this.isRunning) this.abandon();
    this.#finish(error);
    this.onCancelled(error);
  }

  /**
   * The handler outlives its call, and keeps its slot at the server, at the connection and in its
   * service until it ends.
   */
  protected abandon(): void {
    if (this.#isAbandoned) return;
    this.#isAbandoned = true;
    this.owner.countAbandoned(1);
  }

  /** Frees the call's slot of `maxServerCalls`, or leaves that to {@link handlerEnded}. */
  #leaveServer(): void {
    const { admission, connection } = this.owner;
    this.#keepsServerSlot = this.#isAbandoned;
    if (this.#keepsServerSlot) return void admission.slotsOfAbandoned++;
    if (admission.hasWaiting) admission.keepIfUrgent(this, connection.clock.now() - this.startedAt);
    admission.release(this);
  }

  #leaveLimit(hasFailed = false): void {
    if (!this.limit) return;
    const now = this.owner.connection.clock.now();
    // A client can choose how long a refused, failed or cancelled call takes. But if callers give
    // up after a long time, the service may be overloaded.
    const isTimed = this.isHandled && !hasFailed && (!this.#isAbandoned || now - this.startedAt >= LONG_CALL_MS);
    const isStream = this.method.kind !== 'unary';
    if (this.isCounted && isStream) this.limit.streams--;
    // Leaving a stream is the usual way to end it.
    if (this.isCounted && !this.#isAbandoned) this.limit.keepIfUrgent(this, now - this.startedAt);
    if (this.isCounted) this.limit.callEnded(this.startedAt, isTimed ? now : undefined, this.#isAbandoned && !isStream);
    this.limit = undefined;
  }

  /**
   * A message of the client was decoded. It counts as memory until the next one, or until the
   * handler has ended.
   * @throws RpcError with which the call ended, if a stream grows while the server's memory is
   * overdrawn
   */
  messageDecoded(bytes: number): void {
    const hasGrown = bytes > this.messageBytes + CALL_BYTES;
    this.messageBytes = bytes;
    if (!this.isRunning) return;
    this.recount();
    const { admission } = this.owner;
    if (!hasGrown || !this.inbound || !admission.memory.isOverdrawn) return;
    const error = admission.memoryFull(false);
    this.failNow(error);
    throw error;
  }

  /**
   * Updates what the call counts of the server's memory. That outlasts the connection if the
   * handler does. A call that `maxServerCalls` does not limit counts itself too. The handler of a
   * stream keeps its last message while it waits for the next, so that is input, like a request
   * that waits.
   */
  recount(): void {
    const { memory } = this.owner.admission;
    const ownBytes = this.isCounted && !this.isEnded ? 0 : CALL_BYTES;
    const messageBytes = this.isRunning || !this.isStarted ? this.messageBytes : 0;
    const bytes = this.isEnded && !this.isRunning ? 0 : ownBytes + this.metadataBytes + messageBytes;
    const keptBytes = this.inbound !== undefined && !this.isEnded ? messageBytes : 0;
    memory.keptBytes += keptBytes - this.#keptBytes;
    this.#keptBytes = keptBytes;
    if (this.#isHeldAsInput) memory.inputBytes -= this.#heldBytes;
    this.#isHeldAsInput = !this.isStarted || (this.inbound !== undefined && !this.isEnded);
    if (this.#isHeldAsInput) memory.inputBytes += bytes;
    memory.add(bytes - this.#heldBytes);
    this.#heldBytes = bytes;
  }

  /** The handler has ended, perhaps after its call. */
  handlerEnded(): void {
    if (this.#heldBytes > 0) this.recount();
    if (!this.#isAbandoned) return;
    if (this.#keepsServerSlot) {
      this.#keepsServerSlot = false;
      this.owner.admission.slotsOfAbandoned--;
      this.owner.admission.release(this);
    }
    this.#leaveLimit();
    this.#isAbandoned = false;
    this.owner.countAbandoned(-1);
  }

  onDeadline(): void {
    this.failNow(peerError('DEADLINE_EXCEEDED', `${this.method.name} did not finish before the caller's deadline`));
  }

  #finish(error?: RpcError): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.owner.forget(this);
    if (this.isCounted) this.#leaveServer();
    if (!this.#isAbandoned) this.#leaveLimit(error !== undefined);
    if (this.method.kind !== 'unary' && this.lane) this.lane.load--;
    this.outbound?.stop();
    if (this.inbound && (!this.inbound.isFinished || this.inbound.queue.length > 0))
      this.inbound.cutOff(peerError('CANCELLED', `The call of ${this.method.name} has ended`));
    this.inbound?.discard();
    this.whole?.discard();
    if (this.#heldBytes > 0 || this.#isAbandoned) this.recount();
    this.onFinished(error);
  }

  /** Sends METADATA or END with the metadata that the handler has set. */
  #sendMetadata(type: number): void {
    const lane = this.sendLane;
    const start = lane.out.begin(type, 0, this.id);
    this.#appendMetadata(start);
    lane.out.finish(start);
    lane.flushSoon();
  }

  /**
   * Appends the metadata to the frame that was begun at `start`. It was checked when the handler
   * set it.
   */
  #appendMetadata(start: number): void {
    const { out } = this.sendLane;
    writeMetadata(this.responseMetadata as Metadata, out.writer, this.owner.connection.settings.maxMetadataBytes);
    out.addFlags(start, FrameFlag.METADATA);
  }
}

/** Sends ERROR, and whether the call reached its handler. */
export function refuse(lane: FrameLane, callId: number, error: RpcError): void {
  sendError(lane, callId, { error, flags: error.notTaken ? FrameFlag.NOT_TAKEN : 0 });
}

function sendError(
  lane: FrameLane,
  callId: number,
  reply: { readonly error: RpcError; readonly details?: Uint8Array | undefined; readonly flags?: number },
): void {
  const { error, details, flags = 0 } = reply;
  const start = lane.out.begin(FrameType.ERROR, flags, callId);
  writeError(error, details, lane.out.writer);
  lane.out.finish(start);
  lane.flushSoon();
}

/** Adds the metadata that the handler has set to its error. The error's own metadata wins. */
function withMetadata(error: RpcError, metadata: Metadata): RpcError {
  const { code, message, retryable, notTaken, retryAfterMs } = error;
  const hint = retryAfterMs === undefined ? {} : { retryAfterMs };
  return new RpcError(code, message, { retryable, notTaken, ...hint, metadata: { ...metadata, ...error.metadata } });
}

/**
 * A response that does not match its type is the handler's mistake, not the caller's. The text may
 * quote the value, so it is only logged.
 */
export function responseError(method: AnyMethod, error: unknown): unknown {
  if (!(error instanceof RpcError)) return error;
  return error.code === 'INVALID_ARGUMENT'
    ? callOutcome(
        new RpcError(
          'INTERNAL',
          `The handler of ${method.name} returned a value that does not match its type: ${error.message}`,
        ),
      )
    : error;
}

/**
 * Encodes details of the service's own error type, or raw bytes. Other details are not sent. A
 * promise never rejects.
 */
function encodeDetails(
  codec: Codec<unknown> | undefined,
  details: unknown,
): Uint8Array | undefined | Promise<Uint8Array | undefined> {
  if (details === undefined) return undefined;
  if (!codec) return isBytes(details) ? details : undefined;
  const encode = (value: unknown): Uint8Array => {
    const writer = new ByteWriter(128);
    codec.encode(value, writer);
    return writer.take();
  };
  try {
    const prepared = codec.prepare === undefined ? details : codec.prepare(details);
    return prepared instanceof Promise ? prepared.then(encode).catch(() => undefined) : encode(prepared);
  } catch {
    // The details do not fit this service's error type, for example because the handler passed on
    // an error of another call.
    return undefined;
  }
}

const LONG_CALL_MS = 1_000;

/**
 * What a call takes with its signal and a simple handler that listens to it (3.7 KB on Node 20).
 */
const CALL_BYTES = 4_096;
