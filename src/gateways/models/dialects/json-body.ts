// The gateway keeps the JSON body of a request as bytes, and edits those bytes directly. A body can
// contain megabytes of images, which would fill the heap as strings. Parsing and serializing the
// body would also round large numbers, such as a seed.
import { isUtf8 } from 'node:buffer';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { MAX_DEPTH } from '../../../codecs/binary/containers.ts';
import { HttpError } from '../../http/http-error.ts';
import { parseBody } from '../../http/request-bodies.ts';
import { closingQuote } from '../responses/json-summary.ts';

/** The bytes of a JSON object, with the byte offsets of its top-level members. */
export class JsonBody {
  readonly bytes: Buffer;
  /** The byte range of each member's value, including the whitespace around the value. */
  readonly #memberRanges = new Map<string, ByteRange>();
  /** The edits that replace long strings and long lists of token ids with short placeholders. */
  readonly #shorteningEdits: ByteEdit[] = [];
  /**
   * The offsets of the commas one level below the top-level members, such as the commas between the
   * items of `messages`.
   */
  readonly #commaOffsets: number[] = [];
  #closingBraceOffset = 0;

  /** @throws RpcError `INVALID_ARGUMENT` for nesting past the limit */
  constructor(bytes: Buffer) {
    this.bytes = bytes;
    this.#scanMembers();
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
    const bytesToParse = isShortened ? applyEdits(bytes, this.#shorteningEdits) : bytes;
    if (bytesToParse.length <= maxBytes) return parseBody(bytesToParse).json;
    const message = `The body has ${bytesToParse.length} bytes besides its long strings, and the gateway's heap allows ${maxBytes}: send less at once`;
    throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message });
  }

  /**
   * Returns the bytes of a member that is a list or a string, without the closing bracket or quote,
   * so that the caller can append to the value. Returns undefined if the member is missing or has
   * another type.
   */
  unclosedValue(name: string): Buffer | undefined {
    const valueRange = this.#memberRanges.get(name);
    if (valueRange === undefined) return undefined;
    let { start, end } = valueRange;
    while (isSpace(this.bytes[start])) start++;
    if (this.bytes[start] !== OPEN_BRACKET && this.bytes[start] !== QUOTE) return undefined;
    for (end--; isSpace(this.bytes[end]); ) end--;
    // Whitespace before the closing bracket is dropped, so that `[1, 2 ]` becomes `[1, 2`. The
    // result is then a prefix of a longer list, such as `[1, 2, 3 ]`.
    while (this.bytes[start] === OPEN_BRACKET && isSpace(this.bytes[end - 1])) end--;
    return this.bytes.subarray(start, end);
  }

  /**
   * Returns the bytes of each item of a member that is a list. A string counts as a single item.
   */
  items(name: string): Buffer[] {
    const unclosedValue = this.unclosedValue(name);
    if (unclosedValue === undefined) return [];
    const valueStart = unclosedValue.byteOffset - this.bytes.byteOffset;
    const valueEnd = valueStart + unclosedValue.length;
    const itemBoundaries = [valueStart, ...this.#commaOffsets.filter((at) => at > valueStart && at < valueEnd)];
    return itemBoundaries.map((at, index) => this.bytes.subarray(at + 1, itemBoundaries[index + 1] ?? valueEnd));
  }

  /**
   * Returns a copy of the body in which the given members have new values, which must be JSON text.
   * Missing members are added. All other bytes stay unchanged.
   */
  with(values: Readonly<Record<string, string | Buffer>>): Buffer {
    const edits = Object.entries(values).flatMap(([name, value]): ByteEdit[] => {
      const valueRange = this.#memberRanges.get(name);
      if (valueRange !== undefined) return [[valueRange, value]];
      const appendRange = { start: this.#closingBraceOffset, end: this.#closingBraceOffset };
      return [
        [appendRange, `,${JSON.stringify(name)}:`],
        [appendRange, value],
      ];
    });
    return applyEdits(
      this.bytes,
      edits.sort(([a], [b]) => a.start - b.start),
    );
  }

  /**
   * Finds the offsets of members, items and long values. Validates only the nesting depth and the
   * number of members, not the syntax.
   */
  #scanMembers(): void {
    const { bytes } = this;
    let nestingDepth = 0;
    let key: ByteRange | undefined;
    let valueStart = 0;
    for (let byteOffset = 0; byteOffset < bytes.length; byteOffset++) {
      const byte = bytes[byteOffset];
      if (byte === QUOTE) {
        const stringStart = byteOffset;
        byteOffset = closingQuote(bytes, byteOffset + 1);
        if (byteOffset - stringStart > LONG_VALUE_BYTES && byteOffset < bytes.length)
          this.#shorteningEdits.push([{ start: stringStart, end: byteOffset + 1 }, STRING_PLACEHOLDER]);
        if (nestingDepth === 1) key ??= { start: stringStart, end: byteOffset + 1 };
      } else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) {
        if (++nestingDepth > MAX_DEPTH)
          throw new RpcError('INVALID_ARGUMENT', `The body is nested more than ${MAX_DEPTH} levels deep`);
        if (byte === OPEN_BRACKET) this.#shortenTokenList(byteOffset);
      } else if (nestingDepth > 1) {
        if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) nestingDepth--;
        else if (byte === COMMA && nestingDepth === 2 && this.#commaOffsets.length < MAX_INDEXED_ITEMS)
          this.#commaOffsets.push(byteOffset);
      } else if (byte === COLON) valueStart = byteOffset + 1;
      else if (byte === COMMA || byte === CLOSE_BRACE) {
        if (key !== undefined) this.#recordMember(key, { start: valueStart, end: byteOffset });
        key = undefined;
        this.#closingBraceOffset = byteOffset;
      }
    }
  }

  #shortenTokenList(start: number): void {
    const { bytes } = this;
    let byteOffset = start + 1;
    while (isSpace(bytes[byteOffset])) byteOffset++;
    const firstItemOffset = byteOffset;
    while (isDigit(bytes[byteOffset]) || bytes[byteOffset] === COMMA || isSpace(bytes[byteOffset])) byteOffset++;
    if (byteOffset - firstItemOffset > LONG_VALUE_BYTES && bytes[byteOffset] === CLOSE_BRACKET)
      this.#shorteningEdits.push([{ start, end: byteOffset + 1 }, LIST_PLACEHOLDER]);
  }

  /**
   * Records the range of a member's value. If a name occurs twice, the last member wins, as in
   * `JSON.parse`.
   */
  #recordMember(key: ByteRange, value: ByteRange): void {
    if (key.end - key.start > MAX_NAME_BYTES) return;
    const keyText = this.bytes.toString('latin1', key.start + 1, key.end - 1);
    const name = keyText.replace(/\\u([\da-f]{4})/giu, (_, code: string) =>
      String.fromCharCode(Number.parseInt(code, 16)),
    );
    if (this.#memberRanges.size < MAX_OBJECT_MEMBERS || this.#memberRanges.has(name))
      this.#memberRanges.set(name, value);
    else throw new RpcError('INVALID_ARGUMENT', `The body has more than ${MAX_OBJECT_MEMBERS} parameters`);
  }
}

interface ByteRange {
  readonly start: number;
  readonly end: number;
}

type ByteEdit = readonly [range: ByteRange, replacement: string | Buffer];

/** Returns a copy of the bytes with the edits applied. `edits` must be sorted by offset. */
function applyEdits(bytes: Buffer, edits: readonly ByteEdit[]): Buffer {
  const parts: Buffer[] = [];
  let byteOffset = 0;
  for (const [{ start, end }, replacement] of edits) {
    parts.push(
      bytes.subarray(byteOffset, start),
      typeof replacement === 'string' ? Buffer.from(replacement) : replacement,
    );
    byteOffset = end;
  }
  return Buffer.concat([...parts, bytes.subarray(byteOffset)]);
}

function isDigit(byte = 0): boolean {
  return byte >= 0x30 && byte <= 0x39;
}

function isSpace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

const PARSED_WHOLE_BYTES = 16_384;
const LONG_VALUE_BYTES = 1_024;
const LIST_PLACEHOLDER = Buffer.from('[0]');
const STRING_PLACEHOLDER = Buffer.from('"-"');
/**
 * Members with longer names are ignored, because the gateway never reads or changes such a member.
 */
const MAX_NAME_BYTES = 256;
/**
 * The maximum number of item boundaries that are recorded for a body. The remaining items of a list
 * are treated as a single item.
 */
const MAX_INDEXED_ITEMS = 10_000;
const MAX_OBJECT_MEMBERS = 1_000;
const [QUOTE, COMMA, COLON, OPEN_BRACE, CLOSE_BRACE, OPEN_BRACKET, CLOSE_BRACKET] = Buffer.from('",:{}[]');
