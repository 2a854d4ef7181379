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
} from '../../rpc/wire/type-layout/layout.ts';
import type { EnumSchema } from './enums.ts';

/**
 * The layout of a service's messages on the wire. A lock file remembers it, so that fields keep
 * their places when the definition changes.
 */
export interface ServiceSchema {
  readonly name: string;
  readonly error: LayoutType | undefined;
  readonly methods: ReadonlyMap<string, ServiceMethod>;
  /** Every object and union of objects, by name. */
  readonly types: ReadonlyMap<string, LayoutType>;
  /** The numeric enums that it uses, by name. Layouts have only their numbers. */
  readonly enums: ReadonlyMap<string, EnumSchema>;
}

/** The lists of one service that its layouts do not imply, by owner and place: see `orders.ts`. */
export type History = ReadonlyMap<string, ReadonlyMap<string, readonly string[]>>;

/** A method without what it shares with others of its service. */
export type ServiceMethod = Pick<MethodSchema, 'kind' | 'request' | 'response'>;

/** Everything about one method. */
export function methodSchema(service: ServiceSchema, method: ServiceMethod): MethodSchema {
  const { kind, request, response } = method;
  return { kind, request, response, error: service.error, types: service.types };
}

/** A lock file: the layouts of all services of one definition file, by the service's name. */
export type Lock = ReadonlyMap<string, ServiceSchema>;

/** The lock file of a definition file: it stands beside it. */
export function lockPathOf(definition: string): string {
  return `${definition.replace(/\.ts$/u, '')}.lock.json`;
}

/**
 * The text of a lock file: the same services always have the same text, with a line for each field.
 */
export function lockText(
  services: readonly ServiceSchema[],
  histories: ReadonlyMap<string, History> = new Map(),
): string {
  const kept = new Map([...histories].filter(([, history]) => history.size > 0));
  const lock = {
    about: ABOUT,
    version: LOCK_VERSION,
    services: Object.fromEntries(services.map((service) => [service.name, toJson(service)])),
    ...(kept.size > 0 && { history: toSortedJson(kept) }),
  };
  return `${JSON.stringify(lock, null, 2)}\n`;
}

/** Reads a lock file. @throws LayoutSyntaxError that says what is wrong with it */
export function readLock(text: string): Lock {
  return mapOf(parseLock(text).services, 'services', (service, name) => fromJson(name, service));
}

/** Reads the history of each service, also of those that are gone. @throws LayoutSyntaxError */
export function readHistories(lock: string): ReadonlyMap<string, History> {
  return mapOf(parseLock(lock).history ?? {}, 'history', (history, service) => {
    const where = `the history of ${service}`;
    const names = (json: unknown, key: string): readonly string[] => {
      if (key.startsWith('optional')) fieldsFromJson(list(json, where), where);
      return list(json, where).map((name) => text(name, where));
    };
    return mapOf(history, where, (lists) => mapOf(lists, where, names));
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
  const lock = object(json, 'the file');
  if (lock.version !== LOCK_VERSION) {
    throw new LayoutSyntaxError(
      `it has version ${JSON.stringify(lock.version)}, but this rpcnet-gen supports version ${LOCK_VERSION}`,
    );
  }
  return lock;
}

function toSortedJson(map: ReadonlyMap<string, unknown>): object {
  const sorted = [...map].sort(([a], [b]) => (a < b ? -1 : 1));
  return Object.fromEntries(sorted.map(([key, value]) => [key, value instanceof Map ? toSortedJson(value) : value]));
}

function toJson({ error, methods, types, enums }: ServiceSchema): object {
  return {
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
    response: response === undefined ? NO_ANSWER : layoutText(response, 'readable'),
  };
}

/** The fields of an object as a list, a union as an object, everything else as text. */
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

function fromJson(name: string, json: unknown): ServiceSchema {
  const service = object(json, name);
  const methods = Object.entries(object(service.methods, `the methods of ${name}`));
  const types = Object.entries(object(service.types, `the types of ${name}`));
  return {
    name,
    error: service.error === undefined ? undefined : typeFromJson(service.error, `the error of ${name}`),
    methods: new Map(methods.map(([method, value]) => [method, methodFromJson(value, `${name}.${method}`)])),
    types: new Map(types.map(([type, value]) => [type, typeFromJson(value, `${name}: ${type}`)])),
    enums: mapOf(service.enums ?? {}, `the enums of ${name}`, (value, type) => enumFromJson(value, `${name}: ${type}`)),
  };
}

function enumFromJson(json: unknown, where: string): EnumSchema {
  const { members, uses = [] } = object(json, where);
  return {
    members: mapOf(members, where, (value) => number(value, where)),
    uses: list(uses, where).map((use) => text(use, where)),
  };
}

function methodFromJson(json: unknown, where: string): ServiceMethod {
  const { kind, request, response } = object(json, where);
  return {
    kind: text(kind, where),
    request: typeFromJson(request, where),
    response: response === NO_ANSWER ? undefined : typeFromJson(response, where),
  };
}

function typeFromJson(json: unknown, where: string): LayoutType {
  if (typeof json === 'string') return within(where, () => readLayoutType(json));
  if (Array.isArray(json)) return { kind: 'struct', fields: fieldsFromJson(json, where) };
  const { discriminant, variants } = object(json, where);
  return {
    kind: 'union',
    discriminant: text(discriminant, where),
    variants: list(variants, where).map((item) => {
      const { tag, fields } = object(item, where);
      return { tag: tagFromJson(tag, where), fields: fieldsFromJson(list(fields, where), where) };
    }),
  };
}

function fieldsFromJson(json: readonly unknown[], where: string): LayoutField[] {
  return json.map((field) => within(where, () => readLayoutField(text(field, where))));
}

function tagFromJson(json: unknown, where: string): LayoutLiteral {
  if (typeof json === 'string' || typeof json === 'number' || typeof json === 'boolean') return json;
  const digits = text(object(json, where).bigint, where);
  if (!/^-?\d+$/u.test(digits)) throw new LayoutSyntaxError(`${where}: ${JSON.stringify(digits)} is not a bigint`);
  return BigInt(digits);
}

function within<T>(where: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof LayoutSyntaxError && !error.message.startsWith(where))
      throw new LayoutSyntaxError(`${where}: ${error.message}`);
    throw error;
  }
}

function object(json: unknown, where: string): Readonly<Record<string, unknown>> {
  if (typeof json === 'object' && json !== null && !Array.isArray(json)) return json as Record<string, unknown>;
  throw new LayoutSyntaxError(`${where}: expected an object, got ${shown(json)}`);
}

function mapOf<T>(json: unknown, where: string, read: (value: unknown, key: string) => T): ReadonlyMap<string, T> {
  return new Map(Object.entries(object(json, where)).map(([key, value]) => [key, read(value, key)]));
}

function number(json: unknown, where: string): number {
  if (typeof json === 'number') return json;
  throw new LayoutSyntaxError(`${where}: expected a number, got ${shown(json)}`);
}

function list(json: unknown, where: string): readonly unknown[] {
  if (Array.isArray(json)) return json;
  throw new LayoutSyntaxError(`${where}: expected an array, got ${shown(json)}`);
}

function text(json: unknown, where: string): string {
  if (typeof json === 'string') return json;
  throw new LayoutSyntaxError(`${where}: expected a string, got ${shown(json)}`);
}

function shown(json: unknown): string {
  return json === undefined ? 'nothing' : JSON.stringify(json).slice(0, 40);
}

const ABOUT =
  'The layout of messages on the wire. Written by rpcnet-gen: keep it in version control and do not edit it.';

const LOCK_VERSION = 1;

const NO_ANSWER = 'void';
