import { wordAt } from '../../base/util/byte-reader.ts';
import { Queue } from '../../base/util/lists.ts';
import { leaveSpare, MIN_SPARE_BYTES, takeSpare } from '../../base/util/spare-buffer.ts';
import {
  FRAME_HEADER_BYTES,
  type Frame,
  FrameFlag,
  FrameType,
  MAX_FRAME_PAYLOAD_BYTES,
  MESSAGE_CHARGE_BYTES,
} from './frame.ts';

/**
 * Cuts the bytes of one lane into frames, however they were split on the way. A frame within a
 * chunk is a view of it. A frame that crosses chunks is copied, except for the fragments of large
 * messages: they are copied anyway when the message is joined, so they are passed on in pieces
 * where chunks end.
 */
export class FrameDecoder {
  readonly #sink: (frame: Frame) => void;
  readonly #frame: Frame = {
    type: 0,
    flags: 0,
    callId: 0,
    isBorrowed: false,
    charge: 0,
    bytes: EMPTY,
    start: 0,
    end: 0,
  };
  /** A frame that crosses chunks is joined here: its header first, then all of it. */
  #partial: Buffer = EMPTY;
  #partialLength = 0;
  /**
   * The missing bytes of a fragment that was passed on in part. Type and call are still in the
   * frame.
   */
  #pieceLeft = 0;
  /**
   * The flags in the header of that fragment. Its last piece gets them, and the others also MORE.
   */
  #pieceFlags = 0;
  /**
   * The call of the last MESSAGE frame if that had MORE, otherwise -1. Its next frame is a
   * fragment.
   */
  #continuedCallId = -1;
  /** The joined frame is the rest of a fragment that was already charged. */
  #isRest = false;
  /** Also when it is stopped. */
  #isPaused = false;
  #stopped = false;
  /** What came while it was paused, after the rest of the chunk in which that happened. */
  #waiting: Queue<WaitingInput> | undefined;
  #unread: WaitingInput | undefined;
  #waitingBytes = 0;

  /** `sink` takes the frames. The frame object is reused: read it before returning. */
  constructor(sink: (frame: Frame) => void) {
    this.#sink = sink;
  }

  /** No frame follows, also when the sink calls this. */
  stop(): void {
    this.#stopped = true;
    this.#isPaused = true;
    this.#partial = EMPTY;
    this.#unread = undefined;
    this.#waiting = undefined;
    this.#waitingBytes = 0;
  }

  /** The memory of the input that waits because it is paused. */
  get heldBytes(): number {
    return this.#waitingBytes + (this.#unread?.bytes.buffer.byteLength ?? 0);
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /**
   * No frame follows before {@link resume}, also when the sink calls this. What is pushed meanwhile
   * waits.
   */
  pause(): void {
    this.#isPaused = true;
  }

  /** Cuts what waits, until it is paused again. Returns as {@link push}. */
  resume(): string | undefined {
    this.#isPaused = this.#stopped;
    while (!this.#isPaused) {
      const input = this.#unread ?? this.#waiting?.shift();
      if (input === undefined) return undefined;
      if (this.#unread === undefined) this.#waitingBytes -= waitingBytesOf(input);
      else if (input.bytes.length === 0) return this.#detached();
      this.#unread = undefined;
      const violation = this.#cut(input.bytes, input.isSpare);
      if (input.isSpare) leaveSpare(input.bytes);
      if (violation !== undefined) return violation;
    }
    return undefined;
  }

  /**
   * Takes the next bytes. Returns how the peer broke the protocol, if it did; nothing may be pushed
   * after that. Borrowed bytes are overwritten after the call, so they are copied, except for the
   * fragments of large messages, which are copied later anyway.
   */
  push(chunk: Buffer, isBorrowed = false): string | undefined {
    if (this.#isPaused) return this.#wait(toWaitingInput(chunk, isBorrowed));
    const mayHaveLargeFrames = chunk.length >= LARGE_FRAME_BYTES || this.#pieceLeft > 0 || this.#isFragment(chunk, 0);
    return isBorrowed && !mayHaveLargeFrames ? this.#cut(Buffer.from(chunk), false) : this.#cut(chunk, isBorrowed);
  }

  #cut(chunk: Buffer, isBorrowed: boolean): string | undefined {
    let position = 0;
    let copies = 0;
    const size = chunk.length;
    this.#frame.isBorrowed = isBorrowed;
    if (this.#pieceLeft > 0) {
      position = this.#goOn(chunk);
      if (this.#pieceLeft > 0) return this.#forget();
    } else if (this.#partialLength > 0) {
      position = this.#complete(chunk);
      if (position < 0) return this.#tooLong();
      if (this.#partialLength > 0) return undefined;
    }
    while (chunk.length - position >= FRAME_HEADER_BYTES && !this.#isPaused) {
      const needsCopy = isBorrowed && !this.#isFragment(chunk, position);
      const length = (chunk[position] as number) | ((chunk[position + 1] as number) << 8);
      const isSmallCopy = needsCopy && length < LARGE_FRAME_BYTES;
      if (isSmallCopy && ++copies > MAX_SINGLE_COPIES) return this.#cut(Buffer.from(chunk.subarray(position)), false);
      if (length > MAX_FRAME_PAYLOAD_BYTES) {
        this.#frame.end = length;
        return this.#tooLong();
      }
      const next = position + FRAME_HEADER_BYTES + length;
      if (next > chunk.length) {
        if (!this.#isDivisible(chunk, position)) break;
        this.#pieceLeft = next - chunk.length;
        this.#emit(chunk, position, chunk.length);
        return this.#forget();
      }
      if (needsCopy) this.#emitOwn(copyFrame(chunk.subarray(position, next)));
      else this.#emit(chunk, position, next);
      position = next;
    }
    if (chunk.length < size && position < size) return this.#detached();
    if (position < chunk.length && !this.#stopped) {
      const rest = chunk.subarray(position);
      if (this.#isPaused) this.#unread = toWaitingInput(rest, isBorrowed);
      else this.#keep(chunk, position);
    }
    return this.#forget();
  }

  #wait(input: WaitingInput): undefined {
    if (this.#stopped) return;
    this.#waiting ??= new Queue();
    this.#waiting.push(input);
    this.#waitingBytes += waitingBytesOf(input);
  }

  /** An idle lane keeps no input in memory. */
  #forget(): undefined {
    this.#frame.bytes = EMPTY;
    return undefined;
  }

  /** Passes on a frame that has memory of its own, whether or not the chunk is borrowed. */
  #emitOwn(bytes: Buffer): void {
    const { isBorrowed } = this.#frame;
    this.#frame.isBorrowed = false;
    this.#emit(bytes, 0, bytes.length);
    this.#frame.isBorrowed = isBorrowed;
  }

  #emit(bytes: Buffer, position: number, end: number): void {
    const frame = this.#frame;
    frame.type = bytes[position + 2] as number;
    frame.flags = bytes[position + 3] as number;
    frame.callId = callIdAt(bytes, position);
    if (frame.type === FrameType.MESSAGE) this.#noteMessage(frame);
    if (frame.bytes !== bytes) frame.bytes = bytes;
    frame.start = position + FRAME_HEADER_BYTES;
    frame.end = end;
    frame.charge = end - frame.start + MESSAGE_CHARGE_BYTES;
    if (this.#isRest) this.#endRest();
    this.#sink(frame);
  }

  #noteMessage(frame: Frame): void {
    this.#continuedCallId = (frame.flags & FrameFlag.MORE) === 0 ? -1 : frame.callId;
    if (this.#pieceLeft === 0) return;
    this.#pieceFlags = frame.flags;
    frame.flags |= FrameFlag.MORE;
  }

  /** Whether the frame at this position is known to be part of a message of several frames. */
  #isFragment(chunk: Buffer, position: number): boolean {
    if (chunk[position + 2] !== FrameType.MESSAGE) return false;
    return (
      ((chunk[position + 3] as number) & FrameFlag.MORE) !== 0 || callIdAt(chunk, position) === this.#continuedCallId
    );
  }

  /**
   * Whether the frame that crosses the end of the chunk can be passed on in pieces, and enough of
   * it has arrived.
   */
  #isDivisible(chunk: Buffer, position: number): boolean {
    return this.#isFragment(chunk, position) && chunk.length - position - FRAME_HEADER_BYTES >= MIN_PIECE_BYTES;
  }

  /**
   * Passes on the next piece of a fragment. A small one waits for the rest. Returns the position
   * after it.
   */
  #goOn(chunk: Buffer): number {
    const frame = this.#frame;
    const size = Math.min(this.#pieceLeft, chunk.length);
    if (size < this.#pieceLeft && size < MIN_PIECE_BYTES) return this.#keepRest(chunk);
    this.#pieceLeft -= size;
    if (this.#pieceLeft === 0) frame.flags = this.#pieceFlags;
    frame.bytes = chunk;
    frame.start = 0;
    frame.end = size;
    frame.charge = size;
    this.#sink(frame);
    return size;
  }

  /** Joins the rest of a fragment as if it were a frame. */
  #keepRest(chunk: Buffer): number {
    const { type, callId } = this.#frame;
    const partial = Buffer.allocUnsafeSlow(FRAME_HEADER_BYTES + this.#pieceLeft);
    partial.writeUInt16LE(this.#pieceLeft, 0);
    partial[2] = type;
    partial[3] = this.#pieceFlags;
    partial.writeUInt32LE(callId, 4);
    this.#partial = partial;
    this.#partialLength = FRAME_HEADER_BYTES + chunk.copy(partial, FRAME_HEADER_BYTES);
    this.#pieceLeft = 0;
    this.#isRest = true;
    return chunk.length;
  }

  #endRest(): void {
    this.#isRest = false;
    this.#frame.charge -= MESSAGE_CHARGE_BYTES;
  }

  #keep(chunk: Buffer, position: number): void {
    const rest = chunk.length - position;
    const known = rest >= FRAME_HEADER_BYTES;
    const size = known ? FRAME_HEADER_BYTES + chunk.readUInt16LE(position) : FRAME_HEADER_BYTES;
    this.#partial = Buffer.allocUnsafeSlow(size);
    chunk.copy(this.#partial, 0, position);
    this.#partialLength = rest;
  }

  /**
   * Continues a frame that began in an earlier chunk. Returns the position after it, or -1 when the
   * frame is too long.
   */
  #complete(chunk: Buffer): number {
    let position = 0;
    if (this.#partialLength < FRAME_HEADER_BYTES) {
      position = this.#fill(chunk, 0, FRAME_HEADER_BYTES);
      if (this.#partialLength < FRAME_HEADER_BYTES) return position;
    }
    const length = this.#partial.readUInt16LE(0);
    if (length > MAX_FRAME_PAYLOAD_BYTES) {
      this.#frame.end = length;
      return -1;
    }
    const size = FRAME_HEADER_BYTES + length;
    if (this.#partial.length < size) {
      const whole = Buffer.allocUnsafeSlow(size);
      this.#partial.copy(whole, 0, 0, this.#partialLength);
      this.#partial = whole;
    }
    position = this.#fill(chunk, position, size);
    if (this.#partialLength < size) return position;
    const whole = this.#partial;
    this.#partial = EMPTY;
    this.#partialLength = 0;
    this.#emitOwn(whole);
    return position;
  }

  #fill(chunk: Buffer, position: number, upTo: number): number {
    const taken = Math.min(upTo - this.#partialLength, chunk.length - position);
    chunk.copy(this.#partial, this.#partialLength, position, position + taken);
    this.#partialLength += taken;
    return position + taken;
  }

  /**
   * Some versions of Node.js detach even memory that is marked as untransferable. The next frame
   * cannot be found then.
   */
  #detached(): string {
    this.stop();
    return 'input was lost because the application detached the buffer of received bytes: copy them before transferring them';
  }

  #tooLong(): string {
    this.stop();
    return `a frame claims a payload of ${this.#frame.end} bytes, the limit is ${MAX_FRAME_PAYLOAD_BYTES}`;
  }
}

/** Input that waits while the decoder is paused. */
interface WaitingInput {
  readonly bytes: Buffer;
  /** Whether the bytes are in a spare buffer. They are then decoded as borrowed bytes. */
  readonly isSpare: boolean;
}

/** Copies borrowed bytes. Bulk transfers pause the decoder often, so large copies reuse memory. */
function toWaitingInput(bytes: Buffer, isBorrowed: boolean): WaitingInput {
  if (!isBorrowed) return { bytes, isSpare: false };
  if (bytes.length < MIN_SPARE_BYTES) return { bytes: Buffer.from(bytes), isSpare: false };
  const spare = takeSpare(bytes.length);
  return { bytes: spare.subarray(0, bytes.copy(spare)), isSpare: true };
}

function waitingBytesOf({ bytes, isSpare }: WaitingInput): number {
  return isSpare ? bytes.buffer.byteLength : bytes.length;
}

/**
 * A large frame avoids the buffer pool of Node.js, because a kept message would pin a whole slab.
 */
function copyFrame(frame: Buffer): Buffer {
  if (frame.length < LARGE_FRAME_BYTES) return Buffer.from(frame);
  const copy = Buffer.allocUnsafeSlow(frame.length);
  copy.set(frame);
  return copy;
}

function callIdAt(chunk: Buffer, position: number): number {
  return wordAt(chunk, position + 4) >>> 0;
}

/** Pieces of this size are no more work than the fragments that a message may have. */
const MIN_PIECE_BYTES = 1_024;

/**
 * A few other frames come between the fragments of large messages. Where there are more, one copy
 * of the whole chunk is cheaper.
 */
const MAX_SINGLE_COPIES = 6;

/**
 * A borrowed frame of this size gets its own copy, which need not be copied again for a slow
 * reader.
 */
const LARGE_FRAME_BYTES = 8_192;

const EMPTY = Buffer.alloc(0);
