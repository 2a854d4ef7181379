import { isObject, type JsonObject, RequestError } from '../relay/openai-error.ts';
import { JsonBody } from './json-body.ts';

/** The body of a request to an inference route: JSON or a form. */
export interface ModelBody {
  /** The body's field `model`. */
  readonly model: unknown;
  /** The body's field `stream`. Undefined if the body does not set it. */
  readonly stream: boolean | undefined;
  /**
   * The JSON body and its parsed value. Absent for a form. In a large body, `value` has
   * placeholders for long strings and long lists of token ids.
   */
  readonly json?: { readonly body: JsonBody; readonly value: JsonObject };
}

/**
 * Extracts the fields that the gateway needs from a request body. At most `maxParsedBytes` of JSON
 * are parsed into the heap.
 * @throws RpcError if the body is neither a JSON object nor a form
 */
export function readModelBody(bytes: Buffer, contentType: string | undefined, maxParsedBytes: number): ModelBody {
  const form = formOf(bytes, contentType);
  if (form !== undefined) {
    const stream = form.read('stream')?.toLowerCase();
    return { model: form.read('model'), stream: stream === undefined ? undefined : stream === 'true' };
  }
  const body = new JsonBody(bytes);
  const value = body.parseShortened(maxParsedBytes);
  if (!isObject(value)) throw new RequestError(400, 'invalid_body', { message: 'The body must be a JSON object' });
  return {
    model: value.model,
    stream: typeof value.stream === 'boolean' ? value.stream : undefined,
    json: { body, value },
  };
}

/** Returns a copy of the body with a different `model`. All other bytes stay unchanged. */
export function withModel(bytes: Buffer, contentType: string | undefined, model: string): Buffer {
  return formOf(bytes, contentType)?.withModel(model) ?? new JsonBody(bytes).with({ model: JSON.stringify(model) });
}

function formOf(bytes: Buffer, contentType = ''): Form | undefined {
  const [, quoted, boundary = quoted] =
    /^multipart\/form-data\s*;.*?\bboundary=(?:"([^"]+)"|([^\s;]+))/iu.exec(contentType) ?? [];
  if (boundary !== undefined) return new Form(bytes, (name) => findPart(bytes, boundary, name), false);
  // By default, curl labels every body as a URL-encoded form, even JSON. So the body must also
  // start like a form to be treated as one.
  const isForm =
    /^application\/x-www-form-urlencoded/iu.test(contentType) &&
    /^[\w.%[\]-]+=/u.test(bytes.toString('latin1', 0, 200));
  return isForm ? new Form(bytes, (name) => findPair(bytes, name), true) : undefined;
}

/**
 * Reads and replaces the short fields of a form. A regular form parser is not used because it does
 * not report a field's byte offsets, which are needed to replace the field.
 */
class Form {
  readonly #bytes: Buffer;
  readonly #find: (name: string) => ByteRange | undefined;
  readonly #isEncoded: boolean;

  constructor(bytes: Buffer, find: (name: string) => ByteRange | undefined, isEncoded: boolean) {
    this.#bytes = bytes;
    this.#find = find;
    this.#isEncoded = isEncoded;
  }

  read(name: string): string | undefined {
    const [start, end] = this.#find(name) ?? [];
    if (start === undefined || end === undefined) return undefined;
    const text = this.#bytes.toString('utf8', start, Math.min(end, start + MAX_FIELD_BYTES));
    return this.#isEncoded ? (new URLSearchParams(`field=${text}`).get('field') as string) : text;
  }

  withModel(model: string): Buffer {
    const [start, end] = this.#find('model') ?? [];
    if (start === undefined) return this.#bytes;
    const value = Buffer.from(this.#isEncoded ? encodeURIComponent(model) : model);
    return Buffer.concat([this.#bytes.subarray(0, start), value, this.#bytes.subarray(end)]);
  }
}

type ByteRange = readonly [start: number, end: number];

/**
 * Returns the byte range of a field's value in a multipart form (RFC 7578). The search continues
 * past files, because a field may come after a file.
 */
function findPart(bytes: Buffer, boundary: string, name: string): ByteRange | undefined {
  const disposition = new RegExp(`^content-disposition: *form-data *; *name=(?:"${name}"|${name}) *$`, 'imu');
  for (let at = bytes.indexOf(`--${boundary}`), parts = 0; at >= 0 && parts < MAX_PARTS; parts++) {
    const end = bytes.indexOf(`\r\n--${boundary}`, at + 1);
    const headLength = bytes.subarray(at, Math.min(at + MAX_FIELD_BYTES, end + 2)).indexOf('\r\n\r\n');
    if (end < 0) return undefined;
    const start = Math.min(at + headLength + 4, end);
    if (headLength >= 0 && disposition.test(bytes.toString('latin1', at, at + headLength))) return [start, end];
    at = end + 2;
  }
  return undefined;
}

function findPair(bytes: Buffer, name: string): ByteRange | undefined {
  const isFirst = bytes.toString('latin1', 0, name.length + 1) === `${name}=`;
  const at = isFirst ? 0 : bytes.indexOf(`&${name}=`) + 1;
  if (at === 0 && !isFirst) return undefined;
  const end = bytes.indexOf('&', at);
  return [at + name.length + 1, end < 0 ? bytes.length : end];
}

const MAX_FIELD_BYTES = 4_096;
const MAX_PARTS = 1_000;
