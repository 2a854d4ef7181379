import { MalformedBytesError } from '../../base/util/byte-reader.ts';
import { BLOCK_BYTES, leaveBlock, takeBlock } from '../../base/util/spare-buffer.ts';
import { type Frame, FrameFlag } from '../wire/frame.ts';

/**
 * Joins the fragments of a message. A message in one frame is passed on as a view. A larger message
 * gets a buffer of its own. If its size can be predicted, the fragments are copied straight into
 * that buffer. Otherwise they wait in reused blocks, or in the input that they came in, until the
 * last fragment reveals the size. Either way, each byte is allocated about once, which matters
 * because V8 counts every allocated buffer towards its next full garbage collection.
 *
 * After {@link add} returned `complete`, the message is {@link bytes} from {@link start} to
 * {@link end}, until the next call.
 */
export class MessageAssembler {
  bytes: Buffer = EMPTY;
  start = 0;
  end = 0;
  /** Whether a message is incomplete. */
  isPartial = false;
  readonly #maxMessageBytes: number;
  readonly #foresee: () => number;
  #fragments: Buffer[] = [];
  /** The length of all fragments. */
  #total = 0;
  /** How much memory the fragments keep alive, which can be more than their length. */
  #heldBytes = 0;
  /** Fragments are copied here while they fit. */
  #memory: Buffer = EMPTY;
  /** How much of {@link #memory} is used. */
  #filled = 0;
  /** The blocks that hold fragments. They are reused, so the application must never see them. */
  #blocks: Buffer[] | undefined;

  /** `foresee` predicts the size of a message that has begun, in bytes; 0 when it is unknown. */
  constructor(maxMessageBytes: number, foresee: () => number = unknownSize) {
    this.#maxMessageBytes = maxMessageBytes;
    this.#foresee = foresee;
  }

  /** How much of an incomplete message has arrived. */
  get partialLength(): number {
    return this.#total;
  }

  /**
   * How much memory the fragments of an incomplete message use once `ahead` more bytes have
   * arrived.
   */
  partialBytes(ahead = 0): number {
    return Math.max(this.#total + ahead, this.#heldBytes);
  }

  /** Whether a frame holds a complete message that can be passed on as it is. */
  isWhole(frame: Frame): boolean {
    return (
      !this.isPartial &&
      !frame.isBorrowed &&
      (frame.flags & FrameFlag.MORE) === 0 &&
      frame.end - frame.start <= this.#maxMessageBytes
    );
  }

  /**
   * Takes a frame whose data begins at `start` (a REQUEST has a head before it). @throws
   * MalformedBytesError for an empty fragment in the middle.
   */
  add(frame: Frame, start: number = frame.start): 'complete' | 'partial' | 'tooLarge' {
    const total = this.#total + frame.end - start;
    if (total > this.#maxMessageBytes) {
      this.clear();
      return 'tooLarge';
    }
    if ((frame.flags & FrameFlag.MORE) !== 0) {
      if (!this.isPartial) this.#begin(total);
      else if (total === this.#total) throw new MalformedBytesError('a fragment without bytes');
      this.#keep(frame, start);
      this.#total = total;
      return 'partial';
    }
    if (this.isPartial || frame.isBorrowed) {
      this.#finish(frame, start, total);
    } else {
      this.bytes = frame.bytes;
      this.start = start;
      this.end = frame.end;
    }
    return 'complete';
  }

  /** Releases a complete message, so that its input does not stay in memory until the next one. */
  release(): void {
    this.bytes = EMPTY;
  }

  /** Forgets the fragments of an unfinished message. */
  clear(): void {
    this.#forget();
    this.bytes = EMPTY;
    this.start = 0;
    this.end = 0;
  }

  #begin(firstBytes: number): void {
    this.isPartial = true;
    const bytes = Math.min(this.#foresee(), this.#maxMessageBytes);
    if (bytes > firstBytes) this.#setAside(Buffer.allocUnsafeSlow(bytes));
  }

  #keep(frame: Frame, start: number): void {
    const { bytes, end } = frame;
    const size = end - start;
    const room = this.#memory.length - this.#filled;
    if (room === 0 && isWorthKeeping(frame, size)) {
      this.#leaveMemory();
      return this.#keepView(bytes.subarray(start, end));
    }
    if (room > 0) this.#filled += bytes.copy(this.#memory, this.#filled, start, end);
    if (size <= room) return;
    this.#leaveMemory();
    this.#setAside(this.#nextMemory(size - room, this.#total + size));
    this.#filled = bytes.copy(this.#memory, 0, start + room, end);
  }

  /**
   * Returns memory for at least `bytes` bytes. It is a block only once enough of the message has
   * arrived, so that a peer cannot occupy a whole block by sending a few bytes.
   */
  #nextMemory(bytes: number, receivedBytes: number): Buffer {
    const isBlockDue = bytes <= BLOCK_BYTES && BLOCK_BYTES - bytes <= receivedBytes;
    if (!isBlockDue)
      return Buffer.allocUnsafeSlow(Math.max(bytes, Math.min(receivedBytes, BLOCK_BYTES), MIN_PIECE_BYTES));
    const block = takeBlock();
    this.#blocks ??= [];
    this.#blocks.push(block);
    return block;
  }

  #keepView(view: Buffer): void {
    const last = this.#fragments[this.#fragments.length - 1];
    if (last?.buffer !== view.buffer) this.#heldBytes += view.buffer.byteLength;
    this.#fragments.push(view);
  }

  #finish(frame: Frame, start: number, total: number): void {
    if (this.#fragments.length === 0 && this.#blocks === undefined && this.#memory.length >= total) {
      frame.bytes.copy(this.#memory, this.#filled, start, frame.end);
      const isTight = this.#memory.length - total <= total >> 3;
      // The unused end is uninitialized memory, which the application could read through the
      // `buffer` of a decoded value.
      this.bytes = isTight ? this.#memory.fill(0, total) : join([this.#memory.subarray(0, total)], total);
    } else {
      this.#leaveMemory();
      this.#fragments.push(frame.bytes.subarray(start, frame.end));
      this.bytes = join(this.#fragments, total);
    }
    this.start = 0;
    this.end = total;
    this.#forget();
  }

  #setAside(memory: Buffer): void {
    this.#memory = memory;
    this.#heldBytes += memory.length;
  }

  /** The memory is full: what was copied there becomes a fragment. */
  #leaveMemory(): void {
    const memory = this.#memory;
    if (this.#filled > 0)
      this.#fragments.push(this.#filled === memory.length ? memory : memory.subarray(0, this.#filled));
    this.#memory = EMPTY;
    this.#filled = 0;
  }

  #forget(): void {
    this.isPartial = false;
    if (this.#fragments.length > 0) this.#fragments = [];
    this.#blocks?.forEach(leaveBlock);
    this.#blocks = undefined;
    this.#total = 0;
    this.#heldBytes = 0;
    this.#memory = EMPTY;
    this.#filled = 0;
  }
}

/**
 * Unlike `Buffer.concat`, never uses the pool of Node.js, which the application could not transfer.
 */
function join(fragments: readonly Buffer[], total: number): Buffer {
  const joined = Buffer.allocUnsafeSlow(total);
  let position = 0;
  for (const fragment of fragments) position += fragment.copy(joined, position);
  // A fragment whose memory the application has detached is empty.
  return position === total ? joined : joined.fill(0, position);
}

function unknownSize(): number {
  return 0;
}

/**
 * Whether a fragment is kept as it came. A view keeps its whole chunk of input in memory, so one
 * that is a small part of its chunk is copied. So is one in borrowed memory.
 */
function isWorthKeeping(frame: Frame, size: number): boolean {
  return size >= MIN_PIECE_BYTES && !frame.isBorrowed && size * MAX_CHUNK_PER_FRAGMENT >= frame.bytes.buffer.byteLength;
}

const EMPTY = Buffer.alloc(0);

/** Full fragments that come in chunks of 64 KiB are not copied. */
const MAX_CHUNK_PER_FRAGMENT = 4;

/** Fragments below this size are copied into a shared buffer. */
const MIN_PIECE_BYTES = 1_024;
