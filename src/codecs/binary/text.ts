import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../base/util/byte-writer.ts';

/**
 * Writes a string as its byte length, followed by its UTF-8 bytes. Returns `false` when the value
 * is not a string.
 *
 * A string that was cut in the middle of an emoji contains a lone surrogate, which UTF-8 cannot
 * represent. The surrogate is written as the three bytes that its code point would have, an
 * encoding known as WTF-8. The receiver thus gets the same string, and can join the two halves
 * again.
 */
export function writeText(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'string') return false;
  const { length } = value;
  writer.ensure(MAX_PREFIX_BYTES + length * 3);
  return (length < LOOP_WRITE_BELOW && writeAscii(writer, value)) || writeUtf8(writer, value);
}

/** Reads what {@link writeText} wrote. Other bytes are malformed. */
export function readText(reader: ByteReader): string {
  const byteLength = reader.readVarint();
  const startOffset = reader.skip(byteLength);
  const endOffset = startOffset + byteLength;
  const { bytes } = reader;
  reader.take(TEXT_MEMORY_BYTES);
  if (byteLength <= SHORT_ASCII)
    return readShortAscii(bytes, startOffset, byteLength) ?? readUtf8(reader, startOffset, endOffset);
  if (byteLength > MAX_SLICED_BYTES || !isAscii(bytes, startOffset, endOffset))
    return readUtf8(reader, startOffset, endOffset);
  // Slice the string from a larger part of the input that was decoded in one call. This takes a
  // third of the time of a native call for each string.
  if (startOffset < reader.latin1Start || endOffset > reader.latin1End) reader.moveLatin1(startOffset);
  return reader.latin1.substring(startOffset - reader.latin1Start, endOffset - reader.latin1Start);
}

/**
 * Whether a string has more than `limit` Unicode code points. JSON Schema and databases measure
 * strings in code points, whereas `length` counts an emoji as two.
 */
export function isLongerThan(text: string, limit: number): boolean {
  return text.length > limit && (text.length > 2 * limit || countCodePoints(text) > limit);
}

/** Whether a text has fewer code points than `limit`. */
export function isShorterThan(text: string, limit: number): boolean {
  return !isLongerThan(text, limit - 1);
}

/** Counts the Unicode code points of a string. A lone surrogate counts as one. */
export function countCodePoints(text: string): number {
  let codePointCount = 0;
  for (let i = 0; i < text.length; codePointCount++) i += (text.codePointAt(i) as number) > 0xffff ? 2 : 1;
  return codePointCount;
}

function readUtf8(reader: ByteReader, start: number, end: number): string {
  const text = decodeText(reader, start, end);
  const byteLength = end - start;
  // V8 stores a string with two bytes per character if any character is above U+00FF. Searching for
  // such a character would take time, so every string that is not pure ASCII is counted that way.
  if (text.length !== byteLength) reader.wideTextBytes += Math.max(0, text.length * 2 - byteLength);
  return text;
}

function decodeText(reader: ByteReader, start: number, end: number): string {
  const { bytes } = reader;
  if (end - start > LONG_TEXT_BYTES) return readWithLoneSurrogates(reader, bytes.subarray(start, end));
  const text = bytes.utf8Slice(start, end);
  // `utf8Slice` replaces invalid bytes, including lone surrogates, with U+FFFD. If that character
  // appears, decode the bytes again strictly.
  return text.includes(REPLACEMENT_CHARACTER) ? readWithLoneSurrogates(reader, bytes.subarray(start, end)) : text;
}

/**
 * Decodes a string that may contain lone surrogates (WTF-8). A high surrogate directly followed by
 * a low surrogate is rejected: such a pair must be encoded as one character, so that each string
 * has only one encoding.
 */
function readWithLoneSurrogates(reader: ByteReader, bytes: Buffer): string {
  const firstLeadOffset = bytes.indexOf(SURROGATE_LEAD_BYTE);
  let decodedText = '';
  let decodedUpTo = 0;
  let isAfterHigh = false;
  for (let byteOffset = firstLeadOffset; byteOffset >= 0 && byteOffset + 2 < bytes.length; byteOffset++) {
    if (bytes[byteOffset] !== SURROGATE_LEAD_BYTE) continue;
    const [secondByte, thirdByte] = [bytes[byteOffset + 1] as number, bytes[byteOffset + 2] as number];
    if ((secondByte & 0xe0) !== 0xa0 || (thirdByte & 0xc0) !== 0x80) continue;
    reader.take(SURROGATE_MEMORY_BYTES);
    const isHighSurrogate = secondByte < 0xb0;
    if (isAfterHigh && !isHighSurrogate && byteOffset === decodedUpTo) throw new MalformedBytesError(NOT_UTF8_MESSAGE);
    decodedText +=
      checkedText(bytes.subarray(decodedUpTo, byteOffset)) +
      String.fromCharCode(0xd000 | ((secondByte & 0x3f) << 6) | (thirdByte & 0x3f));
    isAfterHigh = isHighSurrogate;
    decodedUpTo = byteOffset + 3;
  }
  return decodedText + checkedText(bytes.subarray(decodedUpTo));
}

function checkedText(bytes: Buffer): string {
  // On Node.js 20 and 22, a streaming decoder is about twice as fast for text that is not ASCII.
  if (bytes.length > LONG_TEXT_BYTES && !isAscii(bytes, 0, ASCII_SAMPLE_BYTES)) {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    try {
      return decoder.decode(bytes, { stream: true }) + decoder.decode();
    } catch {
      throw new MalformedBytesError(NOT_UTF8_MESSAGE);
    }
  }
  const text = bytes.toString();
  // Invalid bytes become U+FFFD, which valid text can contain too.
  if (!text.includes(REPLACEMENT_CHARACTER) || bytes.equals(Buffer.from(text))) return text;
  throw new MalformedBytesError(NOT_UTF8_MESSAGE);
}

/**
 * Restores the lone surrogates of `value` after `utf8Write` has written it at `start`. `utf8Write`
 * writes U+FFFD for each lone surrogate. Both encodings take three bytes, so they can be replaced
 * in place.
 */
function patchLoneSurrogates(buffer: Buffer, start: number, value: string): void {
  let byteOffset = start;
  let afterHighSurrogate = 0;
  // This loop uses arithmetic instead of branches. In mixed text the processor cannot predict the
  // branches, which would make the loop several times slower.
  for (let index = 0; index < value.length; index++) {
    const codeUnit = value.charCodeAt(index);
    const isLowSurrogate = isBelow(codeUnit ^ 0xdc00, 0x400);
    if (isLowSurrogate !== afterHighSurrogate)
      writeSurrogate(buffer, byteOffset++ - 2 * afterHighSurrogate, value.charCodeAt(index - afterHighSurrogate));
    afterHighSurrogate = isBelow(codeUnit ^ 0xd800, 0x400);
    // Advance by the character's length in UTF-8. A surrogate pair takes four bytes, so each half
    // counts as two.
    byteOffset += 3 - isBelow(codeUnit, 0x80) - isBelow(codeUnit, 0x800) - isLowSurrogate - afterHighSurrogate;
  }
  if (afterHighSurrogate === 1) writeSurrogate(buffer, byteOffset - 2, value.charCodeAt(value.length - 1));
}

/** Returns 1 if `code` is below `limit`, and otherwise 0, without a branch. */
function isBelow(code: number, limit: number): number {
  return (code - limit) >>> 31;
}

function writeSurrogate(buffer: Buffer, at: number, code: number): void {
  buffer[at] = SURROGATE_LEAD_BYTE;
  buffer[at + 1] = 0x80 | ((code >> 6) & 0x3f);
  buffer[at + 2] = 0x80 | (code & 0x3f);
}

/** Whether a range of bytes is pure ASCII. Checks eight bytes per iteration. */
function isAscii(bytes: Buffer, start: number, end: number): boolean {
  let byteOffset = start;
  for (; byteOffset + 8 <= end; byteOffset += 8) {
    const firstQuadBits =
      (bytes[byteOffset] as number) |
      (bytes[byteOffset + 1] as number) |
      (bytes[byteOffset + 2] as number) |
      (bytes[byteOffset + 3] as number);
    const secondQuadBits =
      (bytes[byteOffset + 4] as number) |
      (bytes[byteOffset + 5] as number) |
      (bytes[byteOffset + 6] as number) |
      (bytes[byteOffset + 7] as number);
    if ((firstQuadBits | secondQuadBits) > 0x7f) return false;
  }
  let tailBits = 0;
  for (; byteOffset < end; byteOffset++) tailBits |= bytes[byteOffset] as number;
  return tailBits < 0x80;
}

/**
 * Writes a short ASCII string with a loop, which is faster than the native call. Returns false if
 * the string is not ASCII, and the caller then starts over with `writeUtf8`.
 */
function writeAscii(writer: ByteWriter, value: string): boolean {
  const { buffer, position } = writer;
  const { length } = value;
  let combinedBits = 0;
  for (let i = 0; i < length; i++) {
    const codeUnit = value.charCodeAt(i);
    combinedBits |= codeUnit;
    buffer[position + 1 + i] = codeUnit;
  }
  if (combinedBits > 0x7f) return false;
  buffer[position] = length;
  writer.position = position + 1 + length;
  return true;
}

/**
 * Writes a string with the native encoder. The byte length is not known in advance, so this
 * reserves the length prefix that an ASCII string would need. If the encoded string needs a longer
 * prefix, its bytes are moved.
 */
function writeUtf8(writer: ByteWriter, value: string): true {
  const { buffer, position } = writer;
  const { length } = value;
  const reservedBytes = varintBytes(length);
  const byteLength = buffer.utf8Write(value, position + reservedBytes);
  // If there is one byte per character, the string is ASCII and cannot contain a lone surrogate.
  if (byteLength !== length && !value.isWellFormed()) patchLoneSurrogates(buffer, position + reservedBytes, value);
  const prefixBytes = varintBytes(byteLength);
  if (prefixBytes !== reservedBytes)
    buffer.copyWithin(position + prefixBytes, position + reservedBytes, position + reservedBytes + byteLength);
  writer.writeVarint(byteLength);
  writer.position = position + prefixBytes + byteLength;
  return true;
}

/** A loop encodes a shorter string faster than `utf8Write` does (measured on Node 20). */
const LOOP_WRITE_BELOW = 28;

/**
 * The longest string that is sliced from the reader's Latin-1 cache. A longer string is decoded on
 * its own, because the overhead of the native call hardly matters then, and the result does not
 * keep the cache in memory.
 */
const MAX_SLICED_BYTES = 64;

/** The longest length prefix of a string that fits in memory. */
const MAX_PREFIX_BYTES = 8;

const LONG_TEXT_BYTES = 65_536;
const ASCII_SAMPLE_BYTES = 4_096;
const NOT_UTF8_MESSAGE = 'a string is not UTF-8';
const REPLACEMENT_CHARACTER = '\ufffd';

/** The first byte of an encoded lone surrogate, and also of some ordinary characters. */
const SURROGATE_LEAD_BYTE = 0xed;

/**
 * Decodes an ASCII string of up to {@link SHORT_ASCII} bytes. Returns `undefined` if the string is
 * longer or is not ASCII.
 *
 * One call of `String.fromCharCode` with an argument for each byte takes a third of the time of the
 * native decoder (measured on Node 20). The code is unrolled, because V8 would later have to
 * flatten a string that a loop has concatenated.
 */
export function readShortAscii(bytes: Buffer, start: number, length: number): string | undefined {
  if (length === 0) return '';
  let combinedBits = 0;
  const byte0 = bytes[start] as number;
  combinedBits |= byte0;
  if (length === 1) return combinedBits > 0x7f ? undefined : fromCharCode(byte0);
  const byte1 = bytes[start + 1] as number;
  combinedBits |= byte1;
  if (length === 2) return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1);
  const byte2 = bytes[start + 2] as number;
  combinedBits |= byte2;
  if (length === 3) return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2);
  const byte3 = bytes[start + 3] as number;
  combinedBits |= byte3;
  if (length === 4) return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2, byte3);
  const byte4 = bytes[start + 4] as number;
  combinedBits |= byte4;
  if (length === 5) return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2, byte3, byte4);
  const byte5 = bytes[start + 5] as number;
  combinedBits |= byte5;
  if (length === 6) return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5);
  const byte6 = bytes[start + 6] as number;
  combinedBits |= byte6;
  if (length === 7)
    return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6);
  const byte7 = bytes[start + 7] as number;
  combinedBits |= byte7;
  if (length === 8)
    return combinedBits > 0x7f ? undefined : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6, byte7);
  const byte8 = bytes[start + 8] as number;
  combinedBits |= byte8;
  if (length === 9)
    return combinedBits > 0x7f
      ? undefined
      : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6, byte7, byte8);
  const byte9 = bytes[start + 9] as number;
  combinedBits |= byte9;
  if (length === 10)
    return combinedBits > 0x7f
      ? undefined
      : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6, byte7, byte8, byte9);
  const byte10 = bytes[start + 10] as number;
  combinedBits |= byte10;
  if (length === 11)
    return combinedBits > 0x7f
      ? undefined
      : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6, byte7, byte8, byte9, byte10);
  const byte11 = bytes[start + 11] as number;
  combinedBits |= byte11;
  return length > 12 || combinedBits > 0x7f
    ? undefined
    : fromCharCode(byte0, byte1, byte2, byte3, byte4, byte5, byte6, byte7, byte8, byte9, byte10, byte11);
}

/** The longest text that {@link readShortAscii} reads. */
export const SHORT_ASCII = 12;

const fromCharCode = String.fromCharCode;

/** The bytes that each string, and each lone surrogate in it, are charged to the decode budget. */
const TEXT_MEMORY_BYTES = 24;
const SURROGATE_MEMORY_BYTES = 96;
