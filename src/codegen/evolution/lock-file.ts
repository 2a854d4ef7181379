import {
  type LayoutField,
  type LayoutLiteral,
  LayoutSyntaxError,
  type LayoutType,
  layoutFieldText,
  layoutText,
  type MethodSchema,
  readLayoutField,
  readLayoutType,
} from '../../codecs/layout/layout.ts';
import type { EnumSchema } from './enums.ts';

/**
 * The layout of a service: the schema of its messages on the wire. The lock file stores it, so that
 * fields keep their positions when the definition changes.
 */
export interface ServiceSchema {
  readonly name: string;
  readonly error: LayoutType | undefined;
  readonly methods: ReadonlyMap<string, ServiceMethod>;
  /** Every object and union of objects, by name. */
  readonly types: ReadonlyMap<string, LayoutType>;
  /** The numeric enums that the service uses, by name. The layouts contain only their numbers. */
  readonly enums: ReadonlyMap<string, EnumSchema>;
  /** A key without effect. A lock file that has it keeps it, so that the file stays unchanged. */
  readonly largeLayouts?: boolean;
}

/**
 * What a lock file remembers about earlier versions of a service, such as the former position of a
 * removed literal. It holds ordered lists of names, but only those that cannot be derived from the
 * current layouts. The outer key is a type or method, and the inner key identifies one of its
 * lists. See `orders.ts`.
 */
export type History = ReadonlyMap<string, ReadonlyMap<string, readonly string[]>>;

/**
 * The layout of one method, without the error type and the named types that the whole service
 * shares.
 */
export type ServiceMethod = Pick<MethodSchema, 'kind' | 'request' | 'response'>;

/** Returns the complete layout of one method, including the parts that the whole service shares. */
export function methodSchema(service: ServiceSchema, method: ServiceMethod): MethodSchema {
  const { kind, request, response } = method;
  return { kind, request, response, error: service.error, types: service.types };
}

/** A lock file: the layouts of all services of one definition file, by the service's name. */
export type Lock = ReadonlyMap<string, ServiceSchema>;

/** Returns the path of a definition's lock file, which is in the same folder. */
export function lockPathOf(definition: string): string {
  return `${definition.replace(/\.ts$/u, '')}.lock.json`;
}

/**
 * Serializes a lock file. The same services always produce the same text, with one line for each
 * field.
 */
export function lockText(
  services: readonly ServiceSchema[],
  histories: ReadonlyMap<string, History> = new Map(),
): string {
  const nonEmptyHistories = new Map([...histories].filter(([, history]) => history.size > 0));
  const lock = {
    about: LOCK_ABOUT_TEXT,
    version: LOCK_VERSION,
    services: Object.fromEntries(services.map((service) => [service.name, serviceToJson(service)])),
    ...(nonEmptyHistories.size > 0 && { history: toSortedJson(nonEmptyHistories) }),
  };
  return `${JSON.stringify(lock, null, 2)}\n`;
}

/**
 * Parses the services of a lock file.
 *
 * @throws LayoutSyntaxError with a message that says what is wrong with the file
 */
export function readLock(text: string): Lock {
  return expectMap(parseLock(text).services, 'services', (service, name) => serviceFromJson(name, service));
}

/**
 * Parses the history of each service in a lock file, including services that have been removed.
 *
 * @throws LayoutSyntaxError
 */
export function readHistories(lock: string): ReadonlyMap<string, History> {
  return expectMap(parseLock(lock).history ?? {}, 'history', (history, service) => {
    const errorLocation = `the history of ${service}`;
    const readNameList = (json: unknown, key: string): readonly string[] => {
      if (key.startsWith('optional')) fieldsFromJson(expectArray(json, errorLocation), errorLocation);
      return expectArray(json, errorLocation).map((name) => expectString(name, errorLocation));
    };
    return expectMap(history, errorLocation, (lists) => expectMap(lists, errorLocation, readNameList));
  });
}

function parseLock(text: string): Readonly<Record<string, unknown>> {
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch {
    throw new LayoutSyntaxError(
      /^(?:<{7}|>{7})/mu.test(text) ? 'it has merge conflict markers' : 'it is not valid JSON',
    );
  }
  const lock = expectObject(json, 'the file');
  if (lock.version !== LOCK_VERSION) {
    throw new LayoutSyntaxError(
      `it has version ${JSON.stringify(lock.version)}, but this rpcnet-gen supports version ${LOCK_VERSION}`,
    );
  }
  return lock;
}

function toSortedJson(map: ReadonlyMap<string, unknown>): object {
  const sortedEntries = [...map].sort(([a], [b]) => (a < b ? -1 : 1));
  return Object.fromEntries(
    sortedEntries.map(([key, value]) => [key, value instanceof Map ? toSortedJson(value) : value]),
  );
}

function serviceToJson(service: ServiceSchema): object {
  const { error, methods, types, enums } = service;
  return {
    ...(service.largeLayouts && { largeLayouts: true }),
    methods: Object.fromEntries([...methods].map(([name, method]) => [name, methodToJson(method)])),
    ...(error === undefined ? {} : { error: layoutText(error, 'readable') }),
    types: Object.fromEntries([...types].map(([name, type]) => [name, typeToJson(type)])),
    ...(enums.size > 0 && { enums: toSortedJson(new Map([...enums].map(([name, one]) => [name, enumToJson(one)]))) }),
  };
}

function enumToJson({ members, uses }: EnumSchema): object {
  return { members: Object.fromEntries(members), ...(uses.length > 0 && { uses }) };
}

function methodToJson({ kind, request, response }: ServiceMethod): object {
  return {
    kind,
    request: typeToJson(request),
    response: response === undefined ? NO_RESPONSE_TEXT : layoutText(response, 'readable'),
  };
}

/**
 * Converts a type to JSON: an object becomes a list of fields, a union an object, and any other
 * type a string.
 */
function typeToJson(type: LayoutType): unknown {
  if (type.kind === 'struct') return fieldsToJson(type.fields);
  if (type.kind !== 'union') return layoutText(type, 'readable');
  const variants = type.variants.map(({ tag, fields }) => ({ tag: tagToJson(tag), fields: fieldsToJson(fields) }));
  return { discriminant: type.discriminant, variants };
}

function fieldsToJson(fields: readonly LayoutField[]): string[] {
  return fields.map((field) => layoutFieldText(field, 'readable'));
}

function tagToJson(tag: LayoutLiteral): unknown {
  return typeof tag === 'bigint' ? { bigint: String(tag) } : tag;
}

function serviceFromJson(name: string, json: unknown): ServiceSchema {
  const service = expectObject(json, name);
  const methods = Object.entries(expectObject(service.methods, `the methods of ${name}`));
  const types = Object.entries(expectObject(service.types, `the types of ${name}`));
  return {
    name,
    ...(service.largeLayouts === true && { largeLayouts: true }),
    error: service.error === undefined ? undefined : typeFromJson(service.error, `the error of ${name}`),
    methods: new Map(methods.map(([method, value]) => [method, methodFromJson(value, `${name}.${method}`)])),
    types: new Map(types.map(([type, value]) => [type, typeFromJson(value, `${name}: ${type}`)])),
    enums: expectMap(service.enums ?? {}, `the enums of ${name}`, (value, type) =>
      enumFromJson(value, `${name}: ${type}`),
    ),
  };
}

function enumFromJson(json: unknown, where: string): EnumSchema {
  const { members, uses = [] } = expectObject(json, where);
  return {
    members: expectMap(members, where, (value) => expectNumber(value, where)),
    uses: expectArray(uses, where).map((use) => expectString(use, where)),
  };
}

function methodFromJson(json: unknown, where: string): ServiceMethod {
  const { kind, request, response } = expectObject(json, where);
  return {
    kind: expectString(kind, where),
    request: typeFromJson(request, where),
    response: response === NO_RESPONSE_TEXT ? undefined : typeFromJson(response, where),
  };
}

function typeFromJson(json: unknown, where: string): LayoutType {
  if (typeof json === 'string') return withErrorLocation(where, () => readLayoutType(json));
  if (Array.isArray(json)) return { kind: 'struct', fields: fieldsFromJson(json, where) };
  const { discriminant, variants } = expectObject(json, where);
  return {
    kind: 'union',
    discriminant: expectString(discriminant, where),
    variants: expectArray(variants, where).map((item) => {
      const { tag, fields } = expectObject(item, where);
      return { tag: tagFromJson(tag, where), fields: fieldsFromJson(expectArray(fields, where), where) };
    }),
  };
}

function fieldsFromJson(json: readonly unknown[], where: string): LayoutField[] {
  return json.map((field) => withErrorLocation(where, () => readLayoutField(expectString(field, where))));
}

function tagFromJson(json: unknown, where: string): LayoutLiteral {
  if (typeof json === 'string' || typeof json === 'number' || typeof json === 'boolean') return json;
  const bigintText = expectString(expectObject(json, where).bigint, where);
  if (!/^-?\d+$/u.test(bigintText))
    throw new LayoutSyntaxError(`${where}: ${JSON.stringify(bigintText)} is not a bigint`);
  return BigInt(bigintText);
}

function withErrorLocation<T>(where: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof LayoutSyntaxError && !error.message.startsWith(where))
      throw new LayoutSyntaxError(`${where}: ${error.message}`);
    throw error;
  }
}

function expectObject(json: unknown, where: string): Readonly<Record<string, unknown>> {
  if (typeof json === 'object' && json !== null && !Array.isArray(json)) return json as Record<string, unknown>;
  throw new LayoutSyntaxError(`${where}: expected an object, got ${previewOf(json)}`);
}

function expectMap<T>(json: unknown, where: string, read: (value: unknown, key: string) => T): ReadonlyMap<string, T> {
  return new Map(Object.entries(expectObject(json, where)).map(([key, value]) => [key, read(value, key)]));
}

function expectNumber(json: unknown, where: string): number {
  if (typeof json === 'number') return json;
  throw new LayoutSyntaxError(`${where}: expected a number, got ${previewOf(json)}`);
}

function expectArray(json: unknown, where: string): readonly unknown[] {
  if (Array.isArray(json)) return json;
  throw new LayoutSyntaxError(`${where}: expected an array, got ${previewOf(json)}`);
}

function expectString(json: unknown, where: string): string {
  if (typeof json === 'string') return json;
  throw new LayoutSyntaxError(`${where}: expected a string, got ${previewOf(json)}`);
}

function previewOf(json: unknown): string {
  return json === undefined ? 'nothing' : JSON.stringify(json).slice(0, 40);
}

const LOCK_ABOUT_TEXT =
  'The layout of messages on the wire. Written by rpcnet-gen: keep it in version control and do not edit it.';

const LOCK_VERSION = 1;

const NO_RESPONSE_TEXT = 'void';
