// The codecs of `defineService`. A schema is application code: it is called once for each value,
// through `~standard.validate`, and awaited if it returns a promise. Only `isAccepted` uses another
// entry, and only a response that lacks a default is checked twice.
import { isCallOutcome, RpcError } from '../../base/errors/rpc-error.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { MAX_FRAME_PAYLOAD_BYTES } from './frame.ts';
import type { Codec } from './method.ts';
import { AnyCodec } from './values/any.ts';
import { type DefaultSource, withDefaults } from './values/defaults.ts';
import { DeletableDefaults } from './values/deletable-defaults.ts';
import { formatPath, toEncodeError, ValueMismatch } from './values/mismatch.ts';

/**
 * A schema of any library that follows [Standard Schema](https://standardschema.dev), such as zod,
 * valibot, arktype and yup.
 */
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
 * Carries requests. A client sends what it is given. The server applies the schema, so
 * transformations and defaults take effect there.
 */
export function requestCodec(method: string, schema: StandardSchema): Codec<unknown> {
  const part: Part = { method, root: 'request', values: new AnyCodec() };
  return {
    encode: (value, writer) => write(writer, value, part),
    decode: (reader) => checkReceived(schema, read(reader, part), 'request'),
    accepts: (reader) => isAccepted(schema, read(reader, part)),
  };
}

/** A schema that may have zod's own asynchronous entry. */
export interface AsyncSchema extends StandardSchema {
  safeParseAsync?(value: unknown): Promise<{ readonly success: boolean }>;
}

/**
 * Whether a schema accepts a value, in a process where its checks may throw, for example for lack
 * of a database. zod's `validate` runs an asynchronous check twice and drops the first promise,
 * whose rejection would end that process.
 */
export async function isAccepted(schema: AsyncSchema, value: unknown): Promise<boolean> {
  if (typeof schema.safeParseAsync === 'function') return (await schema.safeParseAsync(value)).success;
  return (await schema['~standard'].validate(value)).issues === undefined;
}

/**
 * Carries responses and error details. The server applies the schema, so only what it lets through
 * leaves the server. The client checks what it got, and adds only the defaults that it lacks.
 */
export function responseCodec(
  method: string,
  schema: StandardSchema,
  root: 'response' | 'error' = 'response',
): Codec<unknown> {
  const part: Part = { method, root, values: new AnyCodec() };
  const accept = (result: Result<unknown>): Prepared => new Prepared(toValue(result));
  const refuse = (error: unknown): never => {
    throw toEncodeError(method, root, error);
  };
  const prepare = (value: unknown): Prepared | Promise<Prepared> => {
    try {
      const result = schema['~standard'].validate(value);
      return isPending(result) ? Promise.resolve(result).then(accept).catch(refuse) : accept(result);
    } catch (error) {
      return refuse(error);
    }
  };
  let defaults: Pick<DefaultSource, 'keepsUndefined'> | false | undefined;
  // A lazy schema may not be complete before its first use.
  let deletable: DeletableDefaults | undefined;
  const check = (value: unknown): unknown => checkReceived(schema, value, root);
  const received = (value: unknown): unknown => {
    if (root === 'error' && typeof value === 'object' && value !== null) SCHEMAS.set(value, schema);
    return value;
  };
  const codec: Codec<unknown> = {
    prepare,
    encode(value, writer) {
      const prepared = value instanceof Prepared ? value : prepare(value);
      if (prepared instanceof Prepared) {
        write(writer, prepared.value, part);
        deletable ??= new DeletableDefaults(schema);
        return deletable.write(writer, prepared.value);
      }
      prepared.catch(() => undefined);
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${method}: ${root}: its schema is asynchronous, so only a server can encode it`,
      );
    },
    decode(reader) {
      const value = read(reader, part);
      deletable ??= new DeletableDefaults(schema);
      const staysAbsent = deletable.read(reader);
      const checked = check(value);
      defaults ??= mayHaveDefaults(schema) && { keepsUndefined: !hasFinalDefaults(schema) };
      const source = defaults && { check, keepsUndefined: defaults.keepsUndefined, staysAbsent };
      if (!source) return checked instanceof Promise ? checked.then(() => received(value)) : received(value);
      const whole =
        checked instanceof Promise
          ? checked.then((result) => withDefaults(value, result, source))
          : withDefaults(value, checked, source);
      return whole instanceof Promise ? whole.then(received) : received(whole);
    },
  };
  SCHEMAS.set(codec, schema);
  return codec;
}

/**
 * False if the schema describes itself, without a default and with the same input as output.
 * Looking for defaults adds a fifth to decoding.
 */
function mayHaveDefaults(schema: StandardSchema): boolean {
  const { jsonSchema } = schema['~standard'] as SelfDescribing;
  if (jsonSchema === undefined) return true;
  const options = { target: 'draft-2020-12' };
  // Only the output says that unknown properties are gone.
  const replacer = (key: string, value: unknown): unknown =>
    key === 'additionalProperties' && value === false ? undefined : value;
  try {
    const input = JSON.stringify(jsonSchema.input(options), replacer);
    return input.includes('"default"') || input !== JSON.stringify(jsonSchema.output(options), replacer);
  } catch {
    // JSON Schema cannot describe a part of it, such as a transformation or a Map.
    return true;
  }
}

/**
 * Whether the schema describes itself with defaults, and its output has all of them. No
 * transformation then comes after one.
 */
function hasFinalDefaults(schema: StandardSchema): boolean {
  const { jsonSchema } = schema['~standard'] as SelfDescribing;
  const options = { target: 'draft-2020-12', libraryOptions: { unrepresentable: 'any' } };
  const count = (side: 'input' | 'output'): number =>
    JSON.stringify(jsonSchema?.[side](options) ?? {}).split('"default":').length - 1;
  try {
    return count('output') > 0 && count('output') === count('input');
  } catch {
    return false;
  }
}

interface SelfDescribing {
  readonly jsonSchema?: Record<'input' | 'output', (options: object) => unknown>;
}

/** What a schema has made of a value that is about to be sent. */
class Prepared {
  readonly value: unknown;

  constructor(value: unknown) {
    this.value = value;
  }
}

/**
 * Whether the details of an error came from a server, which has applied the schema of `codec` to
 * them.
 */
export function wasReceived(error: RpcError, codec: Codec<unknown>): boolean {
  const { details } = error;
  return typeof details === 'object' && details !== null
    ? SCHEMAS.has(details) && SCHEMAS.get(details) === SCHEMAS.get(codec)
    : isCallOutcome(error);
}

/**
 * The schema of each codec, and of the details that it has decoded. All methods of a service share
 * their error schema.
 */
const SCHEMAS = new WeakMap<object, StandardSchema>();

/**
 * Whether an error has details that match the schema of `codec`. An asynchronous schema cannot say
 * so at once: then they match if they were received, or if `isOwn` says that the service made the
 * error.
 */
export function matchesDetails(error: unknown, codec: Codec<unknown>, isOwn: (error: RpcError) => boolean): boolean {
  // If the call reached no handler, the details are the server's own, for example why it refused.
  if (!(error instanceof RpcError) || error.details === undefined || error.notTaken) return false;
  if (typeof error.details === 'object' && error.details !== null && wasReceived(error, codec)) return true;
  try {
    const prepared = codec.prepare?.(error.details);
    if (!(prepared instanceof Promise)) return true;
    prepared.catch(() => undefined);
    return isOwn(error) || wasReceived(error, codec);
  } catch {
    // The details belong to another service.
    return false;
  }
}

/** The requests, responses or errors of one method. */
interface Part {
  readonly method: string;
  readonly root: string;
  readonly values: AnyCodec;
}

/** No value is no bytes. */
function write(writer: ByteWriter, value: unknown, { method, root, values }: Part): void {
  if (value === undefined) return;
  try {
    values.write(writer, value);
  } catch (error) {
    throw toEncodeError(method, root, error);
  }
}

function read(reader: ByteReader, { values }: Part): unknown {
  return reader.remaining === 0 ? undefined : values.read(reader, ownBytes);
}

/**
 * A schema can take bytes for an object with the property `buffer`, so that must not hold the
 * messages of other callers. A message of several frames has memory of its own, but a small value
 * must not keep all that the schema has dropped of it.
 */
function ownBytes(bytes: Uint8Array): Uint8Array {
  return bytes.length > MAX_FRAME_PAYLOAD_BYTES && bytes.length * 2 > bytes.buffer.byteLength ? bytes : bytes.slice();
}

/**
 * What the schema makes of a value, or a promise of that. @throws MalformedBytesError, with which
 * the promise rejects too
 */
function checkReceived(schema: StandardSchema, value: unknown, root: string): unknown {
  let result: Result<unknown> | PromiseLike<Result<unknown>>;
  try {
    result = schema['~standard'].validate(value);
  } catch {
    result = UNEXPLAINED;
  }
  if (!isPending(result)) return toReceived(result, root);
  return Promise.resolve(result).then(
    (settled) => toReceived(settled, root),
    () => toReceived(UNEXPLAINED, root),
  );
}

/** Stands for an exception of the application's own check, whose text is not meant for the peer. */
const UNEXPLAINED = { issues: [{ message: 'does not match its schema; validate it at the caller to see why' }] };

/** Not by `instanceof`: the promise may be of another realm, as in a test runner. */
function isPending(result: Result<unknown> | PromiseLike<Result<unknown>>): result is PromiseLike<Result<unknown>> {
  return typeof (result as Partial<PromiseLike<unknown>>).then === 'function';
}

function toReceived(result: Result<unknown>, root: string): unknown {
  if (result.issues === undefined) return result.value;
  const { path, message } = toMismatch(result.issues);
  throw new MalformedBytesError(`${formatPath(root, path)}: ${message}`);
}

function toValue(result: Result<unknown>): unknown {
  if (result.issues === undefined) return result.value;
  throw toMismatch(result.issues);
}

/** Names the first issue. */
function toMismatch(issues: readonly Issue[]): ValueMismatch {
  const [first] = issues;
  const others = issues.length - 1;
  const more = others <= 0 ? '' : ` (and ${others} more ${others === 1 ? 'problem' : 'problems'})`;
  return new ValueMismatch(
    `${String(first?.message).slice(0, MAX_MESSAGE_LENGTH)}${more}`,
    (first?.path ?? []).map(keyOf),
  );
}

/** Some libraries quote the whole value. */
const MAX_MESSAGE_LENGTH = 1_000;

function keyOf(part: PropertyKey | { readonly key: PropertyKey }): string | number {
  const key = typeof part === 'object' ? part.key : part;
  return typeof key === 'number' ? key : String(key);
}
