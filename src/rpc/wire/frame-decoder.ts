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
  readonly #onFrame: (frame: Frame) => void;
  readonly #frame: Frame = {
    type: 0,
    flags: 0,
    callId: 0,
    isBorrowed: false,
    charge: 0,
    bytes: EMPTY_BUFFER,
    start: 0,
    end: 0,
  };
  /**
   * The buffer that collects a frame that spans chunks. It has the size of a header until the
   * frame's length is known.
   */
  #partialFrame: Buffer = EMPTY_BUFFER;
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
   * Remembers which call is in the middle of a large message, so that its next MESSAGE frame is
   * recognized as a fragment. This is the call id of the last MESSAGE frame, if that frame had the
   * flag MORE. -1 means that the last MESSAGE frame ended its message, or that none has arrived
   * yet.
   */
  #continuedCallId = -1;
  /**
   * Whether `#partialFrame` holds the rest of a fragment whose first piece was already delivered.
   * Each frame costs a fixed amount of flow-control credit in addition to its payload. The first
   * piece included that amount, so the rest must not count it again.
   */
  #isFragmentRest = false;
  /** True while the decoder is paused, and also after it was stopped. */
  #isPaused = false;
  #isStopped = false;
  /**
   * The chunks that were pushed while the decoder was paused. They are decoded after
   * `#unreadInput`, which is the rest of the chunk during which the pause began.
   */
  #waitingInputs: Queue<WaitingInput> | undefined;
  #unreadInput: WaitingInput | undefined;
  #waitingBytes = 0;

  /**
   * `sink` is called with each frame. The frame object is reused, so `sink` must read it before
   * returning.
   */
  constructor(sink: (frame: Frame) => void) {
    this.#onFrame = sink;
  }

  /**
   * Stops the decoder permanently. No further frame is delivered, even if the sink itself calls
   * this method.
   */
  stop(): void {
    this.#isStopped = true;
    this.#isPaused = true;
    this.#partialFrame = EMPTY_BUFFER;
    this.#unreadInput = undefined;
    this.#waitingInputs = undefined;
    this.#waitingBytes = 0;
  }

  /** The bytes of memory held by input that is waiting for the decoder to resume. */
  get heldBytes(): number {
    return this.#waitingBytes + (this.#unreadInput?.bytes.buffer.byteLength ?? 0);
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
    this.#isPaused = this.#isStopped;
    while (!this.#isPaused) {
      const input = this.#unreadInput ?? this.#waitingInputs?.shift();
      if (input === undefined) return undefined;
      if (this.#unreadInput === undefined) this.#waitingBytes -= waitingBytesOf(input);
      else if (input.bytes.length === 0) return this.#failDetached();
      this.#unreadInput = undefined;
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
    let smallCopyCount = 0;
    const chunkLength = chunk.length;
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
      const payloadLength = (chunk[position] as number) | ((chunk[position + 1] as number) << 8);
      const isSmallCopy = needsCopy && payloadLength < LARGE_FRAME_BYTES;
      if (isSmallCopy && ++smallCopyCount > MAX_SINGLE_COPIES)
        return this.#decodeChunk(Buffer.from(chunk.subarray(position)), false);
      if (payloadLength > MAX_FRAME_PAYLOAD_BYTES) {
        this.#frame.end = payloadLength;
        return this.#failTooLong();
      }
      const frameEnd = position + FRAME_HEADER_BYTES + payloadLength;
      if (frameEnd > chunk.length) {
        if (!this.#canDeliverInPieces(chunk, position)) break;
        this.#fragmentBytesLeft = frameEnd - chunk.length;
        this.#emit(chunk, position, chunk.length);
        return this.#dropChunk();
      }
      if (needsCopy) this.#emitCopy(copyFrame(chunk.subarray(position, frameEnd)));
      else this.#emit(chunk, position, frameEnd);
      position = frameEnd;
    }
    if (chunk.length < chunkLength && position < chunkLength) return this.#failDetached();
    if (position < chunk.length && !this.#isStopped) {
      const restOfChunk = chunk.subarray(position);
      if (this.#isPaused) this.#unreadInput = toWaitingInput(restOfChunk, isBorrowed);
      else this.#bufferPartialFrame(chunk, position);
    }
    return this.#dropChunk();
  }

  #enqueue(input: WaitingInput): undefined {
    if (this.#isStopped) return;
    this.#waitingInputs ??= new Queue();
    this.#waitingInputs.push(input);
    this.#waitingBytes += waitingBytesOf(input);
  }

  /** Drops the reference to the last chunk, so that an idle lane keeps no input in memory. */
  #dropChunk(): undefined {
    this.#frame.bytes = EMPTY_BUFFER;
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
    this.#onFrame(frame);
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
   * Decides whether an incomplete frame at the end of the chunk can be delivered in pieces. It must
   * be a fragment of a large message, and at least `MIN_PIECE_BYTES` of its payload must have
   * arrived.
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
    const pieceLength = Math.min(this.#fragmentBytesLeft, chunk.length);
    if (pieceLength < this.#fragmentBytesLeft && pieceLength < MIN_PIECE_BYTES) return this.#bufferFragmentRest(chunk);
    this.#fragmentBytesLeft -= pieceLength;
    if (this.#fragmentBytesLeft === 0) frame.flags = this.#fragmentFlags;
    frame.bytes = chunk;
    frame.start = 0;
    frame.end = pieceLength;
    frame.charge = pieceLength;
    this.#onFrame(frame);
    return pieceLength;
  }

  /**
   * Starts to buffer the remainder of a fragment behind a synthetic header, so that the remainder
   * is completed and delivered like an ordinary frame.
   */
  #bufferFragmentRest(chunk: Buffer): number {
    const { type, callId } = this.#frame;
    const partialFrame = Buffer.allocUnsafeSlow(FRAME_HEADER_BYTES + this.#fragmentBytesLeft);
    partialFrame.writeUInt16LE(this.#fragmentBytesLeft, 0);
    partialFrame[2] = type;
    partialFrame[3] = this.#fragmentFlags;
    partialFrame.writeUInt32LE(callId, 4);
    this.#partialFrame = partialFrame;
    this.#partialLength = FRAME_HEADER_BYTES + chunk.copy(partialFrame, FRAME_HEADER_BYTES);
    this.#fragmentBytesLeft = 0;
    this.#isFragmentRest = true;
    return chunk.length;
  }

  #endFragmentRest(): void {
    this.#isFragmentRest = false;
    this.#frame.charge -= MESSAGE_CHARGE_BYTES;
  }

  #bufferPartialFrame(chunk: Buffer, position: number): void {
    const bytesLeft = chunk.length - position;
    const hasHeader = bytesLeft >= FRAME_HEADER_BYTES;
    const frameLength = hasHeader ? FRAME_HEADER_BYTES + chunk.readUInt16LE(position) : FRAME_HEADER_BYTES;
    this.#partialFrame = Buffer.allocUnsafeSlow(frameLength);
    chunk.copy(this.#partialFrame, 0, position);
    this.#partialLength = bytesLeft;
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
    const payloadLength = this.#partialFrame.readUInt16LE(0);
    if (payloadLength > MAX_FRAME_PAYLOAD_BYTES) {
      this.#frame.end = payloadLength;
      return -1;
    }
    const frameLength = FRAME_HEADER_BYTES + payloadLength;
    if (this.#partialFrame.length < frameLength) {
      const wholeFrame = Buffer.allocUnsafeSlow(frameLength);
      this.#partialFrame.copy(wholeFrame, 0, 0, this.#partialLength);
      this.#partialFrame = wholeFrame;
    }
    position = this.#fillPartial(chunk, position, frameLength);
    if (this.#partialLength < frameLength) return position;
    const wholeFrame = this.#partialFrame;
    this.#partialFrame = EMPTY_BUFFER;
    this.#partialLength = 0;
    this.#emitCopy(wholeFrame);
    return position;
  }

  #fillPartial(chunk: Buffer, position: number, upTo: number): number {
    const copiedBytes = Math.min(upTo - this.#partialLength, chunk.length - position);
    chunk.copy(this.#partialFrame, this.#partialLength, position, position + copiedBytes);
    this.#partialLength += copiedBytes;
    return position + copiedBytes;
  }

  /**
   * Stops the decoder because the application has detached the buffer of a chunk, by transferring a
   * view that a codec has returned. The rest of the chunk is lost, so the next frame cannot be
   * found.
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
  const pooledBuffer = takePooledBuffer(bytes.length);
  return { bytes: pooledBuffer.subarray(0, bytes.copy(pooledBuffer)), isPooled: true };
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
  const frameCopy = Buffer.allocUnsafeSlow(frame.length);
  frameCopy.set(frame);
  return frameCopy;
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

const EMPTY_BUFFER = Buffer.alloc(0);
