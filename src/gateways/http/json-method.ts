import { RpcError } from '../../base/errors/rpc-error.ts';
import { ByteReader, unshared } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { decodeRequest } from '../../rpc/server/decode-request.ts';
import { toDynamicMethod } from '../../rpc/wire/dynamic/dynamic-method.ts';
import { toJson } from '../../rpc/wire/dynamic/json-scalars.ts';
import { schemaJsonReader } from '../../rpc/wire/dynamic/schema-json.ts';
import type { Codec, MethodDescriptor, MethodLayout } from '../../rpc/wire/method.ts';
import { wasReceived } from '../../rpc/wire/standard-schema.ts';
import { writeAny } from '../../rpc/wire/values/any.ts';
import { toEncodeError } from '../../rpc/wire/values/mismatch.ts';

/**
 * Turns the values of a method into JSON and back, by way of the bytes that clients and servers
 * exchange: each value is checked as a server checks it.
 */
export class JsonMethod<TRequest, TResponse> {
  readonly layout: MethodLayout;
  readonly #typed: MethodDescriptor<TRequest, TResponse>;
  readonly #json: MethodDescriptor<unknown, unknown>;
  #writer = new ByteWriter();
  /** For the request of a method of `defineService`. */
  readonly #fromDescribed: ((json: unknown) => unknown) | undefined;

  /** @throws RpcError `INVALID_ARGUMENT` for a method without a definition. */
  constructor(method: MethodDescriptor<TRequest, TResponse>) {
    const { name, schema } = method;
    if (schema === undefined)
      throw new RpcError('INVALID_ARGUMENT', `${name} takes bytes: to serve it as JSON, define it in a service`);
    this.layout = schema;
    this.#typed = method;
    this.#json = toDynamicMethod({ method, layout: schema });
    this.#fromDescribed = isDefined(schema.request) ? schemaJsonReader(schema) : undefined;
  }

  /** @throws RpcError `INVALID_ARGUMENT` naming the field. */
  toRequest(json: unknown): CheckedRequest<TRequest> {
    const described = this.#toDescribed(json);
    const reader =
      described === undefined ? bytesOf(this.#json.request, json) : bytesOf(this.#typed.request, described as TRequest);
    const received = decodeRequest(this.#typed, reader);
    return {
      request: (this.#fromDescribed ? described : received) as TRequest,
      received,
      memoryBytes: reader.memoryTaken,
    };
  }

  #toDescribed(json: unknown): unknown {
    try {
      return this.#fromDescribed?.(json);
    } catch (error) {
      throw toEncodeError(this.#typed.name, 'request', error);
    }
  }

  /**
   * What the handler will get for a request that was made in this process, or a promise of that.
   * @throws RpcError `INVALID_ARGUMENT`
   */
  toReceived(request: TRequest): unknown {
    return decodeRequest(this.#typed, bytesOf(this.#typed.request, request));
  }

  fromResponse(response: TResponse): unknown {
    if (isDefined(this.layout.response)) return toJson(response);
    // JSON keeps no view of the bytes, so their memory serves the next response too.
    const writer = this.#writer;
    try {
      this.#typed.response.encode(response, writer);
      return this.#json.response.decode(new ByteReader(writer.buffer, 0, writer.position));
    } finally {
      writer.reset();
      if (writer.buffer.length > MAX_KEPT_BYTES) this.#writer = new ByteWriter();
    }
  }

  /** A response as its server sent it. JSON would lose its types. */
  toBytes(response: TResponse): Buffer {
    const writer = new ByteWriter(256);
    if (!isDefined(this.layout.response)) this.#typed.response.encode(response, writer);
    else if (response !== undefined) writeAny(writer, response);
    return writer.view();
  }

  /**
   * The reverse of {@link toBytes}, for bytes from a stranger. @throws RpcError,
   * MalformedBytesError
   */
  async fromBytes(bytes: Buffer): Promise<TResponse> {
    return this.#typed.response.decode(new ByteReader(unshared(bytes)));
  }

  /** The service's own error; undefined when there is none. */
  async fromDetails(error: RpcError): Promise<unknown> {
    const { error: codec } = this.#typed;
    const { details, notTaken } = error;
    // If the call reached no handler, the details are the server's own.
    if (codec === undefined || details === undefined || notTaken) return undefined;
    try {
      if (codec.prepare === undefined) return this.#json.error?.decode(bytesOf(codec, details));
      const prepared = await codec.prepare(details);
      // What this process throws has passed no server, so the schema has yet to remove what it does
      // not name.
      return wasReceived(error, codec) ? toJson(details) : this.#json.error?.decode(bytesOf(codec, prepared));
    } catch {
      // The details belong to another service.
      return undefined;
    }
  }
}

export interface CheckedRequest<TRequest> {
  /** What is sent to the service. */
  readonly request: TRequest;
  /**
   * The request as the handler will get it: with the defaults and transformations of a schema. A
   * promise if that is asynchronous.
   */
  readonly received: unknown;
  /** The memory that `received` takes, without the content of its text and bytes. */
  readonly memoryBytes: number;
}

const MAX_KEPT_BYTES = 65_536;

/**
 * Whether a type is a schema of `defineService`. The server applies it, and doing that here too
 * could change the value twice.
 */
function isDefined(type: string | undefined): boolean {
  return type?.startsWith('any(') === true;
}

function bytesOf<T>(codec: Codec<T>, value: T): ByteReader {
  const writer = new ByteWriter(256);
  codec.encode(value, writer);
  return new ByteReader(writer.view());
}
