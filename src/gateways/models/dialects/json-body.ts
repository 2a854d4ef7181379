// The gateway keeps the JSON body of a request as bytes, and edits those bytes directly. A body can
// contain megabytes of images, which would fill the heap as strings. Parsing and serializing the
// body would also round large numbers, such as a seed.
import { isUtf8 } from 'node:buffer';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { MAX_DEPTH } from '../../../rpc/wire/values/containers.ts';
import { HttpError } from '../../http/http-error.ts';
import { parseBody } from '../../http/request-bodies.ts';
import { closingQuote } from '../responses/json-summary.ts';

/** The bytes of a JSON object, with the byte offsets of its top-level members. */
export class JsonBody {
  readonly bytes: Buffer;
  /** The byte range of each member's value, including the whitespace around the value. */
  readonly #members = new Map<string, Range>();
  /** The edits that replace long strings and long lists of token ids with short placeholders. */
  readonly #shortenings: Edit[] = [];
  /** The offsets of the commas that separate the items within the values of top-level members. */
  readonly #commaOffsets: number[] = [];
  /** The offset of the object's closing brace. */
  #closingBraceOffset = 0;

  /** @throws RpcError `INVALID_ARGUMENT` for nesting past the limit */
  constructor(bytes: Buffer) {
    this.bytes = bytes;
    this.#scan();
  }

  /**
   * Parses the body. In a large body, each long string is replaced with `"-"` and each long list of
   * token ids with `[0]`, so only the model server validates those values.
   * @throws RpcError `INVALID_ARGUMENT`, or with status 413 if the shortened body has more than
   * `maxBytes`
   */
  parseShortened(maxBytes: number): unknown {
    const { bytes } = this;
    const isShortened = bytes.length > PARSED_WHOLE_BYTES && isUtf8(bytes);
    const rest = isShortened ? splice(bytes, this.#shortenings) : bytes;
    if (rest.length <= maxBytes) return parseBody(rest).json;
    const message = `The body has ${rest.length} bytes besides its long strings, and the gateway's heap allows ${maxBytes}: send less at once`;
    throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message });
  }

  /**
   * Returns the bytes of a member that is a list or a string, without the closing bracket or quote,
   * so that the caller can append to the value. Returns undefined if the member is missing or has
   * another type.
   */
  unclosedValue(name: string): Buffer | undefined {
    const range = this.#members.get(name);
    if (range === undefined) return undefined;
    let { start, end } = range;
    while (isSpace(this.bytes[start])) start++;
    if (this.bytes[start] !== OPEN_BRACKET && this.bytes[start] !== QUOTE) return undefined;
    for (end--; isSpace(this.bytes[end]); ) end--;
    // Whitespace before the closing bracket is dropped, so that the result is a prefix of the same
    // list with further items.
    while (this.bytes[start] === OPEN_BRACKET && isSpace(this.bytes[end - 1])) end--;
    return this.bytes.subarray(start, end);
  }

  /**
   * Returns the bytes of each item of a member that is a list. A string counts as a single item.
   */
  items(name: string): Buffer[] {
    const unclosedValue = this.unclosedValue(name);
    if (unclosedValue === undefined) return [];
    const start = unclosedValue.byteOffset - this.bytes.byteOffset;
    const end = start + unclosedValue.length;
    const boundaries = [start, ...this.#commaOffsets.filter((at) => at > start && at < end)];
    return boundaries.map((at, index) => this.bytes.subarray(at + 1, boundaries[index + 1] ?? end));
  }

  /**
   * Returns a copy of the body in which the given members have new values, which must be JSON text.
   * Missing members are added. All other bytes stay unchanged.
   */
  with(values: Readonly<Record<string, string | Buffer>>): Buffer {
    const edits = Object.entries(values).flatMap(([name, value]): Edit[] => {
      const range = this.#members.get(name);
      if (range !== undefined) return [[range, value]];
      const end = { start: this.#closingBraceOffset, end: this.#closingBraceOffset };
      return [
        [end, `,${JSON.stringify(name)}:`],
        [end, value],
      ];
    });
    return splice(
      this.bytes,
      edits.sort(([a], [b]) => a.start - b.start),
    );
  }

  /**
   * Finds the offsets of members, items and long values. Validates only the nesting depth and the
   * number of members, not the syntax.
   */
  #scan(): void {
    const { bytes } = this;
    let depth = 0;
    let key: Range | undefined;
    let valueStart = 0;
    for (let at = 0; at < bytes.length; at++) {
      const byte = bytes[at];
      if (byte === QUOTE) {
        const start = at;
        at = closingQuote(bytes, at + 1);
        if (at - start > LONG_BYTES && at < bytes.length)
          this.#shortenings.push([{ start, end: at + 1 }, SHORT_STRING]);
        if (depth === 1) key ??= { start, end: at + 1 };
      } else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) {
        if (++depth > MAX_DEPTH)
          throw new RpcError('INVALID_ARGUMENT', `The body is nested more than ${MAX_DEPTH} levels deep`);
        if (byte === OPEN_BRACKET) this.#shortenTokenList(at);
      } else if (depth > 1) {
        if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) depth--;
        else if (byte === COMMA && depth === 2 && this.#commaOffsets.length < MAX_ITEMS) this.#commaOffsets.push(at);
      } else if (byte === COLON) valueStart = at + 1;
      else if (byte === COMMA || byte === CLOSE_BRACE) {
        if (key !== undefined) this.#recordMember(key, { start: valueStart, end: at });
        key = undefined;
        this.#closingBraceOffset = at;
      }
    }
  }

  #shortenTokenList(start: number): void {
    const { bytes } = this;
    let at = start + 1;
    while (isSpace(bytes[at])) at++;
    const first = at;
    while (isDigit(bytes[at]) || bytes[at] === COMMA || isSpace(bytes[at])) at++;
    if (at - first > LONG_BYTES && bytes[at] === CLOSE_BRACKET)
      this.#shortenings.push([{ start, end: at + 1 }, SHORT_LIST]);
  }

  /**
   * Records the range of a member's value. If a name occurs twice, the last member wins, as in
   * `JSON.parse`.
   */
  #recordMember(key: Range, value: Range): void {
    if (key.end - key.start > MAX_NAME_BYTES) return;
    const text = this.bytes.toString('latin1', key.start + 1, key.end - 1);
    const name = text.replace(/\\u([\da-f]{4})/giu, (_, code: string) =>
      String.fromCharCode(Number.parseInt(code, 16)),
    );
    if (this.#members.size < MAX_MEMBERS || this.#members.has(name)) this.#members.set(name, value);
    else throw new RpcError('INVALID_ARGUMENT', `The body has more than ${MAX_MEMBERS} parameters`);
  }
}

interface Range {
  readonly start: number;
  readonly end: number;
}

type Edit = readonly [range: Range, replacement: string | Buffer];

/** Returns a copy of the bytes with the edits applied. `edits` must be sorted by offset. */
function splice(bytes: Buffer, edits: readonly Edit[]): Buffer {
  const parts: Buffer[] = [];
  let at = 0;
  for (const [{ start, end }, replacement] of edits) {
    parts.push(bytes.subarray(at, start), typeof replacement === 'string' ? Buffer.from(replacement) : replacement);
    at = end;
  }
  return Buffer.concat([...parts, bytes.subarray(at)]);
}

function isDigit(byte = 0): boolean {
  return byte >= 0x30 && byte <= 0x39;
}

function isSpace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

const PARSED_WHOLE_BYTES = 16_384;
const LONG_BYTES = 1_024;
const SHORT_LIST = Buffer.from('[0]');
const SHORT_STRING = Buffer.from('"-"');
/**
 * Members with longer names are ignored, because the gateway never reads or changes such a member.
 */
const MAX_NAME_BYTES = 256;
/**
 * The maximum number of item boundaries that are recorded for a body. The remaining items of a list
 * are treated as a single item.
 */
const MAX_ITEMS = 10_000;
const MAX_MEMBERS = 1_000;
const [QUOTE, COMMA, COLON, OPEN_BRACE, CLOSE_BRACE, OPEN_BRACKET, CLOSE_BRACKET] = Buffer.from('",:{}[]');
