import type { RpcError } from '../../base/errors/rpc-error.ts';
import { isError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { CloseInfo, Connection, ConnectionHandler, Lane } from '../../base/interfaces/transport.ts';
import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { Traffic } from '../meters/call-meter.ts';
import { type Frame, FrameType, frameName, MAX_FRAME_PAYLOAD_BYTES, MAX_HELLO_BYTES } from '../wire/frame.ts';
import {
  CONFIRMS_STREAMS,
  commonVersion,
  type Hello,
  type HelloMethod,
  readHello,
  TAKES_BULK_LANE,
  VERSIONS,
  writeHelloFrames,
} from '../wire/hello.ts';
import type { Call } from './call.ts';
import type { CallEnvironment, CallSettings } from './call-settings.ts';
import { CloseCode, closeError } from './close-code.ts';
import { ItemBatch } from './item-batch.ts';
import { type AsyncScope, FrameLane, type LaneOwner, leastLoaded } from './lane.ts';
import { Liveness } from './liveness.ts';
import { MemoryAccount, MemoryBudget } from './memory-budget.ts';
import { ReadSlice } from './read-slice.ts';
import { type CreditOwner, ReceiveCredit } from './receive-credit.ts';
import { SendScheduler } from './send-scheduler.ts';
import { UnfinishedMessages } from './unfinished-messages.ts';
import { MessageAssembler } from './whole-message.ts';

/**
 * What both ends of a connection do: exchange HELLO, open lanes, flush once a tick, answer pings,
 * and close.
 *
 * The folder `rpc/engine/` is the engine for the calls of one connection. It is synchronous and
 * pure: time, deadlines and the tick come from a {@link CallEnvironment}, bytes through the
 * `Connection` port. It knows no promises, and of codecs only their interface.
 *
 * Where the transport has several lanes, one is the bulk lane. Messages of more than one frame
 * travel there, so that small ones of other calls do not wait behind them.
 *
 * States: opening (the peer's HELLO has not come, and no other frame is allowed), open, closed.
 */
export class CallConnection implements ConnectionHandler, LaneOwner, CreditOwner {
  readonly isServer: boolean;
  readonly transport: Connection;
  readonly settings: CallSettings;
  readonly clock: Clock;
  readonly scope: AsyncScope;
  /** For reading the payload of the current frame; never kept across frames. */
  readonly reader: ByteReader = new ByteReader(EMPTY);
  readonly lanes: FrameLane[] = [];
  bulkLane: FrameLane | undefined;
  /** The peer's HELLO; undefined while opening. */
  hello: Hello | undefined;
  /** Why the connection ended; undefined while it lives. */
  closed: RpcError | undefined;
  readonly liveness: Liveness;
  /** What the peer makes this side hold. */
  readonly memory: MemoryAccount;
  readonly traffic: Traffic;
  readonly readSlice: ReadSlice;
  readonly sending: SendScheduler;
  readonly receiving: ReceiveCredit;
  readonly unfinished: UnfinishedMessages;
  readonly #calls: ConnectionCalls;
  readonly #environment: CallEnvironment;
  readonly #dirtyLanes: FrameLane[] = [];
  readonly #flush = (): void => {
    this.#flushLanes();
    // Not when closing: a handler that starts then may close again, and so on until the stack
    // overflows.
    if (!this.closed) this.#calls.onFlushed?.();
  };
  readonly #batch: ItemBatch;
  /** A flush is scheduled or running. */
  #isFlushScheduled = false;
  /** How the connection ended, while responses that came before are still being handled. */
  #lateEnd: CloseInfo | undefined;
  readonly #helloParts: MessageAssembler;
  readonly #maxHelloBytes: number;

  constructor(transport: Connection, calls: ConnectionCalls, options: CallConnectionOptions) {
    const {
      settings,
      environment,
      isServer,
      budget = new MemoryBudget(),
      traffic = { sentBytes: 0, receivedBytes: 0 },
    } = options;
    this.transport = transport;
    this.settings = settings;
    this.clock = environment.clock;
    this.scope = options.scope ?? NO_SCOPE;
    this.#environment = environment;
    this.#calls = calls;
    this.isServer = isServer;
    this.traffic = traffic;
    this.#maxHelloBytes = isServer ? MAX_FRAME_PAYLOAD_BYTES : MAX_HELLO_BYTES;
    this.#helloParts = new MessageAssembler(this.#maxHelloBytes);
    this.memory = new MemoryAccount(budget, () => this.#onRelief());
    this.sending = new SendScheduler(this.memory, () => this.flushSoon(), transport.usefulBurstBytes);
    this.receiving = new ReceiveCredit({ settings, memory: this.memory, clock: environment.clock, owner: this });
    this.unfinished = new UnfinishedMessages(this.receiving);
    this.readSlice = new ReadSlice(environment.scheduler, this.lanes, () =>
      this.#lateEnd ? this.#end(this.#lateEnd) : this.flushSoon(),
    );
    this.#batch = new ItemBatch(environment.clock, () => {
      if (this.#dirtyLanes.length > 0) this.flushSoon();
    });
    this.liveness = new Liveness(this, environment.deadlines, isServer);
    transport.setHandler(this);
    if (!isServer) {
      this.#addLane(transport.openLane());
      this.#sendHello();
    }
    this.liveness.start();
  }

  get isOpen(): boolean {
    return this.hello !== undefined && this.closed === undefined;
  }

  get roundTripMs(): number | undefined {
    return this.liveness.roundTripMs;
  }

  /** Measures the round trip, which growing windows need, unless that was begun already. */
  prepareForStreams(): void {
    if (!this.settings.isCallCreditFixed && !this.liveness.hasTimedPeer)
      this.liveness.measureRoundTrip(this.lanes[0] as FrameLane);
  }

  /** Whether calls are in flight. */
  get isBusy(): boolean {
    return this.#calls.inFlight > 0;
  }

  /**
   * The lane for a new call: the least loaded. A streaming call opens another one while every lane
   * has work and the peer allows more.
   */
  chooseLane(isStreaming: boolean): FrameLane {
    const best = leastLoaded(this.lanes, this.bulkLane);
    if (!isStreaming || best.load === 0) return best;
    return this.#openLane() ?? best;
  }

  /**
   * The lane for a server's frames of a call whose REQUEST came on `lane`. The response to a large
   * request may be small.
   */
  replyLane(lane: FrameLane): FrameLane {
    return lane === this.bulkLane ? (this.lanes[0] as FrameLane) : lane;
  }

  /** How many lanes both sides and the transport allow. */
  get #maxLanes(): number {
    return Math.min(
      this.settings.maxLanes,
      this.hello?.maxLanes ?? 1,
      this.transport.usefulLanes ?? Number.POSITIVE_INFINITY,
    );
  }

  #openLane(): FrameLane | undefined {
    if (this.lanes.length >= this.#maxLanes) return undefined;
    try {
      return this.#addLane(this.transport.openLane());
    } catch {
      // The transport allows no more: the lanes there are will do.
      return undefined;
    }
  }

  /** Opened before the first call, because a client cannot know which response will be large. */
  #openBulkLane(): void {
    this.bulkLane = this.#openLane();
    this.bulkLane?.sendEmpty(FrameType.BULK, 0);
  }

  #onBulk(lane: FrameLane): void {
    if (!this.isServer || lane.index === 0 || this.bulkLane)
      return this.violate('BULK is for one further lane of the client');
    this.bulkLane = lane;
  }

  /** The peer broke the protocol: closes the connection with the reason. */
  violate(reason: string): void {
    this.close(CloseCode.PROTOCOL_ERROR, `protocol error: ${reason}`);
  }

  /** Sends what waits and closes. Every call that has not ended fails. Idempotent. */
  close(code: number, reason: string): void {
    if (this.closed) return;
    this.#flushLanes();
    this.#end({ code, reason, by: 'local' });
    this.transport.close(code, reason);
  }

  /**
   * Closes the connection if its client wants a worker of another cluster, whose address this
   * server has got.
   */
  expectCluster(hello: Hello | undefined = this.hello): void {
    const [wanted, own] = [hello?.clusterName, this.#calls.clusterName];
    if (wanted !== undefined && own !== undefined && wanted !== own)
      this.close(CloseCode.NORMAL, 'the server belongs to another cluster');
  }

  onLane(lane: Lane): void {
    if (this.closed) return;
    if (!this.isServer) return this.violate('the server opened a lane');
    if (this.lanes.length >= this.settings.maxLanes) return this.violate(`more than ${this.settings.maxLanes} lanes`);
    this.#addLane(lane);
  }

  onClose(info: CloseInfo): void {
    // What came before is handled, if it can still matter: a server can no longer answer.
    if (this.isServer || !this.readSlice.isWaiting) this.#end(info);
    else this.#lateEnd = info;
  }

  beginInput(lane: FrameLane, bytes: number): boolean {
    if (this.closed) return false;
    this.liveness.noteInput(lane, bytes);
    this.readSlice.use(CHUNK_CHARGE);
    // The lane was opened since the others were paused, or the transport cannot wait.
    if (this.readSlice.isPaused) lane.pause();
    return true;
  }

  endInput(): void {
    // An idle connection keeps no input in memory.
    this.reader.reset(EMPTY, 0, 0);
  }

  onFrame(lane: FrameLane, frame: Frame): void {
    if (this.closed) return;
    // A client runs no handlers, so its frames take less time.
    this.readSlice.use(this.isServer ? frame.charge : frame.charge >> 2);
    try {
      if (this.hello === undefined) this.#onHello(lane, frame);
      else this.#calls.onFrame(lane, frame);
    } catch (error) {
      if (error instanceof MalformedBytesError) return this.violate(`${frameName(frame.type)}: ${error.message}`);
      this.closeForBug(frame.type, error);
    }
  }

  /** A bug in this library must cost this connection and not the process. */
  closeForBug(frameType: number, error: unknown): void {
    const message = isError(error) ? error.message : String(error);
    this.close(CloseCode.INTERNAL, `internal error at ${frameName(frameType)}: ${message}`);
  }

  /**
   * Takes a frame that {@link ConnectionCalls} does not handle: one for the connection, or one that
   * this peer may not send.
   */
  onOtherFrame(lane: FrameLane, frame: Frame): void {
    switch (frame.type) {
      case FrameType.CREDIT:
        return this.#onCredit(frame);
      case FrameType.PULL:
        return this.#onPull(frame);
      case FrameType.PING:
        // No PONG is needed: the output that waits on this lane shows the peer that this side is
        // alive.
        if (lane.backlogBytes > 0) return;
        return lane.sendPing(FrameType.PONG, this.reader.reset(frame.bytes, frame.start, frame.end).readUint64());
      case FrameType.BULK:
        return this.#onBulk(lane);
      case FrameType.MOVE:
        if (this.#calls.find(frame.callId)) lane.sendEmpty(FrameType.MOVED, frame.callId);
        return;
      case FrameType.MOVED:
        return this.#calls.find(frame.callId)?.outbound?.onMoved();
      case FrameType.HELLO:
        return this.violate('a second HELLO');
      case FrameType.REQUEST:
      case FrameType.CANCEL:
      case FrameType.RESPONSE:
      case FrameType.END:
      case FrameType.ERROR:
      case FrameType.GOAWAY:
      case FrameType.METADATA:
      case FrameType.CONFIRM:
        return this.violate(`a ${this.isServer ? 'client' : 'server'} must not send ${frameName(frame.type)}`);
      case FrameType.PONG:
        lane.isPongLast = true;
        // A PONG without the number of a PING still shows that the peer is alive.
        if (frame.end - frame.start >= 8)
          this.liveness.recordPong(this.reader.reset(frame.bytes, frame.start, frame.end).readUint64());
        return;
      default:
      // Types of later versions are skipped.
    }
  }

  grant(bytes: number): void {
    this.lanes[0]?.sendCredit(0, bytes);
  }

  countCalls(): number {
    return this.#calls.inFlight;
  }

  onExhausted(): void {
    this.grant(0);
    for (const call of this.#calls.all()) call.inbound?.pullIfWaiting();
    this.unfinished.pullOldest();
  }

  onDirty(lane: FrameLane): void {
    this.#dirtyLanes.push(lane);
  }

  onDrain(lane: FrameLane): void {
    if (this.backlogBytes <= MAX_BACKLOG_BYTES) this.readSlice.release();
    this.sending.wake(lane.awaitingDrain);
    this.#calls.onFlushed?.();
  }

  /**
   * Whether the server confirms streams of requests. It does for cluster clients, which can try
   * another worker until then.
   */
  get confirmsStreams(): boolean {
    return this.isServer
      ? this.hello?.clusterName !== undefined
      : ((this.hello?.features ?? 0) & CONFIRMS_STREAMS) !== 0;
  }

  /** What was written although the transport's buffers are full, in bytes. */
  get backlogBytes(): number {
    let bytes = 0;
    for (const lane of this.lanes) bytes += lane.backlogBytes;
    return bytes;
  }

  /**
   * How long a peer may make no progress. One that may block its event loop for longer gets that
   * long.
   */
  get stallTimeoutMs(): number {
    return Math.max(STALL_TIMEOUT_MS, this.settings.livenessTimeoutMs);
  }

  /**
   * Small requests and responses need no credit, so a peer that never reads is noticed here. A
   * server then reads no more either. A client reads on, or both could wait for each other. The
   * backlog is too large when it has two frames for each call that may be in flight: most of it is
   * then for calls that have ended.
   */
  onBacklog(): void {
    const { backlogBytes } = this;
    if (this.isServer && backlogBytes > MAX_BACKLOG_BYTES) this.readSlice.hold();
    const now = this.clock.now();
    const maxCalls = Math.max(this.settings.maxCalls, this.isServer ? 0 : (this.hello?.maxCalls ?? 0), FEW_CALLS);
    const isTooLarge = backlogBytes > 2 * maxCalls * MAX_FRAME_PAYLOAD_BYTES;
    const isStuck = this.lanes.some((lane) => lane.isBlocked && now - lane.blockedSince > this.stallTimeoutMs);
    if (!isTooLarge && !isStuck) return this.#calls.onBacklog?.();
    // This is the middle of a write. Its call may not be in the table yet, and would never learn of
    // the end.
    this.#environment.nextTick(() =>
      this.close(CloseCode.NOT_READING, `${backlogBytes} bytes wait to be read at the other side`),
    );
  }

  #onRelief(): void {
    if (this.closed) return;
    this.#calls.onFlushed?.();
    this.receiving.resume();
    this.unfinished.resume();
  }

  #onCredit(frame: Frame): void {
    const bytes = this.reader.reset(frame.bytes, frame.start, frame.end).readVarint();
    const sender = frame.callId === 0 ? this.sending : this.#calls.find(frame.callId)?.outbound;
    if (sender?.addCredit(bytes) === false) this.violate('more credit than can be counted');
  }

  #onPull(frame: Frame): void {
    const reader = this.reader.reset(frame.bytes, frame.start, frame.end);
    const index = reader.readVarint();
    const bonusBytes = reader.readVarint();
    this.#calls.find(frame.callId)?.outbound?.onPull(index, bonusBytes);
  }

  #onHello(lane: FrameLane, frame: Frame): void {
    if (frame.type !== FrameType.HELLO) return this.violate(`${frameName(frame.type)} came before HELLO`);
    if (lane.index !== 0) return this.violate('HELLO came on another lane than the first');
    const outcome = this.#helloParts.add(frame);
    if (outcome === 'tooLarge') return this.violate(`a HELLO of more than ${this.#maxHelloBytes} bytes`);
    if (outcome === 'partial') return;
    const { bytes, start, end } = this.#helloParts;
    const hello = readHello(new ByteReader(bytes, start, end), !this.isServer);
    this.#helloParts.clear();
    if (commonVersion(hello) === undefined) {
      const theirs = `${hello.minVersion} to ${hello.maxVersion}`;
      return this.close(
        CloseCode.INCOMPATIBLE,
        `protocol versions differ: ${VERSIONS.min} to ${VERSIONS.max} here, ${theirs} there`,
      );
    }
    this.expectCluster(hello);
    if (this.closed) return;
    this.hello = hello;
    this.sending.open(hello);
    if (this.isServer) {
      this.#sendHello();
      if (this.#calls.methods.some(({ kind }) => kind === 'clientStreaming' || kind === 'bidirectional'))
        this.prepareForStreams();
      // Now, because a call that came with the client's HELLO may compute for longer than the
      // client waits for ours.
      lane.endTick();
    } else if ((hello.features & TAKES_BULK_LANE) !== 0) this.#openBulkLane();
    this.liveness.opened();
    this.#calls.onOpen(hello);
  }

  #sendHello(): void {
    const { maxMessageBytes, maxCalls, maxLanes, callCreditBytes, connectionCreditBytes, clusterName } = this.settings;
    const lane = this.lanes[0] as FrameLane;
    const limits = {
      maxMessageBytes,
      maxCalls: this.isServer ? maxCalls : 0,
      maxLanes,
      callCreditBytes,
      connectionCreditBytes,
    };
    const features =
      (this.confirmsStreams ? CONFIRMS_STREAMS : 0) | (this.isServer && this.#maxLanes > 1 ? TAKES_BULK_LANE : 0);
    writeHelloFrames(
      {
        minVersion: VERSIONS.min,
        maxVersion: VERSIONS.max,
        features,
        ...limits,
        methods: this.#calls.methods,
        clusterName,
      },
      lane.out,
    );
    lane.flushSoon();
  }

  #addLane(port: Lane): FrameLane {
    const lane = new FrameLane(port, this.lanes.length, this);
    this.lanes.push(lane);
    return lane;
  }

  /** Sends what waits when this tick ends, and lets the calls go on that waited for it. */
  flushSoon(): void {
    if (this.#isFlushScheduled || this.closed) return;
    this.#isFlushScheduled = true;
    this.#environment.nextTick(this.#flush);
  }

  /**
   * Sends an item that was written at `now`, together with those of other streams. Resolves when it
   * has left.
   */
  flushBatched(now: number): Promise<void> {
    return this.#batch.add(now);
  }

  #flushLanes(): void {
    if (this.closed) return;
    // Set while flushing too: what the senders write in their steps leaves with this flush.
    this.#isFlushScheduled = true;
    this.sending.run();
    while (this.#dirtyLanes.length > 0) this.#dirtyLanes.shift()?.endTick();
    this.#isFlushScheduled = this.sending.hasReady;
    // More is ready than one tick may send: input gets its chance in between.
    if (this.#isFlushScheduled) this.clock.afterInput(this.#flush);
  }

  #end(info: CloseInfo): void {
    if (this.closed) return;
    const error = closeError(info, { isOpen: this.hello !== undefined, address: this.transport.peer.address });
    this.closed = error;
    this.liveness.stop();
    for (const lane of this.lanes) lane.stop();
    this.sending.clear();
    this.#calls.onClosed(error, info);
    this.memory.close();
  }
}

export interface CallConnectionOptions {
  readonly settings: CallSettings;
  readonly environment: CallEnvironment;
  readonly isServer: boolean;
  /** Shared by all connections of a server. Default: no limit. */
  readonly budget?: MemoryBudget;
  /** The async context that a server's handlers start from. */
  readonly scope?: AsyncScope;
  /** Counts the bytes, together with those of other connections. */
  readonly traffic?: Traffic | undefined;
}

/** The calls of a connection: the half that differs between client and server. */
export interface ConnectionCalls {
  /** Calls that have not ended. */
  readonly inFlight: number;
  /** Announced in HELLO; empty for a client. */
  readonly methods: readonly HelloMethod[];
  /** The name of the server's cluster, if the server is in one. */
  readonly clusterName?: string | undefined;
  find(callId: number): Call | undefined;
  all(): readonly Call[];
  /** The peer's HELLO came: calls may start. */
  onOpen(hello: Hello): void;
  /**
   * Takes every frame after HELLO. Those that concern no call go to
   * {@link CallConnection.onOtherFrame}.
   */
  onFrame(lane: FrameLane, frame: Frame): void;
  /** Bytes left, or memory was freed: calls that waited for that may go on. */
  onFlushed?(): void;
  /** More was written than the transport takes. */
  onBacklog?(): void;
  /** The connection has ended, and every call with it. Called once. */
  onClosed(error: RpcError, info: CloseInfo): void;
}

const EMPTY = Buffer.alloc(0);
const NO_SCOPE: AsyncScope = { runInAsyncScope: (task, self, ...args) => task.apply(self, args) };

/**
 * A peer can send its bytes one by one, in packets or TLS records of their own. Each costs about as
 * much as a small frame.
 */
const CHUNK_CHARGE = 64;

/** Enough to keep a fast connection busy, and little enough for a slow one to read in a minute. */
const MAX_BACKLOG_BYTES = 1_048_576;

/** A backlog for this many calls, 16 MiB, is never held against a peer. */
const FEW_CALLS = 512;
const STALL_TIMEOUT_MS = 60_000;
