import { ByteReader, MalformedBytesError } from '../util/byte-reader.ts';
import type { ByteWriter } from '../util/byte-writer.ts';
import { MAX_FRAME_PAYLOAD_BYTES } from './frame.ts';
import type { Codec } from './method.ts';
import { BYTES_AS_OBJECT, findMisfit, LONG_TEXT, type Misfit, TEXT_TOO_LONG } from './misfits.ts';
import { countResult } from './result-memory.ts';
import { chargeForText } from './slow-text.ts';
import { type Outcome, SlowSchemaError, SMALL_VALUE_NS, type Validator, vendorOf } from './validator.ts';
import { readAny, writeAny } from './values/any.ts';
import { formatPath, toEncodeError, ValueMismatch } from './values/mismatch.ts';

/**
 * Carries requests. A client sends what it is given. The server applies the schema, so transformations and defaults take effect there, and once; but see {@link readGuarded}.
 *
 * No value is no bytes, also for {@link responseCodec}.
 */
export function requestCodec(method: string, validator: Validator): Codec<unknown> {
  return {
    encode: (value, writer) => write(writer, value, [method, 'request']),
    decode(reader) {
      const length = reader.remaining;
      const request = checkReceived(validator, readFor(validator, reader), { reader, root: 'request' });
      if (reader.isRestricted) countResult(request, reader, length);
      return request;
    },
  };
}

/** Carries responses and error details. The server applies the schema, so only what it lets through leaves the server. The client checks what it got. */
export function responseCodec(method: string, validator: Validator, root: 'response' | 'error' = 'response'): Codec<unknown> {
  const codec: Codec<unknown> = {
    encode(value, writer) {
      const place = [method, root] as const;
      let result: unknown;
      try {
        result = toValue(validator.schema['~standard'].validate(value));
      } catch (error) {
        throw toEncodeError(...place, error);
      }
      write(writer, result, place);
    },
    decode(reader) {
      const value = readFor(validator, reader);
      checkReceived(validator, value, { reader, root });
      if (root === 'error' && typeof value === 'object' && value !== null) DECODED_BY.set(value, codec);
      return value;
    },
  };
  return codec;
}

/** Whether these details of an error came from a server, which has applied the schema of `codec` to them. */
export function wasReceived(details: object, codec: Codec<unknown>): boolean {
  return DECODED_BY.get(details) === codec;
}

const DECODED_BY = new WeakMap<object, Codec<unknown>>();

function write(writer: ByteWriter, value: unknown, place: readonly [method: string, root: string]): void {
  if (value === undefined) return;
  try {
    writeAny(writer, value);
  } catch (error) {
    throw toEncodeError(...place, error);
  }
}

/** A stranger can send a response too: as the id of an event, to a gateway. */
function readFor(validator: Validator, reader: ByteReader): unknown {
  if (reader.remaining === 0) return undefined;
  const isRisky = reader.isRestricted && reader.remaining > (validator.mayParseJson ? LITTLE_JSON_BYTES : FEW_BYTES);
  return isRisky ? readGuarded(reader, validator) : readAny(reader, 'all', { mapBytes: ownBytes });
}

/**
 * A schema can take bytes for an object with the property `buffer`, so that must not hold the messages of other callers. A message of several frames has memory of
 * its own, but a small value must not keep all that the schema has dropped of it.
 */
function ownBytes(bytes: Uint8Array): Uint8Array {
  return bytes.length > MAX_FRAME_PAYLOAD_BYTES && bytes.length * 2 > bytes.buffer.byteLength ? bytes : bytes.slice();
}

/**
 * Reads a stranger's request. Where a schema expects an object, its library may take a `Uint8Array` for one and list a key for each byte, which takes seconds. Turning
 * one into text or a number is slow too. So a request with many bytes gets a dry run first, with proxies that charge its budget for that.
 */
function readGuarded(reader: ByteReader, validator: Validator): unknown {
  const { position, end, timeTaken } = reader;
  let byteCount = 0;
  let hasLongText = false;
  const value = readAny(reader, 'all', {
    mapBytes(bytes) {
      byteCount += bytes.length;
      reader.take(0, COPY_NS);
      return ownBytes(bytes);
    },
    onText(text) {
      hasLongText ||= text.length > LONG_TEXT;
      chargeForText(reader, text, validator);
    },
  });
  const readingNs = reader.timeTaken - timeTaken;
  const refuse = (misfit: Misfit): void => {
    const path = findMisfit(misfit, value, { schema: validator.inputJson, reader });
    if (path !== undefined) throw new MalformedBytesError(`${formatPath('request', path)}: ${misfit.message}`);
  };
  if (hasLongText) refuse(TEXT_TOO_LONG);
  if (byteCount <= FEW_BYTES) return value;
  // Other libraries make a new object, and zod may describe what a transformation makes of the bytes.
  if (vendorOf(validator.schema) === 'arktype') refuse(BYTES_AS_OBJECT);
  // Everything is done twice, and the request is no small one.
  reader.take(0, readingNs + SMALL_VALUE_NS + 1);
  // Memory of its own, because a transformation may change bytes in place.
  const again = new ByteReader(new Uint8Array(reader.bytes.subarray(position, end)));
  const trial = readAny(again, 'all', { mapBytes: (bytes) => chargeForUse(bytes, reader) });
  try {
    checkReceived(validator, trial, { reader, root: 'request' });
  } catch (error) {
    if (error instanceof SlowSchemaError) throw error;
    // A check may fail only because of a proxy. The real value decides.
  }
  // Throws if the budget is used up, also when the library caught that error.
  reader.take(0, 0);
  return value;
}

function chargeForUse(bytes: Uint8Array, reader: ByteReader): Uint8Array {
  return new Proxy(bytes, {
    get(_, key) {
      if (key === Symbol.toPrimitive) reader.take(0, bytes.length * BYTE_AS_TEXT_NS);
      const property: unknown = Reflect.get(bytes, key);
      return typeof property === 'function' && key !== 'constructor' ? property.bind(bytes) : property;
    },
    ownKeys() {
      reader.take(0, bytes.length * BYTE_AS_KEY_NS);
      return Reflect.ownKeys(bytes);
    },
  });
}

const COPY_NS = 1_000;
const FEW_BYTES = 2_048;
/** Room for about 200 empty objects. */
const LITTLE_JSON_BYTES = 600;
/** For both runs. */
const BYTE_AS_KEY_NS = 15_000;
const BYTE_AS_TEXT_NS = 100;

function checkReceived(validator: Validator, value: unknown, { reader, root }: { reader: ByteReader; root: string }): unknown {
  try {
    return toValue(validator.validate(value, reader));
  } catch (error) {
    if (error instanceof ValueMismatch) throw new MalformedBytesError(`${formatPath(root, error.path)}: ${error.message}`);
    throw error;
  }
}

/** @throws ValueMismatch with the first thing that is wrong */
function toValue(result: Outcome): unknown {
  if (result instanceof Promise) {
    result.catch(() => undefined);
    throw new ValueMismatch('its schema is asynchronous, which is not supported: move checks that have to wait into the handler', []);
  }
  if (result.issues === undefined) return result.value;
  const [first, ...others] = result.issues;
  const more = others.length === 0 ? '' : ` (and ${others.length} more ${others.length === 1 ? 'problem' : 'problems'})`;
  throw new ValueMismatch(`${String(first?.message).slice(0, MOST_MESSAGE_LENGTH)}${more}`, (first?.path ?? []).map(keyOf));
}

/** Some libraries quote the whole value. */
const MOST_MESSAGE_LENGTH = 1_000;

function keyOf(part: PropertyKey | { readonly key: PropertyKey }): string | number {
  const key = typeof part === 'object' ? part.key : part;
  return typeof key === 'number' ? key : String(key);
}
