import { ByteReader, MalformedBytesError } from '../util/byte-reader.ts';
import type { ByteWriter } from '../util/byte-writer.ts';
import type { Codec } from './method.ts';
import { readAny, writeAny } from './values/any.ts';
import { formatPath, toEncodeError, ValueMismatch } from './values/mismatch.ts';

/** A schema of any library that follows [Standard Schema](https://standardschema.dev), such as zod, valibot and arktype. */
export interface StandardSchema<TInput = unknown, TOutput = TInput> {
  readonly '~standard': {
    readonly version: 1;
    readonly validate: (value: unknown) => Result<TOutput> | Promise<Result<TOutput>>;
    /** For TypeScript only: what the schema takes and what it returns. */
    readonly types?: { readonly input: TInput; readonly output: TOutput } | undefined;
  };
}

type Result<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/**
 * Carries requests. A client sends what it is given. The server applies the schema, so transformations and defaults take effect there, and once; but see {@link readGuarded}.
 *
 * No value is no bytes, also for {@link responseCodec}.
 */
export function requestCodec(method: string, schema: StandardSchema): Codec<unknown> {
  return {
    encode: (value, writer) => write(writer, value, [method, 'request']),
    decode(reader) {
      const value = reader.isRestricted && reader.remaining > FEW_BYTES ? readGuarded(reader, schema) : read(reader);
      return checkReceived(schema, value, { reader, root: 'request' });
    },
  };
}

/** Carries responses and error details. The server applies the schema, so only what it lets through leaves the server. The client checks what it got. */
export function responseCodec(method: string, schema: StandardSchema, root: 'response' | 'error' = 'response'): Codec<unknown> {
  return {
    encode(value, writer) {
      const place = [method, root] as const;
      let result: unknown;
      try {
        result = toValue(schema['~standard'].validate(value));
      } catch (error) {
        throw toEncodeError(...place, error);
      }
      write(writer, result, place);
    },
    decode(reader) {
      const value = read(reader);
      checkReceived(schema, value, { reader, root });
      return value;
    },
  };
}

function write(writer: ByteWriter, value: unknown, place: readonly [method: string, root: string]): void {
  if (value === undefined) return;
  try {
    writeAny(writer, value);
  } catch (error) {
    throw toEncodeError(...place, error);
  }
}

function read(reader: ByteReader): unknown {
  return reader.remaining === 0 ? undefined : readAny(reader);
}

/**
 * Reads a stranger's request. Where a schema expects an object, its library may take a `Uint8Array` for one and list a key for each byte, which takes seconds. So
 * a request with many bytes gets a dry run first, with proxies that charge its budget for that.
 */
function readGuarded(reader: ByteReader, schema: StandardSchema): unknown {
  const { position, end, timeTaken } = reader;
  let byteCount = 0;
  const value = readAny(reader, 'all', (bytes) => {
    byteCount += bytes.length;
    return bytes;
  });
  if (byteCount <= FEW_BYTES) return value;
  // Everything is done twice, and the request is no small one.
  reader.take(0, reader.timeTaken - timeTaken + SMALL_VALUE_NS + 1);
  // Memory of its own, because a transformation may change bytes in place.
  const again = new ByteReader(Buffer.from(reader.bytes.subarray(position, end)));
  const copy = readAny(again, 'all', (bytes) => chargeForKeys(bytes, reader));
  try {
    checkReceived(schema, copy, { reader, root: 'request' });
  } catch {
    // A check may fail only because of a proxy. The real value decides.
  }
  // Throws if the budget is used up, also when the library caught that error.
  reader.take(0, 0);
  return value;
}

function chargeForKeys(bytes: Uint8Array, reader: ByteReader): Uint8Array {
  return new Proxy(bytes, {
    get(_, key) {
      const property: unknown = Reflect.get(bytes, key);
      return typeof property === 'function' && key !== 'constructor' ? property.bind(bytes) : property;
    },
    ownKeys() {
      reader.take(0, bytes.length * BYTE_AS_KEY_NS);
      return Reflect.ownKeys(bytes);
    },
  });
}

const FEW_BYTES = 2_048;
/** For both runs. */
const BYTE_AS_KEY_NS = 15_000;

function checkReceived(schema: StandardSchema, value: unknown, { reader, root }: { reader: ByteReader; root: string }): unknown {
  const isRisky = reader.isRestricted && reader.timeTaken > SMALL_VALUE_NS;
  try {
    const result = (isRisky ? validateBriefly(schema, value) : undefined) ?? schema['~standard'].validate(value);
    if ('issues' in result) reader.timeTaken += (result.issues?.length ?? 0) * ISSUE_NS;
    return toValue(result);
  } catch (error) {
    if (error instanceof ValueMismatch) throw new MalformedBytesError(`${formatPath(root, error.path)}: ${error.message}`);
    throw error;
  }
}

/**
 * Validates without listing everything that is wrong: an empty object is one byte, and causes an issue for each field that it lacks. Standard Schema has no option
 * for that, but its best-known libraries have. Returns undefined when the standard way has to decide.
 */
function validateBriefly(schema: StandardSchema, value: unknown): Result<unknown> | Promise<Result<unknown>> | undefined {
  const own = schema as unknown as LibrarySchema;
  switch (own['~standard'].vendor) {
    case 'zod':
      return validateWithZod(own, value);
    case 'valibot':
      return own['~run']?.({ value }, { abortEarly: true });
    case 'arktype':
      return own.allows?.(value) === false ? { issues: [{ message: UNEXPLAINED }] } : undefined;
    default:
      return undefined;
  }
}

/** zod goes on after checks such as `min`. Most of their cost is the messages, which it makes when `error` is read. */
function validateWithZod(schema: LibrarySchema, value: unknown): Result<unknown> | undefined {
  let messagesLeft = Number.POSITIVE_INFINITY;
  const countMessage = (): undefined => {
    if (messagesLeft-- === 0) throw new RangeError('too many issues');
  };
  try {
    const result = schema.safeParse?.(value, { abortEarly: true, error: countMessage });
    messagesLeft = MOST_MESSAGES;
    return result && (result.error ?? { value: result.data });
  } catch {
    // Also when the application's own check throws: its text is not meant for the caller.
    return { issues: [{ message: UNEXPLAINED }] };
  }
}

/** What zod, valibot and arktype have beyond the standard. */
interface LibrarySchema {
  readonly '~standard': { readonly vendor?: string };
  safeParse?(value: unknown, options: object): { readonly data?: unknown; readonly error?: { readonly issues: readonly Issue[] } };
  '~run'?(input: { value: unknown }, options: object): Result<unknown> | Promise<Result<unknown>>;
  allows?(value: unknown): boolean;
}

/** About 200 values. */
const SMALL_VALUE_NS = 130_000;
const ISSUE_NS = 4_000;
const MOST_MESSAGES = 100;
const UNEXPLAINED = 'does not match its schema; validate it at the caller to see why';

/** @throws ValueMismatch with the first thing that is wrong */
function toValue(result: Result<unknown> | Promise<Result<unknown>>): unknown {
  if (result instanceof Promise) {
    result.catch(() => undefined);
    throw new ValueMismatch('its schema is asynchronous, which is not supported: move checks that have to wait into the handler', []);
  }
  if (result.issues === undefined) return result.value;
  const [first, ...others] = result.issues;
  const more = others.length === 0 ? '' : ` (and ${others.length} more ${others.length === 1 ? 'problem' : 'problems'})`;
  throw new ValueMismatch(`${first?.message}${more}`, (first?.path ?? []).map(keyOf));
}

function keyOf(part: PropertyKey | { readonly key: PropertyKey }): string | number {
  const key = typeof part === 'object' ? part.key : part;
  return typeof key === 'number' ? key : String(key);
}
