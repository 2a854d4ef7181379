import { ByteWriter } from '../../../base/util/byte-writer.ts';
import { parseJson } from '../relay/openai-error.ts';

/**
 * Reads a large JSON response chunk by chunk, and keeps only what can tell of its errors, aborts
 * and usage. Every list but `choices` becomes empty, and every long string becomes `"-"`. Those
 * parts are only checked to have an end.
 */
export class JsonOutline {
  readonly #kept = new ByteWriter();
  /** How many of the kept objects and lists are open. */
  #depth = 0;
  /** How many lists are open in the part that is being left out. */
  #skippedDepth = 0;
  #isInString = false;
  /** Whether the last chunk ended with the backslash of an escape. */
  #isInEscape = false;
  /** Where the content of the latest kept string begins in the outline, and its full length. */
  #stringStart = 0;
  #stringBytes = 0;

  add(chunk: Uint8Array): void {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
    const marks = new ListMarks(bytes);
    for (let at = 0; at < bytes.length; at++) {
      if (this.#isInString) at = this.#readString(bytes, at);
      else if (this.#skippedDepth === 0) this.#keep(bytes[at] as number);
      else {
        at = marks.next(at);
        this.#skip(bytes[at]);
      }
    }
  }

  /**
   * Returns undefined if the text is cut or no JSON, and an empty object if it is complete and even
   * its outline is too large.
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

  #skip(mark: number | undefined): void {
    if (mark === QUOTE) this.#isInString = true;
    else if (mark === OPEN_BRACKET) this.#skippedDepth++;
    else if (mark === CLOSE_BRACKET && --this.#skippedDepth === 0 && !this.#isFull) this.#kept.writeUint8(mark);
  }

  /** Returns the place of the closing quote, or the length of the chunk. */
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
 * Returns the place of the quote that ends a JSON string, or the length of `bytes`. `from` is in
 * the string, and not within an escape.
 */
export function closingQuote(bytes: Buffer, from: number): number {
  for (let at = from; ; at++) {
    const near = Math.min(at + NEAR_BYTES, bytes.length);
    while (at < near && bytes[at] !== QUOTE) at++;
    if (at >= near) at = bytes.indexOf(QUOTE, at);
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
 * Finds the quotes and square brackets of a chunk. It remembers the next one of each kind, so that
 * no search is repeated.
 */
class ListMarks {
  readonly #bytes: Buffer;
  #quote = -1;
  #open = -1;
  #close = -1;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  /** Returns the place of the next one, or the length of the chunk. */
  next(from: number): number {
    const bytes = this.#bytes;
    const near = Math.min(from + NEAR_BYTES, bytes.length);
    for (let at = from; at < near; at++)
      if (bytes[at] === QUOTE || bytes[at] === OPEN_BRACKET || bytes[at] === CLOSE_BRACKET) return at;
    if (this.#quote < near) this.#quote = this.#find(QUOTE, near);
    if (this.#open < near) this.#open = this.#find(OPEN_BRACKET, near);
    if (this.#close < near) this.#close = this.#find(CLOSE_BRACKET, near);
    return Math.min(this.#quote, this.#open, this.#close);
  }

  #find(byte: number, from: number): number {
    const at = this.#bytes.indexOf(byte, from);
    return at < 0 ? this.#bytes.length : at;
  }
}

/**
 * The most JSON of a whole response that is parsed. As values, it can take twenty times its size.
 */
export const MAX_PARSED_BYTES = 4_194_304;
const LONG_STRING_BYTES = 128;
/** A native search pays off only beyond this distance. */
const NEAR_BYTES = 16;
const CHOICES = 'choices"';
const SHORTENED = Buffer.from('-"');
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
