import type { RpcError } from '../../base/errors/rpc-error.ts';
import { type Frame, MESSAGE_CHARGE_BYTES } from '../wire/frame.ts';
import type { FrameLane } from './lane.ts';
import type { Compactable, ReceiveCredit } from './receive-credit.ts';
import { UnfinishedMessage, type UnfinishedMessages } from './unfinished-messages.ts';
import { MessageAssembler } from './whole-message.ts';
import { WindowGrowth } from './window-growth.ts';

/** The reader of a stream of messages. */
export interface InboundReader {
  /** A message while the reader was waiting for one; valid after the call. */
  onMessage(bytes: Buffer, start: number, end: number): void;
  /** The stream ended, with an error or without, while the reader was waiting. */
  onFinished(error: RpcError | undefined): void;
}

/**
 * The receiving side of a stream, with its flow control. The sender's credit bounds what is unread.
 * Credit is granted again, in batches, as the application reads, and {@link WindowGrowth} adds to
 * it. Fragments of an incomplete message are granted again at once when nothing else waits, because
 * they cannot be read yet.
 *
 * States: open, finished (END, ERROR or a lost connection; queued messages can still be read),
 * discarded (the application reads no more).
 */
export class InboundMessages extends UnfinishedMessage implements Compactable {
  readonly #credit: ReceiveCredit;
  /** Unread messages. After {@link take}, its fields hold the message that was taken. */
  readonly queue: InboundQueue = new InboundQueue();
  /** Whether unread messages hold credit of the connection too, and not only of their call. */
  #holdsConnectionCredit = true;
  #isRelayed = false;
  #reader: InboundReader | undefined;
  #isWaiting = false;
  #isFinished = false;
  #isDiscarded = false;
  #error: RpcError | undefined;
  /** How much the sender may still send. */
  #window: number;
  /** Consumed and not granted again yet. */
  #owed = 0;
  /** Created at the first grant, because most streams end before they need one. */
  #growth: WindowGrowth | undefined;
  /** Compaction is scheduled for the end of this event-loop iteration. */
  #isCompactionDue = false;
  /** The charge of the fragments of an incomplete message, as far as it was not consumed. */
  #partialCharge = 0;
  /**
   * The part of the first unread message whose credit was granted again while it arrived. It counts
   * as memory all the same.
   */
  #grantedBytes = 0;
  /** What the fragments behind unread messages take in memory beyond their charge. */
  #slackBytes = 0;

  constructor(unfinished: UnfinishedMessages, lane: FrameLane, callId: number) {
    const { credit } = unfinished;
    super(unfinished, lane, callId, new MessageAssembler(credit.settings.maxMessageBytes));
    this.#credit = credit;
    this.#window = credit.settings.callCreditBytes;
  }

  get isHeldBack(): boolean {
    return this.#owed * 2 >= this.#credit.settings.callCreditBytes;
  }

  releaseCredit(): void {
    this.#growth ??= new WindowGrowth(this.#credit);
    this.#owed += this.#growth.grow(this.#owed);
    this.#window += this.#owed;
    this.lane.sendCredit(this.callId, this.#owed);
    this.#owed = 0;
  }

  /**
   * Call it before the first message. If the reader stalls, only the call's credit is received
   * ahead, however large a message is.
   */
  relay(): void {
    this.#isRelayed = true;
  }

  setReader(reader: InboundReader): void {
    this.#reader = reader;
  }

  /**
   * Takes a MESSAGE frame. Returns what is wrong with it, if anything: the sender exceeded its
   * credit, or the message is too large.
   */
  receive(frame: Frame): 'ok' | 'partial' | 'overdrawn' | 'tooLarge' {
    const { charge } = frame;
    this.#window -= charge;
    if (this.#window < 0 || !this.admit(frame)) return 'overdrawn';
    if (this.#isFinished || this.#isDiscarded) {
      this.#giveBack(charge);
      return 'ok';
    }
    if (this.message.isWhole(frame)) {
      this.#deliver(frame.bytes, frame.start, frame.end, charge);
      return 'ok';
    }
    const outcome = this.message.add(frame);
    this.#partialCharge += charge;
    if (outcome === 'tooLarge') return 'tooLarge';
    if (outcome === 'partial') {
      if (this.#isRelayed ? this.#isWaiting : this.queue.length === 0) this.#releasePartial();
      else this.#countSlack(this.message.partialBytes() - this.message.partialLength);
      return 'partial';
    }
    this.unfinished.remove(this);
    this.isContinuing = true;
    this.#deliverAssembled();
    return 'ok';
  }

  /** Whether a message is incomplete: END must not come now. */
  get isPartial(): boolean {
    return this.message.isPartial;
  }

  /** Whether no more messages will come. Queued ones can still be read. */
  get isFinished(): boolean {
    return this.#isFinished;
  }

  /** Why the stream failed, if it did. Report it after the queued messages. */
  get error(): RpcError | undefined {
    return this.#error;
  }

  /**
   * Takes the next message out of the {@link queue}, into the queue's fields. False when there is
   * none.
   */
  take(): boolean {
    if (!this.queue.take()) return false;
    this.#compactLater();
    if (this.#grantedBytes > 0) this.#countGranted(0);
    this.#consume(this.queue.charge);
    if (this.queue.length === 0 && this.message.isPartial && !this.#isRelayed) this.#releasePartial();
    return true;
  }

  /**
   * Calls the reader once, with the next message or the end. Only valid when nothing is queued and
   * the stream is not finished.
   */
  wait(): void {
    this.#isWaiting = true;
    if (this.#isRelayed && this.message.isPartial) this.#releasePartial();
    this.pull();
  }

  pullIfWaiting(): void {
    if (this.#isWaiting) this.pull();
  }

  /** No more messages will come. Queued ones can still be read. */
  finish(error: RpcError | undefined): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#error = error;
    this.#dropPartial();
    this.#growth?.repay(this.queue.unreadCharge);
    if (this.#isWaiting) {
      this.#isWaiting = false;
      this.#reader?.onFinished(error);
    }
  }

  /**
   * The call has ended. Its caller may never read the rest, which therefore stops holding credit of
   * the connection.
   */
  leaveConnection(): void {
    this.#giveBack(this.queue.unreadCharge);
    this.#holdsConnectionCredit = false;
  }

  /**
   * Call it before {@link discard} if the reader may go on. A stream that has ended well fails too
   * if messages are unread, or it would seem complete without them.
   */
  cutOff(error: RpcError): void {
    if (this.queue.length > 0) this.#error ??= error;
    this.finish(error);
  }

  /**
   * The application reads no more: drops what is queued and returns its credit to the connection.
   */
  discard(): void {
    if (this.#isDiscarded) return;
    this.#isDiscarded = true;
    this.#isWaiting = false;
    this.#giveBack(this.queue.unreadCharge);
    this.queue.clear();
    this.#countGranted(0);
    this.#dropPartial();
    this.#growth?.repay(0);
  }

  #deliverAssembled(): void {
    const { bytes, start, end } = this.message;
    this.message.release();
    const charge = this.#takePartialCharge();
    if (!this.#isWaiting && end - start > charge) this.#countGranted(end - start - charge);
    this.#deliver(bytes, start, end, charge);
  }

  #takePartialCharge(): number {
    const charge = this.#partialCharge;
    this.#partialCharge = 0;
    this.#countSlack(0);
    return charge;
  }

  #countSlack(bytes: number): void {
    this.#credit.memory.addInput(bytes - this.#slackBytes);
    this.#slackBytes = bytes;
  }

  #countGranted(bytes: number): void {
    this.#credit.memory.addInput(bytes - this.#grantedBytes);
    this.#grantedBytes = bytes;
  }

  #deliver(bytes: Buffer, start: number, end: number, charge: number): void {
    if (this.#isWaiting) {
      this.#isWaiting = false;
      this.#consume(charge);
      this.#reader?.onMessage(bytes, start, end);
      return;
    }
    this.queue.push(bytes, start, end, charge);
    this.#compactLater();
  }

  #compactLater(): void {
    if (this.#isCompactionDue) return;
    this.#isCompactionDue = true;
    this.#credit.compactLater(this);
  }

  /**
   * A fast reader has read everything by now. What waits for a slow one is copied out of its
   * chunks.
   */
  compact(): void {
    this.#isCompactionDue = false;
    this.queue.compact();
  }

  /** Nothing waits before the incomplete message: its sender may go on. */
  #releasePartial(): void {
    const charge = this.#takePartialCharge();
    this.unfinished.count(this);
    this.#consume(charge);
  }

  #dropPartial(): void {
    this.#giveBack(this.#takePartialCharge());
    this.message.clear();
    this.unfinished.remove(this);
  }

  #consume(charge: number): void {
    this.#giveBack(charge);
    if (this.#isFinished) return this.#growth?.repay(this.queue.unreadCharge);
    this.#owed += charge;
    if (!this.isHeldBack) return;
    if (this.list === undefined || this.unfinished.mayGrow(this)) this.releaseCredit();
    // Other messages go first. Without a word, the sender would take this reader for a stalled one.
    else if (this.#isRelayed) this.lane.sendCredit(this.callId, 0);
  }

  #giveBack(charge: number): void {
    if (this.#holdsConnectionCredit) this.#credit.giveBack(charge);
  }
}

/**
 * The unread messages of a stream, in order. Messages from one chunk of input share a segment, a
 * buffer and three numbers for each message, so that an unread message costs no object.
 */
export class InboundQueue {
  /** The message that {@link take} returned. */
  bytes: Buffer = EMPTY;
  start = 0;
  end = 0;
  charge = 0;
  /** The credit that all unread messages use. */
  unreadCharge = 0;
  #length = 0;
  #segments: Segment[] = [];
  #first = 0;

  get length(): number {
    return this.#length;
  }

  /** Adds a message that uses `charge` bytes of credit. */
  push(bytes: Buffer, start: number, end: number, charge: number): void {
    const last = this.#segments[this.#segments.length - 1];
    if (last !== undefined && last.bytes === bytes) {
      last.bounds.push(start, end, charge);
    } else {
      this.#segments.push({ bytes, bounds: [start, end, charge], read: 0, isOwn: false });
    }
    this.#length++;
    this.unreadCharge += charge;
  }

  /**
   * Takes the oldest message into the fields bytes, start, end and charge, where it stays until the
   * next call. False when there is none.
   */
  take(): boolean {
    if (this.#length === 0) return false;
    const segment = this.#segments[this.#first] as Segment;
    const { bounds, read } = segment;
    this.bytes = segment.bytes;
    this.start = bounds[read] as number;
    this.end = bounds[read + 1] as number;
    this.charge = bounds[read + 2] as number;
    segment.read = read + BOUNDS;
    this.#length--;
    this.unreadCharge -= this.charge;
    if (segment.read === bounds.length) this.#dropFirst();
    return true;
  }

  /** Drops all messages. */
  clear(): void {
    while (this.take());
    this.bytes = EMPTY;
  }

  /**
   * Copies unread messages out of their chunks of input, and out of a copy that is mostly read. A
   * message may be much smaller than its buffer: a slow reader would otherwise keep far more in
   * memory than its credit allows.
   */
  compact(): void {
    this.bytes = EMPTY;
    const segments = this.#segments;
    const first = segments[this.#first];
    if (first?.isOwn && isMostlyRead(first) && !isDetached(first)) segments[this.#first] = toOwn([first]);
    let fresh = segments.length;
    while (fresh > this.#first && !(segments[fresh - 1] as Segment).isOwn) fresh--;
    for (const segment of segments.splice(fresh)) {
      const last = segments.length > this.#first ? segments[segments.length - 1] : undefined;
      // Messages that arrive one by one share a buffer: a buffer for each would cost many times
      // their size.
      if (isDetached(segment) || fillsItsBuffer(segment)) segments.push({ ...segment, isOwn: true });
      else if (last === undefined || !isSmall(last) || isDetached(last)) segments.push(toOwn([segment]));
      else segments[segments.length - 1] = toOwn([last, segment]);
    }
  }

  #dropFirst(): void {
    this.#first++;
    if (this.#first === this.#segments.length) {
      this.#segments.length = 0;
      this.#first = 0;
    } else if (this.#first > COMPACT_ABOVE && this.#first * 2 > this.#segments.length) {
      this.#segments = this.#segments.slice(this.#first);
      this.#first = 0;
    } else {
      this.#segments[this.#first - 1] = TAKEN;
    }
  }
}

interface Segment {
  readonly bytes: Buffer;
  /** Start, end and charge of each message. */
  readonly bounds: number[];
  /** Where the bounds of the next message begin. */
  read: number;
  /** Whether the buffer holds only these messages. */
  readonly isOwn: boolean;
}

function isSmall({ bytes, bounds }: Segment): boolean {
  return bytes.length < JOINED_BYTES && bounds.length < JOINED_MESSAGES * BOUNDS;
}

/** Empty messages take memory too, for their bounds. */
function isMostlyRead({ bytes, bounds, read }: Segment): boolean {
  const readBytes = (bounds[read] as number) + read * NUMBER_BYTES;
  return readBytes > KEPT_BYTES && readBytes * 2 > bytes.length + bounds.length * NUMBER_BYTES;
}

/**
 * Whether a segment is one large message whose buffer is no larger than its charge, so that a copy
 * would free nothing. That holds for a large message that was joined from several frames, which
 * therefore keeps a buffer that the application can transfer.
 */
function fillsItsBuffer({ bytes, bounds }: Segment): boolean {
  const size = (bounds[1] as number) - (bounds[0] as number);
  return bounds.length === BOUNDS && size >= JOINED_BYTES && bytes.buffer.byteLength <= size + MESSAGE_CHARGE_BYTES;
}

/**
 * The application took the memory away with an earlier message. Reading these fails their call;
 * copying them would throw where nothing catches it.
 */
function isDetached({ bytes, bounds }: Segment): boolean {
  return bytes.length < (bounds[bounds.length - 2] as number);
}

/** Copies the unread messages of some segments into a new buffer. */
function toOwn(parts: readonly Segment[]): Segment {
  let total = 0;
  for (const { bounds, read } of parts) {
    for (let i = read; i < bounds.length; i += BOUNDS) total += (bounds[i + 1] as number) - (bounds[i] as number);
  }
  const copy = Buffer.allocUnsafeSlow(total);
  const moved: number[] = [];
  let position = 0;
  for (const { bytes, bounds, read, isOwn } of parts) {
    // In a buffer of their own, messages have no gaps between them.
    if (isOwn) bytes.copy(copy, position, bounds[read], bounds[bounds.length - 2]);
    for (let i = read; i < bounds.length; i += BOUNDS) {
      const start = position;
      if (!isOwn) bytes.copy(copy, position, bounds[i], bounds[i + 1]);
      position += (bounds[i + 1] as number) - (bounds[i] as number);
      moved.push(start, position, bounds[i + 2] as number);
    }
  }
  return { bytes: copy, bounds: moved, read: 0, isOwn: true };
}

const EMPTY = Buffer.alloc(0);
const TAKEN: Segment = { bytes: EMPTY, bounds: [], read: 0, isOwn: true };
const BOUNDS = 3;
const NUMBER_BYTES = 8;
const COMPACT_ABOVE = 64;

/** Freeing less is not worth a new buffer. */
const KEPT_BYTES = 256;

/** While a segment is below both, the messages of the next one are added to it. */
const JOINED_BYTES = 4_096;
const JOINED_MESSAGES = 64;
