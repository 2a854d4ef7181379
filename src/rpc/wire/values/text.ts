import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../../base/util/byte-writer.ts';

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
  const length = reader.readVarint();
  const start = reader.skip(length);
  const end = start + length;
  const { bytes } = reader;
  reader.take(TEXT_MEMORY);
  if (length <= SHORT_ASCII) return readShortAscii(bytes, start, length) ?? readUtf8(reader, start, end);
  if (length > MAX_SLICED_BYTES || !isAscii(bytes, start, end)) return readUtf8(reader, start, end);
  // Slice the string from a larger part of the input that was decoded in one call. This takes a
  // third of the time of a native call for each string.
  if (start < reader.latin1Start || end > reader.latin1End) reader.moveLatin1(start);
  return reader.latin1.substring(start - reader.latin1Start, end - reader.latin1Start);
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
  let count = 0;
  for (let i = 0; i < text.length; count++) i += (text.codePointAt(i) as number) > 0xffff ? 2 : 1;
  return count;
}

function readUtf8(reader: ByteReader, start: number, end: number): string {
  const text = decodeText(reader, start, end);
  const length = end - start;
  // V8 stores a string with two bytes per character if any character is above U+00FF. Searching for
  // such a character would take time, so every string that is not pure ASCII is counted that way.
  if (text.length !== length) reader.wideTextBytes += Math.max(0, text.length * 2 - length);
  return text;
}

function decodeText(reader: ByteReader, start: number, end: number): string {
  const { bytes } = reader;
  const length = end - start;
  if (length > LONG_TEXT) return readWithLoneSurrogates(reader, bytes.subarray(start, end));
  const text = bytes.utf8Slice(start, end);
  // `utf8Slice` replaces invalid bytes, including lone surrogates, with U+FFFD. If that character
  // appears, decode the bytes again strictly.
  return text.includes(REPLACEMENT) ? readWithLoneSurrogates(reader, bytes.subarray(start, end)) : text;
}

/**
 * Decodes UTF-8 strictly, and returns undefined if the bytes are invalid. For short strings this is
 * slower than `utf8Slice`, but it needs no second pass to validate, so a long string is never
 * decoded twice.
 */
export function decodeUtf8(bytes: Buffer): string | undefined {
  try {
    if (bytes.length <= LONG_TEXT || isAscii(bytes, 0, bytes.length)) return STRICT_UTF8.decode(bytes);
    // On Node 20, a streaming decoder is faster for text that is not ASCII.
    const decoder = new TextDecoder('utf-8', STRICT);
    return decoder.decode(bytes, { stream: true }) + decoder.decode();
  } catch {
    return undefined;
  }
}

/**
 * Decodes a string that may contain lone surrogates (WTF-8). A high surrogate directly followed by
 * a low surrogate is rejected: such a pair must be encoded as one character, so that each string
 * has only one encoding.
 */
function readWithLoneSurrogates(reader: ByteReader, bytes: Buffer): string {
  const first = bytes.indexOf(SURROGATE_LEAD_BYTE);
  let text = '';
  let read = 0;
  let isAfterHigh = false;
  for (let at = first; at >= 0 && at + 2 < bytes.length; at++) {
    if (bytes[at] !== SURROGATE_LEAD_BYTE) continue;
    const [second, third] = [bytes[at + 1] as number, bytes[at + 2] as number];
    if ((second & 0xe0) !== 0xa0 || (third & 0xc0) !== 0x80) continue;
    reader.take(SURROGATE_MEMORY);
    const isHigh = second < 0xb0;
    if (isAfterHigh && !isHigh && at === read) throw new MalformedBytesError(NOT_UTF8);
    text +=
      checkedText(bytes.subarray(read, at)) + String.fromCharCode(0xd000 | ((second & 0x3f) << 6) | (third & 0x3f));
    isAfterHigh = isHigh;
    read = at + 3;
  }
  return text + checkedText(bytes.subarray(read));
}

function checkedText(bytes: Buffer): string {
  const text = bytes.length === 0 ? '' : decodeUtf8(bytes);
  if (text === undefined) throw new MalformedBytesError(NOT_UTF8);
  return text;
}

/**
 * Restores the lone surrogates of `value` after `utf8Write` has written it at `start`. `utf8Write`
 * writes U+FFFD for each lone surrogate. Both encodings take three bytes, so they can be replaced
 * in place.
 */
function patchLoneSurrogates(buffer: Buffer, start: number, value: string): void {
  let at = start;
  let afterHigh = 0;
  // This loop uses arithmetic instead of branches. In mixed text the processor cannot predict the
  // branches, which would make the loop several times slower.
  for (let index = 0; index < value.length; index++) {
    const code = value.charCodeAt(index);
    const isLow = isBelow(code ^ 0xdc00, 0x400);
    if (isLow !== afterHigh) writeSurrogate(buffer, at++ - 2 * afterHigh, value.charCodeAt(index - afterHigh));
    afterHigh = isBelow(code ^ 0xd800, 0x400);
    // Advance by the character's length in UTF-8. A surrogate pair takes four bytes, so each half
    // counts as two.
    at += 3 - isBelow(code, 0x80) - isBelow(code, 0x800) - isLow - afterHigh;
  }
  if (afterHigh === 1) writeSurrogate(buffer, at - 2, value.charCodeAt(value.length - 1));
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

/**
 * Whether a range of bytes is pure ASCII. Checks eight bytes per iteration, and the rest one by
 * one.
 */
function isAscii(bytes: Buffer, start: number, end: number): boolean {
  let at = start;
  for (; at + 8 <= end; at += 8) {
    const a = (bytes[at] as number) | (bytes[at + 1] as number) | (bytes[at + 2] as number) | (bytes[at + 3] as number);
    const b =
      (bytes[at + 4] as number) | (bytes[at + 5] as number) | (bytes[at + 6] as number) | (bytes[at + 7] as number);
    if ((a | b) > 0x7f) return false;
  }
  let rest = 0;
  for (; at < end; at++) rest |= bytes[at] as number;
  return rest < 0x80;
}

/**
 * Writes a short ASCII string with a loop, which is faster than the native call. Returns false if
 * the string is not ASCII, and the caller then starts over with `writeUtf8`.
 */
function writeAscii(writer: ByteWriter, value: string): boolean {
  const { buffer, position } = writer;
  const { length } = value;
  let bits = 0;
  for (let i = 0; i < length; i++) {
    const code = value.charCodeAt(i);
    bits |= code;
    buffer[position + 1 + i] = code;
  }
  if (bits > 0x7f) return false;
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
  const needed = varintBytes(byteLength);
  if (needed !== reservedBytes)
    buffer.copyWithin(position + needed, position + reservedBytes, position + reservedBytes + byteLength);
  writer.writeVarint(byteLength);
  writer.position = position + needed + byteLength;
  return true;
}

/**
 * Below this many characters, a JavaScript loop encodes a string faster than `utf8Write` (measured
 * on Node 20).
 */
const LOOP_WRITE_BELOW = 28;

/**
 * The longest string that is sliced from the reader's Latin-1 cache. A longer string is decoded on
 * its own, because the overhead of the native call hardly matters then, and the result does not
 * keep the cache in memory.
 */
const MAX_SLICED_BYTES = 64;

/** The longest length prefix of a string that fits in memory. */
const MAX_PREFIX_BYTES = 8;

const STRICT = { fatal: true, ignoreBOM: true };
const STRICT_UTF8 = new TextDecoder('utf-8', STRICT);
const LONG_TEXT = 65_536;
const NOT_UTF8 = 'a string is not UTF-8';
const REPLACEMENT = '\ufffd';

/**
 * The first byte of an encoded lone surrogate. Some ordinary characters begin with this byte too.
 */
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
  let bits = 0;
  const a = bytes[start] as number;
  bits |= a;
  if (length === 1) return bits > 0x7f ? undefined : text(a);
  const b = bytes[start + 1] as number;
  bits |= b;
  if (length === 2) return bits > 0x7f ? undefined : text(a, b);
  const c = bytes[start + 2] as number;
  bits |= c;
  if (length === 3) return bits > 0x7f ? undefined : text(a, b, c);
  const d = bytes[start + 3] as number;
  bits |= d;
  if (length === 4) return bits > 0x7f ? undefined : text(a, b, c, d);
  const e = bytes[start + 4] as number;
  bits |= e;
  if (length === 5) return bits > 0x7f ? undefined : text(a, b, c, d, e);
  const f = bytes[start + 5] as number;
  bits |= f;
  if (length === 6) return bits > 0x7f ? undefined : text(a, b, c, d, e, f);
  const g = bytes[start + 6] as number;
  bits |= g;
  if (length === 7) return bits > 0x7f ? undefined : text(a, b, c, d, e, f, g);
  const h = bytes[start + 7] as number;
  bits |= h;
  if (length === 8) return bits > 0x7f ? undefined : text(a, b, c, d, e, f, g, h);
  const i = bytes[start + 8] as number;
  bits |= i;
  if (length === 9) return bits > 0x7f ? undefined : text(a, b, c, d, e, f, g, h, i);
  const j = bytes[start + 9] as number;
  bits |= j;
  if (length === 10) return bits > 0x7f ? undefined : text(a, b, c, d, e, f, g, h, i, j);
  const k = bytes[start + 10] as number;
  bits |= k;
  if (length === 11) return bits > 0x7f ? undefined : text(a, b, c, d, e, f, g, h, i, j, k);
  const l = bytes[start + 11] as number;
  bits |= l;
  return length > 12 || bits > 0x7f ? undefined : text(a, b, c, d, e, f, g, h, i, j, k, l);
}

/** The longest text that {@link readShortAscii} reads. */
export const SHORT_ASCII = 12;

const text = String.fromCharCode;

/** The bytes that each string, and each lone surrogate in it, are charged to the decode budget. */
const TEXT_MEMORY = 24;
const SURROGATE_MEMORY = 96;
