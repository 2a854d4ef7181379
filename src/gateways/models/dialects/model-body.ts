import { isObject, type JsonObject, RequestError } from '../relay/openai-error.ts';
import { JsonBody } from './json-body.ts';

/** The body of a request to an inference route: JSON or a form. */
export interface ModelBody {
  /** The body's field `model`. */
  readonly model: unknown;
  /** Whether the body has `stream` set to true or to false. */
  readonly stream: boolean | undefined;
  /** Absent for a form. `value` lacks the long strings and token ids of a large body. */
  readonly json?: { readonly body: JsonBody; readonly value: JsonObject };
}

/**
 * Reads a body, and at most `maxParsedBytes` of it into the heap. @throws RpcError if it is neither
 * a JSON object nor a form
 */
export function readModelBody(bytes: Buffer, contentType: string | undefined, maxParsedBytes: number): ModelBody {
  const form = formOf(bytes, contentType);
  if (form !== undefined) {
    const stream = form.read('stream')?.toLowerCase();
    return { model: form.read('model'), stream: stream === undefined ? undefined : stream === 'true' };
  }
  const body = new JsonBody(bytes);
  const value = body.skim(maxParsedBytes);
  if (!isObject(value)) throw new RequestError(400, 'invalid_body', { message: 'The body must be a JSON object' });
  return {
    model: value.model,
    stream: typeof value.stream === 'boolean' ? value.stream : undefined,
    json: { body, value },
  };
}

/** Returns a body with another `model`. All its other bytes stay as they are. */
export function withModel(bytes: Buffer, contentType: string | undefined, model: string): Buffer {
  return formOf(bytes, contentType)?.withModel(model) ?? new JsonBody(bytes).with({ model: JSON.stringify(model) });
}

function formOf(bytes: Buffer, contentType = ''): Form | undefined {
  const [, quoted, boundary = quoted] =
    /^multipart\/form-data\s*;.*?\bboundary=(?:"([^"]+)"|([^\s;]+))/iu.exec(contentType) ?? [];
  if (boundary !== undefined) return new Form(bytes, (name) => findPart(bytes, boundary, name), false);
  // curl calls a body a form unless it is told otherwise.
  const isForm =
    /^application\/x-www-form-urlencoded/iu.test(contentType) &&
    /^[\w.%[\]-]+=/u.test(bytes.toString('latin1', 0, 200));
  return isForm ? new Form(bytes, (name) => findPair(bytes, name), true) : undefined;
}

/**
 * The short fields of a form. A parser would not tell where they are, which replacing one needs.
 */
class Form {
  readonly #bytes: Buffer;
  readonly #find: (name: string) => Place | undefined;
  readonly #isEncoded: boolean;

  constructor(bytes: Buffer, find: (name: string) => Place | undefined, isEncoded: boolean) {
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

type Place = readonly [start: number, end: number];

/** RFC 7578. A field may come after the file. */
function findPart(bytes: Buffer, boundary: string, name: string): Place | undefined {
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

function findPair(bytes: Buffer, name: string): Place | undefined {
  const isFirst = bytes.toString('latin1', 0, name.length + 1) === `${name}=`;
  const at = isFirst ? 0 : bytes.indexOf(`&${name}=`) + 1;
  if (at === 0 && !isFirst) return undefined;
  const end = bytes.indexOf('&', at);
  return [at + name.length + 1, end < 0 ? bytes.length : end];
}

const MAX_FIELD_BYTES = 4_096;
const MAX_PARTS = 1_000;
