import { ByteWriter } from '../../../base/util/byte-writer.ts';
import { parseJson } from '../relay/openai-error.ts';

/**
 * Builds a small summary of a large JSON response as its chunks arrive, so that the gateway can
 * find errors, aborts and usage without parsing the whole response. In the summary, every list
 * except `choices` is empty, and every long string is `"-"`. The omitted parts are only checked for
 * being terminated.
 */
export class JsonSummary {
  readonly #summaryBytes = new ByteWriter();
  /** The nesting depth of the objects and lists that are kept in the summary. */
  #nestingDepth = 0;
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
    for (let byteOffset = 0; byteOffset < bytes.length; byteOffset++) {
      if (this.#isInString) byteOffset = this.#readString(bytes, byteOffset);
      else if (this.#skippedDepth === 0) this.#keepByte(bytes[byteOffset] as number);
      else {
        byteOffset = delimiters.next(byteOffset);
        this.#skipDelimiter(bytes[byteOffset]);
      }
    }
  }

  /**
   * Parses the summary. Returns undefined if the response is truncated or is not JSON. Returns an
   * empty object if the response is a complete object, but even its summary is too large to parse.
   */
  parse(): unknown {
    if (this.#isInString || this.#nestingDepth !== 0 || this.#skippedDepth !== 0) return undefined;
    const summaryText = this.#summaryBytes.view().toString();
    if (!this.#isFull) return parseJson(summaryText);
    return /^\s*\{/u.test(summaryText) ? {} : undefined;
  }

  get #isFull(): boolean {
    return this.#summaryBytes.position >= MAX_PARSED_BYTES;
  }

  #keepByte(byte: number): void {
    if (!this.#isFull) this.#summaryBytes.writeUint8(byte);
    if (byte === QUOTE) {
      this.#isInString = true;
      this.#stringStart = this.#summaryBytes.position;
      this.#stringBytes = 0;
    } else if (byte === OPEN_BRACKET && !this.#isAtChoices()) this.#skippedDepth = 1;
    else if (byte === OPEN_BRACKET || byte === OPEN_BRACE) this.#nestingDepth++;
    else if (byte === CLOSE_BRACKET || byte === CLOSE_BRACE) this.#nestingDepth--;
  }

  #isAtChoices(): boolean {
    const stringStart = this.#stringStart;
    return (
      this.#nestingDepth === 1 &&
      this.#summaryBytes.view().toString('latin1', stringStart, stringStart + CHOICES_KEY_TEXT.length) ===
        CHOICES_KEY_TEXT
    );
  }

  #skipDelimiter(delimiter: number | undefined): void {
    if (delimiter === QUOTE) this.#isInString = true;
    else if (delimiter === OPEN_BRACKET) this.#skippedDepth++;
    else if (delimiter === CLOSE_BRACKET && --this.#skippedDepth === 0 && !this.#isFull)
      this.#summaryBytes.writeUint8(delimiter);
  }

  /**
   * Consumes the content of a string. Returns the offset of the closing quote, or the chunk's
   * length if the string continues in the next chunk.
   */
  #readString(bytes: Buffer, start: number): number {
    const searchStart = this.#isInEscape ? start + 1 : start;
    const quoteOffset = closingQuote(bytes, searchStart);
    this.#isInString = quoteOffset === bytes.length;
    this.#isInEscape = this.#isInString && isEscaped(bytes, searchStart, quoteOffset);
    if (this.#skippedDepth > 0 || this.#isFull) return quoteOffset;
    this.#stringBytes += quoteOffset - start;
    if (this.#stringBytes <= LONG_STRING_BYTES) this.#summaryBytes.writeRaw(bytes.subarray(start, quoteOffset + 1));
    else if (!this.#isInString) {
      this.#summaryBytes.position = this.#stringStart;
      this.#summaryBytes.writeRaw(SHORTENED_STRING_END);
    }
    return quoteOffset;
  }
}

/**
 * Returns the offset of the quote that ends a JSON string, or the length of `bytes` if there is
 * none. `from` must be inside the string, and not in the middle of an escape sequence.
 */
export function closingQuote(bytes: Buffer, from: number): number {
  for (let byteOffset = from; ; byteOffset++) {
    const scanEnd = Math.min(byteOffset + MANUAL_SCAN_BYTES, bytes.length);
    while (byteOffset < scanEnd && bytes[byteOffset] !== QUOTE) byteOffset++;
    if (byteOffset >= scanEnd) byteOffset = bytes.indexOf(QUOTE, byteOffset);
    if (byteOffset < 0) return bytes.length;
    if (!isEscaped(bytes, from, byteOffset)) return byteOffset;
  }
}

function isEscaped(bytes: Buffer, from: number, at: number): boolean {
  let backslashesStart = at;
  while (backslashesStart > from && bytes[backslashesStart - 1] === BACKSLASH) backslashesStart--;
  return (at - backslashesStart) % 2 === 1;
}

/**
 * Finds the quotes and square brackets in a chunk. The next offset of each of the three characters
 * is cached, so that no part of the chunk is searched twice for the same character.
 */
class DelimiterFinder {
  readonly #bytes: Buffer;
  #nextQuoteOffset = -1;
  #openBracketOffset = -1;
  #closeBracketOffset = -1;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  /**
   * Returns the offset of the next quote or square bracket, or the chunk's length if there is none.
   */
  next(from: number): number {
    const bytes = this.#bytes;
    const scanEnd = Math.min(from + MANUAL_SCAN_BYTES, bytes.length);
    for (let byteOffset = from; byteOffset < scanEnd; byteOffset++)
      if (bytes[byteOffset] === QUOTE || bytes[byteOffset] === OPEN_BRACKET || bytes[byteOffset] === CLOSE_BRACKET)
        return byteOffset;
    if (this.#nextQuoteOffset < scanEnd) this.#nextQuoteOffset = this.#findByte(QUOTE, scanEnd);
    if (this.#openBracketOffset < scanEnd) this.#openBracketOffset = this.#findByte(OPEN_BRACKET, scanEnd);
    if (this.#closeBracketOffset < scanEnd) this.#closeBracketOffset = this.#findByte(CLOSE_BRACKET, scanEnd);
    return Math.min(this.#nextQuoteOffset, this.#openBracketOffset, this.#closeBracketOffset);
  }

  #findByte(byte: number, from: number): number {
    const byteOffset = this.#bytes.indexOf(byte, from);
    return byteOffset < 0 ? this.#bytes.length : byteOffset;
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
const MANUAL_SCAN_BYTES = 16;
const CHOICES_KEY_TEXT = 'choices"';
const SHORTENED_STRING_END = Buffer.from('-"');
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
