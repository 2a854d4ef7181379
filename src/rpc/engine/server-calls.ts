import { peerError, RpcError } from '../../base/errors/rpc-error.ts';
import type { CloseInfo, Connection } from '../../base/interfaces/transport.ts';
import { unshared } from '../../base/util/byte-reader.ts';
import { YieldCounter } from '../../base/util/scheduler.ts';
import type { Traffic } from '../meters/call-meter.ts';
import { type Frame, FrameFlag, FrameType } from '../wire/frame.ts';
import type { Hello, HelloMethod } from '../wire/hello.ts';
import { metadataMemory, NO_METADATA } from '../wire/metadata.ts';
import { type RequestHead, readRequestHead } from '../wire/payloads.ts';
import type { Admission } from './admission.ts';
import { Backpressure } from './backpressure.ts';
import { CallDeadlines, CallTable } from './call.ts';
import type { CallEnvironment, CallSettings } from './call-settings.ts';
import { CloseCode } from './close-code.ts';
import { CallConnection, type ConnectionCalls } from './connection.ts';
import type { AsyncScope, FrameLane } from './lane.ts';
import type { MethodSlot, MethodTable } from './method-table.ts';
import { methodMismatch, unknownMethod } from './served-methods.ts';
import { type CallOwner, refuse, type ServerCall } from './server-call.ts';
import { type StallingCalls, StallTimer } from './stall-timer.ts';

/**
 * The server's calls on one connection: accepts or refuses them, finds their handlers, and hands
 * each frame to the call it belongs to.
 *
 * A call is in the table from its REQUEST until its RESPONSE, END or ERROR was written, its
 * cancellation, its deadline or the end of the connection.
 */
export class ServerCalls implements ConnectionCalls, CallOwner, StallingCalls {
  readonly connection: CallConnection;
  readonly admission: Admission;
  readonly #backpressure: Backpressure;
  readonly items: YieldCounter;
  /**
   * Whether the client has called a method of the application, as opposed to the library's own,
   * which are `isAlwaysTaken`.
   */
  hasServed = false;
  /**
   * Whether the connection carries the membership's calls or an outside caller's view. No call of
   * the application comes over those.
   */
  isNodeLink = false;
  /** Handlers that still run although their calls have ended. */
  abandoned = 0;
  readonly #events: ServerConnectionEvents;
  readonly #table: MethodTable;
  /**
   * The methods as this connection's HELLO announced them. A slot also finds a handler that was
   * registered again since then.
   */
  #announced: readonly MethodSlot[] = [];
  readonly #calls: CallTable<ServerCall>;
  readonly #deadlines: CallDeadlines;
  readonly #stallTimer: StallTimer;
  #lastTaken = 0;
  #isDraining = false;
  /**
   * Whether the client is a `ClusterClient`, which counts slots itself and can go to another
   * worker.
   */
  #isClusterClient = false;
  #closing: AbortController | undefined;

  constructor(transport: Connection, events: ServerConnectionEvents, options: ServerCallsOptions) {
    const { environment, admission } = options;
    this.#events = events;
    this.#table = options.table;
    this.admission = admission;
    this.items = new YieldCounter(environment.scheduler.clock);
    // Seeds the table's hash with a value that clients cannot guess, because they choose the call
    // ids.
    this.#calls = new CallTable(environment.clock.now() * 1_000_000);
    this.#deadlines = new CallDeadlines(environment.deadlines, this.#calls);
    this.connection = new CallConnection(transport, this, { ...options, budget: admission.memory, isServer: true });
    this.#backpressure = new Backpressure(this.connection.memory, this.connection.sending, () => this.#freeSlots > 0);
    this.#stallTimer = new StallTimer(this.connection, environment.deadlines, this);
  }

  get inFlight(): number {
    return this.#calls.size;
  }

  get closing(): AbortSignal {
    this.#closing ??= new AbortController();
    if (this.#isDraining) this.#closing.abort(closingError());
    return this.#closing.signal;
  }

  get clusterName(): string | undefined {
    return this.admission.clusterName;
  }

  /** Read once, when HELLO is written. */
  get methods(): readonly HelloMethod[] {
    this.#announced = this.#table.slots();
    return this.#announced.map(({ method }) => ({
      name: method.name,
      kind: method.kind,
      fingerprint: method.fingerprint,
    }));
  }

  /**
   * Accepts no new calls: the client can safely send those after the last accepted one elsewhere.
   * It closes the connection when the rest is done. A connection that is not open yet is closed at
   * once.
   */
  drain(reason: string): void {
    const lane = this.connection.lanes[0];
    if (!lane || !this.connection.isOpen) return this.close(reason);
    if (this.#isDraining) return;
    this.#isDraining = true;
    this.#closing?.abort(closingError());
    const start = lane.out.begin(FrameType.GOAWAY, 0, 0);
    lane.out.writer.writeUint32(this.#lastTaken);
    lane.out.writer.writeString(reason);
    lane.out.finish(start);
    lane.flushSoon();
    this.connection.liveness.ask();
  }

  /** Fails every call with the error and stops its handler. */
  abort(error: RpcError): void {
    for (const call of this.#calls.values()) call.failNow(error);
  }

  /** Closes the connection and cancels the calls in flight. */
  close(reason: string): void {
    this.connection.close(CloseCode.NORMAL, reason);
  }

  forget(call: ServerCall): void {
    this.#calls.delete(call.id);
    this.#deadlines.end(call);
    if (this.#backpressure.pendingRequests > 0) {
      this.#backpressure.remove(call);
      this.connection.flushSoon();
    }
  }

  find(callId: number): ServerCall | undefined {
    return this.#calls.get(callId);
  }

  all(): ServerCall[] {
    return this.#calls.values();
  }

  onOpen({ clusterName }: Hello): void {
    this.#isClusterClient = clusterName !== undefined;
    this.#events.onOpen();
  }

  onFrame(lane: FrameLane, frame: Frame): void {
    switch (frame.type) {
      case FrameType.REQUEST:
        return this.#onRequest(this.connection.replyLane(lane), frame);
      case FrameType.MESSAGE:
        return this.#onMessage(frame);
      case FrameType.END:
        return this.#onEnd(frame.callId);
      case FrameType.CANCEL: {
        const call = this.#calls.get(frame.callId);
        return call?.cancel(peerError('CANCELLED', `The caller cancelled ${call.method.name}`));
      }
      default:
        return this.connection.onOtherFrame(lane, frame);
    }
  }

  onFlushed(): void {
    if (this.#backpressure.pendingRequests > 0) this.#backpressure.run(this.#mustYield);
  }

  readonly #mustYield = (): boolean => {
    const { readSlice, closed } = this.connection;
    readSlice.checkElapsed();
    return readSlice.isWaiting || closed !== undefined;
  };

  onBacklog(): void {
    this.#stallTimer.begin();
  }

  onClosed(error: RpcError, info: CloseInfo): void {
    if (this.abandoned > 0) this.admission.memory.add(CLOSED_CONNECTION_BYTES);
    this.#stallTimer.stop();
    const lost = new RpcError('CANCELLED', `The caller's connection ended: ${error.message}`);
    this.#deadlines.stop();
    for (const call of this.#calls.values()) call.cancel(lost);
    this.#events.onClosed(error, info);
  }

  #onRequest(lane: FrameLane, frame: Frame): void {
    const { callId } = frame;
    if (callId === 0 || this.#calls.has(callId)) return this.connection.violate(`call ${callId} was begun twice`);
    const isNew = callId > this.#lastTaken;
    // GOAWAY has told the client that this call is not accepted.
    if (this.#isDraining && isNew) return;
    const reader = this.connection.reader.reset(frame.bytes, frame.start, frame.end);
    let head: RequestHead;
    try {
      head = readRequestHead(frame.flags, reader, this.connection.settings.maxMetadataBytes);
    } catch (error) {
      // Metadata above the limit fails only this call; the connection stays open.
      if (!(error instanceof RpcError)) throw error;
      this.admission.noteRefusal('metadata');
      return refuse(lane, callId, error);
    }
    const dataStart = reader.position;
    if (isNew) this.#lastTaken = callId;
    const slot = typeof head.method === 'number' ? this.#announced[head.method] : this.#table.find(head.method.name);
    if (slot === undefined) {
      this.admission.noteRefusal('unknownMethod');
      return refuse(lane, callId, unknownMethod(head.method));
    }
    const refusal = this.#refusalOf(slot, head, frame.flags);
    if (refusal) {
      this.#endReservations(slot);
      return refuse(lane, callId, refusal);
    }
    const call = slot.open({ method: slot.method, metadata: head.metadata, owner: this });
    call.id = callId;
    call.lane = lane;
    call.isAlwaysTaken = slot.isAlwaysTaken;
    call.limit = slot.limit;
    if (!slot.isAlwaysTaken) this.hasServed = true;
    else this.isNodeLink ||= /^rpcnet\.(?:cluster\.|pool\.view)/u.test(slot.method.name);
    if (head.metadata !== NO_METADATA) call.metadataBytes = metadataMemory(head.metadata, dataStart - frame.start);
    this.#begin(call, head.remainingMs);
    if (this.admission.hasReserved(call.peer) || call.limit?.hasReserved(call.peer)) this.#takeReservedSlot(call);
    this.#deliverRequest(call, frame, dataStart);
    if (!call.isEnded && !call.isStarted) call.recount();
  }

  /**
   * Counts a handler that outlives its call, or its end. Such a handler keeps a closed connection
   * in memory, which is counted too.
   */
  countAbandoned(change: 1 | -1): void {
    const before = Math.sign(this.abandoned);
    this.abandoned += change;
    this.admission.abandoned += change;
    if (this.connection.closed)
      this.admission.memory.add((Math.sign(this.abandoned) - before) * CLOSED_CONNECTION_BYTES);
    else if (this.#backpressure.pendingRequests > 0) this.connection.flushSoon();
  }

  /**
   * How many more handlers this connection may start under `maxCalls`. A handler that still runs
   * after its call was cancelled keeps its slot. The client cannot know that, so its next request
   * may have to wait for the slot.
   */
  get #freeSlots(): number {
    return this.connection.settings.maxCalls - (this.#calls.size - this.#backpressure.pendingRequests) - this.abandoned;
  }

  /** Why a call is not served; undefined when it is. */
  #refusalOf(slot: MethodSlot, head: RequestHead, flags: number): RpcError | undefined {
    const mismatch = mismatchOf(slot, head, flags);
    if (mismatch) {
      this.admission.noteRefusal('otherDefinition');
      return mismatch;
    }
    const unready =
      this.#isClusterClient || this.admission.isInSetup ? this.admission.refusalOfHealth(slot) : undefined;
    if (unready) return unready;
    const { settings, transport } = this.connection;
    const calls = this.#calls.size + (this.#isClusterClient || slot.isAlwaysTaken ? this.abandoned : 0);
    return calls >= settings.maxCalls
      ? this.admission.connectionFull(calls)
      : this.admission.refusalAtArrival(slot, head, transport.peer);
  }

  #begin(call: ServerCall, remainingMs: number): void {
    const { kind } = call.method;
    this.#calls.add(call);
    if (remainingMs !== Number.POSITIVE_INFINITY) {
      // The deadline counts from the last input, which saves reading the clock.
      call.deadlineAt = this.connection.liveness.lastInputAt + remainingMs;
      this.#deadlines.begin(call, remainingMs);
    }
    if (kind !== 'unary')
      call.openStreams(this.connection, { out: kind !== 'clientStreaming', in: kind !== 'serverStreaming' });
    // A handler may read its stream much later, and the server cannot take credit back.
    call.inbound?.relay();
    this.connection.liveness.callStarted();
  }

  /**
   * The call counts at once, or other clients would get its slot while a large request arrives.
   * Slots are reserved only for nodes and verified outside callers.
   */
  #takeReservedSlot(call: ServerCall): void {
    if (call.isAlwaysTaken) return;
    this.#count(call);
    this.#endReservations(call);
  }

  #endReservations({ limit }: Pick<MethodSlot, 'limit'>): void {
    const { peer } = this.connection.transport;
    this.admission.endReservation(peer);
    limit?.endReservation(peer);
  }

  #deliverRequest(call: ServerCall, frame: Frame, dataStart: number): void {
    const isWhole =
      (frame.flags & FrameFlag.MORE) === 0 && frame.end - dataStart <= this.connection.settings.maxMessageBytes;
    if (isWhole || call.inbound) return this.#serve(call, frame.bytes, dataStart, frame.end);
    const outcome = call.receiveFirst(this.connection, frame, dataStart);
    if (outcome === 'tooLarge') call.failNow(this.#tooLarge(call));
    else this.#onKept(call);
  }

  /**
   * Runs the handler, now or when backpressure allows it. A stream of requests waits only for a
   * slot: credit holds its messages back.
   */
  #serve(call: ServerCall, bytes: Buffer, start: number, end: number): void {
    const hasSlot = this.abandoned === 0 || this.#freeSlots >= 0;
    if (call.isAlwaysTaken || (hasSlot && (call.inbound || this.#backpressure.hasCapacity())))
      this.#run(call, bytes, start, end);
    else this.#hold(call, unshared(bytes.subarray(start, end)));
  }

  #hold(call: ServerCall, request: Buffer): void {
    const start = (): void => {
      try {
        if (this.#mayStart(call)) this.#run(call, request, 0, request.length);
      } catch (error) {
        this.connection.closeForBug(FrameType.REQUEST, error);
      }
    };
    call.messageBytes = request.length;
    call.recount();
    this.#backpressure.holdRequest(call, { bytes: request.length, start });
    this.#stallTimer.begin();
  }

  reportPending(): boolean {
    const hasPending = this.#backpressure.pendingRequests > 0;
    if (this.admission.memory.isFull && (hasPending || this.connection.unfinished.oldest))
      this.#events.onHeldUp?.('maxBufferedBytes');
    else if (hasPending && this.#freeSlots <= 0) this.#events.onHeldUp?.('maxCalls');
    return hasPending;
  }

  /** False if the call has waited and is refused now. */
  #mayStart(call: ServerCall): boolean {
    const refusal = this.admission.refusalAtStart(call);
    if (refusal) call.failNow(refusal);
    return !call.isEnded;
  }

  /**
   * Runs the handler: the request is complete, or the client's stream began. Only now does the call
   * count as load, or clients could fill the server with requests that never end.
   */
  #run(call: ServerCall, bytes: Buffer, start: number, end: number): void {
    // The timer of a busy process may fire after its input was handled. Reading the clock is
    // expensive, so only near deadlines are checked.
    const { clock, readSlice, liveness } = this.connection;
    const isNear = call.deadlineAt - Math.max(readSlice.checkedAt, liveness.lastInputAt) < NEAR_MS;
    if (isNear && call.deadlineAt <= clock.now()) {
      this.admission.noteRefusal('late');
      return call.onDeadline();
    }
    if (!call.isAlwaysTaken && (call.isHandled || this.#isClusterClient)) this.#count(call);
    call.isStarted = true;
    // An upload is confirmed once its parameters have been read.
    if (call.inbound && !call.method.upload && (call.isCounted || call.isAlwaysTaken)) call.confirm();
    if (call.inbound) call.onStarted();
    else call.onRequest(bytes, start, end);
    readSlice.noteHandler(liveness.lastInputAt);
    if (call.isRunning || !call.isEnded) call.recount();
  }

  /**
   * Gives a call its slot once the interceptors have let it through, or fails it if none is free.
   * If calls took slots earlier, callers could fill a service while their tokens are checked.
   */
  admit(call: ServerCall): void {
    if (call.isCounted || call.isAlwaysTaken || call.isEnded) return;
    const refusal = this.admission.refusalOfSlot(call);
    if (refusal) return call.failNow(refusal);
    this.#count(call);
    call.recount();
    if (!call.method.upload) call.confirm();
  }

  #count(call: ServerCall): void {
    if (call.limit || call.metadata !== NO_METADATA || this.admission.hasWaiting)
      call.startedAt = this.connection.clock.now();
    this.admission.count(call);
  }

  /**
   * Called when a call holds input that the connection's credit does not limit: a part of a
   * message, or a pulled message that is unread. Fails the call if memory is overdrawn, and
   * otherwise watches it for a stall.
   */
  #onKept(call: ServerCall): void {
    if (this.admission.memory.isOverdrawn) call.failNow(this.admission.memoryFull(!call.isStarted));
    else this.#stallTimer.begin();
  }

  onRequestsStalled(callIds: readonly number[]): void {
    this.#failStalled(callIds, (name, ms) => `The rest of a message to ${name} did not come within ${ms} ms`);
  }

  onResponsesStalled(): void {
    const isResponse = (call: ServerCall): boolean =>
      call.method.kind === 'unary' || call.method.kind === 'clientStreaming';
    const waiting = this.all().filter((call) => isResponse(call) && call.outbound?.hasWaiting);
    const callIds = waiting.map(({ id }) => id);
    this.#failStalled(callIds, (name, ms) => `The caller did not read the response to ${name} for ${ms} ms`);
  }

  onStreamsStalled(callIds: readonly number[]): void {
    const describe = (name: string, ms: number): string =>
      `The caller did not read the stream of ${name} for ${ms} ms, and the server needs its memory (maxBufferedBytes)`;
    this.#failStalled(callIds, describe);
  }

  /**
   * Fails the stalled calls. Also closes the connection if only requests that wait for their
   * handlers are left on it.
   */
  #failStalled(callIds: readonly number[], describe: (method: string, ms: number) => string): void {
    const stalled = callIds.flatMap((callId) => this.#calls.get(callId) ?? []);
    const reasonOf = ({ method }: ServerCall): string => describe(method.name, this.#stallTimer.timeoutMs);
    for (const call of stalled) call.failNow(peerError('DEADLINE_EXCEEDED', reasonOf(call)));
    const [first] = stalled;
    if (first && this.#calls.size === this.#backpressure.pendingRequests)
      this.connection.close(CloseCode.NOT_READING, reasonOf(first));
  }

  #onMessage(frame: Frame): void {
    const { receiving } = this.connection;
    if (!receiving.take(frame)) return this.connection.violate('more bytes than the connection has credit for');
    const call = this.#calls.get(frame.callId);
    if (!call) return receiving.giveBack(frame.charge);
    const outcome = call.receive(frame);
    if (outcome === 'overdrawn') return this.connection.violate(`more bytes than ${call.method.name} has credit for`);
    if (outcome === 'tooLarge') return call.failNow(this.#tooLarge(call));
    if (outcome === 'unexpected')
      return this.connection.violate(`MESSAGE for ${call.method.name}, whose request was complete`);
    if (outcome === 'partial' || ((frame.flags & FrameFlag.PULLED) !== 0 && call.inbound?.queue.length))
      return this.#onKept(call);
    if (outcome !== 'complete' || !call.whole) return;
    const { bytes, start, end } = call.whole.message;
    call.whole = undefined;
    this.connection.readSlice.checkElapsed();
    if (this.#mayStart(call)) this.#serve(call, bytes, start, end);
  }

  #onEnd(callId: number): void {
    const inbound = this.#calls.get(callId)?.inbound;
    if (inbound?.isPartial) return this.connection.violate('END in the middle of a message');
    inbound?.finish(undefined);
  }

  #tooLarge(call: ServerCall): RpcError {
    const { maxMessageBytes } = this.connection.settings;
    const message = `A message to ${call.method.name} has more than ${maxMessageBytes} bytes, the server's maxMessageBytes`;
    return peerError('RESOURCE_EXHAUSTED', message, { retryable: false });
  }
}

/** Why a call does not match the method of this server; undefined when it does. */
function mismatchOf({ method }: MethodSlot, head: RequestHead, flags: number): RpcError | undefined {
  const { kind, name } = method;
  const sendsOne = kind === 'unary' || kind === 'serverStreaming';
  const mismatch = typeof head.method === 'number' ? undefined : methodMismatch(head.method, method, 'this server');
  if (mismatch !== undefined || sendsOne === ((flags & FrameFlag.DATA) !== 0)) return mismatch;
  return peerError('UNIMPLEMENTED', `${name} is ${kind} on this server, but was called as another kind`, {
    notTaken: true,
  });
}

/**
 * What a handler throws when it ends because of `closing`: its caller goes on at another server.
 */
export function closingError(): RpcError {
  return new RpcError('UNAVAILABLE', 'The server is closing');
}

const NEAR_MS = 10_000;

/** What happens to a server's connection. */
export interface ServerConnectionEvents {
  /** The client's HELLO came. */
  onOpen(): void;
  /** Requests wait because of this limit. Called about every ten seconds. */
  onHeldUp?(limit: 'maxBufferedBytes' | 'maxCalls'): void;
  onClosed(error: RpcError, info: CloseInfo): void;
}

export interface ServerCallsOptions {
  readonly table: MethodTable;
  readonly admission: Admission;
  readonly settings: CallSettings;
  readonly environment: CallEnvironment;
  readonly traffic?: Traffic;
  readonly scope?: AsyncScope;
}

/** What a closed connection takes while one of its handlers runs (measured on Node 20). */
const CLOSED_CONNECTION_BYTES = 32_768;
