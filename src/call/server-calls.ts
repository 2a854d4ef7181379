import { peerError, RpcError } from '../errors/rpc-error.ts';
import type { CloseInfo, Connection } from '../ports/transport.ts';
import type { AddressUse } from '../util/address-counts.ts';
import { StepQuota, type Turns } from '../util/turns.ts';
import { type Frame, FrameFlag, FrameType, MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { HelloMethod } from '../wire/hello.ts';
import { NO_METADATA } from '../wire/metadata.ts';
import { type RequestHead, readRequestHead } from '../wire/payloads.ts';
import { CallDeadlines, CallTable } from './call.ts';
import type { Traffic } from './call-meter.ts';
import type { CallEnvironment, CallSettings } from './call-settings.ts';
import { CloseCode } from './close-code.ts';
import { CallConnection, type ConnectionCalls } from './connection.ts';
import { ExpectedAnswers } from './expected-answers.ts';
import type { AsyncScope, FrameLane } from './lane.ts';
import { MemoryShare } from './memory-share.ts';
import { CLOSED_CONNECTION_BYTES, isServedReadOnly, type MethodSlot, type MethodTable, type ServerLoad } from './method-table.ts';
import { Patience, STALLED_MS } from './patience.ts';
import { RelayedStreams } from './relayed-streams.ts';
import { methodMismatch, unknownMethod } from './served-methods.ts';
import { refuse, type ServerCall } from './server-call.ts';
import { WaitingRequests } from './waiting-requests.ts';

/**
 * The server's calls on one connection: accepts or refuses them, finds their handlers, and hands each frame to the call it belongs to.
 *
 * A call is in the table from its REQUEST until its RESPONSE, END or ERROR was written, its cancellation, its deadline or the end of the connection.
 */
export class ServerCalls implements ConnectionCalls {
  readonly connection: CallConnection;
  /** Whether the client has made a call of the application. Those that are always taken are the library's own. */
  hasServed = false;
  /** Handlers that still run although their calls were cancelled. */
  abandoned = 0;
  /** The client has shown no certificate, so it gets less memory and time. */
  readonly isAnonymous: boolean;
  readonly share: MemoryShare;
  /** Only for an anonymous client. */
  readonly address: AddressUse | undefined;
  readonly relayed: RelayedStreams;
  /** For what the application does after an `await`: the client decides how many items and calls are ready at once. */
  readonly steps: StepQuota;
  readonly #events: ServerConnectionEvents;
  readonly #table: MethodTable;
  readonly #load: ServerLoad;
  readonly #turns: Turns;
  /** The methods as this connection's HELLO announced them. A slot also finds a handler that was registered again since then. */
  #announced: readonly MethodSlot[] = [];
  readonly #calls: CallTable<ServerCall>;
  readonly #deadlines: CallDeadlines;
  readonly #waiting: WaitingRequests;
  readonly #expected: ExpectedAnswers | undefined;
  readonly #patience: Patience;
  #lastTaken = 0;
  #isDraining = false;
  /** What the connection itself counts as abandoned memory. */
  #keptBytes = 0;
  #closing: AbortController | undefined;

  constructor(transport: Connection, events: ServerConnectionEvents, options: ServerCallsOptions) {
    this.isAnonymous = transport.peer.certificate === undefined;
    this.address = this.isAnonymous ? options.address : undefined;
    this.#events = events;
    this.#table = options.table;
    this.#load = options.load;
    const { turns } = options.environment;
    this.#turns = this.address === undefined || transport.pacesAddresses ? turns : this.address.turnsAmong(turns);
    this.steps = new StepQuota(this.#turns.clock, STEPS_PER_TURN);
    // Clients choose the ids, and none of them knows this server's clock to the nanosecond.
    this.#calls = new CallTable(options.environment.clock.now() * 1_000_000);
    this.#deadlines = new CallDeadlines(options.environment.deadlines, this.#calls);
    this.connection = new CallConnection(transport, this, {
      ...options,
      budget: options.load.memory,
      address: this.address,
      turns: this.#turns,
      isServer: true,
    });
    this.#expected = this.isAnonymous ? new ExpectedAnswers(this.connection) : undefined;
    this.#waiting = new WaitingRequests(this.connection, this.#expected, {
      serve: (call, request) => {
        if (!this.#refuseLate(call, request.length)) this.#run(call, request, 0, request.length);
      },
      onHeldUp: (bytes) => events.onHeldUp?.(bytes),
    });
    this.relayed = new RelayedStreams(this.connection.clock, this.#turns);
    this.share = new MemoryShare(this.connection, {
      waiting: this.#waiting,
      relayed: this.relayed,
      load: options.load,
      address: this.address,
      countRunning: () => this.inFlight + this.abandoned,
    });
    this.#patience = new Patience(this.connection, options.environment.deadlines, {
      onStalled: (callIds) => this.#turns.forEach(callIds, (callId) => this.#onStalled(callId)),
      onAnswersStalled: () => this.#onAnswersStalled(),
    });
  }

  get inFlight(): number {
    return this.#calls.size;
  }

  /** Aborts when the connection accepts no new calls. */
  get closing(): AbortSignal {
    this.#closing ??= new AbortController();
    if (this.#isDraining) this.#closing.abort(closingError());
    return this.#closing.signal;
  }

  get clusterName(): string | undefined {
    return this.#load.clusterName;
  }

  /** Read once, when HELLO is written. */
  get methods(): readonly HelloMethod[] {
    this.#announced = this.#table.slots();
    return this.#announced.map(({ method }) => ({ name: method.name, kind: method.kind, fingerprint: method.fingerprint }));
  }

  /**
   * Accepts no new calls: the client can safely send those after the last accepted one elsewhere. It closes the connection when the rest is done. A
   * connection that is not open yet is closed at once.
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

  /** A call has ended; called by the call itself. */
  forget(call: ServerCall): void {
    this.#calls.delete(call.id);
    if (this.address) this.address.anonymousCalls--;
    this.#deadlines.end(call);
    this.#expected?.remove(call);
    this.#waiting.remove(call);
    this.relayed.remove(call);
    if (call.isCounted) this.#load.callEnded();
  }

  find(callId: number): ServerCall | undefined {
    return this.#calls.get(callId);
  }

  all(): ServerCall[] {
    return this.#calls.values();
  }

  onOpen(): void {
    this.#events.onOpen();
  }

  onFrame(lane: FrameLane, frame: Frame): void {
    switch (frame.type) {
      case FrameType.REQUEST:
        return this.#onRequest(lane, frame);
      case FrameType.MESSAGE:
        return this.#onMessage(frame);
      case FrameType.END:
        return this.#onEnd(frame.callId);
      case FrameType.CANCEL: {
        const call = this.#calls.get(frame.callId);
        if (call?.isRunning) this.connection.inputShare.noteDeferred();
        return call?.cancel(peerError('CANCELLED', `The caller cancelled ${call.method.name}`));
      }
      default:
        return this.connection.onOtherFrame(lane, frame);
    }
  }

  onRoom(): void {
    this.#waiting.run();
  }

  /** Something waits for the client to read it, or to give credit for it. */
  onOverdue(): void {
    this.#patience.begin();
  }

  onClosed(error: RpcError, info: CloseInfo): void {
    this.#countAbandoned(0);
    this.#patience.stop();
    const lost = new RpcError('CANCELLED', `The caller's connection ended: ${error.message}`);
    this.#deadlines.stop();
    this.#turns.forEach(this.#calls.values(), (call) => call.cancel(lost));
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
      // Metadata above the limit costs the call, and not the connection.
      if (!(error instanceof RpcError)) throw error;
      this.#load.noteRefusal('metadata');
      return refuse(lane, callId, error);
    }
    const dataStart = reader.position;
    if (isNew) this.#lastTaken = callId;
    const slot = typeof head.method === 'number' ? this.#announced[head.method] : this.#table.find(head.method.name);
    if (slot === undefined) {
      this.#load.noteRefusal('unknownMethod');
      return refuse(lane, callId, unknownMethod(head.method));
    }
    const refusal = this.#refusalOf(slot, head, frame.flags);
    if (refusal) {
      this.#endInvitations(slot);
      return refuse(lane, callId, refusal);
    }
    const answerSize = this.#expected?.ownSize(slot.answerSize) ?? slot.answerSize;
    const call = slot.open({ method: slot.method, metadata: head.metadata, owner: this, answerSize });
    call.id = callId;
    call.lane = lane;
    call.isRelayed = (frame.flags & FrameFlag.RELAYED) !== 0;
    call.isAlwaysTaken = slot.isAlwaysTaken;
    call.limit = slot.limit;
    if (!slot.isAlwaysTaken) this.hasServed = true;
    if (head.metadata !== NO_METADATA) this.share.countMetadata(call, dataStart - frame.start);
    this.#begin(call, head.remainingMs);
    if (this.#load.hasInvited(call.peer) || call.limit?.hasInvited(call.peer)) this.#takeKeptRoom(call);
    this.#deliverRequest(call, frame, dataStart);
  }

  /** How many calls of this anonymous client may keep input in memory. A new connection does not start afresh while its address has many abandoned ones. */
  get holdingCalls(): number {
    return (this.address?.abandonedBytes ?? 0) > MANY_ABANDONED_BYTES ? Number.POSITIVE_INFINITY : this.inFlight + this.abandoned;
  }

  /** Counts a call that has ended while its handler still runs. Returns what to call when that has ended too. */
  abandon(call: ServerCall): () => void {
    const bytes = Math.ceil(call.metadataBytes + call.heldBytes) + ABANDONED_CALL_BYTES;
    const { method, requestBytes } = call;
    const count = (sign: number): void => {
      this.abandoned += sign;
      this.share.addAbandonedRequest(method.name, sign * requestBytes);
      this.#countAbandoned(sign * bytes);
    };
    count(1);
    return () => count(-1);
  }

  /** A closed connection stays in memory for as long as one of its handlers runs. */
  #countAbandoned(callBytes: number): void {
    if (this.address === undefined) return;
    const keptBytes = this.abandoned > 0 && this.connection.closed ? CLOSED_CONNECTION_BYTES : 0;
    const change = callBytes + keptBytes - this.#keptBytes;
    this.#keptBytes = keptBytes;
    this.#load.addAbandoned(this.address, change);
    if (change < 0) this.address.forgetIfUnused();
  }

  /** Why a call is not served; undefined when it is. */
  #refusalOf(slot: MethodSlot, head: RequestHead, flags: number): RpcError | undefined {
    const { name } = slot.method;
    const mismatch = mismatchOf(slot, head, flags);
    if (mismatch) {
      this.#load.noteRefusal('otherDefinition');
      return mismatch;
    }
    const running = this.#calls.size + this.abandoned;
    if (running >= this.connection.settings.maxCalls) return this.#load.connectionFull(running);
    if (this.#load.readOnlyBecause !== undefined && !isServedReadOnly(slot)) return this.#load.readOnly(name);
    const { peer } = this.connection.transport;
    if (!slot.isAlwaysTaken && this.#load.isFullFor(peer)) return this.#load.full();
    if (this.address && this.address.anonymousCalls >= this.#load.maxAddressCalls && !slot.isAlwaysTaken) return this.#load.addressFull();
    if (slot.limit?.isFullFor(peer, head.metadata)) return this.#load.serviceFull(name, slot.limit);
    if (slot.isAlwaysTaken ? this.share.isFarExceeded : !this.share.findRoom()) return this.share.refusal();
    const abandoned = this.share.abandonedRefusal(0);
    if (abandoned) return abandoned;
    if (head.remainingMs > 0) return undefined;
    this.#load.noteRefusal('late');
    return peerError('DEADLINE_EXCEEDED', `The deadline of ${name} had passed before it began`, { notTaken: true });
  }

  #begin(call: ServerCall, remainingMs: number): void {
    const { kind } = call.method;
    this.#calls.add(call);
    if (this.address) this.address.anonymousCalls++;
    if (remainingMs !== Number.POSITIVE_INFINITY) {
      // Counted from when the request came in, which spares a look at the clock.
      call.deadlineAt = this.connection.liveness.lastInputAt + remainingMs;
      this.#deadlines.begin(call, remainingMs);
    }
    if (kind !== 'unary') call.openStreams(this.connection, { out: kind !== 'clientStreaming', in: kind !== 'serverStreaming' });
    if (call.isRelayed) call.inbound?.relay();
    this.connection.liveness.callStarted();
  }

  /** The call counts at once, or other clients would get its place while a large request arrives. Room is kept only for nodes of the cluster. */
  #takeKeptRoom(call: ServerCall): void {
    if (call.isAlwaysTaken) return;
    this.#count(call);
    this.#endInvitations(call);
  }

  #endInvitations({ limit }: Pick<MethodSlot, 'limit'>): void {
    const { peer } = this.connection.transport;
    this.#load.endInvitation(peer);
    limit?.endInvitation(peer);
  }

  #deliverRequest(call: ServerCall, frame: Frame, dataStart: number): void {
    const isWhole = (frame.flags & FrameFlag.MORE) === 0 && frame.end - dataStart <= this.connection.settings.maxMessageBytes;
    if (isWhole || call.inbound) return this.#serve(call, frame.bytes, dataStart, frame.end);
    const outcome = call.receiveFirst(this.connection, frame, dataStart);
    if (outcome === 'tooLarge') call.failNow(this.#tooLarge(call));
    else this.#onKept(call);
  }

  /** Runs the handler, unless the client must read answers first. */
  #serve(call: ServerCall, bytes: Buffer, start: number, end: number): void {
    // Only then can it be necessary to wait.
    const isBusy =
      this.connection.sending.singleBytes > 0 || this.#waiting.atWorkBytes > 0 || (this.#expected?.bytes ?? 0) > FEW_EXPECTED_BYTES;
    if (!isBusy || call.isAlwaysTaken || !this.#waiting.isNeeded(call, end - start)) this.#run(call, bytes, start, end);
    else if (this.isAnonymous && !this.share.findRoom()) call.failNow(this.share.refusal());
    else this.#waiting.add(call, bytes.subarray(start, end));
  }

  /** Runs the handler: the request is complete, or the client's stream began. Only now does the call count as load, or clients could fill the server with requests that never end. */
  #run(call: ServerCall, bytes: Buffer, start: number, end: number): void {
    // The timer of a busy process may fire after its input was handled. Reading the clock is expensive, so only near deadlines are checked.
    const { clock, inputShare, liveness } = this.connection;
    const isNear = call.deadlineAt - Math.max(inputShare.lookedAt, liveness.lastInputAt) < NEAR_MS;
    if (isNear && call.deadlineAt <= clock.now()) {
      this.#load.noteRefusal('late');
      return call.onDeadline();
    }
    if (!call.isAlwaysTaken && (call.isHandled || !this.#isAdmittedLate(call))) this.#count(call);
    if (call.method.kind === 'unary') this.#expected?.add(call);
    else if (call.isCounted || call.isAlwaysTaken) call.confirm();
    if (call.inbound) call.onStarted();
    else call.onRequest(bytes, start, end);
    inputShare.noteHandler(liveness.lastInputAt);
    if (call.isRunning) inputShare.noteDeferred();
    if (this.isAnonymous && this.connection.sending.expectedBytes > MAX_FRAME_PAYLOAD_BYTES) this.#expectAnswer();
  }

  /**
   * Interceptors pass a call on to its handler. That of a stranger takes its place only now, or fails if there is none: otherwise strangers could fill a
   * service while their tokens are checked.
   */
  admit(call: ServerCall): void {
    if (call.isCounted || call.isAlwaysTaken || call.isEnded) return;
    const refusal = this.#placeRefusal(call);
    if (refusal) return call.failNow(refusal);
    this.#count(call);
    call.confirm();
  }

  /** Not what a cluster client relays: that counts places itself, and would lose the one that was kept for it. */
  #isAdmittedLate(call: ServerCall): boolean {
    return this.isAnonymous || (call.isRelayed && this.connection.hello?.clusterName === undefined);
  }

  #placeRefusal({ isCounted, isAlwaysTaken, limit, peer, metadata, method }: ServerCall): RpcError | undefined {
    if (isCounted) return undefined;
    if (this.#load.isFull && !isAlwaysTaken) return this.#load.full();
    return limit?.isFullFor(peer, metadata) ? this.#load.serviceFull(method.name, limit) : undefined;
  }

  #count(call: ServerCall): void {
    if (call.limit) call.startedAt = this.connection.clock.now();
    if (call.isCounted) return;
    this.#load.inFlight++;
    call.isCounted = true;
    if (!call.limit) return;
    call.limit.inFlight++;
    if (call.method.kind !== 'unary') call.limit.streams++;
  }

  /** Answers come after all requests of a packet have reached their handlers. While they may be large, only a few handlers begin in a turn. */
  #expectAnswer(): void {
    const { sending, inputShare } = this.connection;
    inputShare.spend(sending.expectedBytes);
    sending.expectedBytes -= sending.expectedBytes >> 6;
  }

  /** Something stays in memory that the connection's credit does not limit: a part of a message, or a pulled one that is not read yet. */
  #onKept(call: ServerCall): void {
    const refusal = this.share.refusalOfPart(call);
    if (refusal) call.failNow(refusal);
    else this.#patience.begin();
  }

  #onStalled(callId: number): void {
    const call = this.#calls.get(callId);
    call?.failNow(peerError('DEADLINE_EXCEEDED', `The rest of a message to ${call.method.name} did not come within ${STALLED_MS} ms`));
  }

  #onAnswersStalled(): void {
    const answered = this.#calls.values().filter((call) => call.outbound?.hasWaiting);
    this.#turns.forEach(answered, (call) =>
      call.failNow(peerError('DEADLINE_EXCEEDED', `The caller did not read the response to ${call.method.name} for ${STALLED_MS} ms`)),
    );
  }

  #onMessage(frame: Frame): void {
    const { receiving } = this.connection;
    if (!receiving.take(frame)) return this.connection.violate('more bytes than the connection has credit for');
    const call = this.#calls.get(frame.callId);
    if (!call) return receiving.giveBack(frame.charge);
    const outcome = call.receive(frame);
    if (outcome === 'overdrawn') return this.connection.violate(`more bytes than ${call.method.name} has credit for`);
    if (outcome === 'tooLarge') return call.failNow(this.#tooLarge(call));
    if (outcome === 'unexpected') return this.connection.violate(`MESSAGE for ${call.method.name}, whose request was complete`);
    if (outcome === 'partial' || ((frame.flags & FrameFlag.PULLED) !== 0 && call.inbound?.queue.length)) return this.#onKept(call);
    if (outcome !== 'complete' || !call.whole) return;
    const { bytes, start, end } = call.whole.message;
    call.whole = undefined;
    this.connection.inputShare.look();
    if (!this.#refuseLate(call, end - start)) this.#serve(call, bytes, start, end);
  }

  /** The server may have become read-only or full since the call came. */
  #refuseLate(call: ServerCall, bytes: number): boolean {
    const isReadOnly = this.#load.readOnlyBecause !== undefined && !isServedReadOnly(call);
    const refusal = isReadOnly ? this.#load.readOnly(call.method.name) : (this.#placeRefusal(call) ?? this.share.abandonedRefusal(bytes));
    if (refusal) call.failNow(refusal);
    return call.isEnded;
  }

  #onEnd(callId: number): void {
    const inbound = this.#calls.get(callId)?.inbound;
    if (inbound?.isPartial) return this.connection.violate('END in the middle of a message');
    inbound?.finish(undefined);
    if (inbound) this.connection.inputShare.noteDeferred();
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
  return peerError('UNIMPLEMENTED', `${name} is ${kind} on this server, but was called as another kind`, { notTaken: true });
}

/** What a handler throws when it ends because of `closing`: its caller goes on at another server. */
function closingError(): RpcError {
  return new RpcError('UNAVAILABLE', 'The server is closing');
}

const NEAR_MS = 10_000;
const STEPS_PER_TURN = 4_096;
const FEW_EXPECTED_BYTES = 262_144;

/** What happens to a server's connection. */
export interface ServerConnectionEvents {
  /** The client's HELLO came. */
  onOpen(): void;
  /** A large request has waited long for handlers whose requests take `bytes`. */
  onHeldUp?(bytes: number): void;
  onClosed(error: RpcError, info: CloseInfo): void;
}

export interface ServerCallsOptions {
  readonly table: MethodTable;
  readonly load: ServerLoad;
  readonly settings: CallSettings;
  readonly environment: CallEnvironment;
  readonly traffic?: Traffic;
  readonly scope?: AsyncScope;
  /** Shared with the other connections from the client's address. */
  readonly address?: AddressUse | undefined;
}

/** The call itself, with its error. */
const ABANDONED_CALL_BYTES = 1_024;
const MANY_ABANDONED_BYTES = 262_144;
