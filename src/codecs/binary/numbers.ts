import {
  type ByteReader,
  dataViewOf,
  LOW,
  MalformedBytesError,
  UnknownValueError,
  wordAt,
} from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';

/**
 * Writes a bigint as its byte length, followed by its shortest two's complement form in
 * little-endian order. The value 0 has length 0. Returns `false` if the value is not a bigint or
 * needs more than {@link MAX_BIGINT_BYTES} bytes.
 */
export function writeBigint(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'bigint') return false;
  if (BigInt.asIntN(64, value) === value) {
    writeSmallBigint(writer, value);
    return true;
  }
  return writeLargeBigint(writer, value);
}

/** Reads what {@link writeBigint} wrote. */
export function readBigint(reader: ByteReader): bigint {
  const byteLength = reader.readVarint();
  if (byteLength > MAX_BIGINT_BYTES)
    throw new MalformedBytesError(`a bigint claims ${byteLength} bytes, the limit is ${MAX_BIGINT_BYTES}`);
  const start = reader.skip(byteLength);
  reader.take(BIGINT_MEMORY_BYTES);
  if (byteLength <= 8) return readSmallBigint(reader.bytes, start, byteLength);
  if (byteLength <= MAX_WORDWISE_BYTES) return readWords(reader.bytes, start, byteLength);
  const bigEndianBytes = Buffer.from(reader.bytes.subarray(start, start + byteLength)).reverse();
  return BigInt.asIntN(byteLength * 8, BigInt(`0x${bigEndianBytes.toString('hex')}`));
}

/**
 * The longest bigint that can be sent. Arithmetic on longer ones is so slow that a peer could block
 * a process with them.
 */
export const MAX_BIGINT_BYTES = 65_536;

function writeSmallBigint(writer: ByteWriter, value: bigint): void {
  writer.ensure(9);
  const { buffer, position } = writer;
  writer.position = position + 1;
  writeLong(writer, value);
  const signFillByte = (buffer[position + 8] as number) >= 0x80 ? 0xff : 0;
  let byteLength = 8;
  while (
    byteLength > 0 &&
    buffer[position + byteLength] === signFillByte &&
    signOf(buffer, position, byteLength - 1) === signFillByte
  )
    byteLength--;
  buffer[position] = byteLength;
  writer.position = position + 1 + byteLength;
}

/**
 * Returns the sign-extension byte (0 or 0xff) for the number in the `length` bytes after
 * `position`.
 */
function signOf(buffer: Buffer, position: number, length: number): number {
  return length > 0 && (buffer[position + length] as number) >= 0x80 ? 0xff : 0;
}

/** Reads a bigint of at most 8 bytes, by extending its sign to 64 bits. */
function readSmallBigint(bytes: Buffer, start: number, length: number): bigint {
  if (length === 0) return 0n;
  const signFillByte = (bytes[start + length - 1] as number) >= 0x80 ? 0xff : 0;
  for (let i = 0; i < 8; i++) INT64_SCRATCH[i] = i < length ? (bytes[start + i] as number) : signFillByte;
  return readSignedLong(INT64_SCRATCH, 0);
}

/**
 * Reads a bigint in 64-bit words, starting with the most significant word. That word carries the
 * sign, and may have fewer than 8 bytes.
 */
function readWords(bytes: Buffer, start: number, length: number): bigint {
  let wordOffset = (length - 1) & ~7;
  let value = readSmallBigint(bytes, start + wordOffset, length - wordOffset);
  for (wordOffset -= 8; wordOffset >= 0; wordOffset -= 8)
    value = (value << 64n) | readUnsignedLong(bytes, start + wordOffset);
  return value;
}

/**
 * The longest bigint that is decoded by shifting words. Shifting takes quadratic time, but up to
 * this size it is still faster than parsing a hexadecimal string.
 */
const MAX_WORDWISE_BYTES = 64;

function writeLargeBigint(writer: ByteWriter, value: bigint): boolean {
  const isNegative = value < 0n;
  // A negative value is written in two's complement. `~value` inverts its bits and gives a
  // non-negative number, which can be converted to bytes. Those bytes are inverted back below.
  const magnitude = isNegative ? ~value : value;
  const hex = magnitude.toString(16);
  if (hex.length / 2 > MAX_BIGINT_BYTES) return false;
  const littleEndianBytes = Buffer.from(hex.length % 2 === 0 ? hex : `0${hex}`, 'hex').reverse();
  const needsSignByte = (littleEndianBytes[littleEndianBytes.length - 1] as number) >= 0x80;
  if (littleEndianBytes.length + (needsSignByte ? 1 : 0) > MAX_BIGINT_BYTES) return false;
  if (isNegative)
    for (let i = 0; i < littleEndianBytes.length; i++) littleEndianBytes[i] = ~(littleEndianBytes[i] as number);
  writer.writeVarint(littleEndianBytes.length + (needsSignByte ? 1 : 0));
  writer.writeRaw(littleEndianBytes);
  if (needsSignByte) writer.writeUint8(isNegative ? 0xff : 0);
  return true;
}

/** Scratch memory for extending the sign of a short bigint to 8 bytes. */
const INT64_SCRATCH = Buffer.alloc(8);

/**
 * Writes an integer from `-max - 1` to `max`, which is at most 2^31 - 1, as a zigzag varint: 0, -1,
 * 1, -2 are 0, 1, 2, 3. Returns `false` for anything else. -0 arrives as 0.
 */
export function writeSigned(writer: ByteWriter, value: unknown, max: number): boolean {
  // Check the type first, because `| 0` would convert a nested array to a string, which can take
  // seconds.
  if (typeof value !== 'number' || (value | 0) !== value || value > max || value < -max - 1) return false;
  writeVarint32(writer, ((value << 1) ^ (value >> 31)) >>> 0);
  return true;
}

/** Reads what {@link writeSigned} wrote. */
export function readSigned(reader: ByteReader, max: number): number {
  const word = reader.readVarint();
  const value = (word >>> 1) ^ -(word & 1);
  if (word > 0xffff_ffff || value > max || value < -max - 1) throw outOfRange(-max - 1, max);
  return value;
}

/**
 * Writes an integer from 0 to `max`, which is at most 2^32 - 1, as a varint. Returns `false` for
 * anything else.
 */
export function writeUnsigned(writer: ByteWriter, value: unknown, max: number): boolean {
  if (typeof value !== 'number' || value >>> 0 !== value || value > max) return false;
  writeVarint32(writer, value);
  return true;
}

/** Reads what {@link writeUnsigned} wrote. */
export function readUnsigned(reader: ByteReader, max: number): number {
  const value = reader.readVarint();
  if (value > max) throw outOfRange(0, max);
  return value;
}

function writeVarint32(writer: ByteWriter, value: number): void {
  writer.ensure(5);
  const { buffer } = writer;
  let { position } = writer;
  let remainingBits = value;
  while (remainingBits >= 0x80) {
    buffer[position++] = remainingBits | 0x80;
    remainingBits >>>= 7;
  }
  buffer[position++] = remainingBits;
  writer.position = position;
}

function outOfRange(min: number, max: number): MalformedBytesError {
  return new UnknownValueError(`expected an integer from ${min} to ${max}, found one out of range`);
}

/**
 * Appends the low 64 bits of a bigint, least significant byte first. Much faster than Buffer's
 * methods, which calculate with bigints.
 */
function writeLong(writer: ByteWriter, value: bigint): void {
  writer.ensure(8);
  SIGNED_SCRATCH[0] = value;
  putWord(writer.buffer, writer.position, SCRATCH_WORDS[LOW] as number);
  putWord(writer.buffer, writer.position + 4, SCRATCH_WORDS[1 - LOW] as number);
  writer.position += 8;
}

/** The 8 bytes at a position as a signed bigint. */
function readSignedLong(bytes: Buffer, at: number): bigint {
  SCRATCH_WORDS[LOW] = wordAt(bytes, at);
  SCRATCH_WORDS[1 - LOW] = wordAt(bytes, at + 4);
  return SIGNED_SCRATCH[0] as bigint;
}

/** The 8 bytes at a position as an unsigned bigint. */
function readUnsignedLong(bytes: Buffer, at: number): bigint {
  SCRATCH_WORDS[LOW] = wordAt(bytes, at);
  SCRATCH_WORDS[1 - LOW] = wordAt(bytes, at + 4);
  return UNSIGNED_SCRATCH[0] as bigint;
}

function putWord(buffer: Buffer, at: number, word: number): void {
  buffer[at] = word;
  buffer[at + 1] = word >>> 8;
  buffer[at + 2] = word >>> 16;
  buffer[at + 3] = word >>> 24;
}

/**
 * Scratch memory for converting a 64-bit bigint or a float32 to and from 32-bit words. All these
 * arrays view the same 8 bytes.
 */
const SIGNED_SCRATCH = new BigInt64Array(1);
const UNSIGNED_SCRATCH = new BigUint64Array(SIGNED_SCRATCH.buffer);
const SCRATCH_WORDS = new Int32Array(SIGNED_SCRATCH.buffer);
const FLOAT32_SCRATCH = new Float32Array(SIGNED_SCRATCH.buffer);

/** Writes a bigint from -2^63 to 2^63 - 1 as 8 bytes. Returns `false` for anything else. */
export function writeInt64(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'bigint' || BigInt.asIntN(64, value) !== value) return false;
  writeLong(writer, value);
  return true;
}

/** Reads what {@link writeInt64} wrote. */
export function readInt64(reader: ByteReader): bigint {
  reader.take(BIGINT_MEMORY_BYTES);
  return readSignedLong(reader.bytes, reader.skip(8));
}

/** Writes a bigint from 0 to 2^64 - 1 as 8 bytes. Returns `false` for anything else. */
export function writeUint64(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'bigint' || BigInt.asUintN(64, value) !== value) return false;
  writeLong(writer, value);
  return true;
}

/** Reads what {@link writeUint64} wrote. */
export function readUint64(reader: ByteReader): bigint {
  reader.take(BIGINT_MEMORY_BYTES);
  return readUnsignedLong(reader.bytes, reader.skip(8));
}

/**
 * Writes a number as an 8-byte float, which preserves NaN, the infinities and -0. Returns `false`
 * when the value is not a number.
 */
export function writeNumber(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'number') return false;
  writer.writeFloat64(value);
  return true;
}

/** Reads what {@link writeNumber} wrote. */
export function readNumber(reader: ByteReader): number {
  return reader.readFloat64();
}

/** Reads a list of numbers: a count and 8 bytes for each. */
export function readNumbers(reader: ByteReader): number[] {
  const count = reader.readCount(8);
  const start = reader.skip(count * 8);
  const numbers = new Array<number>(count);
  // A message can have thousands of short lists, such as coordinates, which then share one view.
  const view = reader.viewIfOften() ?? dataViewOf(reader.bytes);
  for (let i = 0; i < count; i++) numbers[i] = view.getFloat64(start + i * 8, true);
  return numbers;
}

/**
 * Writes a number as a 4-byte float, rounded to the nearest representable value. NaN, the
 * infinities and -0 are preserved. Returns `false` when the value is not a number, or is a finite
 * number beyond ±3.4e38, which would become infinite.
 */
export function writeFloat32(writer: ByteWriter, value: unknown): boolean {
  if (!fitsFloat32(value)) return false;
  writer.ensure(4);
  FLOAT32_SCRATCH[0] = value;
  putWord(writer.buffer, writer.position, SCRATCH_WORDS[0] as number);
  writer.position += 4;
  return true;
}

/** Reads what {@link writeFloat32} wrote. */
export function readFloat32(reader: ByteReader): number {
  SCRATCH_WORDS[0] = wordAt(reader.bytes, reader.skip(4));
  return FLOAT32_SCRATCH[0] as number;
}

/** Writes items as {@link writeFloat32} does. Returns the index of the first invalid one, or -1. */
export function writeFloat32List(writer: ByteWriter, items: readonly unknown[]): number {
  const { length } = items;
  if (length < MIN_ITEMS_FOR_VIEW) return items.findIndex((item) => !writeFloat32(writer, item));
  writer.ensure(length * 4);
  const view = new DataView(writer.buffer.buffer, writer.buffer.byteOffset + writer.position, length * 4);
  for (let i = 0; i < length; i++) {
    const item = items[i];
    if (!fitsFloat32(item)) return i;
    view.setFloat32(i * 4, item, true);
  }
  writer.position += length * 4;
  return -1;
}

/** Reads what {@link writeFloat32List} wrote. The caller has read `count` with `readCount`. */
export function readFloat32List(reader: ByteReader, count: number): number[] {
  const { bytes } = reader;
  const numbers = new Array<number>(count);
  const view =
    count >= MIN_ITEMS_FOR_VIEW && new DataView(bytes.buffer, bytes.byteOffset + reader.skip(count * 4), count * 4);
  for (let i = 0; i < count; i++) numbers[i] = view ? view.getFloat32(i * 4, true) : readFloat32(reader);
  return numbers;
}

/** Whether a value is a number that does not overflow when it is rounded to a float32. */
export function fitsFloat32(value: unknown): value is number {
  return typeof value === 'number' && (Number.isFinite(Math.fround(value)) || !Number.isFinite(value));
}

/** For a shorter list, creating a DataView takes more time than it saves (measured on Node 24). */
const MIN_ITEMS_FOR_VIEW = 48;

/** The bytes that a bigint is charged to the decode budget. */
const BIGINT_MEMORY_BYTES = 24;
