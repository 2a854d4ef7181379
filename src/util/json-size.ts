/** What makes JSON text expensive to parse, apart from its length. */
export interface JsonSize {
  /** Objects and arrays. */
  readonly containers: number;
  /** Commas and colons: about one for each array item and two for each property. */
  readonly separators: number;
  /** Properties of all objects. */
  readonly keys: number;
  /** The most properties of one object. Exact up to a depth of 31. */
  readonly width: number;
  /** The deepest nesting. */
  readonly depth: number;
  /** The length of the longest key. */
  readonly keyBytes: number;
  /** Those of all numbers. */
  readonly digits: number;
  /** Those with {@link LONG_DIGITS} or more, which can take a microsecond each to round. */
  readonly longNumbers: number;
  /** How many characters are copied if lists are turned into text: each item once for every list directly around it, except the first few. */
  readonly copies: number;
}

interface MeasureOptions {
  /** Stops after so many containers and separators. */
  readonly most?: number;
  /** Gets the place of each string's content, also of keys. */
  readonly onString?: (start: number, end: number) => void;
}

/** Measures JSON text without parsing or validating it. Stops at the end of the outermost value, or at a string too many, as a parser does. */
export function measureJson(bytes: Uint8Array, { most = bytes.length, onString }: MeasureOptions = {}): JsonSize {
  const size = { containers: 0, separators: 0, keys: 0, width: 0, depth: 0, keyBytes: 0, digits: 0, longNumbers: 0, copies: 0 };
  const widths = Array<number>(32).fill(0);
  let stringBytes = 0;
  let strings = 0;
  /** The digits of this number, without leading zeros. */
  let significant = 0;
  let depth = 0;
  /** For each depth, how many lists lie directly inside each other. */
  const lists = [0];
  for (let at = 0; at < bytes.length && size.containers + size.separators <= most; at++) {
    const byte = bytes[at] as number;
    if (byte >= 0x30 && byte <= 0x39) {
      size.digits++;
      if ((significant > 0 || byte > 0x30) && ++significant === LONG_DIGITS) size.longNumbers++;
    } else if (byte === QUOTE) {
      if (strings++ > size.containers + size.separators) break;
      stringBytes = endOfString(bytes, at) - at - 1;
      onString?.(at + 1, at + 1 + stringBytes);
      size.copies += stringBytes * listsBeyond(2, lists[depth]);
      at += stringBytes + 1;
      if (depth === 0) break;
    } else if (byte === COLON) {
      size.separators++;
      size.keys++;
      size.width = Math.max(size.width, ++(widths[depth & 31] as number));
      size.keyBytes = Math.max(size.keyBytes, stringBytes);
    } else if (byte === COMMA) {
      size.separators++;
      significant = 0;
      size.copies += SHORT_ITEM_CHARACTERS * listsBeyond(4, lists[depth]);
    } else if ((byte === CLOSE_BRACE || byte === CLOSE_BRACKET) && --depth <= 0) break;
    else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) {
      size.containers++;
      size.depth = Math.max(size.depth, ++depth);
      widths[depth & 31] = 0;
      lists[depth] = byte === OPEN_BRACKET ? (lists[depth - 1] as number) + 1 : 0;
      size.copies += listsBeyond(4, lists[depth]);
    }
  }
  return size;
}

function listsBeyond(free: number, lists = 0): number {
  return Math.max(0, lists - free);
}

const SHORT_ITEM_CHARACTERS = 24;
const LONG_DIGITS = 20;

function endOfString(bytes: Uint8Array, start: number): number {
  let at = start + 1;
  while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1;
  return at;
}

const [QUOTE, BACKSLASH, COMMA, COLON, OPEN_BRACE, CLOSE_BRACE, OPEN_BRACKET, CLOSE_BRACKET] = Buffer.from('"\\,:{}[]');
