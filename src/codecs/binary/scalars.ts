import { isBytes, isDate } from '../../base/util/built-ins.ts';
import { type ByteReader, copyOfInput, MalformedBytesError, UnknownValueError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Codec } from '../layout/method.ts';

/** Writes a length and the bytes. Returns `false` when the value is not a Uint8Array. */
export function writeBytes(writer: ByteWriter, value: unknown): boolean {
  if (!isBytes(value)) return false;
  writer.writeBytes(value);
  return true;
}

/** Reads what {@link writeBytes} wrote. The result's `buffer` holds exactly its bytes. */
export function readBytes(reader: ByteReader): Uint8Array {
  const length = reader.readVarint();
  const start = reader.skip(length);
  reader.take(VIEW_MEMORY_BYTES);
  const { bytes } = reader;
  if (length > LOOP_UP_TO_BYTES) return copyOfInput(reader, start, length);
  const view = reader.viewIfOften();
  return view === undefined ? copyByLoop(bytes, start, length) : copyByWords(view, start, length);
}

function copyByWords(view: DataView, start: number, length: number): Uint8Array {
  const bytesCopy = new Uint8Array(length);
  let targetOffset = 0;
  for (; targetOffset + 8 <= length; targetOffset += 8) {
    const lowWord = view.getInt32(start + targetOffset, true);
    const highWord = view.getInt32(start + targetOffset + 4, true);
    bytesCopy[targetOffset] = lowWord;
    bytesCopy[targetOffset | 1] = lowWord >> 8;
    bytesCopy[targetOffset | 2] = lowWord >> 16;
    bytesCopy[targetOffset | 3] = lowWord >> 24;
    bytesCopy[targetOffset | 4] = highWord;
    bytesCopy[targetOffset | 5] = highWord >> 8;
    bytesCopy[targetOffset | 6] = highWord >> 16;
    bytesCopy[targetOffset | 7] = highWord >> 24;
  }
  for (; targetOffset < length; targetOffset++) bytesCopy[targetOffset] = view.getUint8(start + targetOffset);
  return bytesCopy;
}

function copyByLoop(bytes: Buffer, start: number, length: number): Uint8Array {
  const bytesCopy = new Uint8Array(length);
  let targetOffset = 0;
  // The loop is unrolled to copy eight bytes per iteration, which takes half the time of a plain
  // loop.
  for (let sourceOffset = start; targetOffset + 8 <= length; targetOffset += 8, sourceOffset += 8) {
    bytesCopy[targetOffset] = bytes[sourceOffset] as number;
    bytesCopy[targetOffset + 1] = bytes[sourceOffset + 1] as number;
    bytesCopy[targetOffset + 2] = bytes[sourceOffset + 2] as number;
    bytesCopy[targetOffset + 3] = bytes[sourceOffset + 3] as number;
    bytesCopy[targetOffset + 4] = bytes[sourceOffset + 4] as number;
    bytesCopy[targetOffset + 5] = bytes[sourceOffset + 5] as number;
    bytesCopy[targetOffset + 6] = bytes[sourceOffset + 6] as number;
    bytesCopy[targetOffset + 7] = bytes[sourceOffset + 7] as number;
  }
  for (; targetOffset < length; targetOffset++) bytesCopy[targetOffset] = bytes[start + targetOffset] as number;
  return bytesCopy;
}

/** A Uint8Array takes 200 bytes besides its content (measured on Node 20 and 26). */
const VIEW_MEMORY_BYTES = 200;

/**
 * Byte arrays up to this size are copied with a JavaScript loop. V8 stores such small arrays in its
 * own heap, and the loop is faster than the native copy (measured on Node 20 and 26).
 */
const LOOP_UP_TO_BYTES = 64;

/** Writes one of `values` as its index. Returns `false` when the value is none of them. */
export function writeLiteral(writer: ByteWriter, values: readonly LiteralValue[], value: unknown): boolean {
  const index = values.indexOf(value as LiteralValue);
  if (index === -1) return false;
  writer.writeVarint(index);
  return true;
}

/** Reads what {@link writeLiteral} wrote. */
export function readLiteral<T extends LiteralValue>(reader: ByteReader, values: readonly T[]): T {
  const value = values[reader.readVarint()];
  if (value === undefined)
    throw new UnknownValueError(`expected one of ${values.length} literals, found a higher index`);
  return value;
}

/** Whether a value is one of `values`. */
export function isLiteral(values: readonly LiteralValue[], value: unknown): boolean {
  return values.includes(value as LiteralValue);
}

/** The value of a literal type in TypeScript. */
export type LiteralValue = string | number | boolean | bigint;

/** Writes a Date as milliseconds since 1970. Returns `false` when the value is not a valid Date. */
export function writeDate(writer: ByteWriter, value: unknown): boolean {
  if (!isDate(value)) return false;
  const milliseconds = value.getTime();
  if (Number.isNaN(milliseconds)) return false;
  writer.writeFloat64(milliseconds);
  return true;
}

/** Reads what {@link writeDate} wrote. Numbers outside the range of Date are malformed. */
export function readDate(reader: ByteReader): Date {
  reader.take(DATE_MEMORY_BYTES);
  const date = new Date(reader.readFloat64());
  if (Number.isNaN(date.getTime())) throw new MalformedBytesError('a date is out of range');
  return date;
}

const DATE_MEMORY_BYTES = 112;

/** Writes a boolean as one byte. Returns `false` when the value is not a boolean. */
export function writeBoolean(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'boolean') return false;
  writer.writeUint8(value ? 1 : 0);
  return true;
}

/**
 * Reads what {@link writeBoolean} wrote. The same encoding says whether a nullable value is
 * present. Bytes other than 0 and 1 are malformed.
 */
export function readBoolean(reader: ByteReader): boolean {
  const byte = reader.readUint8();
  if (byte > 1) throw new MalformedBytesError(`expected 0 or 1, found ${byte}`);
  return byte === 1;
}

/**
 * Writes `null` as a zero byte, and returns `false` for any other value. If `null` took no bytes, a
 * tiny message could claim to contain a list of any number of nulls.
 */
export function writeNull(writer: ByteWriter, value: unknown): boolean {
  if (value !== null) return false;
  writer.writeUint8(0);
  return true;
}

/** Reads what {@link writeNull} wrote. */
export function readNull(reader: ByteReader): null {
  const byte = reader.readUint8();
  if (byte !== 0) throw new MalformedBytesError(`expected 0 for null, found ${byte}`);
  return null;
}

/**
 * The codec for requests without parameters and responses without a value. It writes no bytes. When
 * decoding, it skips any bytes, which a peer with a newer definition may send.
 */
export const emptyCodec: Codec<void> = {
  encode() {},
  decode(reader) {
    reader.skip(reader.remaining);
  },
};
