import { RpcError } from '../../base/errors/rpc-error.ts';
import { type LinkedList, Queue } from '../../base/util/lists.ts';
import { leaveSpare } from '../../base/util/spare-buffer.ts';
import {
  FRAME_HEADER_BYTES,
  FrameFlag,
  FrameType,
  FULL_FRAME_CHARGE,
  MAX_FRAME_PAYLOAD_BYTES,
  MESSAGE_CHARGE_BYTES,
} from '../wire/frame.ts';
import type { Codec } from '../wire/method.ts';
import type { FrameLane } from './lane.ts';
import type { Sender, SendScheduler, SendSlots } from './send-scheduler.ts';

/**
 * The sending side of one call: messages that need credit, cut into fragments.
 *
 * A message is encoded straight into the lane's buffer. If it fits a frame, has credit and nothing
 * waits before it, it leaves with this tick. Otherwise it waits here as fragments, and
 * {@link SendScheduler} serves the waiting calls round-robin.
 */
export class OutboundMessages implements Sender {
  /**
   * Carries the messages and the end of this direction. Becomes the bulk lane at a stream's first
   * large message.
   */
  lane: FrameLane;
  isScheduled = false;
  list: LinkedList<Sender> | undefined;
  previous: Sender | undefined;
  next: Sender | undefined;
  readonly #scheduler: SendScheduler;
  readonly #callId: number;
  readonly #onWritable: (() => void) | undefined;
  #credit: number;
  readonly #waiting = new Queue<Fragments>();
  #waitingBytes = 0;
  stepBytes = 0;
  /** See {@link countUnreadCheck}. */
  #unreadChecks = 0;
  /**
   * The last grant was empty: the peer's reader waits, but there is no memory for the message yet.
   */
  #isAwaited = false;
  /** How many messages have left. */
  #sentCount = 0;
  /**
   * The peer's reader waits for the next message, which therefore needs no credit of the
   * connection.
   */
  #isPulled = false;
  /** How much may follow that message without such credit. */
  #bonusBytes = 0;
  #onDrained: (() => void) | undefined;
  #isStopped = false;
  /**
   * MOVE was sent and not answered. Until then, frames on the bulk lane could overtake earlier
   * ones.
   */
  #isMoving = false;
  /** The semaphore whose slot this sender holds. */
  #slots: SendSlots | undefined;

  constructor(scheduler: SendScheduler, lane: FrameLane, callId: number, onWritable?: () => void) {
    this.#scheduler = scheduler;
    this.lane = lane;
    this.#callId = callId;
    this.#onWritable = onWritable;
    this.#credit = scheduler.callCreditBytes;
  }

  /** Whether the call is over. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /**
   * Returns how many of these checks in a row have found that a message of a stream waits because
   * the peer's reader does not ask for it.
   */
  countUnreadCheck(): number {
    const isOutOfCredit = this.#credit < FULL_FRAME_CHARGE || this.#scheduler.isExhausted;
    const isUnread =
      this.hasWaiting && this.#onWritable !== undefined && isOutOfCredit && !this.#isAwaited && !this.#isPulled;
    this.#unreadChecks = isUnread || this.#isMoving ? this.#unreadChecks + 1 : 0;
    return this.#unreadChecks;
  }

  /**
   * Sends a message of a stream. Returns false when it waits for credit or its lane: send the next
   * one after `onWritable`. If `isBatched`, the caller asks for the flush.
   * @throws RpcError when the value does not match its type (`INVALID_ARGUMENT`) or exceeds the
   * peer's limit (`RESOURCE_EXHAUSTED`). Nothing was sent then.
   */
  send<T>(codec: Codec<T>, value: T, isBatched = false): boolean {
    const { out } = this.lane;
    const start = out.begin(FrameType.MESSAGE, 0, this.#callId);
    const size = encodeInto(this.lane, start, codec, value, this.#scheduler);
    const flags = this.#flagsFor(size);
    if (size <= MAX_FRAME_PAYLOAD_BYTES && !this.hasWaiting && !this.lane.isBlocked && this.#takeCredit(size, flags)) {
      if (flags !== 0) out.addFlags(start, flags);
      out.finish(start);
      this.#countSent();
      if (isBatched) this.lane.keepForFlush();
      else this.lane.flushSoon();
      return true;
    }
    const message = out.writer.buffer.subarray(start + FRAME_HEADER_BYTES, out.writer.position);
    this.lane.dropFrame(start);
    this.#sendLater(out.keep(message));
    if (size > MAX_FRAME_PAYLOAD_BYTES) this.#moveToBulkLane();
    return false;
  }

  #moveToBulkLane(): void {
    if (this.lane === this.lane.bulkLane || this.#isMoving) return;
    this.#isMoving = true;
    this.lane.sendEmpty(FrameType.MOVE, this.#callId);
  }

  /** The peer has all that was sent on the call's lane. */
  onMoved(): void {
    if (!this.#isMoving) return;
    this.#isMoving = false;
    // A sender that waited for its old lane to drain has to look again.
    if (this.list === this.lane.awaitingDrain) {
      this.list.remove(this);
      this.isScheduled = false;
    }
    this.lane = this.lane.bulkLane;
    this.#scheduler.add(this);
  }

  /**
   * Ends a REQUEST or RESPONSE that does not fit one frame. It was begun at `start` in the buffer
   * of `from`, and all of its message was written. The first 16 KiB leave in it, the rest as credit
   * allows. Behind many others only its head leaves, or the receiver would have to keep the
   * beginnings of them all.
   */
  sendInParts(from: FrameLane, start: number): void {
    const { out } = from;
    const isQueued = this.#scheduler.unaryQueuedCount >= MANY_QUEUED;
    const cut = isQueued
      ? out.writer.position - this.#scheduler.encodedBytes
      : start + FRAME_HEADER_BYTES + MAX_FRAME_PAYLOAD_BYTES;
    const rest = out.writer.buffer.subarray(cut, out.writer.position);
    out.writer.position = cut;
    out.addFlags(start, FrameFlag.MORE);
    out.finish(start);
    if (from !== this.lane) {
      this.lane.out.writer.writeRaw(out.writer.buffer.subarray(start, cut));
      from.dropFrame(start);
    }
    if (rest.length > STEP_BYTES) this.#acquire(this.lane.largeSlots);
    else if (isQueued) this.#acquire(this.lane.smallSlots);
    this.#sendLater(out.keep(rest));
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
    this.#unreadChecks = 0;
    if (this.hasWaiting) this.#scheduler.add(this);
    return true;
  }

  /**
   * The peer's reader waits for the message that has `index` others before it. If that has left,
   * the reader will ask again.
   */
  onPull(index: number, bonusBytes: number): void {
    if (index !== this.#sentCount) return;
    this.#isPulled = true;
    this.#unreadChecks = 0;
    this.#bonusBytes = bonusBytes;
    this.#scheduler.stopAwaitingCredit(this);
  }

  step(): 'again' | 'callCredit' | 'connectionCredit' | 'lane' | 'done' {
    const head = this.#waiting.peek();
    this.stepBytes = 0;
    if (this.#isStopped || head === undefined) return 'done';
    if (this.#isMoving) return 'callCredit';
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
    this.#release();
  }

  #acquire(slots: SendSlots): void {
    this.isScheduled = !slots.acquire(this);
    if (!this.isScheduled) this.#slots = slots;
  }

  #release(): void {
    const slots = this.#slots;
    if (slots === undefined) return;
    this.#slots = undefined;
    const next = slots.release() as OutboundMessages | undefined;
    if (next === undefined) return;
    next.#acquire(slots);
    this.#scheduler.add(next);
  }

  /** Queues bytes, and takes over their memory. */
  #sendLater(bytes: Buffer): void {
    const fragments = new Fragments(bytes, this.#callId);
    this.#waiting.push(fragments);
    this.#countWaiting(fragments.heldBytes);
    this.#scheduler.add(this);
  }

  #countWaiting(bytes: number): void {
    this.#waitingBytes += bytes;
    this.#scheduler.waitingBytes += bytes;
    this.#scheduler.memory.addOutput(bytes);
    // A stream may pause for as long as its reader likes; a single message is not expected to.
    if (this.#onWritable !== undefined) return;
    this.#scheduler.unaryQueuedBytes += bytes;
    this.#scheduler.unaryQueuedCount += Math.sign(bytes);
  }

  /**
   * Sends a fragment that has its credit, and those after it that credit allows, up to a full step.
   */
  #sendFragments(head: Fragments, firstBytes: number): void {
    let length = FRAME_HEADER_BYTES + firstBytes;
    for (let index = 1; length < STEP_BYTES; index++) {
      const size = head.payloadBytes(index);
      if (size === 0 || !this.#takeCredit(size, head.flags)) break;
      length += FRAME_HEADER_BYTES + size;
    }
    this.lane.sendFragments(head, length);
    this.stepBytes = length;
    this.#unreadChecks = 0;
    if (!head.isEmpty) return;
    this.#countSent();
    this.#countWaiting(-head.heldBytes);
    this.#waiting.shift();
  }

  #drained(): void {
    this.#release();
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
    if (this.#credit < charge || (flags === 0 && !this.#scheduler.takeCredit(charge))) return false;
    if (flags !== 0 && !this.#isPulled) this.#bonusBytes -= charge;
    this.#credit -= charge;
    return true;
  }
}

/**
 * Encodes a message into the frame that was begun at `start`. Returns the size of its payload. On
 * failure the frame is dropped.
 */
export function encodeInto<T>(
  lane: FrameLane,
  start: number,
  codec: Codec<T>,
  value: T,
  scheduler: SendScheduler,
): number {
  const { writer } = lane.out;
  const bodyStart = writer.position;
  const maxBytes = scheduler.maxMessageBytes;
  scheduler.isEncoding = true;
  try {
    codec.encode(value, writer);
  } catch (error) {
    lane.dropFrame(start);
    throw error;
  } finally {
    scheduler.isEncoding = false;
  }
  const bodyBytes = writer.position - bodyStart;
  scheduler.encodedBytes = bodyBytes;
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

/**
 * How much a call may send in one step. With half of it, 1 MB messages on QUIC are 5 to 8 % slower;
 * twice as much gains nothing.
 */
const STEP_BYTES = 131_072;

/** The first frames of so many requests or responses take 1 MiB. */
const MANY_QUEUED = 64;

/**
 * A message, or the rest of one, that waits to be sent as MESSAGE frames. All frames but the last
 * are full. They are made just before they are sent, so that the transport finds them in the
 * processor's cache. When the last one was made, the memory is reused for the next message.
 */
export class Fragments {
  /** The memory of the message. All of it stays in use until the last fragment was made. */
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

  /**
   * Writes the next frames to `target`, from `start` to `end`. That must be the size of whole
   * frames.
   */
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
