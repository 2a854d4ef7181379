import { ByteWriter } from '../../../base/util/byte-writer.ts';
import { parseJson } from '../relay/openai-error.ts';

/**
 * Builds a small summary of a large JSON response as its chunks arrive, so that the gateway can
 * find errors, aborts and usage without parsing the whole response. In the summary, every list
 * except `choices` is empty, and every long string is `"-"`. The omitted parts are only checked for
 * being terminated.
 */
export class JsonSummary {
  readonly #kept = new ByteWriter();
  /** The nesting depth of the objects and lists that are kept in the summary. */
  #depth = 0;
  /** The nesting depth of lists within the part that is currently being omitted. */
  #skippedDepth = 0;
  #isInString = false;
  /** Whether the previous chunk ended with the backslash of an escape sequence. */
  #isInEscape = false;
  /** The offset in the summary at which the content of the most recent string starts. */
  #stringStart = 0;
  #stringBytes = 0;

  add(chunk: Uint8Array): void {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
    const delimiters = new DelimiterFinder(bytes);
    for (let at = 0; at < bytes.length; at++) {
      if (this.#isInString) at = this.#readString(bytes, at);
      else if (this.#skippedDepth === 0) this.#keep(bytes[at] as number);
      else {
        at = delimiters.next(at);
        this.#skip(bytes[at]);
      }
    }
  }

  /**
   * Parses the summary. Returns undefined if the response is truncated or is not JSON. Returns an
   * empty object if the response is a complete object, but even its summary is too large to parse.
   */
  parse(): unknown {
    if (this.#isInString || this.#depth !== 0 || this.#skippedDepth !== 0) return undefined;
    const text = this.#kept.view().toString();
    if (!this.#isFull) return parseJson(text);
    return /^\s*\{/u.test(text) ? {} : undefined;
  }

  get #isFull(): boolean {
    return this.#kept.position >= MAX_PARSED_BYTES;
  }

  #keep(byte: number): void {
    if (!this.#isFull) this.#kept.writeUint8(byte);
    if (byte === QUOTE) {
      this.#isInString = true;
      this.#stringStart = this.#kept.position;
      this.#stringBytes = 0;
    } else if (byte === OPEN_BRACKET && !this.#isAtChoices()) this.#skippedDepth = 1;
    else if (byte === OPEN_BRACKET || byte === OPEN_BRACE) this.#depth++;
    else if (byte === CLOSE_BRACKET || byte === CLOSE_BRACE) this.#depth--;
  }

  #isAtChoices(): boolean {
    const start = this.#stringStart;
    return this.#depth === 1 && this.#kept.view().toString('latin1', start, start + CHOICES.length) === CHOICES;
  }

  #skip(delimiter: number | undefined): void {
    if (delimiter === QUOTE) this.#isInString = true;
    else if (delimiter === OPEN_BRACKET) this.#skippedDepth++;
    else if (delimiter === CLOSE_BRACKET && --this.#skippedDepth === 0 && !this.#isFull)
      this.#kept.writeUint8(delimiter);
  }

  /**
   * Consumes the content of a string. Returns the offset of the closing quote, or the chunk's
   * length if the string continues in the next chunk.
   */
  #readString(bytes: Buffer, start: number): number {
    const from = this.#isInEscape ? start + 1 : start;
    const end = closingQuote(bytes, from);
    this.#isInString = end === bytes.length;
    this.#isInEscape = this.#isInString && isEscaped(bytes, from, end);
    if (this.#skippedDepth > 0 || this.#isFull) return end;
    this.#stringBytes += end - start;
    if (this.#stringBytes <= LONG_STRING_BYTES) this.#kept.writeRaw(bytes.subarray(start, end + 1));
    else if (!this.#isInString) {
      this.#kept.position = this.#stringStart;
      this.#kept.writeRaw(SHORTENED);
    }
    return end;
  }
}

/**
 * Returns the offset of the quote that ends a JSON string, or the length of `bytes` if there is
 * none. `from` must be inside the string, and not in the middle of an escape sequence.
 */
export function closingQuote(bytes: Buffer, from: number): number {
  for (let at = from; ; at++) {
    const scanEnd = Math.min(at + SCAN_BYTES, bytes.length);
    while (at < scanEnd && bytes[at] !== QUOTE) at++;
    if (at >= scanEnd) at = bytes.indexOf(QUOTE, at);
    if (at < 0) return bytes.length;
    if (!isEscaped(bytes, from, at)) return at;
  }
}

function isEscaped(bytes: Buffer, from: number, at: number): boolean {
  let first = at;
  while (first > from && bytes[first - 1] === BACKSLASH) first--;
  return (at - first) % 2 === 1;
}

/**
 * Finds the quotes and square brackets in a chunk. The next offset of each of the three characters
 * is cached, so that no part of the chunk is searched twice for the same character.
 */
class DelimiterFinder {
  readonly #bytes: Buffer;
  #quote = -1;
  #open = -1;
  #close = -1;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  /**
   * Returns the offset of the next quote or square bracket, or the chunk's length if there is none.
   */
  next(from: number): number {
    const bytes = this.#bytes;
    const scanEnd = Math.min(from + SCAN_BYTES, bytes.length);
    for (let at = from; at < scanEnd; at++)
      if (bytes[at] === QUOTE || bytes[at] === OPEN_BRACKET || bytes[at] === CLOSE_BRACKET) return at;
    if (this.#quote < scanEnd) this.#quote = this.#find(QUOTE, scanEnd);
    if (this.#open < scanEnd) this.#open = this.#find(OPEN_BRACKET, scanEnd);
    if (this.#close < scanEnd) this.#close = this.#find(CLOSE_BRACKET, scanEnd);
    return Math.min(this.#quote, this.#open, this.#close);
  }

  #find(byte: number, from: number): number {
    const at = this.#bytes.indexOf(byte, from);
    return at < 0 ? this.#bytes.length : at;
  }
}

/**
 * The maximum number of bytes of a non-streamed response that are parsed as JSON. The parsed values
 * can take twenty times as much memory.
 */
export const MAX_PARSED_BYTES = 4_194_304;
const LONG_STRING_BYTES = 128;
/**
 * This many bytes are scanned in JavaScript before `indexOf` is called, because the native search
 * is faster only over longer distances.
 */
const SCAN_BYTES = 16;
const CHOICES = 'choices"';
const SHORTENED = Buffer.from('-"');
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
