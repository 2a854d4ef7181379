/**
 * A cursor over received bytes. Every read checks what is left, so no input makes it read beyond
 * the end. Decoded values can take much more memory than their bytes, so code that decodes
 * collections and objects charges a budget: see {@link take}.
 *
 * @throws {MalformedBytesError} from every `read…` method when the bytes end too soon or cannot be
 * what they claim.
 */
export class ByteReader {
  /** Replaced by {@link reset} only. */
  bytes: Buffer;
  position: number;
  /**
   * One past the last readable byte. A struct reader narrows it for the length of the struct and
   * restores it after.
   */
  end: number;
  /**
   * The same memory for floats and short copies, made once there are many: it halves the time of a
   * read, and making it costs as much as forty reads without it (measured on Node 20).
   */
  #view: DataView | undefined;
  #slowReads = 0;
  /**
   * Part of the input as Latin-1, from {@link latin1Start} to {@link latin1End}: many short strings
   * are cut out of it for the price of one native call.
   */
  latin1 = '';
  latin1Start = 0;
  latin1End = 0;
  /** What the values read so far take in memory, in bytes. @internal */
  memoryTaken = 0;
  /**
   * How much more than its bytes the text read so far takes in memory. No part of the budget: it is
   * at most the size of the message.
   * @internal
   */
  wideTextBytes = 0;
  /**
   * The combinations of optional fields seen in a large message, each with its number. @internal
   */
  combinations: Map<string, number> | undefined = undefined;
  /** The number of the combination that the latest presence word ended. @internal */
  lastCombination = 0;
  /**
   * Whether short byte values may share memory with those of other messages. That is faster, but
   * each of them keeps all of it.
   * @internal
   */
  isSharing = true;
  /**
   * Keeps the application from transferring memory of which it gets a view of `length` bytes.
   * Returns whether it did. @internal
   */
  protect: ((memory: Buffer, length: number) => boolean) | undefined = undefined;
  #isProtected = false;
  #chunkBytes = -1;
  /** The budget grows with it. */
  #messageBytes: number;

  constructor(bytes: Uint8Array, start = 0, end: number = bytes.length) {
    this.bytes = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.position = start;
    this.end = end;
    this.#messageBytes = end - start;
  }

  /** Points the reader at other bytes, so that one reader serves many frames. */
  reset(bytes: Buffer, start: number, end: number): this {
    // Frames come many to a chunk, and a pointer that is not written needs no write barrier.
    if (this.bytes !== bytes) {
      this.bytes = bytes;
      this.#view = undefined;
      this.#isProtected = false;
      this.#chunkBytes = -1;
      this.#slowReads = 0;
    }
    this.position = start;
    this.end = end;
    this.latin1End = 0;
    this.memoryTaken = 0;
    this.wideTextBytes = 0;
    this.combinations = undefined;
    this.isSharing = true;
    this.#messageBytes = end - start;
    return this;
  }

  /**
   * Charges the decode budget of the message. Call it before making the value. The budget is
   * counted, so a message that is accepted once is accepted always.
   *
   * @param bytes roughly what the value takes in V8's heap, without the content of text and bytes
   * @param _unused passed by code of earlier generators
   */
  take(bytes: number, _unused?: number): void {
    this.memoryTaken += bytes;
    if (this.memoryTaken > BUDGET_BYTES) this.#checkBudget();
  }

  #checkBudget(): void {
    if (this.memoryTaken <= this.#messageBytes * BUDGET_PER_BYTE) return;
    throw new MalformedBytesError(
      'decoding it would take too much memory or time: it has too many small values or colliding keys; send it in several messages',
    );
  }

  /**
   * The size of the memory behind the input. Finding that out is a call into the runtime, so it is
   * done once for all its frames.
   * @internal
   */
  get chunkBytes(): number {
    if (this.#chunkBytes < 0) this.#chunkBytes = this.bytes.buffer.byteLength;
    return this.#chunkBytes;
  }

  get remaining(): number {
    return this.end - this.position;
  }

  /** Skips the next `length` bytes and returns where they start. */
  skip(length: number): number {
    const start = this.position;
    if (length > this.end - start)
      throw new MalformedBytesError(`expected ${length} more bytes, found ${this.end - start}`);
    this.position = start + length;
    return start;
  }

  readUint8(): number {
    return this.bytes[this.skip(1)] as number;
  }

  readUint16(): number {
    return this.bytes.readUInt16LE(this.skip(2));
  }

  readUint32(): number {
    return this.bytes.readUInt32LE(this.skip(4));
  }

  readUint64(): bigint {
    return this.bytes.readBigUInt64LE(this.skip(8));
  }

  readFloat64(): number {
    const start = this.skip(8);
    const floats = this.viewIfOften();
    return floats === undefined ? this.#readFloat(start) : floats.getFloat64(start, true);
  }

  /**
   * A faster way to read the input, once it has been asked for often enough to be worth making.
   * @internal
   */
  viewIfOften(): DataView | undefined {
    if (this.#view === undefined && ++this.#slowReads === MANY_READS) this.#view = viewOf(this.bytes);
    return this.#view;
  }

  /** Moves {@link latin1} to a position that was checked to be within the input. */
  moveLatin1(start: number): void {
    const { bytes } = this;
    const end = Math.min(start + LATIN1_BYTES, bytes.length);
    this.latin1 = bytes.latin1Slice(start, end);
    this.latin1Start = start;
    this.latin1End = end;
  }

  /** Reads an integer from 0 to 2^53 - 1; a longer encoding is malformed. */
  readVarint(): number {
    const { bytes, position, end } = this;
    if (end - position >= 2) {
      const first = bytes[position] as number;
      if (first < 0x80) {
        this.position = position + 1;
        return first;
      }
      const second = bytes[position + 1] as number;
      if (second < 0x80) {
        this.position = position + 2;
        return (first & 0x7f) | (second << 7);
      }
    }
    return this.#readLongVarint();
  }

  #readLongVarint(): number {
    const { bytes, end } = this;
    let { position } = this;
    let value = 0;
    let scale = 1;
    for (let i = 0; i < MAX_VARINT_BYTES; i++) {
      if (position >= end) throw new MalformedBytesError('a variable-length integer ends too soon');
      const byte = bytes[position++] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (value > Number.MAX_SAFE_INTEGER) break;
        this.position = position;
        return value;
      }
      scale *= 128;
    }
    throw new MalformedBytesError('a variable-length integer is above 2^53 - 1');
  }

  /**
   * Reads a count of items that are at least `minItemBytes` long: a count the rest of the input
   * cannot hold is malformed. Charges for their collection: `itemMemory` bytes for each item, and
   * some for the collection itself. Code of earlier generators passes a third argument.
   */
  readCount(minItemBytes = 1, itemMemory = 8, _unused?: number): number {
    const count = this.readVarint();
    if (count * minItemBytes > this.remaining)
      throw new MalformedBytesError(`a list claims ${count} items in ${this.remaining} bytes`);
    this.take((count + 6) * itemMemory);
    return count;
  }

  /**
   * Reads text of the protocol itself. It is limited before it is decoded, because megabytes that
   * are not UTF-8 take hundreds of milliseconds.
   */
  readString(maxBytes: number = MAX_STRING_BYTES): string {
    const length = this.readVarint();
    if (length > maxBytes) throw new MalformedBytesError(`a text of ${length} bytes, the limit is ${maxBytes}`);
    const start = this.skip(length);
    if (length < SHORT_STRING) {
      const ascii = this.#readShortAscii(start, length);
      if (ascii !== undefined) return ascii;
    }
    return this.bytes.utf8Slice(start, start + length);
  }

  /** Reads length-prefixed bytes as a view of the input: valid as long as the input is. */
  readBytesView(): Buffer {
    return this.readRawView(this.readVarint());
  }

  /** Reads `length` bytes as a view of the input. */
  readRawView(length: number): Buffer {
    const start = this.skip(length);
    return this.bytes.subarray(start, start + length);
  }

  /** Reads everything that is left, usually as a view of the input. */
  readRest(): Buffer {
    const rest = this.readRawView(this.remaining);
    if (!this.isSharing) return unshared(rest);
    this.lend(rest.length);
    return rest;
  }

  /**
   * A decoded value is a view of `length` bytes of the input, which may hold other messages too.
   * @internal
   */
  lend(length: number): void {
    this.#isProtected ||= this.protect?.(this.bytes, length) ?? false;
  }

  #readFloat(start: number): number {
    const { bytes } = this;
    WORDS[LOW] = wordAt(bytes, start);
    WORDS[1 - LOW] = wordAt(bytes, start + 4);
    return FLOAT[0] as number;
  }

  #readShortAscii(start: number, length: number): string | undefined {
    const { bytes } = this;
    let text = '';
    for (let i = start; i < start + length; i++) {
      const code = bytes[i] as number;
      if (code > 0x7f) return undefined;
      text += String.fromCharCode(code);
    }
    return text;
  }
}

/**
 * Received bytes are malformed. The layer above turns it into a protocol error or an `RpcError`.
 */
export class MalformedBytesError extends Error {
  override readonly name = 'MalformedBytesError';
}

/**
 * The bytes have a literal, a member of a union or an integer that only a newer definition has.
 * @internal
 */
export class UnknownValueError extends MalformedBytesError {}

/**
 * Returns the bytes, or a copy if they would keep much other memory. The copy avoids Node's pool,
 * which is shared too. @internal
 */
export function unshared(bytes: Buffer): Buffer {
  if (bytes.length * 1.25 >= bytes.buffer.byteLength) return bytes;
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copy.set(bytes);
  return copy;
}

function viewOf(bytes: Buffer): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** The 4 bytes at a position as a signed integer. */
export function wordAt(bytes: Buffer, at: number): number {
  const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
  return low | ((bytes[at + 2] as number) << 16) | ((bytes[at + 3] as number) << 24);
}

/** The decode budget of a message of up to 4 MiB. That of a larger one grows in proportion. */
const BUDGET_BYTES = 64 * 1024 * 1024;
const BUDGET_PER_BYTE = 16;

/** From this many reads on a DataView is worth making. */
const MANY_READS = 16;

/** A float and its two halves in the same memory. */
const FLOAT = new Float64Array(1);
const WORDS = new Int32Array(FLOAT.buffer);

/** Which half of 8 bytes in memory is the low one: the second on big-endian machines. */
export const LOW: 0 | 1 = new Uint8Array(new Uint16Array([1]).buffer)[0] === 1 ? 0 : 1;

const MAX_VARINT_BYTES = 8;

/**
 * A string that is cut out of a longer one may keep that in memory, so this is also how much memory
 * a short string can hold.
 */
const LATIN1_BYTES = 256;

const MAX_STRING_BYTES = 65_536;

/** Below this many bytes the loop is faster than `utf8Slice` (measured on Node 20 and 26). */
const SHORT_STRING = 16;
