import { MIN_POOLED_BYTES, releaseToBufferPool, takePooledBuffer } from '../../base/util/buffer-pool.ts';
import { wordAt } from '../../base/util/byte-reader.ts';
import { Queue } from '../../base/util/lists.ts';
import {
  FRAME_HEADER_BYTES,
  type Frame,
  FrameFlag,
  FrameType,
  MAX_FRAME_PAYLOAD_BYTES,
  MESSAGE_CHARGE_BYTES,
} from './frame.ts';

/**
 * Splits the byte stream of one lane (a QUIC stream or TLS connection) into frames. The bytes
 * arrive in chunks of any size.
 *
 * A frame that lies within one chunk is delivered as a view of that chunk. A frame that spans
 * chunks is copied into one buffer. The exception is a fragment of a large message, which is
 * delivered in pieces that end where the chunks end, because message reassembly copies the
 * fragments anyway.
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
  /**
   * The buffer that collects a frame that spans chunks. It has the size of a header until the
   * frame's length is known.
   */
  #partial: Buffer = EMPTY;
  #partialLength = 0;
  /**
   * How many bytes are still missing from a fragment that is being delivered in pieces. `#frame`
   * still holds the fragment's type and call id.
   */
  #fragmentBytesLeft = 0;
  /**
   * The header flags of the fragment that is being delivered in pieces. The last piece gets exactly
   * these flags, and the earlier pieces get MORE in addition.
   */
  #fragmentFlags = 0;
  /**
   * The call id of the last MESSAGE frame if that frame had the flag MORE, otherwise -1. The next
   * MESSAGE frame of that call is then known to be a fragment.
   */
  #continuedCallId = -1;
  /**
   * Whether `#partial` holds the remainder of a fragment whose first piece was already delivered.
   * That piece has paid the fixed credit charge per frame.
   */
  #isFragmentRest = false;
  /** True while the decoder is paused, and also after it was stopped. */
  #isPaused = false;
  #stopped = false;
  /**
   * The chunks that were pushed while the decoder was paused. They are decoded after `#unread`,
   * which is the rest of the chunk during which the pause began.
   */
  #waiting: Queue<WaitingInput> | undefined;
  #unread: WaitingInput | undefined;
  #waitingBytes = 0;

  /**
   * `sink` is called with each frame. The frame object is reused, so `sink` must read it before
   * returning.
   */
  constructor(sink: (frame: Frame) => void) {
    this.#sink = sink;
  }

  /**
   * Stops the decoder permanently. No further frame is delivered, even if the sink itself calls
   * this method.
   */
  stop(): void {
    this.#stopped = true;
    this.#isPaused = true;
    this.#partial = EMPTY;
    this.#unread = undefined;
    this.#waiting = undefined;
    this.#waitingBytes = 0;
  }

  /** The bytes of memory held by input that is waiting for the decoder to resume. */
  get heldBytes(): number {
    return this.#waitingBytes + (this.#unread?.bytes.buffer.byteLength ?? 0);
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /**
   * Delivers no further frame until {@link resume}, even if the sink itself calls this method.
   * Chunks that are pushed in the meantime are queued.
   */
  pause(): void {
    this.#isPaused = true;
  }

  /**
   * Decodes the queued input until none is left or the decoder is paused again. Like {@link push},
   * returns a description of a protocol violation, if there is one.
   */
  resume(): string | undefined {
    this.#isPaused = this.#stopped;
    while (!this.#isPaused) {
      const input = this.#unread ?? this.#waiting?.shift();
      if (input === undefined) return undefined;
      if (this.#unread === undefined) this.#waitingBytes -= waitingBytesOf(input);
      else if (input.bytes.length === 0) return this.#failDetached();
      this.#unread = undefined;
      const violation = this.#decodeChunk(input.bytes, input.isPooled);
      if (input.isPooled) releaseToBufferPool(input.bytes);
      if (violation !== undefined) return violation;
    }
    return undefined;
  }

  /**
   * Decodes the next chunk. If the peer has violated the protocol, returns a description of the
   * violation, and nothing may be pushed afterwards.
   *
   * `isBorrowed` means that the transport overwrites the chunk after this call. Borrowed frames are
   * therefore copied, except for the fragments of large messages, which are copied during
   * reassembly anyway.
   */
  push(chunk: Buffer, isBorrowed = false): string | undefined {
    if (this.#isPaused) return this.#enqueue(toWaitingInput(chunk, isBorrowed));
    const mayHaveLargeFrames =
      chunk.length >= LARGE_FRAME_BYTES || this.#fragmentBytesLeft > 0 || this.#isFragment(chunk, 0);
    return isBorrowed && !mayHaveLargeFrames
      ? this.#decodeChunk(Buffer.from(chunk), false)
      : this.#decodeChunk(chunk, isBorrowed);
  }

  #decodeChunk(chunk: Buffer, isBorrowed: boolean): string | undefined {
    let position = 0;
    let copies = 0;
    const size = chunk.length;
    this.#frame.isBorrowed = isBorrowed;
    if (this.#fragmentBytesLeft > 0) {
      position = this.#continueFragment(chunk);
      if (this.#fragmentBytesLeft > 0) return this.#dropChunk();
    } else if (this.#partialLength > 0) {
      position = this.#completePartialFrame(chunk);
      if (position < 0) return this.#failTooLong();
      if (this.#partialLength > 0) return undefined;
    }
    while (chunk.length - position >= FRAME_HEADER_BYTES && !this.#isPaused) {
      const needsCopy = isBorrowed && !this.#isFragment(chunk, position);
      const length = (chunk[position] as number) | ((chunk[position + 1] as number) << 8);
      const isSmallCopy = needsCopy && length < LARGE_FRAME_BYTES;
      if (isSmallCopy && ++copies > MAX_SINGLE_COPIES)
        return this.#decodeChunk(Buffer.from(chunk.subarray(position)), false);
      if (length > MAX_FRAME_PAYLOAD_BYTES) {
        this.#frame.end = length;
        return this.#failTooLong();
      }
      const next = position + FRAME_HEADER_BYTES + length;
      if (next > chunk.length) {
        if (!this.#canDeliverInPieces(chunk, position)) break;
        this.#fragmentBytesLeft = next - chunk.length;
        this.#emit(chunk, position, chunk.length);
        return this.#dropChunk();
      }
      if (needsCopy) this.#emitCopy(copyFrame(chunk.subarray(position, next)));
      else this.#emit(chunk, position, next);
      position = next;
    }
    if (chunk.length < size && position < size) return this.#failDetached();
    if (position < chunk.length && !this.#stopped) {
      const rest = chunk.subarray(position);
      if (this.#isPaused) this.#unread = toWaitingInput(rest, isBorrowed);
      else this.#bufferPartialFrame(chunk, position);
    }
    return this.#dropChunk();
  }

  #enqueue(input: WaitingInput): undefined {
    if (this.#stopped) return;
    this.#waiting ??= new Queue();
    this.#waiting.push(input);
    this.#waitingBytes += waitingBytesOf(input);
  }

  /** Drops the reference to the last chunk, so that an idle lane keeps no input in memory. */
  #dropChunk(): undefined {
    this.#frame.bytes = EMPTY;
    return undefined;
  }

  /**
   * Delivers a frame that has been copied into its own buffer. Such a frame is not borrowed, even
   * if the current chunk is.
   */
  #emitCopy(bytes: Buffer): void {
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
    if (frame.type === FrameType.MESSAGE) this.#recordMessageFrame(frame);
    if (frame.bytes !== bytes) frame.bytes = bytes;
    frame.start = position + FRAME_HEADER_BYTES;
    frame.end = end;
    frame.charge = end - frame.start + MESSAGE_CHARGE_BYTES;
    if (this.#isFragmentRest) this.#endFragmentRest();
    this.#sink(frame);
  }

  #recordMessageFrame(frame: Frame): void {
    this.#continuedCallId = (frame.flags & FrameFlag.MORE) === 0 ? -1 : frame.callId;
    if (this.#fragmentBytesLeft === 0) return;
    this.#fragmentFlags = frame.flags;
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
   * Whether the frame that extends past the end of the chunk is a fragment, and enough of it has
   * arrived to deliver as a first piece.
   */
  #canDeliverInPieces(chunk: Buffer, position: number): boolean {
    return this.#isFragment(chunk, position) && chunk.length - position - FRAME_HEADER_BYTES >= MIN_PIECE_BYTES;
  }

  /**
   * Delivers the next piece of a fragment, and returns the position in the chunk after that piece.
   * A piece that is too small is buffered until the rest of the fragment has arrived.
   */
  #continueFragment(chunk: Buffer): number {
    const frame = this.#frame;
    const size = Math.min(this.#fragmentBytesLeft, chunk.length);
    if (size < this.#fragmentBytesLeft && size < MIN_PIECE_BYTES) return this.#bufferFragmentRest(chunk);
    this.#fragmentBytesLeft -= size;
    if (this.#fragmentBytesLeft === 0) frame.flags = this.#fragmentFlags;
    frame.bytes = chunk;
    frame.start = 0;
    frame.end = size;
    frame.charge = size;
    this.#sink(frame);
    return size;
  }

  /**
   * Starts to buffer the remainder of a fragment behind a synthetic header, so that the remainder
   * is completed and delivered like an ordinary frame.
   */
  #bufferFragmentRest(chunk: Buffer): number {
    const { type, callId } = this.#frame;
    const partial = Buffer.allocUnsafeSlow(FRAME_HEADER_BYTES + this.#fragmentBytesLeft);
    partial.writeUInt16LE(this.#fragmentBytesLeft, 0);
    partial[2] = type;
    partial[3] = this.#fragmentFlags;
    partial.writeUInt32LE(callId, 4);
    this.#partial = partial;
    this.#partialLength = FRAME_HEADER_BYTES + chunk.copy(partial, FRAME_HEADER_BYTES);
    this.#fragmentBytesLeft = 0;
    this.#isFragmentRest = true;
    return chunk.length;
  }

  #endFragmentRest(): void {
    this.#isFragmentRest = false;
    this.#frame.charge -= MESSAGE_CHARGE_BYTES;
  }

  #bufferPartialFrame(chunk: Buffer, position: number): void {
    const rest = chunk.length - position;
    const hasHeader = rest >= FRAME_HEADER_BYTES;
    const size = hasHeader ? FRAME_HEADER_BYTES + chunk.readUInt16LE(position) : FRAME_HEADER_BYTES;
    this.#partial = Buffer.allocUnsafeSlow(size);
    chunk.copy(this.#partial, 0, position);
    this.#partialLength = rest;
  }

  /**
   * Continues a frame that began in an earlier chunk. Returns the position after it, or -1 when the
   * frame is too long.
   */
  #completePartialFrame(chunk: Buffer): number {
    let position = 0;
    if (this.#partialLength < FRAME_HEADER_BYTES) {
      position = this.#fillPartial(chunk, 0, FRAME_HEADER_BYTES);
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
    position = this.#fillPartial(chunk, position, size);
    if (this.#partialLength < size) return position;
    const whole = this.#partial;
    this.#partial = EMPTY;
    this.#partialLength = 0;
    this.#emitCopy(whole);
    return position;
  }

  #fillPartial(chunk: Buffer, position: number, upTo: number): number {
    const copiedBytes = Math.min(upTo - this.#partialLength, chunk.length - position);
    chunk.copy(this.#partial, this.#partialLength, position, position + copiedBytes);
    this.#partialLength += copiedBytes;
    return position + copiedBytes;
  }

  /**
   * Stops the decoder because the application has detached the buffer of a chunk, for example by
   * transferring it to another thread. Some versions of Node.js allow that even for memory that is
   * marked as untransferable. The rest of the chunk is lost, so the next frame cannot be found.
   */
  #failDetached(): string {
    this.stop();
    return 'input was lost because the application detached the buffer of received bytes: copy them before transferring them';
  }

  #failTooLong(): string {
    this.stop();
    return `a frame claims a payload of ${this.#frame.end} bytes, the limit is ${MAX_FRAME_PAYLOAD_BYTES}`;
  }
}

/** Input that waits while the decoder is paused. */
interface WaitingInput {
  readonly bytes: Buffer;
  /**
   * Whether the bytes are in a buffer from the buffer pool. They are then decoded as borrowed
   * bytes, so that the buffer can return to the pool afterwards.
   */
  readonly isPooled: boolean;
}

/**
 * Prepares a chunk for the queue, and copies it if it is borrowed. Large copies use the buffer
 * pool, because bulk transfers pause the decoder often.
 */
function toWaitingInput(bytes: Buffer, isBorrowed: boolean): WaitingInput {
  if (!isBorrowed) return { bytes, isPooled: false };
  if (bytes.length < MIN_POOLED_BYTES) return { bytes: Buffer.from(bytes), isPooled: false };
  const pooled = takePooledBuffer(bytes.length);
  return { bytes: pooled.subarray(0, bytes.copy(pooled)), isPooled: true };
}

function waitingBytesOf({ bytes, isPooled }: WaitingInput): number {
  return isPooled ? bytes.buffer.byteLength : bytes.length;
}

/**
 * Copies a frame. A large frame does not use the buffer pool of Node.js, because a message that the
 * application keeps would then hold a whole slab of that pool in memory.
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

/**
 * The smallest piece of a fragment that is delivered on its own. Pieces of this size cause no more
 * work than the small fragments that a sender may use anyway.
 */
const MIN_PIECE_BYTES = 1_024;

/**
 * How many small frames of a borrowed chunk are copied one by one. A few small frames between the
 * fragments of a large message are normal. If there are more, copying the rest of the chunk at once
 * is cheaper.
 */
const MAX_SINGLE_COPIES = 6;

/**
 * A borrowed frame of at least this size is copied into a buffer of its own. If its message then
 * has to wait for a slow reader, no second copy is needed.
 */
const LARGE_FRAME_BYTES = 8_192;

const EMPTY = Buffer.alloc(0);
