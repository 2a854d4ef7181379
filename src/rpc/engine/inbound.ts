import type { RpcError } from '../../base/errors/rpc-error.ts';
import { MAX_SPARE_OVERSIZE } from '../../base/util/message-buffers.ts';
import { type Frame, MESSAGE_CHARGE_BYTES } from '../wire/frame.ts';
import type { FrameLane } from './lane.ts';
import type { Compactable, ReceiveCredit } from './receive-credit.ts';
import { UnfinishedMessage, type UnfinishedMessages } from './unfinished-messages.ts';
import { MessageAssembler } from './whole-message.ts';
import { WindowGrowth } from './window-growth.ts';

/** The reader of a stream of messages. */
export interface InboundReader {
  /** Delivers the message that the reader was waiting for. The reader then owns the bytes. */
  onMessage(bytes: Buffer, start: number, end: number): void;
  /** The stream ended, with an error or without, while the reader was waiting. */
  onFinished(error: RpcError | undefined): void;
}

/**
 * The receiving side of a stream, with credit-based flow control. Credit is the number of bytes
 * that the sender may still send, so it bounds the unread data. Each frame uses up its "charge":
 * its payload size plus a fixed overhead. Credit is granted again in batches as the application
 * reads, and {@link WindowGrowth} adds to it.
 *
 * The application cannot read an incomplete message. So the credit for the fragments of such a
 * message is granted again as they arrive, provided that no unread message is ahead of them.
 *
 * States: open, finished (after END, ERROR or a lost connection; queued messages can still be
 * read), discarded (the application has stopped reading).
 */
export class InboundMessages extends UnfinishedMessage implements Compactable {
  readonly #credit: ReceiveCredit;
  /** Unread messages. After {@link take}, its fields hold the message that was taken. */
  readonly queue: InboundQueue = new InboundQueue();
  /**
   * Whether unread messages also hold the connection's credit, in addition to the call's credit.
   */
  #holdsConnectionCredit = true;
  #isRelayed = false;
  #reader: InboundReader | undefined;
  #isReaderWaiting = false;
  #isFinished = false;
  #isDiscarded = false;
  #error: RpcError | undefined;
  /** How many more bytes the sender may send on this stream. */
  #windowBytes: number;
  /** Credit that the reader has consumed, and that has not been granted to the sender again yet. */
  #ungrantedBytes = 0;
  /** Created at the first grant of credit, because most streams end before any grant is needed. */
  #windowGrowth: WindowGrowth | undefined;
  /** Compaction is scheduled for the end of this event-loop iteration. */
  #isCompactionDue = false;
  /**
   * How much credit the fragments of the incomplete message still hold. Credit that was already
   * released is not included.
   */
  #partialChargeBytes = 0;
  /**
   * The credit for a large message can be released while the message is still arriving. This is how
   * many bytes of the first unread message were released in that way. Flow control no longer limits
   * these bytes, so they are counted separately as memory.
   */
  #grantedBytes = 0;
  /**
   * The buffers of the incomplete message can be larger than the bytes received so far. This is the
   * excess, in bytes. It is tracked here only while the message's fragments still hold their
   * credit.
   */
  #slackBytes = 0;

  constructor(unfinished: UnfinishedMessages, lane: FrameLane, callId: number) {
    const { credit } = unfinished;
    super(unfinished, lane, callId, new MessageAssembler(credit.settings.maxMessageBytes));
    this.#credit = credit;
    this.#windowBytes = credit.settings.callCreditBytes;
  }

  get isHeldBack(): boolean {
    return this.#ungrantedBytes * 2 >= this.#credit.settings.callCreditBytes;
  }

  releaseCredit(): void {
    this.#windowGrowth ??= new WindowGrowth(this.#credit);
    this.#ungrantedBytes += this.#windowGrowth.resize(this.#ungrantedBytes);
    this.#windowBytes += this.#ungrantedBytes;
    this.lane.sendCredit(this.callId, this.#ungrantedBytes);
    this.#ungrantedBytes = 0;
  }

  /**
   * Makes the stream release the credit of an incomplete message only while the reader is waiting
   * for that message. If the reader stalls, no more than the call's window is then buffered,
   * however large a message is. Call this before the first message arrives.
   */
  relay(): void {
    this.#isRelayed = true;
  }

  setReader(reader: InboundReader): void {
    this.#reader = reader;
  }

  /**
   * Handles a MESSAGE frame. Returns `partial` if the message continues in another frame,
   * `overdrawn` if the sender exceeded its credit, and `tooLarge` if the message exceeds the limit.
   */
  receive(frame: Frame): 'ok' | 'partial' | 'overdrawn' | 'tooLarge' {
    const { charge } = frame;
    this.#windowBytes -= charge;
    if (this.#windowBytes < 0 || !this.admit(frame)) return 'overdrawn';
    if (this.#isFinished || this.#isDiscarded) {
      this.#returnCredit(charge);
      return 'ok';
    }
    if (this.message.isWhole(frame)) {
      this.#deliverMessage(frame.bytes, frame.start, frame.end, charge);
      return 'ok';
    }
    const assemblyOutcome = this.message.add(frame);
    this.#partialChargeBytes += charge;
    if (assemblyOutcome === 'tooLarge') return 'tooLarge';
    if (assemblyOutcome === 'partial') {
      if (this.#isRelayed ? this.#isReaderWaiting : this.queue.length === 0) this.#releasePartial();
      else this.#setSlackBytes(this.message.partialBytes() - this.message.partialLength);
      this.#updateExemption();
      return 'partial';
    }
    this.unfinished.remove(this);
    this.isContinuing = true;
    this.#deliverAssembled();
    return 'ok';
  }

  /** Whether a message is only partly received. An END frame in this state is a protocol error. */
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
   * Removes the next message from the {@link queue} and exposes it in the queue's fields. Returns
   * false if the queue is empty.
   */
  take(): boolean {
    if (!this.queue.take()) return false;
    this.#compactLater();
    if (this.#grantedBytes > 0) this.#setGrantedBytes(0);
    this.#consumeCharge(this.queue.charge);
    if (this.queue.length === 0 && this.message.isPartial && !this.#isRelayed) this.#releasePartial();
    return true;
  }

  /**
   * Requests one callback to the reader, with the next message or the end of the stream. Call this
   * only when the queue is empty and the stream has not finished.
   */
  wait(): void {
    this.#isReaderWaiting = true;
    if (this.#isRelayed && this.message.isPartial) this.#releasePartial();
    this.pull();
  }

  pullIfWaiting(): void {
    if (this.#isReaderWaiting) this.pull();
  }

  /** Marks the stream as finished, with `error` if it failed. Queued messages can still be read. */
  finish(error: RpcError | undefined): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#error = error;
    this.#dropPartial();
    this.#windowGrowth?.repay(this.queue.unreadCharge);
    if (this.#isReaderWaiting) {
      this.#isReaderWaiting = false;
      this.#reader?.onFinished(error);
    }
  }

  /**
   * Returns the credit of the unread messages to the connection, after the call has ended. The
   * caller may never read those messages, and they must not hold up other calls.
   */
  leaveConnection(): void {
    if (!this.#holdsConnectionCredit) return;
    this.#holdsConnectionCredit = false;
    this.#updateExemption();
    this.#credit.giveBack(this.queue.unreadCharge);
  }

  /**
   * Fails the stream with `error`. Call this before {@link discard} if the application may continue
   * to read. Even a stream that has already ended normally fails if it has unread messages, because
   * it would otherwise appear complete without them.
   */
  cutOff(error: RpcError): void {
    if (this.queue.length > 0) this.#error ??= error;
    this.finish(error);
  }

  /**
   * Drops the queued messages and returns their credit to the connection, because the application
   * has stopped reading.
   */
  discard(): void {
    if (this.#isDiscarded) return;
    this.#isDiscarded = true;
    this.#isReaderWaiting = false;
    this.#returnCredit(this.queue.unreadCharge);
    this.queue.clear();
    this.#setGrantedBytes(0);
    this.#dropPartial();
    this.#windowGrowth?.repay(0);
  }

  #deliverAssembled(): void {
    const { bytes, start, end } = this.message;
    this.message.release();
    const chargedBytes = this.#takePartialCharge();
    if (!this.#isReaderWaiting && end - start > chargedBytes) this.#setGrantedBytes(end - start - chargedBytes);
    this.#deliverMessage(bytes, start, end, chargedBytes);
  }

  #takePartialCharge(): number {
    const chargedBytes = this.#partialChargeBytes;
    this.#partialChargeBytes = 0;
    this.#setSlackBytes(0);
    return chargedBytes;
  }

  #setSlackBytes(bytes: number): void {
    this.#credit.memory.addInput(bytes - this.#slackBytes);
    this.#slackBytes = bytes;
  }

  #setGrantedBytes(bytes: number): void {
    this.#credit.memory.addInput(bytes - this.#grantedBytes);
    this.#grantedBytes = bytes;
  }

  #deliverMessage(bytes: Buffer, start: number, end: number, charge: number): void {
    if (this.#isReaderWaiting) {
      this.#isReaderWaiting = false;
      this.#consumeCharge(charge);
      this.#reader?.onMessage(bytes, start, end);
      return;
    }
    this.queue.push(bytes, start, end, charge);
    this.#updateExemption();
    this.#compactLater();
  }

  #compactLater(): void {
    if (this.#isCompactionDue) return;
    this.#isCompactionDue = true;
    this.#credit.compactLater(this);
  }

  /**
   * Copies the unread messages out of their input chunks. This runs at the end of the event-loop
   * iteration, when a fast reader has already read everything, so only slow readers cause a copy.
   */
  compact(): void {
    this.#isCompactionDue = false;
    this.queue.compact();
  }

  /**
   * Releases the credit of the incomplete message's fragments, so that the sender can send the
   * rest. Called when no unread message is ahead of that message.
   */
  #releasePartial(): void {
    const chargedBytes = this.#takePartialCharge();
    this.unfinished.count(this);
    this.#consumeCharge(chargedBytes);
  }

  #dropPartial(): void {
    this.#returnCredit(this.#takePartialCharge());
    this.message.clear();
    this.unfinished.remove(this);
  }

  #consumeCharge(charge: number): void {
    this.#returnCredit(charge);
    if (this.#isFinished) return this.#windowGrowth?.repay(this.queue.unreadCharge);
    this.#ungrantedBytes += charge;
    if (!this.isHeldBack) return;
    if (this.list === undefined || this.unfinished.mayGrow(this)) this.releaseCredit();
    // Memory is short and older messages have priority. A grant of 0 tells the sender that the
    // reader is still waiting, so that the sender does not fail the stream as stalled.
    else if (this.#isRelayed) this.lane.sendCredit(this.callId, 0);
  }

  #returnCredit(charge: number): void {
    // The exemption ends first, so that the credit for exempt bytes is not granted a second time.
    this.#updateExemption();
    if (this.#holdsConnectionCredit) this.#credit.giveBack(charge);
  }

  #updateExemption(): void {
    if (this.#windowGrowth === undefined) return;
    const holdsCredit = this.#holdsConnectionCredit && !this.#isDiscarded;
    this.#windowGrowth.updateExemption(holdsCredit ? this.queue.unreadCharge + this.#partialChargeBytes : 0);
  }
}

/**
 * The unread messages of a stream, in order. Messages from the same chunk of input share a segment,
 * which consists of the buffer and three numbers per message. Queueing a message therefore needs no
 * object of its own.
 */
export class InboundQueue {
  /** This field and the next three describe the message that {@link take} removed last. */
  bytes: Buffer = EMPTY_BUFFER;
  start = 0;
  end = 0;
  charge = 0;
  /** The credit that all unread messages use. */
  unreadCharge = 0;
  #messageCount = 0;
  #segments: MessageSegment[] = [];
  #firstIndex = 0;

  get length(): number {
    return this.#messageCount;
  }

  /** Adds a message that uses `charge` bytes of credit. */
  push(bytes: Buffer, start: number, end: number, charge: number): void {
    const lastSegment = this.#segments[this.#segments.length - 1];
    if (lastSegment !== undefined && lastSegment.bytes === bytes) {
      lastSegment.bounds.push(start, end, charge);
    } else {
      this.#segments.push({ bytes, bounds: [start, end, charge], readIndex: 0, hasOwnBuffer: false });
    }
    this.#messageCount++;
    this.unreadCharge += charge;
  }

  /**
   * Removes the oldest message, and exposes it in the fields `bytes`, `start`, `end` and `charge`
   * until the next call. Returns false if the queue is empty.
   */
  take(): boolean {
    if (this.#messageCount === 0) return false;
    const segment = this.#segments[this.#firstIndex] as MessageSegment;
    const { bounds, readIndex } = segment;
    this.bytes = segment.bytes;
    this.start = bounds[readIndex] as number;
    this.end = bounds[readIndex + 1] as number;
    this.charge = bounds[readIndex + 2] as number;
    segment.readIndex = readIndex + NUMBERS_PER_MESSAGE;
    this.#messageCount--;
    this.unreadCharge -= this.charge;
    if (segment.readIndex === bounds.length) this.#dropFirstSegment();
    return true;
  }

  /** Drops all messages. */
  clear(): void {
    while (this.take());
    this.bytes = EMPTY_BUFFER;
  }

  /**
   * Copies the unread messages out of their input chunks, and out of an earlier copy that has
   * mostly been read. A small message keeps its whole buffer alive, so without this a slow reader
   * could hold far more memory than its credit allows.
   */
  compact(): void {
    this.bytes = EMPTY_BUFFER;
    const segments = this.#segments;
    const firstSegment = segments[this.#firstIndex];
    if (firstSegment?.hasOwnBuffer && isMostlyRead(firstSegment) && !isDetached(firstSegment))
      segments[this.#firstIndex] = copyToOwnBuffer(firstSegment);
    let firstUncompacted = segments.length;
    while (firstUncompacted > this.#firstIndex && !(segments[firstUncompacted - 1] as MessageSegment).hasOwnBuffer)
      firstUncompacted--;
    for (const segment of segments.splice(firstUncompacted)) {
      const lastSegment = segments.length > this.#firstIndex ? segments[segments.length - 1] : undefined;
      // Small segments are merged. For messages that arrive one at a time, a separate buffer for
      // each would cost many times their size.
      if (isDetached(segment) || fillsItsBuffer(segment)) segments.push({ ...segment, hasOwnBuffer: true });
      else if (lastSegment === undefined || !isSmallSegment(lastSegment) || isDetached(lastSegment))
        segments.push(copyToOwnBuffer(segment));
      else segments[segments.length - 1] = mergeSegments(lastSegment, segment);
    }
  }

  #dropFirstSegment(): void {
    this.#firstIndex++;
    if (this.#firstIndex === this.#segments.length) {
      this.#segments.length = 0;
      this.#firstIndex = 0;
    } else if (this.#firstIndex > MAX_CONSUMED_SEGMENTS && this.#firstIndex * 2 > this.#segments.length) {
      this.#segments = this.#segments.slice(this.#firstIndex);
      this.#firstIndex = 0;
    } else {
      this.#segments[this.#firstIndex - 1] = CONSUMED_SEGMENT;
    }
  }
}

interface MessageSegment {
  readonly bytes: Buffer;
  /** Start, end and charge of each message. */
  readonly bounds: number[];
  /** The index in `bounds` at which the next unread message begins. */
  readIndex: number;
  /** Whether the buffer holds only these messages. */
  readonly hasOwnBuffer: boolean;
}

function isSmallSegment({ bytes, bounds }: MessageSegment): boolean {
  return bytes.length < MERGE_BELOW_BYTES && bounds.length < MERGE_BELOW_MESSAGES * NUMBERS_PER_MESSAGE;
}

/**
 * Returns whether most of a segment's memory belongs to messages that have been read. The `bounds`
 * array is counted too, because even empty messages take memory there.
 */
function isMostlyRead({ bytes, bounds, readIndex }: MessageSegment): boolean {
  const readBytes = (bounds[readIndex] as number) + readIndex * BYTES_PER_NUMBER;
  return readBytes > MIN_FREED_BYTES && readBytes * 2 > bytes.length + bounds.length * BYTES_PER_NUMBER;
}

/**
 * Returns whether a segment is a single large message whose buffer is hardly larger than the
 * flow-control credit that the message has used. Copying such a message would free little memory. A
 * message that was reassembled from several frames is of this kind, so it keeps its buffer.
 */
function fillsItsBuffer({ bytes, bounds }: MessageSegment): boolean {
  const messageBytes = (bounds[1] as number) - (bounds[0] as number);
  return (
    bounds.length === NUMBERS_PER_MESSAGE &&
    messageBytes >= MERGE_BELOW_BYTES &&
    bytes.buffer.byteLength / MAX_SPARE_OVERSIZE <= messageBytes + MESSAGE_CHARGE_BYTES
  );
}

/**
 * Returns whether the segment's buffer is detached, which happens if the application transferred it
 * together with an earlier message. Such a segment must not be copied, because the copy would throw
 * where nothing catches the error. Reading its messages later fails only their call.
 */
function isDetached({ bytes, bounds }: MessageSegment): boolean {
  return bytes.length < (bounds[bounds.length - 2] as number);
}

/** Copies the unread messages of a segment into a new buffer, which is `spareBytes` longer. */
function copyToOwnBuffer(segment: MessageSegment, spareBytes = 0): MessageSegment {
  const usedBytes = unreadBytesOf(segment);
  const bytes = Buffer.allocUnsafeSlow(usedBytes + spareBytes);
  // The application can reach the whole buffer through a decoded byte array.
  if (spareBytes > 0) bytes.fill(0, usedBytes);
  return appendMessages({ bytes, bounds: [], readIndex: 0, hasOwnBuffer: true }, segment);
}

/**
 * Returns a segment with the unread messages of both segments. A new buffer gets spare capacity,
 * because allocating a buffer for each small message costs more than decoding that message.
 */
function mergeSegments(owned: MessageSegment, added: MessageSegment): MessageSegment {
  const addedBytes = unreadBytesOf(added);
  const hasCapacity = endOf(owned) + addedBytes <= owned.bytes.length;
  return appendMessages(hasCapacity ? owned : copyToOwnBuffer(owned, addedBytes + SPARE_BYTES), added);
}

/** Copies the unread messages of `source` after the messages of `target`, and returns `target`. */
function appendMessages(target: MessageSegment, source: MessageSegment): MessageSegment {
  const { bytes, bounds, readIndex, hasOwnBuffer } = source;
  let writeOffset = endOf(target);
  // In a buffer of their own, messages have no gaps between them.
  if (hasOwnBuffer) bytes.copy(target.bytes, writeOffset, bounds[readIndex], endOf(source));
  for (let i = readIndex; i < bounds.length; i += NUMBERS_PER_MESSAGE) {
    const messageStart = writeOffset;
    if (!hasOwnBuffer) bytes.copy(target.bytes, writeOffset, bounds[i], bounds[i + 1]);
    writeOffset += (bounds[i + 1] as number) - (bounds[i] as number);
    target.bounds.push(messageStart, writeOffset, bounds[i + 2] as number);
  }
  return target;
}

function unreadBytesOf({ bounds, readIndex }: MessageSegment): number {
  let totalBytes = 0;
  for (let i = readIndex; i < bounds.length; i += NUMBERS_PER_MESSAGE)
    totalBytes += (bounds[i + 1] as number) - (bounds[i] as number);
  return totalBytes;
}

function endOf({ bounds }: MessageSegment): number {
  return bounds.at(-2) ?? 0;
}

const EMPTY_BUFFER = Buffer.alloc(0);
const CONSUMED_SEGMENT: MessageSegment = { bytes: EMPTY_BUFFER, bounds: [], readIndex: 0, hasOwnBuffer: true };
const NUMBERS_PER_MESSAGE = 3;
const BYTES_PER_NUMBER = 8;
const MAX_CONSUMED_SEGMENTS = 64;

/** A segment is copied only if that frees more than this many bytes. */
const MIN_FREED_BYTES = 256;

/** Compaction merges the next segment into a segment that is below both of these limits. */
const MERGE_BELOW_BYTES = 4_096;
const MERGE_BELOW_MESSAGES = 64;
/** The capacity that a merged segment keeps for further messages. */
const SPARE_BYTES = 512;
