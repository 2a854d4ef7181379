import { RpcError } from '../errors/rpc-error.ts';
import { type Linked, LinkedList, Queue } from '../util/lists.ts';
import { leaveSpare } from '../util/spare-buffer.ts';
import {
  FRAME_HEADER_BYTES,
  FrameFlag,
  FrameType,
  FULL_FRAME_CHARGE,
  MAX_FRAME_PAYLOAD_BYTES,
  MESSAGE_CHARGE_BYTES,
} from '../wire/frame.ts';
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
  /** When the peer last asked for more, or a message of a relayed stream began to wait. */
  askedAt = 0;
  /** The last grant was empty: the peer's reader waits, but there is no room for the message yet. */
  #isAwaited = false;
  /** How many messages have left. */
  #sentCount = 0;
  /** The peer's reader waits for the next message, which therefore needs no credit of the connection. */
  #isPulled = false;
  /** How much may follow that message without such credit. */
  #bonusBytes = 0;
  #onDrained: (() => void) | undefined;
  #isStopped = false;
  /** Where it has a place. */
  #places: Places | undefined;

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

  /** The memory of the messages that wait because the peer's reader does not ask for them. */
  get unreadBytes(): number {
    const isOutOfCredit = this.#credit < FULL_FRAME_CHARGE || this.#turns.isExhausted;
    return isOutOfCredit && !this.#isAwaited && !this.#isPulled ? this.#waitingBytes : 0;
  }

  /**
   * Sends a message of a stream. Returns false when it waits for credit or room: send the next one after `onWritable`.
   * @throws RpcError when the value does not match its type (`INVALID_ARGUMENT`) or exceeds the peer's limit (`RESOURCE_EXHAUSTED`). Nothing was sent then.
   */
  send<T>(codec: Codec<T>, value: T): boolean {
    const { out } = this.lane;
    const start = out.begin(FrameType.MESSAGE, 0, this.#callId);
    const size = encodeInto(this.lane, start, codec, value, this.#turns);
    const flags = this.#flagsFor(size);
    if (size <= MAX_FRAME_PAYLOAD_BYTES && !this.hasWaiting && !this.lane.isBlocked && this.#takeCredit(size, flags)) {
      if (flags !== 0) out.addFlags(start, flags);
      out.finish(start);
      this.#countSent();
      this.lane.flushSoon();
      return true;
    }
    const message = out.writer.buffer.subarray(start + FRAME_HEADER_BYTES, out.writer.position);
    this.lane.dropFrame(start);
    this.#sendLater(message);
    return false;
  }

  /**
   * Ends a REQUEST or RESPONSE that does not fit one frame. It was begun at `start`, and all of its message was written. The first 16 KiB leave in it, the
   * rest as credit allows. Behind many others only its head leaves, or the receiver would have to keep the beginnings of them all.
   */
  sendInParts(start: number): void {
    const { out } = this.lane;
    const isQueued = this.#turns.singleCount >= MANY_SINGLE;
    const cut = isQueued ? out.writer.position - this.#turns.encodedBytes : start + FRAME_HEADER_BYTES + MAX_FRAME_PAYLOAD_BYTES;
    const rest = out.writer.buffer.subarray(cut, out.writer.position);
    out.writer.position = cut;
    out.addFlags(start, FrameFlag.MORE);
    out.finish(start);
    if (rest.length > STEP_BYTES) this.#askForPlace(this.lane.largePlaces);
    else if (isQueued) this.#askForPlace(this.lane.smallPlaces);
    this.#sendLater(rest);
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
    this.#isAwaited = bytes === 0;
    if (this.hasWaiting) this.#turns.add(this);
    return true;
  }

  /** The peer's reader waits for the message that has `index` others before it. If that has left, the reader will ask again. */
  onPull(index: number, bonusBytes: number): void {
    if (index !== this.#sentCount) return;
    this.#isPulled = true;
    this.#bonusBytes = bonusBytes;
    this.#turns.stopAwaitingCredit(this);
  }

  /** Sends some fragments. Returns what to do next: take another turn, or wait for credit of the call, credit of the connection, or the lane. */
  step(): 'again' | 'callCredit' | 'connectionCredit' | 'lane' | 'done' {
    const head = this.#waiting.peek();
    this.stepBytes = 0;
    if (this.#isStopped || head === undefined) return 'done';
    if (this.lane.isBlocked) return 'lane';
    const size = head.payloadBytes();
    if (this.#credit < size + MESSAGE_CHARGE_BYTES) return 'callCredit';
    head.flags = this.#flagsFor(head.restBytes);
    if (!this.#takeCredit(size, head.flags)) return 'connectionCredit';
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
  #askForPlace(places: Places): void {
    this.isScheduled = places.taken >= MOST_PLACES;
    if (this.isScheduled) return places.waiting.push(this);
    places.taken++;
    this.#places = places;
  }

  #passPlaceOn(): void {
    const places = this.#places;
    if (places === undefined) return;
    this.#places = undefined;
    places.taken--;
    const next = places.waiting.shift();
    if (next === undefined) return;
    next.#askForPlace(places);
    this.#turns.add(next);
  }

  /** Queues bytes that were just removed from the lane's buffer. */
  #sendLater(bytes: Buffer): void {
    const fragments = new Fragments(this.lane.out.keep(bytes), this.#callId);
    this.#waiting.push(fragments);
    this.#countWaiting(fragments.heldBytes);
    this.#turns.expectedBytes = Math.max(this.#turns.expectedBytes, FRAME_HEADER_BYTES + bytes.length);
    this.#turns.add(this);
  }

  #countWaiting(bytes: number): void {
    this.#waitingBytes += bytes;
    this.#turns.waitingBytes += bytes;
    this.#turns.memory.add(bytes);
    // A stream may pause for as long as its reader likes; a single message is not expected to.
    if (this.#onWritable !== undefined) return;
    this.#turns.singleBytes += bytes;
    this.#turns.singleCount += Math.sign(bytes);
  }

  /** Sends a fragment that has its credit, and those after it that credit allows, up to a full step. */
  #sendFragments(head: Fragments, firstBytes: number): void {
    let length = FRAME_HEADER_BYTES + firstBytes;
    for (let index = 1; length < STEP_BYTES; index++) {
      const size = head.payloadBytes(index);
      if (size === 0 || !this.#takeCredit(size, head.flags)) break;
      length += FRAME_HEADER_BYTES + size;
    }
    this.lane.sendFragments(head, length);
    this.stepBytes = length;
    if (!head.isEmpty) return;
    this.#countSent();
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

  #countSent(): void {
    this.#sentCount++;
    this.#isPulled = false;
  }

  /** PULLED if the rest of a message needs no credit of the connection. */
  #flagsFor(restBytes: number): number {
    if (this.#isPulled) return FrameFlag.PULLED;
    const frames = Math.max(1, Math.ceil(restBytes / MAX_FRAME_PAYLOAD_BYTES));
    return restBytes + frames * MESSAGE_CHARGE_BYTES <= this.#bonusBytes ? FrameFlag.PULLED : 0;
  }

  #takeCredit(size: number, flags: number): boolean {
    const charge = size + MESSAGE_CHARGE_BYTES;
    if (this.#credit < charge || (flags === 0 && !this.#turns.takeCredit(charge))) return false;
    if (flags !== 0 && !this.#isPulled) this.#bonusBytes -= charge;
    this.#credit -= charge;
    return true;
  }
}

/** How many messages are being sent, and those that wait for one of them to end. */
export interface Places {
  taken: number;
  readonly waiting: LinkedList<OutboundMessages>;
}

/** Encodes a message into the frame that was begun at `start`. Returns the size of its payload. On failure the frame is dropped. */
export function encodeInto<T>(lane: FrameLane, start: number, codec: Codec<T>, value: T, turns: SendTurns): number {
  const { writer } = lane.out;
  const bodyStart = writer.position;
  const maxBytes = turns.maxMessageBytes;
  turns.isEncoding = true;
  try {
    codec.encode(value, writer);
  } catch (error) {
    turns.encodedBytes = writer.position - bodyStart;
    lane.dropFrame(start);
    throw error;
  } finally {
    turns.isEncoding = false;
  }
  const bodyBytes = writer.position - bodyStart;
  turns.encodedBytes = bodyBytes;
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
const MOST_PLACES = 16;

/** The first frames of so many requests or responses take 1 MiB. */
const MANY_SINGLE = 64;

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
  singleCount = 0;
  /** All that has left in turns. */
  sentBytes = 0;
  /** How large the next answer may be. Each message that has to wait raises it, and a server lowers it with each call. */
  expectedBytes: number = FIRST_EXPECTED_BYTES;
  /** How much was encoded of the last message, also if it could not be sent. */
  encodedBytes = 0;
  /** The last grant was empty: unread messages hold all credit. Otherwise a lack of it means a slow network. */
  isExhausted = false;
  /** A frame is open, and getters of the application may run. Another frame would end up inside it. */
  isEncoding = false;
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
    this.isExhausted = bytes === 0;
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

  /** Lets a sender continue if it waits for credit of the connection. */
  stopAwaitingCredit(sender: OutboundMessages): void {
    if (sender.list !== this.#awaitingCredit) return;
    this.#awaitingCredit.remove(sender);
    this.#ready.push(sender);
    this.#onReady();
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
 * A message, or the rest of one, that waits to be sent as MESSAGE frames. All frames but the last are full. They are made when it is their turn, so that the
 * transport finds them in the processor's cache. When the last one was made, the memory is reused for the next message.
 */
export class Fragments {
  /** Its memory. All of it stays in use until the last fragment was made. */
  readonly heldBytes: number;
  /** Whether all fragments were made. */
  isEmpty = false;
  /** For the next frames, besides MORE. */
  flags = 0;
  readonly #payload: Buffer;
  readonly #callId: number;
  #offset = 0;

  /** Takes over all the memory behind `payload`. */
  constructor(payload: Buffer, callId: number) {
    this.#payload = payload;
    this.#callId = callId;
    this.heldBytes = payload.buffer.byteLength;
  }

  get restBytes(): number {
    return this.#payload.length - this.#offset;
  }

  /** The payload size of the fragment that has `index` others before it; 0 when there is none. */
  payloadBytes(index = 0): number {
    return Math.max(0, Math.min(this.restBytes - index * MAX_FRAME_PAYLOAD_BYTES, MAX_FRAME_PAYLOAD_BYTES));
  }

  /** Writes the next frames to `target`, from `start` to `end`. That must be the size of whole frames. */
  write(target: Buffer, start: number, end: number): void {
    const payload = this.#payload;
    for (let at = start; at < end; ) {
      const from = this.#offset;
      const size = this.payloadBytes();
      this.#offset += size;
      this.isEmpty = this.#offset === payload.length;
      target.writeUInt16LE(size, at);
      target[at + 2] = FrameType.MESSAGE;
      target[at + 3] = this.isEmpty ? this.flags : this.flags | FrameFlag.MORE;
      target.writeUInt32LE(this.#callId, at + 4);
      at += FRAME_HEADER_BYTES + payload.copy(target, at + FRAME_HEADER_BYTES, from, from + size);
    }
    if (this.isEmpty) leaveSpare(payload);
  }
}
