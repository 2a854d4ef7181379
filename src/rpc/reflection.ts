import { RpcError } from '../base/errors/rpc-error.ts';
import { adapt, type Deprecated } from '../base/util/adapters.ts';
import type { AllowUndefined } from '../base/util/allow-undefined.ts';
import type { CallOptions, Channel } from './channel.ts';
import { type ClientChannel, expectChannel } from './client-source.ts';
import type { MethodSlot } from './engine/method-table.ts';
import type { ServiceRegistration } from './service.ts';
import { toDynamicMethod } from './wire/dynamic/dynamic-method.ts';
import type { AnyMethod, MethodDescriptor, MethodKind, MethodTypes } from './wire/method.ts';
import { layoutMethod } from './wire/method-layout.ts';
import { jsonCodec, jsonList, jsonProperty, jsonText } from './wire/values/json.ts';

/** A service as its server describes it. */
export interface ServiceDescription {
  /** What stands before the last dot of its methods' names. */
  readonly name: string;
  readonly methods: readonly MethodDescription[];
  /** What the names in the types of its methods stand for, as TypeScript text. */
  readonly types: Readonly<Record<string, string>>;
}

/** A method as its server describes it. */
export interface MethodDescription {
  /** `Service.method`, to call it by. */
  readonly name: string;
  readonly kind: MethodKind;
  /** Takes and gives bytes: it has no definition, and no types. */
  readonly isRaw: boolean;
  /** 16 hex digits over everything that shapes its bytes; empty for raw methods. */
  readonly fingerprint: string;
  /** Whether it may be called twice. */
  readonly idempotent: boolean;
  /** Whether it changes nothing. */
  readonly safe: boolean;
  /**
   * The deadline its definition gives to calls, in milliseconds; 0 is none; absent when it gives
   * none.
   */
  readonly timeoutMs?: number;
  /** TypeScript text; absent for raw methods and for code generated without types. */
  readonly types?: Pick<MethodTypes, 'request' | 'response' | 'error'>;
}

/** Lists the services of a server. On the wire: JSON, `{}` and `{"services":[…]}`. */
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
 * Lets clients ask what there is to call. What the library itself serves (`rpcnet.…`) is left out.
 */
export function reflectionService(slots: () => readonly MethodSlot[]): ServiceRegistration {
  let described: readonly AnyMethod[] = [];
  let services: readonly ServiceDescription[] = [];
  // Any client may ask, hundreds of times at once, so the response is made only when the methods
  // have changed.
  const handle = (): readonly ServiceDescription[] => {
    const methods = slots().map(({ method }) => method);
    if (methods.length !== described.length || methods.some((method, at) => method !== described[at]))
      services = describeServices(methods);
    described = methods;
    return services;
  };
  return { name: 'rpcnet.reflection', methods: [{ kind: 'unary', method: reflectionMethod, handle }] };
}

/** The service that a method belongs to. */
export function serviceOf(methodName: string): string {
  return methodName.slice(0, Math.max(0, methodName.lastIndexOf('.')));
}

function describeServices(methods: readonly AnyMethod[]): ServiceDescription[] {
  const byService = new Map<string, AnyMethod[]>();
  for (const method of methods) {
    if (method.name.startsWith('rpcnet.')) continue;
    const service = serviceOf(method.name);
    byService.set(service, [...(byService.get(service) ?? []), method]);
  }
  return [...byService].map(([name, own]) => ({
    name,
    methods: own.map(describeMethod),
    types: Object.assign({}, ...own.map(({ types }) => types?.named)) as Record<string, string>,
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
    types: readNamed(jsonProperty(json, 'types')),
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
  const known = KINDS.find((one) => one === kind);
  if (known === undefined)
    throw new TypeError(`expected kind to be one of ${KINDS.join(', ')}, got ${JSON.stringify(kind)}`);
  return known;
}

function readTypes(json: unknown): Pick<MethodTypes, 'request' | 'response' | 'error'> {
  const error = jsonProperty(json, 'error') === undefined ? undefined : jsonText(json, 'error');
  return methodTypes(jsonText(json, 'request'), jsonText(json, 'response'), error);
}

function readNamed(json: unknown): Record<string, string> {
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

const KINDS: readonly MethodKind[] = ['unary', 'serverStreaming', 'clientStreaming', 'bidirectional'];

/**
 * Asks a server what there is to call. The server must have been made with `reflection: true`:
 * otherwise calls fail with `UNIMPLEMENTED`.
 *
 * @example
 * for (const { name, methods } of await new ReflectionClient(client).services()) console.log(name, methods.map((method) => method.name));
 */
export class ReflectionClient {
  readonly #channel: ClientChannel;

  /** @param caller what makes the calls, for example a `Client`; it stays yours to close */
  constructor(caller: Channel | Deprecated<'caller'>) {
    this.#channel = expectChannel(adapt('channel', caller));
  }

  /**
   * The services of the server in the order of their registration, without what the library itself
   * serves.
   */
  services(options?: AllowUndefined<CallOptions>): Promise<readonly ServiceDescription[]> {
    return this.#channel.unary(reflectionMethod, undefined, options);
  }
}

/**
 * Asks a server how a method is called, and returns its descriptor for `client.unary` and
 * `client.stream`: for gateways and tools without generated code. Every server answers, also
 * without `reflection`.
 *
 * Requests and responses are JSON values. Bytes are base64 text, dates ISO 8601 text, bigints text,
 * a Set is a list, a Map an object or a list of pairs. A raw method takes and returns bytes.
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
  const served = await expectChannel(channel).unary(layoutMethod, name, options);
  if (served !== undefined) return toDynamicMethod(served);
  throw new RpcError(
    'UNIMPLEMENTED',
    `The server has no method ${name}: check its name, and that its service is registered`,
  );
}
