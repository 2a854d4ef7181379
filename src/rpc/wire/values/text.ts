import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../../base/util/byte-writer.ts';

/**
 * Writes a string as its byte length and UTF-8. Returns `false` when the value is not a string.
 *
 * Text that was cut in the middle of an emoji has half of a surrogate pair. UTF-8 has no such
 * character, so the half is written as the three bytes that its number would have: the receiver
 * gets the same string and can put the halves together again.
 */
export function writeText(writer: ByteWriter, value: unknown): boolean {
  if (typeof value !== 'string') return false;
  const { length } = value;
  writer.ensure(MAX_PREFIX_BYTES + length * 3);
  return (length < SHORT_TO_WRITE && writeAscii(writer, value)) || writeUtf8(writer, value);
}

/** Reads what {@link writeText} wrote. Other bytes are malformed. */
export function readText(reader: ByteReader): string {
  const length = reader.readVarint();
  const start = reader.skip(length);
  const end = start + length;
  const { bytes } = reader;
  reader.take(TEXT_MEMORY);
  if (length <= SHORT_ASCII) return readShortAscii(bytes, start, length) ?? readUtf8(reader, start, end);
  if (length > LONGEST_TO_CUT || !isAscii(bytes, start, end)) return readUtf8(reader, start, end);
  // Cut out of a larger piece that was decoded at once: this takes a third of the time of a native
  // call for each string.
  if (start < reader.latin1Start || end > reader.latin1End) reader.moveLatin1(start);
  return reader.latin1.substring(start - reader.latin1Start, end - reader.latin1Start);
}

/**
 * Whether a text has more code points than `limit`. JSON Schema and databases count those, and
 * `length` counts two for an emoji.
 */
export function isLongerThan(text: string, limit: number): boolean {
  return text.length > limit && (text.length > 2 * limit || countCodePoints(text) > limit);
}

/** Whether a text has fewer code points than `limit`. */
export function isShorterThan(text: string, limit: number): boolean {
  return !isLongerThan(text, limit - 1);
}

/** Half of a surrogate pair counts as one. */
export function countCodePoints(text: string): number {
  let count = 0;
  for (let i = 0; i < text.length; count++) i += (text.codePointAt(i) as number) > 0xffff ? 2 : 1;
  return count;
}

function readUtf8(reader: ByteReader, start: number, end: number): string {
  const text = decodeText(reader, start, end);
  const length = end - start;
  // One character above U+00FF makes V8 use two bytes for each. Looking for it would take time, so
  // all but ASCII counts.
  if (text.length !== length) reader.wideTextBytes += Math.max(0, text.length * 2 - length);
  return text;
}

function decodeText(reader: ByteReader, start: number, end: number): string {
  const { bytes } = reader;
  const length = end - start;
  if (length > LONG_TEXT) return readHalves(reader, bytes.subarray(start, end));
  const text = bytes.utf8Slice(start, end);
  // U+FFFD may have replaced invalid bytes.
  return text.includes(REPLACEMENT) ? readHalves(reader, bytes.subarray(start, end)) : text;
}

/**
 * Returns undefined for invalid UTF-8. Slower for short text, but it validates first, so long text
 * is never decoded twice.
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
 * Reads text that may have halves of surrogate pairs. Two that belong together must have come as
 * one character, so that a text has only one form.
 */
function readHalves(reader: ByteReader, bytes: Buffer): string {
  const first = bytes.indexOf(HALF);
  let text = '';
  let read = 0;
  let isAfterHigh = false;
  for (let at = first; at >= 0 && at + 2 < bytes.length; at++) {
    if (bytes[at] !== HALF) continue;
    const [second, third] = [bytes[at + 1] as number, bytes[at + 2] as number];
    if ((second & 0xe0) !== 0xa0 || (third & 0xc0) !== 0x80) continue;
    reader.take(HALF_MEMORY);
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
 * Where `value` was written as UTF-8, puts the halves of surrogate pairs in the place of the U+FFFD
 * that stand for them. Both have three bytes.
 */
function patchHalves(buffer: Buffer, start: number, value: string): void {
  let at = start;
  let afterHigh = 0;
  // Arithmetic instead of conditions: in mixed text the processor cannot predict them, and the loop
  // takes several times as long.
  for (let index = 0; index < value.length; index++) {
    const code = value.charCodeAt(index);
    const isLow = isBelow(code ^ 0xdc00, 0x400);
    if (isLow !== afterHigh) writeHalf(buffer, at++ - 2 * afterHigh, value.charCodeAt(index - afterHigh));
    afterHigh = isBelow(code ^ 0xd800, 0x400);
    // Each half of a pair counts as two bytes.
    at += 3 - isBelow(code, 0x80) - isBelow(code, 0x800) - isLow - afterHigh;
  }
  if (afterHigh === 1) writeHalf(buffer, at - 2, value.charCodeAt(value.length - 1));
}

/** 1 or 0. */
function isBelow(code: number, limit: number): number {
  return (code - limit) >>> 31;
}

function writeHalf(buffer: Buffer, at: number, code: number): void {
  buffer[at] = HALF;
  buffer[at + 1] = 0x80 | ((code >> 6) & 0x3f);
  buffer[at + 2] = 0x80 | (code & 0x3f);
}

/** Eight bytes at once, then one by one. */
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
 * For short ASCII text a loop is faster than the native call. False for any other text: the caller
 * starts again.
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
 * Writes the text after room for the prefix that ASCII would need, then the prefix. Other text may
 * need a longer one and is moved.
 */
function writeUtf8(writer: ByteWriter, value: string): true {
  const { buffer, position } = writer;
  const { length } = value;
  const room = varintBytes(length);
  const byteLength = buffer.utf8Write(value, position + room);
  // One byte per character is ASCII.
  if (byteLength !== length && !value.isWellFormed()) patchHalves(buffer, position + room, value);
  const needed = varintBytes(byteLength);
  if (needed !== room) buffer.copyWithin(position + needed, position + room, position + room + byteLength);
  writer.writeVarint(byteLength);
  writer.position = position + needed + byteLength;
  return true;
}

/** Below this many characters the loop is faster than `utf8Write` (measured on Node 20). */
const SHORT_TO_WRITE = 28;

/**
 * For longer strings the cost of a native call hardly matters, and such a string keeps no other
 * text in memory.
 */
const LONGEST_TO_CUT = 64;

/** The longest length prefix of a string that fits in memory. */
const MAX_PREFIX_BYTES = 8;

const STRICT = { fatal: true, ignoreBOM: true };
const STRICT_UTF8 = new TextDecoder('utf-8', STRICT);
const LONG_TEXT = 65_536;
const NOT_UTF8 = 'a string is not UTF-8';
const REPLACEMENT = '\ufffd';

/** The first byte of half a surrogate pair, and of ordinary characters too. */
const HALF = 0xed;

/**
 * Reads up to {@link SHORT_ASCII} bytes of ASCII as text. Returns `undefined` for longer or other
 * text.
 *
 * A single call with a character for each byte takes a third of the time of the native call
 * (measured on Node 20). Text that is concatenated from parts would have to be flattened when it is
 * used.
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

/** What a string takes of the decode budget, and what each lone surrogate adds. */
const TEXT_MEMORY = 24;
const HALF_MEMORY = 96;
