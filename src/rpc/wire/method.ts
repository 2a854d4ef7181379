import { RpcError } from '../../base/errors/rpc-error.ts';
import { type AllowUndefined, withoutUndefined } from '../../base/util/allow-undefined.ts';
import type { ByteReader } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { isBytes } from './values/built-ins.ts';

/** The four shapes of a call. */
export type MethodKind = 'unary' | 'serverStreaming' | 'clientStreaming' | 'bidirectional';

/**
 * Everything that client and server must agree on for a method. Generated for typed services;
 * {@link rawMethod} makes one for bytes.
 */
export interface MethodDescriptor<TRequest, TResponse> {
  /** `Service.method`, unique on a server; at most 256 bytes. */
  readonly name: string;
  readonly kind: MethodKind;
  readonly request: Codec<TRequest>;
  readonly response: Codec<TResponse>;
  /** Encodes the service's own error type in `RpcError.details`. Default: details are raw bytes. */
  readonly error?: Codec<unknown>;
  /** A hash of everything that affects the bytes, as 16 hex digits; empty for raw methods. */
  readonly fingerprint: string;
  /**
   * Compared when the fingerprints of two sides differ. If either side lacks it, the call is
   * refused.
   */
  readonly schema?: MethodLayout;
  /** Safe to run twice, so a failed call may be retried on another worker. Default false. */
  readonly idempotent?: boolean;
  /**
   * Changes nothing, so a server that is read-only still serves it, for example in the minority of
   * a partition. `idempotent` must be set too. Default false.
   */
  readonly safe?: boolean;
  /**
   * How often a `ClusterClient` tries a call, the first attempt included; at most 5. `idempotent`
   * must be set too. Default: the client's own `maxAttempts`.
   */
  readonly maxAttempts?: number;
  /**
   * Default timeout of a call in milliseconds; 0 means none. Default: 30,000 for unary calls, none
   * for streams.
   */
  readonly timeoutMs?: number;
  /**
   * Set if the method takes a stream beside other parameters; `name` is that of the stream
   * parameter. The first request is then `{ $parameters }`, and each later one `{ $item }`: see
   * `withParameters`.
   */
  readonly upload?: { readonly name: string };
  /**
   * Where a request has its key, such as `room` or `message.room`. In a cluster, only the key's
   * owner runs the call.
   */
  readonly ownerOf?: string;
  /** The types as text, for reflection. */
  readonly types?: MethodTypes;
}

/** The layout of a method's messages, as text: see `docs/internals/protocol.md`. */
export interface MethodLayout {
  /** The parameters as one object, or an item of the client's stream. */
  readonly request: string;
  /** The response, or an item of the server's stream; absent for a response without a value. */
  readonly response?: string;
  /** The service's own error, if it has one. */
  readonly error?: string;
  /**
   * The objects and unions that the texts refer to by number. All methods of a service share one
   * list.
   */
  readonly shapes: readonly string[];
}

/**
 * The types of a method as TypeScript text. Only a description: the fingerprint decides whether two
 * sides agree.
 */
export interface MethodTypes {
  /** The parameters as one object, or an item of the client's stream. */
  readonly request: string;
  /** The response, or an item of the server's stream. */
  readonly response: string;
  /** The service's own error, if it has one. */
  readonly error?: string;
  /** The definitions of the names in these texts. All methods of a service share one object. */
  readonly named?: Readonly<Record<string, string>>;
}

/** A method of any types. */
// biome-ignore lint/suspicious/noExplicitAny: a descriptor is both producer and consumer of its types, so no other type stands for "any method"
export type AnyMethod = MethodDescriptor<any, any>;

/**
 * Encodes and decodes one type. Generated code has a codec for each request, response, stream item
 * and error type.
 */
export interface Codec<T> {
  /**
   * Appends the value.
   * @throws RpcError `INVALID_ARGUMENT` naming the field when the value does not match its type.
   * The caller drops what was written.
   */
  encode(value: T, writer: ByteWriter): void;
  /**
   * Reads one value up to the reader's end. Skips unknown bytes from newer peers. The codec of an
   * asynchronous schema returns a promise.
   * @throws MalformedBytesError when the bytes are not such a value.
   */
  decode(reader: ByteReader): T;
  /**
   * Applies a schema ahead of `encode`, which takes the result in place of the value. Returns a
   * promise if the schema is asynchronous.
   * @throws RpcError as `encode` does
   * @internal
   */
  readonly prepare?: (value: unknown) => unknown;
  /**
   * Whether a schema accepts an encoded request. A caller uses it in place of `decode`. Rejects if
   * a check of the schema throws.
   * @internal
   */
  readonly accepts?: (reader: ByteReader) => Promise<boolean>;
}

/**
 * Passes bytes on as they are, for raw methods. Decoding returns a view of the received memory,
 * which belongs to the receiver.
 */
export const bytesCodec: Codec<Uint8Array> = {
  encode(value, writer) {
    if (!isBytes(value))
      throw new RpcError('INVALID_ARGUMENT', `Expected a Uint8Array, got ${value === null ? 'null' : typeof value}`);
    writer.writeRaw(value);
  },
  decode(reader) {
    return reader.readRest();
  },
};

/** See the fields of the same names in {@link MethodDescriptor}. */
export interface MethodOptions {
  readonly idempotent?: boolean;
  /** Implies `idempotent`. */
  readonly safe?: boolean;
  /** Implies `idempotent`. */
  readonly maxAttempts?: number;
  readonly timeoutMs?: number;
}

/** Describes a method that receives and returns bytes. */
export function rawMethod(
  name: string,
  kind: MethodKind = 'unary',
  options: AllowUndefined<MethodOptions> = {},
): MethodDescriptor<Uint8Array, Uint8Array> {
  const implied = options.safe === true || options.maxAttempts !== undefined ? { idempotent: true } : {};
  return {
    name,
    kind,
    request: bytesCodec,
    response: bytesCodec,
    fingerprint: '',
    ...withoutUndefined(options),
    ...implied,
  };
}

/**
 * The same descriptor for each call by a name, because connections remember what they know of it. A
 * proxy may pass on any number of names.
 * @internal
 */
export function rawUnaryMethod(name: string): MethodDescriptor<Uint8Array, Uint8Array> {
  const known = RAW_METHODS.get(name);
  if (known !== undefined) return known;
  const method = rawMethod(name);
  keepRecent(RAW_METHODS, { key: name, value: method, limit: MAX_RAW_METHODS });
  return method;
}

const RAW_METHODS = new Map<string, MethodDescriptor<Uint8Array, Uint8Array>>();
const MAX_RAW_METHODS = 4_096;
