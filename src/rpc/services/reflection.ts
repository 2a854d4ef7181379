import { RpcError } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { jsonCodec, jsonList, jsonProperty, jsonText } from '../../codecs/binary/json.ts';
import { toDynamicMethod } from '../../codecs/json/dynamic-method.ts';
import type { AnyMethod, MethodDescriptor, MethodKind, MethodTypes } from '../../codecs/layout/method.ts';
import type { CallOptions, Channel } from '../calls/channel.ts';
import { type ClientChannel, expectChannel } from '../calls/client-source.ts';
import type { MethodSlot } from '../engine/method-table.ts';
import { METHOD_KINDS } from '../wire/hello.ts';
import { layoutMethod } from '../wire/method-layout.ts';
import type { ServiceRegistration } from './service.ts';

/** A service as its server describes it. */
export interface ServiceDescription {
  /** The service name, which is the part of each method name before the last dot. */
  readonly name: string;
  readonly methods: readonly MethodDescription[];
  /**
   * The definitions of the named types that the methods refer to, as TypeScript source text by
   * name.
   */
  readonly types: Readonly<Record<string, string>>;
}

/** A method as its server describes it. */
export interface MethodDescription {
  /** The full name under which the method is called: `Service.method`. */
  readonly name: string;
  readonly kind: MethodKind;
  /**
   * Whether the method takes and returns raw bytes. Such a method has no definition and no types.
   */
  readonly isRaw: boolean;
  /**
   * A hash of 16 hex digits over everything that affects the method's wire format. Empty for raw
   * methods.
   */
  readonly fingerprint: string;
  /** Whether a call of the method may safely run twice. */
  readonly idempotent: boolean;
  /** Whether the method is read-only, which means that it has no side effects. */
  readonly safe: boolean;
  /**
   * The timeout that the method's definition sets, in milliseconds. 0 means no deadline. Absent if
   * the definition sets no timeout.
   */
  readonly timeoutMs?: number;
  /**
   * The method's types as TypeScript source text. Absent for raw methods and for code that was
   * generated without types.
   */
  readonly types?: Pick<MethodTypes, 'request' | 'response' | 'error'>;
}

/**
 * The method that lists the services of a server. Its messages are JSON: `{}` and
 * `{"services":[…]}`.
 */
export const reflectionMethod: MethodDescriptor<undefined, readonly ServiceDescription[]> = {
  name: 'rpcnet.reflection.services',
  kind: 'unary',
  request: jsonCodec(
    () => ({}),
    () => undefined,
  ),
  response: jsonCodec(
    (services) => ({ services }),
    (json) => jsonList(json, 'services', readService),
    { maxBytes: Number.POSITIVE_INFINITY },
  ),
  fingerprint: '',
  idempotent: true,
  safe: true,
};

/**
 * Returns the server reflection service, with which clients list a server's services and methods.
 * The library's own methods (`rpcnet.…`) are not listed.
 */
export function reflectionService(slots: () => readonly MethodSlot[]): ServiceRegistration {
  let cachedMethods: readonly AnyMethod[] = [];
  let services: readonly ServiceDescription[] = [];
  // Any client can call this method hundreds of times at once, so the response is cached, and is
  // rebuilt only when the methods have changed.
  const listServices = (): readonly ServiceDescription[] => {
    const methods = slots().map(({ method }) => method);
    if (methods.length !== cachedMethods.length || methods.some((method, at) => method !== cachedMethods[at]))
      services = describeServices(methods);
    cachedMethods = methods;
    return services;
  };
  return { name: 'rpcnet.reflection', methods: [{ kind: 'unary', method: reflectionMethod, handle: listServices }] };
}

/** Returns the name of the service that a method belongs to. */
export function serviceOf(methodName: string): string {
  return methodName.slice(0, Math.max(0, methodName.lastIndexOf('.')));
}

function describeServices(methods: readonly AnyMethod[]): ServiceDescription[] {
  const methodsByService = new Map<string, AnyMethod[]>();
  for (const method of methods) {
    if (method.name.startsWith('rpcnet.')) continue;
    const service = serviceOf(method.name);
    methodsByService.set(service, [...(methodsByService.get(service) ?? []), method]);
  }
  return [...methodsByService].map(([name, serviceMethods]) => ({
    name,
    methods: serviceMethods.map(describeMethod),
    types: Object.assign({}, ...serviceMethods.map(({ types }) => types?.named)) as Record<string, string>,
  }));
}

function describeMethod({ name, kind, fingerprint, idempotent, safe, timeoutMs, types }: AnyMethod): MethodDescription {
  return {
    name,
    kind,
    isRaw: fingerprint === '',
    fingerprint,
    idempotent: idempotent ?? false,
    safe: safe ?? false,
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
    ...(types === undefined ? {} : { types: methodTypes(types.request, types.response, types.error) }),
  };
}

function readService(json: unknown): ServiceDescription {
  return {
    name: jsonText(json, 'name'),
    methods: jsonList(json, 'methods', readMethod),
    types: readNamedTypes(jsonProperty(json, 'types')),
  };
}

function readMethod(json: unknown): MethodDescription {
  const timeoutMs = jsonProperty(json, 'timeoutMs');
  const types = jsonProperty(json, 'types');
  return {
    name: jsonText(json, 'name'),
    kind: readKind(jsonText(json, 'kind')),
    isRaw: jsonProperty(json, 'isRaw') === true,
    fingerprint: jsonText(json, 'fingerprint'),
    idempotent: jsonProperty(json, 'idempotent') === true,
    safe: jsonProperty(json, 'safe') === true,
    ...(typeof timeoutMs === 'number' ? { timeoutMs } : {}),
    ...(types === undefined ? {} : { types: readTypes(types) }),
  };
}

function readKind(kind: string): MethodKind {
  const knownKind = METHOD_KINDS.find((candidate) => candidate === kind);
  if (knownKind === undefined)
    throw new TypeError(`expected kind to be one of ${METHOD_KINDS.join(', ')}, got ${JSON.stringify(kind)}`);
  return knownKind;
}

function readTypes(json: unknown): Pick<MethodTypes, 'request' | 'response' | 'error'> {
  const error = jsonProperty(json, 'error') === undefined ? undefined : jsonText(json, 'error');
  return methodTypes(jsonText(json, 'request'), jsonText(json, 'response'), error);
}

function readNamedTypes(json: unknown): Record<string, string> {
  if (json === undefined) return {};
  if (typeof json !== 'object' || json === null)
    throw new TypeError(`expected types to be an object, got ${typeof json}`);
  return Object.fromEntries(Object.keys(json).map((name) => [name, jsonText(json, name)]));
}

function methodTypes(
  request: string,
  response: string,
  error: string | undefined,
): Pick<MethodTypes, 'request' | 'response' | 'error'> {
  return { request, response, ...(error === undefined ? {} : { error }) };
}

/**
 * Lists the services and methods of a server. The server must have been created with
 * `reflection: true`, or the calls fail with `UNIMPLEMENTED`.
 *
 * @example
 * for (const { name, methods } of await new ReflectionClient(client).services()) console.log(name, methods.map((method) => method.name));
 */
export class ReflectionClient {
  readonly #channel: ClientChannel;

  /**
   * @param channel makes the calls, for example a `Client`. You remain responsible
   * for closing it.
   */
  constructor(channel: Channel) {
    this.#channel = expectChannel(channel);
  }

  /**
   * Returns the services of the server in the order of their registration. The library's own
   * services are not included.
   */
  services(options?: AllowUndefined<CallOptions>): Promise<readonly ServiceDescription[]> {
    return this.#channel.unary(reflectionMethod, undefined, options);
  }
}

/**
 * Fetches the description of a method from a server, and returns a descriptor for `client.unary`
 * and `client.stream`. This lets gateways and tools make calls without generated code. It works
 * with every server, even without the option `reflection`.
 *
 * Requests and responses are JSON values. Bytes are base64 strings, dates are ISO 8601 strings, and
 * bigints are strings. A Set is an array, and a Map is an object or an array of pairs. A raw method
 * takes and returns bytes.
 * @throws RpcError `UNIMPLEMENTED` when the server has no such method.
 *
 * @example
 * const greet = await dynamicMethod(client, 'GreetingService.greet');
 * console.log(await client.unary(greet, { name: 'Ada' }));
 */
export async function dynamicMethod(
  channel: Channel,
  name: string,
  options?: AllowUndefined<CallOptions>,
): Promise<MethodDescriptor<unknown, unknown>> {
  const servedLayout = await expectChannel(channel).unary(layoutMethod, name, options);
  if (servedLayout !== undefined) return toDynamicMethod(servedLayout);
  throw new RpcError(
    'UNIMPLEMENTED',
    `The server has no method ${name}: check its name, and that its service is registered`,
  );
}
