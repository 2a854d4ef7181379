import { ByteWriter } from '../../base/util/byte-writer.ts';
import { leaveSpare, MIN_SPARE_BYTES, takeSpare } from '../../base/util/spare-buffer.ts';

/**
 * The types of frames. Everything on a lane travels in frames: a header of 8 bytes and a payload of
 * at most 16 KiB. Integers are little endian.
 *
 *     0      2      3       4         8
 *     length  type   flags   call id   payload …
 *
 * The folder `rpc/wire/` turns frames and messages into bytes and back. It knows no calls, lanes,
 * sockets or clocks.
 */
export const FrameType = {
  /** First frame of each side, on the first lane. See hello.ts. */
  HELLO: 1,
  /**
   * Starts a call: a head (see payloads.ts), then, with DATA, the first message or its first
   * fragment. Needs no credit.
   */
  REQUEST: 2,
  /**
   * A message of a stream, or another fragment of any message. Uses credit of the call and of the
   * connection.
   */
  MESSAGE: 3,
  /** The sender's stream is complete. */
  END: 4,
  /**
   * The result of a unary or client-streaming call, or its first fragment. Needs no credit. Ends
   * the call when complete.
   */
  RESPONSE: 5,
  /** Ends the call with an error. See payloads.ts. */
  ERROR: 6,
  /** The client no longer wants the call. */
  CANCEL: 7,
  /** Grants credit: a varint of bytes that may be sent. Call id 0 is the connection's credit. */
  CREDIT: 8,
  /** Answered with PONG and the same 8 bytes. */
  PING: 9,
  PONG: 10,
  /** The server accepts no more calls: u32 id of the last accepted call, then the reason. */
  GOAWAY: 11,
  /** The server's metadata before or between the items of a stream. */
  METADATA: 12,
  /**
   * A reader waits, and other calls hold the connection's credit. Two varints: how many messages of
   * the call have arrived, and a bonus in bytes for those after the next.
   */
  PULL: 13,
  /**
   * Tells a cluster client that its call with a stream of requests was accepted, so it need not
   * keep them for another worker.
   */
  CONFIRM: 14,
  /**
   * Makes its lane the bulk lane, on which both sides send the messages that do not fit one frame.
   */
  BULK: 15,
  /**
   * The sender's stream will go on on the bulk lane. Answered with MOVED, which proves that all its
   * earlier frames have arrived.
   */
  MOVE: 16,
  MOVED: 17,
} as const;

export const FrameFlag = {
  /**
   * The message continues in the next MESSAGE frame of this call; a HELLO in the next HELLO frame.
   */
  MORE: 1,
  /**
   * REQUEST: the client passes the stream on to a reader of its own, and calls for many such
   * readers.
   */
  RELAYED: 2,
  /** The payload begins with a metadata block. */
  METADATA: 4,
  /** REQUEST: the method is identified by name and not by its index in the server's HELLO. */
  NAMED: 8,
  /** REQUEST: the head has the remaining time. */
  DEADLINE: 16,
  /** REQUEST: a message, or its first fragment, follows the head. */
  DATA: 32,
  /** ERROR: the call never reached a handler, so it is safe to send again. */
  NOT_TAKEN: 64,
  /** MESSAGE: a PULL asked for it, so it uses no credit of the connection. */
  PULLED: 128,
} as const;

/**
 * A received frame. All frames of a lane reuse one object. The payload is `bytes` from `start` to
 * `end`.
 *
 * A large message is sent as several frames, its fragments. The decoder may pass a fragment on in
 * pieces, each of which looks like a fragment itself: it has MORE unless it ends the message.
 */
export interface Frame {
  type: number;
  flags: number;
  callId: number;
  /** The bytes are overwritten after the call. Only true for the fragments of a message. */
  isBorrowed: boolean;
  /**
   * How much of the sender's credit a MESSAGE uses: its bytes and, once a frame,
   * {@link MESSAGE_CHARGE_BYTES}.
   */
  charge: number;
  bytes: Buffer;
  start: number;
  end: number;
}

/** Names a frame type in error messages. */
export function frameName(type: number): string {
  return Object.entries(FrameType).find(([, value]) => value === type)?.[0] ?? `frame type ${type}`;
}

/**
 * The outgoing frames of one lane, written straight into memory that is sent in one piece.
 * {@link take} returns what was written since the last call and never touches that memory again, so
 * the transport can keep it.
 */
export class FrameBuffer {
  /** Write payloads here, between {@link begin} and {@link finish}. */
  readonly writer: ByteWriter = new ByteWriter(FIRST_SLAB_BYTES);
  /** Where the bytes that were not taken begin. */
  #taken = 0;
  #slabBytes = FIRST_SLAB_BYTES;
  /**
   * The memory that holds the bytes before {@link #taken}. The writer may have outgrown it since.
   */
  #slab: Buffer = this.writer.buffer;

  /** Bytes waiting to be taken. */
  get pendingBytes(): number {
    return this.writer.position - this.#taken;
  }

  /** Whether it has more memory than usual, because a large message was written. */
  get isGrown(): boolean {
    return this.writer.buffer.length > MAX_SLAB_BYTES;
  }

  /**
   * Starts a frame and returns its position: pass it to {@link finish}, or set it as the writer's
   * position to drop the frame.
   */
  begin(type: number, flags: number, callId: number): number {
    const { writer } = this;
    writer.ensure(FRAME_HEADER_BYTES);
    const { buffer, position } = writer;
    buffer[position + 2] = type;
    buffer[position + 3] = flags;
    buffer[position + 4] = callId;
    buffer[position + 5] = callId >>> 8;
    buffer[position + 6] = callId >>> 16;
    buffer[position + 7] = callId >>> 24;
    writer.position = position + FRAME_HEADER_BYTES;
    return position;
  }

  /**
   * Completes the frame that began at `start`. Its payload is everything written since then, at
   * most 16 KiB.
   */
  finish(start: number): void {
    const { buffer, position } = this.writer;
    const length = position - start - FRAME_HEADER_BYTES;
    buffer[start] = length;
    buffer[start + 1] = length >>> 8;
  }

  /** Sets flags of the frame that began at `start`. */
  addFlags(start: number, flags: number): void {
    const { buffer } = this.writer;
    buffer[start + 3] = (buffer[start + 3] as number) | flags;
  }

  /**
   * Returns bytes that were written and removed again, in memory that the caller may keep. A large
   * message takes its memory along.
   */
  keep(bytes: Buffer): Buffer {
    if (this.#canShrink && bytes.length * 1.25 >= bytes.buffer.byteLength) {
      this.#moveToSlab();
      return bytes;
    }
    const copy =
      bytes.length < MIN_SPARE_BYTES
        ? Buffer.allocUnsafeSlow(bytes.length)
        : takeSpare(bytes.length).subarray(0, bytes.length);
    copy.set(bytes);
    return copy;
  }

  /**
   * Call it after a large message was written and removed again: moves what is left into memory of
   * the usual size.
   */
  shrink(): void {
    if (this.#canShrink) leaveSpare(this.#moveToSlab());
  }

  get #canShrink(): boolean {
    return this.isGrown && this.pendingBytes <= MAX_SLAB_BYTES;
  }

  /** Returns the memory that it has left. */
  #moveToSlab(): Buffer {
    const { writer } = this;
    const pending = writer.buffer.subarray(this.#taken, writer.position);
    if (writer.position > this.#slab.length) {
      this.#slab = Buffer.allocUnsafeSlow(MAX_SLAB_BYTES);
      this.#taken = 0;
    }
    writer.moveTo(this.#slab, this.#taken + pending.copy(this.#slab, this.#taken));
    return pending;
  }

  /**
   * Gives up the memory of a large message that was removed again. Call it only while it
   * {@link isGrown} and no bytes wait to be taken.
   */
  release(): void {
    leaveSpare(this.writer.buffer);
    this.#returnToSlab();
  }

  /** Gives up its memory, with what was not taken. */
  discard(): void {
    this.#slab = Buffer.allocUnsafeSlow(FRAME_HEADER_BYTES);
    this.#taken = 0;
    this.writer.moveTo(this.#slab, 0);
  }

  /** Returns what was written since the last call. */
  take(): Buffer {
    const { writer } = this;
    const { buffer, position } = writer;
    const view = buffer.subarray(this.#taken, position);
    if (buffer.length > MAX_SLAB_BYTES) return this.#leaveLargeMemory(view);
    this.#slab = buffer;
    this.#taken = position;
    if (buffer.length - position < buffer.length >> 2) this.#beginSlab();
    return view;
  }

  /** A view keeps all of its memory until the peer has read it. So a few bytes are copied out. */
  #leaveLargeMemory(view: Buffer): Buffer {
    const large = this.writer.buffer;
    this.#returnToSlab();
    if (view.length >= large.length >> 4) return view;
    const copy = Buffer.allocUnsafeSlow(view.length);
    view.copy(copy);
    leaveSpare(large);
    return copy;
  }

  /**
   * Only a slab that is nearly empty is used further: the next message may be large too, and
   * growing copies all that was written.
   */
  #returnToSlab(): void {
    if (this.#slab.length < MAX_SLAB_BYTES || this.#taken > MAX_SLAB_BYTES >> 3) this.#beginSlab();
    else this.writer.moveTo(this.#slab, this.#taken);
  }

  #beginSlab(): void {
    this.#slabBytes = Math.min(MAX_SLAB_BYTES, this.#slabBytes * 2);
    this.#slab = Buffer.allocUnsafeSlow(this.#slabBytes);
    this.writer.moveTo(this.#slab, 0);
    this.#taken = 0;
  }
}

/** An idle connection keeps little memory; a busy one soon works in slabs of 64 KiB. */
const FIRST_SLAB_BYTES = 1_024;
const MAX_SLAB_BYTES = 65_536;

/** Bytes before each payload: length (2), type (1), flags (1), call id (4). */
export const FRAME_HEADER_BYTES = 8;

/** Longer messages are cut into fragments of this size. */
export const MAX_FRAME_PAYLOAD_BYTES = 16_384;

/**
 * The largest HELLO of a server, all fragments together: about 20,000 methods. That of a client
 * fits one frame.
 */
export const MAX_HELLO_BYTES = 1_048_576;

/** Default limit for the encoded metadata of a call in one direction: 8 KiB. */
export const DEFAULT_MAX_METADATA_BYTES = 8_192;

/** Many small pairs would take much longer to read than a few large ones. */
export const MAX_METADATA_PAIRS = 128;

/**
 * The highest possible metadata limit: such a block still fits a frame, together with the head of a
 * REQUEST.
 */
export const MAX_METADATA_BYTES = 15_360;

/** The largest layout of a method that a server sends: 64 KiB, thousands of fields. */
export const MAX_LAYOUT_BYTES = 65_536;

/** A method's full name, in UTF-8. */
export const MAX_METHOD_NAME_BYTES = 256;

/**
 * Longer error messages are cut on the wire: an ERROR with the largest details and metadata must
 * fit a frame.
 */
export const MAX_ERROR_MESSAGE_CHARACTERS = 1_024;

/** Larger error details are not sent, and the message says so. */
export const MAX_ERROR_DETAILS_BYTES = 4_096;

/** The smallest window: it must hold a full fragment and its charge. */
export const MIN_CREDIT_BYTES = 65_536;

/** Charged for each MESSAGE frame besides its payload, so that empty messages are limited too. */
export const MESSAGE_CHARGE_BYTES = 32;

/** With this much credit, any frame can be sent. */
export const FULL_FRAME_CHARGE: number = MAX_FRAME_PAYLOAD_BYTES + MESSAGE_CHARGE_BYTES;
