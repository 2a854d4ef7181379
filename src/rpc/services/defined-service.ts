import { expectNames, expectText, invalidArgument } from '../../base/errors/expect.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { createTypedError, type TypedError, type TypedErrorOptions } from '../../codecs/binary/mismatch.ts';
import { emptyCodec } from '../../codecs/binary/scalars.ts';
import {
  type AnyMethod,
  type MethodDescriptor,
  type MethodLayout,
  type MethodOptions,
  rawMethod,
} from '../../codecs/layout/method.ts';
import { layoutOf } from '../../codecs/schemas/schema-layout.ts';
import {
  matchesDetails,
  requestCodec,
  responseCodec,
  type StandardSchema,
} from '../../codecs/schemas/standard-schema.ts';
import { uploadCodec, uploadLayout } from '../../codecs/schemas/upload-schema.ts';
import type { CallContext } from '../calls/call-context.ts';
import type { CallOptions, Channel, StreamOptions } from '../calls/channel.ts';
import { expectChannel } from '../calls/client-source.ts';
import { expectKeyIn } from '../calls/method-key.ts';
import { resumingUpload, splitParameters, type UploadMessage, withParameters } from '../calls/upload.ts';
import type { StreamSource } from '../streams/request-source.ts';
import type { MethodRegistration, ServiceRegistration } from './service.ts';

/**
 * Defines a service with validation schemas instead of generated code. Servers and clients both
 * import the result.
 *
 * A schema may validate asynchronously, as the schemas of yup always do. RpcNet waits for the
 * result until the call's deadline, and validates the items of a stream one at a time, in order. In
 * a server's interceptor, `await call.request` works with every schema.
 *
 * @param name the name of the service, for example `GreetingService` in `GreetingService.greet`
 * @param options `error` is the schema of the service's own errors
 * @throws RpcError `INVALID_ARGUMENT`
 *
 * @example
 * export const greeting = defineService('GreetingService', {
 *   greet: { input: z.string(), output: z.string(), idempotent: true },
 *   count: { input: z.int(), output: stream(z.int()) },
 * });
 */
export function defineService<
  TMethods extends Readonly<Record<string, AllowUndefined<MethodDefinition>>>,
  TError extends StandardSchema = StandardSchema<never>,
>(
  name: string,
  methods: TMethods & Checked<TMethods>,
  options: { readonly error?: TError | undefined } = {},
): DefinedService<TMethods, TError> {
  expectText('the name of a service', name);
  expectNames('', options, { error: true });
  const errorSchema = options.error && schemaOf(`${name}.error`, options.error);
  const errorCodec = errorSchema && responseCodec(name, errorSchema, 'error');
  const createdErrors = new WeakSet<object>();
  const describedMethods = Object.entries<AllowUndefined<MethodDefinition>>(methods).map(([shortName, definition]) =>
    describeMethod(`${name}.${shortName}`, definition, errorSchema),
  );
  return {
    implement: (handler) => ({ name, methods: describedMethods.map((method) => register(method, handler as Handler)) }),
    client: (channel) =>
      Object.fromEntries(
        describedMethods.map((method) => [method.shortName, createClientMethod(method, expectChannel(channel))]),
      ) as ServiceClient<TMethods>,
    methods: Object.fromEntries(describedMethods.map(({ shortName, method }) => [shortName, method])) as DefinedService<
      TMethods,
      TError
    >['methods'],
    error(details, errorOptions) {
      const error = createTypedError(`${name} failed`, details, errorOptions);
      createdErrors.add(error);
      return error;
    },
    isError: (thrown): thrown is TypedError<OutputOf<TError>> =>
      errorCodec !== undefined && matchesDetails(thrown, errorCodec, (error) => createdErrors.has(error)),
  };
}

/**
 * Declares a stream whose items each match the schema `items`. Use it as a method's `input` for a
 * stream from the client, or as its `output` for a stream from the server.
 */
export function stream<TSchema extends StandardSchema>(items: TSchema): StreamSchema<TSchema> {
  return { '~stream': items };
}

/** Marks an input or output as a stream of items, as {@link stream} returns it. */
export interface StreamSchema<TSchema extends StandardSchema = StandardSchema> {
  readonly '~stream': TSchema;
}

/** A method of {@link defineService}. */
export interface MethodDefinition extends MethodOptions {
  /**
   * The schema of what the client sends: a value, a stream, or both as `[Settings, stream(Chunk)]`.
   * The handler receives the output of the schemas, after any transformations. Default: nothing.
   */
  readonly input?: StandardSchema | StreamSchema | readonly [StandardSchema, StreamSchema];
  /** What the server returns. Default: nothing. */
  readonly output?: StandardSchema | StreamSchema;
  /**
   * The name of the input field that holds the call's key, such as `room`. The field must be a
   * required string or integer. If the input is not an object, the input itself is the key. In a
   * cluster, only the worker that owns the key runs the call. Default: any worker does.
   */
  readonly ownerOf?: string;
}

/** A service that was defined with schemas. */
export interface DefinedService<
  TMethods extends Readonly<Record<string, AllowUndefined<MethodDefinition>>>,
  TError extends StandardSchema,
> {
  /**
   * Combines the service with its handler. Pass the result to `server.register`.
   * @throws RpcError `INVALID_ARGUMENT` if a handler function is missing, or if the library of a
   * schema keeps unnamed properties and does not reveal which ones the schema names
   */
  implement(handler: ServiceHandler<TMethods>): ServiceRegistration;
  /**
   * Creates a typed client of this service.
   * @param channel makes the calls, for example a `Client` or `workers.channel()`
   */
  client(channel: Channel): ServiceClient<TMethods>;
  /** Describes each method, for example for the routes of an `HttpGateway`. */
  readonly methods: { readonly [Name in keyof TMethods]: DescriptorOf<TMethods[Name]> };
  /** Creates a typed error of this service, for a handler to throw. */
  error(details: InputOf<TError>, options?: AllowUndefined<TypedErrorOptions>): TypedError<InputOf<TError>>;
  /**
   * Returns whether `error` is a typed error of this service. If so, its `details` match the
   * service's error schema.
   *
   * This method cannot wait for an asynchronous schema. With such a schema, it recognizes the
   * errors that a call has received or that `error()` has created. Use objects as details,
   * because a received string or number matches every service whose error schema accepts it.
   */
  isError(error: unknown): error is TypedError<OutputOf<TError>>;
}

/** The implementation of a defined service: one handler function for each method. */
export type ServiceHandler<TMethods> = {
  readonly [Name in keyof TMethods]: (
    ...args: [...Received<TMethods[Name]>, context: CallContext]
  ) => Returned<TMethods[Name]>;
};

/** The client of a defined service: one function for each method. */
export type ServiceClient<TMethods> = { readonly [Name in keyof TMethods]: ClientMethod<TMethods[Name]> };

/**
 * The type of one function of a client. It is declared with method syntax, whose parameters
 * TypeScript compares bivariantly, so that a mock whose last parameter is a plain `CallOptions` is
 * assignable too.
 */
type ClientMethod<TMethod> = TMethod extends { readonly output: StreamSchema<infer Item> }
  ? {
      call(
        ...args: [...Sent<TMethod>, options?: AllowUndefined<StreamOptions<Resumed<Sent<TMethod>>, OutputOf<Item>>>]
      ): AsyncIterableIterator<OutputOf<Item>>;
    }['call']
  : {
      call(
        ...args: [...Sent<TMethod>, options?: AllowUndefined<CallOptions>]
      ): Promise<TMethod extends { readonly output: infer Output } ? OutputOf<Output> : void>;
    }['call'];

/** The request type that the option `resume` receives and returns. */
type Resumed<TSent extends readonly unknown[]> = TSent extends [infer Input, infer Source]
  ? { input: Input; file: Source }
  : TSent[0];

type Sent<TMethod> = TMethod extends { readonly input: readonly [infer Input, infer Item] }
  ? [input: InputOf<Input>, file: StreamSource<InputOf<Item>>]
  : TMethod extends { readonly input: StreamSchema<infer Item> }
    ? [items: StreamSource<InputOf<Item>>]
    : TMethod extends { readonly input: infer Input }
      ? undefined extends InputOf<Input>
        ? [input?: InputOf<Input>]
        : [input: InputOf<Input>]
      : [];

type Received<TMethod> = TMethod extends { readonly input: readonly [infer Input, infer Item] }
  ? [input: OutputOf<Input>, file: AsyncIterableIterator<OutputOf<Item>>]
  : TMethod extends { readonly input: StreamSchema<infer Item> }
    ? [items: AsyncIterableIterator<OutputOf<Item>>]
    : TMethod extends { readonly input: infer Input }
      ? [input: OutputOf<Input>]
      : [];

type Returned<TMethod> = TMethod extends { readonly output: StreamSchema<infer Item> }
  ? AsyncIterable<InputOf<Item>>
  : TMethod extends { readonly output: infer Output }
    ? InputOf<Output> | Promise<InputOf<Output>>
    : void | Promise<void>;

type DescriptorOf<TMethod> = MethodDescriptor<
  TMethod extends { readonly input: infer Input } ? InputOf<Input> : void,
  TMethod extends { readonly output: infer Output } ? OutputOf<Output> : void
> & {
  /** Carries the type of the input that the handler receives. It does not exist at run time. */
  readonly '~received'?: TMethod extends { readonly input: infer Input } ? OutputOf<Input> : undefined;
  /** Carries the kind as a literal type, for `httpClient`. It does not exist at run time. */
  readonly '~kind'?: KindOf<TMethod>;
};

type KindOf<TMethod> = TMethod extends { readonly input: StreamSchema | readonly unknown[] }
  ? TMethod extends { readonly output: StreamSchema }
    ? 'bidirectional'
    : 'clientStreaming'
  : TMethod extends { readonly output: StreamSchema }
    ? 'serverStreaming'
    : 'unary';

type InputOf<TSchema> = TSchema extends readonly [infer Input, infer Item]
  ? UploadMessage<InputOf<Input>, InputOf<Item>>
  : ItemOf<TSchema> extends StandardSchema<infer Input, unknown>
    ? Input
    : never;
type OutputOf<TSchema> = TSchema extends readonly [infer Input, infer Item]
  ? UploadMessage<OutputOf<Input>, OutputOf<Item>>
  : ItemOf<TSchema> extends StandardSchema<unknown, infer Output>
    ? Output
    : never;
type ItemOf<TSchema> = TSchema extends StreamSchema<infer Item> ? Item : TSchema;

/**
 * Makes TypeScript report two mistakes in method definitions: a misspelled property, and an output
 * schema that does not accept its own result. The second is a mistake because the client validates
 * the server's output again with the same schema.
 */
type Checked<TMethods> = {
  readonly [Name in keyof TMethods]: {
    readonly [Key in keyof TMethods[Name]]: Key extends 'output'
      ? OutputOf<TMethods[Name][Key]> extends InputOf<TMethods[Name][Key]>
        ? unknown
        : 'the schema of an output must accept what it returns'
      : Key extends keyof MethodDefinition
        ? unknown
        : never;
  };
};

interface DescribedMethod {
  readonly shortName: string;
  readonly method: AnyMethod;
  readonly hasInput: boolean;
}

function describeMethod(
  name: string,
  definition: AllowUndefined<MethodDefinition>,
  error: StandardSchema | undefined,
): DescribedMethod {
  expectNames(name, definition, {
    input: true,
    output: true,
    idempotent: true,
    safe: true,
    maxAttempts: true,
    timeoutMs: true,
    ownerOf: true,
  });
  const { input, output, ownerOf, ...options } = definition;
  const uploadParts = Array.isArray(input) ? uploadSchemas(`${name}.input`, input) : undefined;
  const inputSchema = uploadParts ? undefined : input && schemaOf(`${name}.input`, input);
  const outputSchema = output && schemaOf(`${name}.output`, output);
  const shortName = name.slice(name.lastIndexOf('.') + 1);
  // A client with a method named `then` would look like a promise, so awaiting the client would
  // call that method.
  if (shortName === 'then') throw invalidArgument('the name of a method', 'anything but then', name);
  const kind =
    uploadParts || isStream(input)
      ? isStream(output)
        ? 'bidirectional'
        : 'clientStreaming'
      : isStream(output)
        ? 'serverStreaming'
        : 'unary';
  if (ownerOf !== undefined && (uploadParts || isStream(input)))
    throw invalidArgument(
      `${name}.ownerOf`,
      'left out for an upload (call it with affinity: { ownerOf } instead)',
      ownerOf,
    );
  if (ownerOf !== undefined) expectKeyIn(name, ownerOf, inputSchema);
  const valueCodec = inputSchema ? requestCodec(name, inputSchema) : emptyCodec;
  let methodLayout: MethodLayout | undefined;
  const method = {
    ...rawMethod(name, kind, options),
    request: uploadParts ? uploadCodec(name, ...uploadParts) : valueCodec,
    response: outputSchema ? responseCodec(name, outputSchema) : emptyCodec,
    ...(error === undefined ? {} : { error: responseCodec(name, error, 'error') }),
    ...(uploadParts && { upload: { name: 'file' } }),
    ...(ownerOf !== undefined && { ownerOf }),
    fingerprint: SHARED_FINGERPRINT,
  };
  const readLayout = (): MethodLayout => {
    methodLayout ??= {
      ...layoutOf({ request: inputSchema, response: outputSchema, error }),
      ...(uploadParts && { request: uploadLayout(...uploadParts) }),
    };
    return methodLayout;
  };
  Object.defineProperties(method, { [READ_LAYOUT]: { value: readLayout }, schema: SCHEMA_GETTER });
  return { shortName, hasInput: input !== undefined, method };
}

/**
 * A string is used instead of a symbol, so that a copy made with `getOwnPropertyNames` has it too.
 */
const READ_LAYOUT = '~readLayout';

/**
 * All methods share this getter. V8 would store a method that has a getter of its own as a hash
 * table, which slows down the many reads of the method in each call.
 */
const SCHEMA_GETTER: PropertyDescriptor & ThisType<{ [READ_LAYOUT](): MethodLayout }> = {
  enumerable: true,
  configurable: true,
  get() {
    return this[READ_LAYOUT]();
  },
};

function isStream(schema: unknown): schema is StreamSchema {
  return typeof schema === 'object' && schema !== null && '~stream' in schema;
}

function uploadSchemas(path: string, given: readonly unknown[]): [parameters: StandardSchema, item: StandardSchema] {
  const [parameters, items] = given;
  if (given.length !== 2 || isStream(parameters) || !isStream(items))
    throw invalidArgument(path, 'one schema and then one stream, as in [Settings, stream(Chunk)]', given);
  return [schemaOf(`${path}[0]`, parameters), schemaOf(`${path}[1]`, items)];
}

/**
 * Returns the schema of a value, or the item schema of a stream. `path` names it in the error
 * message.
 */
function schemaOf(path: string, given: unknown): StandardSchema {
  const schema = isStream(given) ? given['~stream'] : given;
  if (typeof (schema as StandardSchema | undefined)?.['~standard']?.validate === 'function')
    return schema as StandardSchema;
  throw invalidArgument(
    path,
    'a schema of zod, valibot, arktype or another library that follows Standard Schema',
    given,
  );
}

function register({ shortName, hasInput, method }: DescribedMethod, handler: Handler): MethodRegistration {
  if (typeof handler?.[shortName] !== 'function')
    throw invalidArgument(`the handler of ${method.name}`, 'a function', handler?.[shortName]);
  for (const codec of [method.request, method.response, method.error]) codec?.loadSchema?.();
  const handleCall = (input: unknown, context: CallContext): unknown =>
    hasInput ? handler[shortName]?.(input, context) : handler[shortName]?.(context);
  const handleUpload = (messages: AsyncIterator<UploadMessage<unknown, unknown>>, context: CallContext): unknown =>
    splitParameters(messages, (input, items) => handler[shortName]?.(input, items, context));
  return { kind: method.kind, method, handle: method.upload ? handleUpload : handleCall } as MethodRegistration;
}

type Handler = Readonly<Record<string, (...args: readonly unknown[]) => unknown>>;

function createClientMethod(
  { hasInput, method }: DescribedMethod,
  channel: Channel,
): (...args: readonly unknown[]) => unknown {
  const isStreaming = method.kind === 'serverStreaming' || method.kind === 'bidirectional';
  const callMethod = (input: unknown, options?: CallOptions): unknown =>
    isStreaming ? channel.stream(method, input, options) : channel.unary(method, input, options);
  const callUpload = (input: unknown, file: unknown, options: unknown): unknown => {
    const resumeOptions = resumingUpload(
      { name: 'file', given: { input, file }, toParameters: (fields) => fields.input },
      options as CallOptions,
    );
    return callMethod(withParameters(input, file as StreamSource<unknown>), resumeOptions);
  };
  if (method.upload) return callUpload;
  return hasInput
    ? (input, options) => callMethod(input, options as CallOptions)
    : (options) => callMethod(undefined, options as CallOptions);
}

/**
 * The fingerprint that all methods of `defineService` share. Their messages use a self-describing
 * encoding, so the schemas, and not the fingerprint, decide whether client and server are
 * compatible.
 */
const SHARED_FINGERPRINT = 'e6f7b419052023cd';
