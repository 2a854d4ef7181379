// The JSON body of a request stays bytes on its way through a gateway. Its images can have
// megabytes, which as text would fill the heap, and parsing and writing it again would round large
// numbers such as a seed.
import { isUtf8 } from 'node:buffer';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { MAX_DEPTH } from '../../../rpc/wire/values/containers.ts';
import { HttpError } from '../../http/http-error.ts';
import { parseBody } from '../../http/request-bodies.ts';
import { closingQuote } from '../responses/json-outline.ts';

/** The bytes of a JSON object, with the places of its members. */
export class JsonBody {
  readonly bytes: Buffer;
  /** Where the value of each member is, with the whitespace around it. */
  readonly #members = new Map<string, Range>();
  /** What replaces the long strings, and the long lists of token ids. */
  readonly #shortenings: Edit[] = [];
  /** The places of the commas between the items of members. */
  readonly #commas: number[] = [];
  /** The place of the closing brace. */
  #end = 0;

  /** @throws RpcError `INVALID_ARGUMENT` for nesting past the limit */
  constructor(bytes: Buffer) {
    this.bytes = bytes;
    this.#scan();
  }

  /**
   * Returns the value. In a large body, each long string becomes `"-"` and each long list of token
   * ids `[0]`. Only the server checks those.
   * @throws RpcError `INVALID_ARGUMENT`, or with status 413 if the rest has more than `maxBytes`
   */
  skim(maxBytes: number): unknown {
    const { bytes } = this;
    const isShortened = bytes.length > PARSED_WHOLE_BYTES && isUtf8(bytes);
    const rest = isShortened ? splice(bytes, this.#shortenings) : bytes;
    if (rest.length <= maxBytes) return parseBody(rest).json;
    const message = `The body has ${rest.length} bytes besides its long strings, and the gateway's heap allows ${maxBytes}: send less at once`;
    throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message });
  }

  /**
   * The bytes of a list or a string without its last character, so that more can follow. Undefined
   * without such a member.
   */
  opening(name: string): Buffer | undefined {
    const range = this.#members.get(name);
    if (range === undefined) return undefined;
    let { start, end } = range;
    while (isSpace(this.bytes[start])) start++;
    if (this.bytes[start] !== OPEN_BRACKET && this.bytes[start] !== QUOTE) return undefined;
    for (end--; isSpace(this.bytes[end]); ) end--;
    // The whitespace before the end of a list would differ when the list goes on.
    while (this.bytes[start] === OPEN_BRACKET && isSpace(this.bytes[end - 1])) end--;
    return this.bytes.subarray(start, end);
  }

  /** The bytes of each item of a member that is a list. A string is one item. */
  items(name: string): Buffer[] {
    const opening = this.opening(name);
    if (opening === undefined) return [];
    const start = opening.byteOffset - this.bytes.byteOffset;
    const end = start + opening.length;
    const cuts = [start, ...this.#commas.filter((at) => at > start && at < end)];
    return cuts.map((at, index) => this.bytes.subarray(at + 1, cuts[index + 1] ?? end));
  }

  /**
   * Returns the body with other JSON for some members, which are added if they are missing. All
   * other bytes stay as they are.
   */
  with(values: Readonly<Record<string, string | Buffer>>): Buffer {
    const edits = Object.entries(values).flatMap(([name, value]): Edit[] => {
      const range = this.#members.get(name);
      if (range !== undefined) return [[range, value]];
      const end = { start: this.#end, end: this.#end };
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

  /** Finds places, and checks nothing but the depth. */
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
        if (byte === OPEN_BRACKET) this.#noteList(at);
      } else if (depth > 1) {
        if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) depth--;
        else if (byte === COMMA && depth === 2 && this.#commas.length < MAX_ITEMS) this.#commas.push(at);
      } else if (byte === COLON) valueStart = at + 1;
      else if (byte === COMMA || byte === CLOSE_BRACE) {
        if (key !== undefined) this.#noteMember(key, { start: valueStart, end: at });
        key = undefined;
        this.#end = at;
      }
    }
  }

  #noteList(start: number): void {
    const { bytes } = this;
    let at = start + 1;
    while (isSpace(bytes[at])) at++;
    const first = at;
    while (isDigit(bytes[at]) || bytes[at] === COMMA || isSpace(bytes[at])) at++;
    if (at - first > LONG_BYTES && bytes[at] === CLOSE_BRACKET)
      this.#shortenings.push([{ start, end: at + 1 }, SHORT_LIST]);
  }

  /** As in a parser, the last member of a name counts. */
  #noteMember(key: Range, value: Range): void {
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

/** `edits` are in the order of their places. */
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
/** Longer names are of no member that a gateway reads or changes. */
const MAX_NAME_BYTES = 256;
/** Further items of lists count as one. */
const MAX_ITEMS = 10_000;
const MAX_MEMBERS = 1_000;
const [QUOTE, COMMA, COLON, OPEN_BRACE, CLOSE_BRACE, OPEN_BRACKET, CLOSE_BRACKET] = Buffer.from('",:{}[]');
