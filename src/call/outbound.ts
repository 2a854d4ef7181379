import { RpcError } from '../errors/rpc-error.ts';
import type { MemoryLender } from '../ports/transport.ts';
import { type Linked, LinkedList, Queue } from '../util/lists.ts';
import { leaveSpare, MIN_SPARE_BYTES, takeSpare } from '../util/spare-buffer.ts';
import { FRAME_HEADER_BYTES, FrameFlag, FrameType, MAX_FRAME_PAYLOAD_BYTES, MESSAGE_CHARGE_BYTES } from '../wire/frame.ts';
import type { Hello } from '../wire/hello.ts';
import type { Codec } from '../wire/method.ts';
import type { FrameLane } from './lane.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * The sending side of one call: messages that need credit, cut into fragments.
 *
 * A message is encoded straight into the lane's buffer. If it fits a frame, has credit and nothing waits before it, it leaves with this tick. Otherwise it
 * waits here as fragments, and {@link SendTurns} lets the waiting calls take turns.
 */
export class OutboundMessages implements Linked<OutboundMessages> {
  readonly lane: FrameLane;
  /** Set while this sender waits for its turn, for credit of the connection, or for its lane. */
  isScheduled = false;
  list: LinkedList<OutboundMessages> | undefined;
  previous: OutboundMessages | undefined;
  next: OutboundMessages | undefined;
  readonly #turns: SendTurns;
  readonly #callId: number;
  readonly #onWritable: (() => void) | undefined;
  #credit: number;
  readonly #waiting = new Queue<Fragments>();
  #waitingBytes = 0;
  /** How much the last {@link step} sent. */
  stepBytes = 0;
  #onDrained: (() => void) | undefined;
  #isStopped = false;
  /** It is one of the {@link MOST_LARGE} of its lane. */
  #hasPlace = false;

  constructor(turns: SendTurns, lane: FrameLane, callId: number, onWritable?: () => void) {
    this.#turns = turns;
    this.lane = lane;
    this.#callId = callId;
    this.#onWritable = onWritable;
    this.#credit = turns.callCreditBytes;
  }

  /** Whether the call is over. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /**
   * Sends a message of a stream. Returns false when it waits for credit or room: send the next one after `onWritable`.
   * @throws RpcError when the value does not match its type (`INVALID_ARGUMENT`) or exceeds the peer's limit (`RESOURCE_EXHAUSTED`). Nothing was sent then.
   */
  send<T>(codec: Codec<T>, value: T): boolean {
    const { out } = this.lane;
    const start = out.begin(FrameType.MESSAGE, 0, this.#callId);
    const size = encodeInto(this.lane, start, codec, value, this.#turns.maxMessageBytes);
    if (size <= MAX_FRAME_PAYLOAD_BYTES && !this.hasWaiting && !this.lane.isBlocked && this.#takeCredit(size)) {
      out.finish(start);
      this.lane.flushSoon();
      return true;
    }
    this.#sendLater(start + FRAME_HEADER_BYTES);
    this.lane.dropFrame(start);
    return false;
  }

  /**
   * Ends a REQUEST or RESPONSE that does not fit one frame. It was begun at `start`, and all of its message was written. The first 16 KiB leave in it, the
   * rest as credit allows.
   */
  sendInParts(start: number): void {
    const { out } = this.lane;
    const cut = start + FRAME_HEADER_BYTES + MAX_FRAME_PAYLOAD_BYTES;
    if (out.writer.position - cut > STEP_BYTES) this.#askForPlace();
    this.#sendLater(cut);
    out.writer.position = cut;
    out.addFlags(start, FrameFlag.MORE);
    out.finish(start);
    out.shrink();
    this.lane.flushSoon();
  }

  /** Runs the task when nothing waits any more; at once when nothing does now. */
  whenDrained(task: () => void): void {
    if (this.hasWaiting) this.#onDrained = task;
    else task();
  }

  /** The peer granted credit for this call. False when it is more than can be counted. */
  addCredit(bytes: number): boolean {
    if (bytes > Number.MAX_SAFE_INTEGER - this.#credit) return false;
    this.#credit += bytes;
    if (this.hasWaiting) this.#turns.add(this);
    return true;
  }

  /** Sends some fragments. Returns what to do next: take another turn, or wait for credit of the call, credit of the connection, or the lane. */
  step(): 'again' | 'callCredit' | 'connectionCredit' | 'lane' | 'done' {
    const head = this.#waiting.peek();
    this.stepBytes = 0;
    if (this.#isStopped || head === undefined) return 'done';
    if (this.lane.isBlocked) return 'lane';
    const size = head.payloadBytes();
    if (this.#credit < size + MESSAGE_CHARGE_BYTES) return 'callCredit';
    if (!this.#takeCredit(size)) return 'connectionCredit';
    this.#sendFragments(head, size);
    if (this.hasWaiting) return 'again';
    this.#drained();
    return 'done';
  }

  /** The call is over: drops what waits. */
  stop(): void {
    this.#isStopped = true;
    this.#waiting.clear();
    this.#countWaiting(-this.#waitingBytes);
    this.#onDrained = undefined;
    this.list?.remove(this);
    this.#passPlaceOn();
  }

  /**
   * A receiver keeps all that has come of a message until it is complete, so only a few large ones are under way at a time. They go in the order of their lane,
   * because the receiver may give credit only to the oldest.
   */
  #askForPlace(): void {
    this.#hasPlace = this.lane.largeUnderWay < MOST_LARGE;
    this.isScheduled = !this.#hasPlace;
    if (this.#hasPlace) this.lane.largeUnderWay++;
    else this.lane.awaitingPlace.push(this);
  }

  #passPlaceOn(): void {
    if (!this.#hasPlace) return;
    this.#hasPlace = false;
    this.lane.largeUnderWay--;
    const next = this.lane.awaitingPlace.shift();
    if (next === undefined) return;
    next.#askForPlace();
    this.#turns.add(next);
  }

  /** Queues what was written to the lane's buffer from `start` on. */
  #sendLater(start: number): void {
    const { buffer, position } = this.lane.out.writer;
    const fragments = new Fragments(buffer, start, position, this.#callId);
    this.#waiting.push(fragments);
    this.#countWaiting(fragments.heldBytes);
    this.#turns.expectedBytes = Math.max(this.#turns.expectedBytes, fragments.length);
    this.#turns.add(this);
  }

  #countWaiting(bytes: number): void {
    this.#waitingBytes += bytes;
    this.#turns.waitingBytes += bytes;
    this.#turns.memory.add(bytes);
    // A stream may pause for as long as its reader likes; a single message is not expected to.
    if (this.#onWritable === undefined) this.#turns.singleBytes += bytes;
  }

  /** Sends a fragment that has its credit, and those after it that credit allows, up to a full step. */
  #sendFragments(head: Fragments, firstBytes: number): void {
    let length = FRAME_HEADER_BYTES + firstBytes;
    for (let size = head.payloadBytes(length); size > 0 && length < STEP_BYTES; size = head.payloadBytes(length)) {
      if (!this.#takeCredit(size)) break;
      length += FRAME_HEADER_BYTES + size;
    }
    this.lane.sendFrames(head.take(length), head);
    this.stepBytes = length;
    if (!head.isEmpty) return;
    this.#countWaiting(-head.heldBytes);
    this.#waiting.shift();
  }

  #drained(): void {
    this.#passPlaceOn();
    const task = this.#onDrained;
    this.#onDrained = undefined;
    if (task) task();
    else this.#onWritable?.();
  }

  #takeCredit(size: number): boolean {
    const charge = size + MESSAGE_CHARGE_BYTES;
    if (this.#credit < charge || !this.#turns.takeCredit(charge)) return false;
    this.#credit -= charge;
    return true;
  }
}

/** Encodes a message into the frame that was begun at `start`. Returns the size of its payload. On failure the frame is dropped. */
export function encodeInto<T>(lane: FrameLane, start: number, codec: Codec<T>, value: T, maxBytes: number): number {
  const { writer } = lane.out;
  const bodyStart = writer.position;
  try {
    codec.encode(value, writer);
  } catch (error) {
    lane.dropFrame(start);
    throw error;
  }
  const bodyBytes = writer.position - bodyStart;
  if (bodyBytes > maxBytes) {
    lane.dropFrame(start);
    throw new RpcError(
      'RESOURCE_EXHAUSTED',
      `The message has ${bodyBytes} bytes, but the receiver accepts only ${maxBytes}. Split it, or raise maxMessageBytes at the receiver`,
      { retryable: false },
    );
  }
  return writer.position - start - FRAME_HEADER_BYTES;
}

/** How much a call may send in one turn. With half of it, 1 MB messages on QUIC are 5 to 8 % slower; twice as much gains nothing. */
const STEP_BYTES = 131_072;

/** With the default credits, so many use all that a connection may have under way. */
const MOST_LARGE = 16;

/**
 * What the calls of a connection share to send messages: the credit for all of them together, the peer's limits, and turns.
 *
 * A sender with waiting messages is in exactly one place: in the queue of turns, in the list that waits for connection credit, in one of its lane, or
 * nowhere, until its own call gets credit or a new message.
 */
export class SendTurns {
  /** How much may still be sent on the connection. */
  creditBytes = 0;
  /** The peer's limits, known when it is {@link open}. */
  callCreditBytes = 0;
  maxMessageBytes: number = Number.POSITIVE_INFINITY;
  /** The memory of all messages that wait, or of which a part does. */
  waitingBytes = 0;
  /** What waits of requests and responses, and not of streams. */
  singleBytes = 0;
  /** All that has left in turns. */
  sentBytes = 0;
  /** How large the next answer may be. Each message that has to wait raises it, and a server lowers it with each call. */
  expectedBytes: number = FIRST_EXPECTED_BYTES;
  /** Counts all that waits. */
  readonly memory: MemoryAccount;
  readonly #onReady: () => void;
  readonly #burstBytes: number;
  readonly #ready = new Queue<OutboundMessages>();
  readonly #awaitingCredit = new LinkedList<OutboundMessages>();

  /** `onReady` asks for a flush. `burstBytes` is how much the waiting senders may add to one flush, so that input is handled in between. */
  constructor(memory: MemoryAccount, onReady: () => void, burstBytes: number = DEFAULT_BURST_BYTES) {
    this.memory = memory;
    this.#onReady = onReady;
    this.#burstBytes = burstBytes;
  }

  /** The peer's HELLO came. */
  open(hello: Hello): void {
    this.creditBytes = hello.connectionCreditBytes;
    this.callCreditBytes = hello.callCreditBytes;
    this.maxMessageBytes = hello.maxMessageBytes;
  }

  /** The peer granted credit for the connection. False when it is more than can be counted. */
  addCredit(bytes: number): boolean {
    if (bytes > Number.MAX_SAFE_INTEGER - this.creditBytes) return false;
    this.creditBytes += bytes;
    this.wake(this.#awaitingCredit);
    return true;
  }

  /** Takes credit for a message. False when there is not enough. */
  takeCredit(charge: number): boolean {
    if (this.creditBytes < charge) return false;
    this.creditBytes -= charge;
    return true;
  }

  /** Whether a sender can continue in the next flush. */
  get hasTurns(): boolean {
    return this.#ready.length > 0;
  }

  add(sender: OutboundMessages): void {
    if (sender.isScheduled) return;
    sender.isScheduled = true;
    this.#ready.push(sender);
    this.#onReady();
  }

  /** Sends fragments until no sender can continue or this flush has sent its share. */
  run(): void {
    for (let budget = this.#burstBytes; budget > 0; ) {
      const sender = this.#nextReady();
      if (!sender) return;
      const outcome = sender.step();
      this.sentBytes += sender.stepBytes;
      budget -= Math.max(MIN_STEP_BYTES, sender.stepBytes);
      if (outcome === 'again') this.#ready.push(sender);
      else if (outcome === 'connectionCredit') this.#awaitingCredit.push(sender);
      else if (outcome === 'lane') sender.lane.awaitingRoom.push(sender);
      else sender.isScheduled = false;
      // What a drained sender wrote in reply may have queued it again.
      if (outcome === 'done' && sender.hasWaiting) this.add(sender);
    }
  }

  /** Lets senders continue that waited for credit or for their lane. */
  wake(parked: LinkedList<OutboundMessages>): void {
    for (let sender = parked.shift(); sender; sender = parked.shift()) this.#ready.push(sender);
    if (this.hasTurns) this.#onReady();
  }

  /** The connection ended. */
  clear(): void {
    this.#ready.clear();
  }

  /** Senders whose calls are over cost no budget: otherwise a peer that cancels as fast as it calls could fill this queue without end. */
  #nextReady(): OutboundMessages | undefined {
    let sender = this.#ready.shift();
    while (sender?.isStopped) {
      sender.isScheduled = false;
      sender = this.#ready.shift();
    }
    return sender;
  }
}

const FIRST_EXPECTED_BYTES = 1_048_576;
const DEFAULT_BURST_BYTES = 262_144;
/** The least that a step counts for. */
const MIN_STEP_BYTES = 1_024;

/**
 * A message, or the rest of one, as consecutive MESSAGE frames in memory of their own: any run of them can be sent in one piece without another copy. All
 * frames but the last are full. When everything was written, the memory is reused for the next message.
 */
export class Fragments implements MemoryLender {
  readonly #frames: Buffer;
  /** How much was taken. */
  #offset = 0;
  /** Pieces that were taken and that the transport may still read. */
  #underWay = 0;

  /** Copies `bytes` from `start` to `end`. */
  constructor(bytes: Buffer, start: number, end: number, callId: number) {
    const count = Math.max(1, Math.ceil((end - start) / MAX_FRAME_PAYLOAD_BYTES));
    const length = end - start + count * FRAME_HEADER_BYTES;
    const frames = length < MIN_SPARE_BYTES ? Buffer.allocUnsafeSlow(length) : takeSpare(length).subarray(0, length);
    let from = start;
    for (let at = 0; at < length; ) {
      const size = Math.min(end - from, MAX_FRAME_PAYLOAD_BYTES);
      frames.writeUInt16LE(size, at);
      frames[at + 2] = FrameType.MESSAGE;
      frames[at + 3] = from + size < end ? FrameFlag.MORE : 0;
      frames.writeUInt32LE(callId, at + 4);
      bytes.copy(frames, at + FRAME_HEADER_BYTES, from, from + size);
      at += FRAME_HEADER_BYTES + size;
      from += size;
    }
    this.#frames = frames;
  }

  get length(): number {
    return this.#frames.length;
  }

  /** Its memory. All of it stays in use until the last fragment was taken. */
  get heldBytes(): number {
    return this.#frames.buffer.byteLength;
  }

  /** Whether everything was taken. */
  get isEmpty(): boolean {
    return this.#offset === this.#frames.length;
  }

  /** The payload size of the fragment `skip` bytes after the next one begins; 0 when there is none. */
  payloadBytes(skip = 0): number {
    return Math.max(0, Math.min(this.#frames.length - this.#offset - skip - FRAME_HEADER_BYTES, MAX_FRAME_PAYLOAD_BYTES));
  }

  /** Takes the next `length` bytes, which must be whole frames. {@link onWritten} is called once for each piece, or never. */
  take(length: number): Buffer {
    const start = this.#offset;
    this.#offset += length;
    this.#underWay += 1;
    return this.#frames.subarray(start, start + length);
  }

  /** The transport no longer reads a piece that was taken. */
  onWritten(): void {
    this.#underWay -= 1;
    if (this.#underWay === 0 && this.isEmpty) leaveSpare(this.#frames);
  }
}
