/** The properties of a JSON text, other than its length, that make it expensive to parse. */
export interface JsonSize {
  /** The number of objects and arrays. */
  readonly containers: number;
  /** The number of commas and colons: about one for each array item and two for each property. */
  readonly separators: number;
  /** The total number of properties in all objects. */
  readonly keys: number;
  /** The largest number of properties in one object. Exact up to a nesting depth of 31. */
  readonly width: number;
  /** The deepest nesting. */
  readonly depth: number;
  /** The length of the longest key. */
  readonly keyBytes: number;
}

/**
 * Measures JSON text without parsing or validating it. Like a parser, it stops at the end of the
 * outermost value, or when there are more strings than the commas, colons and brackets so far
 * allow.
 */
export function measureJson(bytes: Uint8Array): JsonSize {
  const size = { containers: 0, separators: 0, keys: 0, width: 0, depth: 0, keyBytes: 0 };
  const widths = Array<number>(32).fill(0);
  let stringBytes = 0;
  let strings = 0;
  let depth = 0;
  for (let at = 0; at < bytes.length; at++) {
    const byte = bytes[at] as number;
    if (byte === QUOTE) {
      if (strings++ > size.containers + size.separators) break;
      stringBytes = endOfString(bytes, at) - at - 1;
      at += stringBytes + 1;
      if (depth === 0) break;
    } else if (byte === COLON) {
      size.separators++;
      size.keys++;
      size.width = Math.max(size.width, ++(widths[depth & 31] as number));
      size.keyBytes = Math.max(size.keyBytes, stringBytes);
    } else if (byte === COMMA) {
      size.separators++;
    } else if ((byte === CLOSE_BRACE || byte === CLOSE_BRACKET) && --depth <= 0) break;
    else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) {
      size.containers++;
      size.depth = Math.max(size.depth, ++depth);
      widths[depth & 31] = 0;
    }
  }
  return size;
}

function endOfString(bytes: Uint8Array, start: number): number {
  let at = start + 1;
  while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1;
  return at;
}

const [QUOTE, BACKSLASH, COMMA, COLON, OPEN_BRACE, CLOSE_BRACE, OPEN_BRACKET, CLOSE_BRACKET] = Buffer.from('"\\,:{}[]');
