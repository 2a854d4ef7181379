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
    const streamField = form.read('stream')?.toLowerCase();
    return { model: form.read('model'), stream: streamField === undefined ? undefined : streamField === 'true' };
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
  const [, quotedBoundary, boundary = quotedBoundary] =
    /^multipart\/form-data\s*;.*?\bboundary=(?:"([^"]+)"|([^\s;]+))/iu.exec(contentType) ?? [];
  if (boundary !== undefined) return new Form(bytes, (name) => findMultipartField(bytes, boundary, name), false);
  // By default, curl labels every body as a URL-encoded form, even JSON. So the body must also
  // start like a form to be treated as one.
  const isForm =
    /^application\/x-www-form-urlencoded/iu.test(contentType) &&
    /^[\w.%[\]-]+=/u.test(bytes.toString('latin1', 0, 200));
  return isForm ? new Form(bytes, (name) => findUrlEncodedField(bytes, name), true) : undefined;
}

/**
 * Reads and replaces the short fields of a form. A regular form parser is not used because it does
 * not report a field's byte offsets, which are needed to replace the field.
 */
class Form {
  readonly #bytes: Buffer;
  readonly #findField: (name: string) => ByteRange | undefined;
  readonly #isUrlEncoded: boolean;

  constructor(bytes: Buffer, find: (name: string) => ByteRange | undefined, isEncoded: boolean) {
    this.#bytes = bytes;
    this.#findField = find;
    this.#isUrlEncoded = isEncoded;
  }

  read(name: string): string | undefined {
    const [valueStart, valueEnd] = this.#findField(name) ?? [];
    if (valueStart === undefined || valueEnd === undefined) return undefined;
    const fieldText = this.#bytes.toString('utf8', valueStart, Math.min(valueEnd, valueStart + MAX_FIELD_BYTES));
    return this.#isUrlEncoded ? (new URLSearchParams(`field=${fieldText}`).get('field') as string) : fieldText;
  }

  withModel(model: string): Buffer {
    const [modelStart, modelEnd] = this.#findField('model') ?? [];
    if (modelStart === undefined) return this.#bytes;
    const value = Buffer.from(this.#isUrlEncoded ? encodeURIComponent(model) : model);
    return Buffer.concat([this.#bytes.subarray(0, modelStart), value, this.#bytes.subarray(modelEnd)]);
  }
}

type ByteRange = readonly [start: number, end: number];

/**
 * Returns the byte range of a field's value in a multipart form (RFC 7578). The search continues
 * past files, because a field may come after a file.
 */
function findMultipartField(bytes: Buffer, boundary: string, name: string): ByteRange | undefined {
  const dispositionPattern = new RegExp(`^content-disposition: *form-data *; *name=(?:"${name}"|${name}) *$`, 'imu');
  for (
    let partOffset = bytes.indexOf(`--${boundary}`), partCount = 0;
    partOffset >= 0 && partCount < MAX_FORM_PARTS;
    partCount++
  ) {
    const partEnd = bytes.indexOf(`\r\n--${boundary}`, partOffset + 1);
    const headLength = bytes
      .subarray(partOffset, Math.min(partOffset + MAX_FIELD_BYTES, partEnd + 2))
      .indexOf('\r\n\r\n');
    if (partEnd < 0) return undefined;
    const valueStart = Math.min(partOffset + headLength + 4, partEnd);
    if (headLength >= 0 && dispositionPattern.test(bytes.toString('latin1', partOffset, partOffset + headLength)))
      return [valueStart, partEnd];
    partOffset = partEnd + 2;
  }
  return undefined;
}

function findUrlEncodedField(bytes: Buffer, name: string): ByteRange | undefined {
  const isFirstField = bytes.toString('latin1', 0, name.length + 1) === `${name}=`;
  const fieldOffset = isFirstField ? 0 : bytes.indexOf(`&${name}=`) + 1;
  if (fieldOffset === 0 && !isFirstField) return undefined;
  const valueEnd = bytes.indexOf('&', fieldOffset);
  return [fieldOffset + name.length + 1, valueEnd < 0 ? bytes.length : valueEnd];
}

const MAX_FIELD_BYTES = 4_096;
const MAX_FORM_PARTS = 1_000;
