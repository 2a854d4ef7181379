import {
  type LayoutField,
  type LayoutLiteral,
  LayoutSyntaxError,
  type LayoutType,
  type LayoutVariant,
  layoutFieldText,
  layoutText,
  type MethodSchema,
  readLayoutField,
  readLayoutType,
} from '../../layout/layout.ts';
import {
  effectiveLimits,
  type Field,
  type LimitedModel,
  type MethodModel,
  partsOf,
  reachableFrom,
  type ServiceModel,
  type Shape,
  type TypeModel,
  unwrapAlias,
  wireFields,
  withoutLimits,
} from '../model.ts';
import { claimName } from '../type-text.ts';

/**
 * The layout of a service's messages on the wire. A lock file remembers it, so that fields keep their places when the definition changes.
 */
export interface ServiceSchema {
  readonly name: string;
  readonly error: LayoutType | undefined;
  readonly methods: ReadonlyMap<string, ServiceMethod>;
  /** Every object and union of objects, by name. */
  readonly types: ReadonlyMap<string, LayoutType>;
}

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

/** The text of a lock file: the same services always have the same text, with a line for each field. */
export function lockText(services: readonly ServiceSchema[]): string {
  const lock = {
    about: ABOUT,
    version: LOCK_VERSION,
    services: Object.fromEntries(services.map((service) => [service.name, toJson(service)])),
  };
  return `${JSON.stringify(lock, null, 2)}\n`;
}

/** Reads a lock file. @throws LayoutSyntaxError that says what is wrong with it */
export function readLock(text: string): Lock {
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch {
    throw new LayoutSyntaxError(/^(?:<{7}|>{7})/mu.test(text) ? 'it has merge conflict markers' : 'it is not valid JSON');
  }
  const lock = object(json, 'the file');
  if (lock.version !== LOCK_VERSION) {
    throw new LayoutSyntaxError(`it has version ${JSON.stringify(lock.version)}, but this rpcnet-gen supports version ${LOCK_VERSION}`);
  }
  return new Map(Object.entries(object(lock.services, 'services')).map(([name, service]) => [name, fromJson(name, service)]));
}

function toJson({ error, methods, types }: ServiceSchema): object {
  return {
    methods: Object.fromEntries([...methods].map(([name, method]) => [name, methodToJson(method)])),
    ...(error === undefined ? {} : { error: layoutText(error, 'readable') }),
    types: Object.fromEntries([...types].map(([name, type]) => [name, typeToJson(type)])),
  };
}

function methodToJson({ kind, request, response }: ServiceMethod): object {
  return { kind, request: typeToJson(request), response: response === undefined ? NO_ANSWER : layoutText(response, 'readable') };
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
    if (error instanceof LayoutSyntaxError && !error.message.startsWith(where)) throw new LayoutSyntaxError(`${where}: ${error.message}`);
    throw error;
  }
}

function object(json: unknown, where: string): Readonly<Record<string, unknown>> {
  if (typeof json === 'object' && json !== null && !Array.isArray(json)) return json as Record<string, unknown>;
  throw new LayoutSyntaxError(`${where}: expected an object, got ${shown(json)}`);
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

const ABOUT = 'The layout of messages on the wire. Written by rpcnet-gen: keep it in version control and do not edit it.';

const LOCK_VERSION = 1;

const NO_ANSWER = 'void';

/** The layout of the messages of a service. */
export function describeService(service: ServiceModel): ServiceSchema {
  return new ServiceDescriber(service).describe();
}

/**
 * The layouts of a service's shapes with the limits of their values, as `limit(T,"maxLength",20)`. They are for checks at run time only.
 */
export function describeWithLimits(service: ServiceModel): ServiceSchema['types'] {
  return new ServiceDescriber(service, 'limits').describe().types;
}

/** The names of a service's objects and unions: those of declarations as they are, others with a number where they clash. */
export function shapeNames(service: ServiceModel): ReadonlyMap<Shape, string> {
  const { shapes } = reachableFrom(service);
  const names = new Map<Shape, string>();
  const taken = new Set<string>();
  for (const shape of shapes) if (shape.declaration !== undefined) names.set(shape, claimName(taken, shape.declaration.name));
  for (const shape of shapes) if (shape.declaration === undefined) names.set(shape, claimName(taken, shape.name));
  return names;
}

class ServiceDescriber {
  readonly #service: ServiceModel;
  readonly #names: ReadonlyMap<Shape, string>;
  readonly #hasLimits: boolean;

  constructor(service: ServiceModel, extra?: 'limits') {
    this.#service = service;
    this.#hasLimits = extra === 'limits';
    this.#names = shapeNames(service);
  }

  describe(): ServiceSchema {
    const { name, error, methods } = this.#service;
    return {
      name,
      error: error === undefined ? undefined : this.#type(error),
      methods: new Map(methods.map((method) => [method.name, this.#method(method)])),
      types: new Map([...this.#names].map(([shape, shapeName]) => [shapeName, this.#shape(shape)])),
    };
  }

  #method({ kind, request, response }: MethodModel): ServiceMethod {
    return {
      kind,
      request:
        request.kind === 'stream'
          ? this.#type(request.item)
          : { kind: 'struct', fields: this.#fields(wireFields({ fields: request.parameters, wire: request.wire })) },
      response: response === undefined ? undefined : this.#type(response),
    };
  }

  #type(type: TypeModel): LayoutType {
    const bare = unwrapAlias(type);
    switch (bare.kind) {
      case 'scalar':
        return { kind: 'scalar', name: bare.scalar };
      case 'literals':
        return { kind: 'literals', values: bare.values };
      case 'tuple':
        return this.#tuple(bare);
      case 'limited':
        return this.#hasLimits ? this.#limited(bare) : this.#type(bare.inner);
      case 'shape':
        return { kind: 'reference', name: this.#names.get(bare.shape) ?? bare.shape.name };
      default:
        return this.#composite(bare.kind, partsOf(bare));
    }
  }

  #limited(type: LimitedModel): LayoutType {
    const limits = effectiveLimits(type).flatMap((layer) => Object.entries(layer) as [string, number | string][]);
    // Patterns come last: they are slow, and lengths keep long text from them.
    limits.sort(([a], [b]) => Number(a === 'pattern') - Number(b === 'pattern'));
    const literals = (limit: readonly LayoutLiteral[]): LayoutType[] => limit.map((value) => ({ kind: 'literals', values: [value] }));
    return limits.reduce<LayoutType>(
      (inner, limit) => ({ kind: 'composite', name: 'limit', parts: [inner, ...literals(limit)] }),
      this.#type(withoutLimits(type)),
    );
  }

  #composite(name: string, parts: readonly TypeModel[]): LayoutType {
    return { kind: 'composite', name, parts: parts.map((part) => this.#type(part)) };
  }

  #tuple({ items, rest, required }: Extract<TypeModel, { kind: 'tuple' }>): LayoutType {
    const parts = items.map((item, index) => (index < required ? this.#type(item) : this.#composite('optional', [item])));
    if (rest !== undefined) parts.push(this.#composite('rest', [rest]));
    return { kind: 'composite', name: 'tuple', parts };
  }

  #shape({ body }: Shape): LayoutType {
    if (body?.kind === 'anyOf') return this.#composite('anyOf', body.members);
    if (body?.kind === 'open')
      return { kind: 'composite', name: 'open', parts: [{ kind: 'struct', fields: this.#fields(body.fields) }, this.#type(body.rest)] };
    if (body?.kind !== 'union') return { kind: 'struct', fields: body === undefined ? [] : this.#fields(wireFields(body)) };
    const variants: LayoutVariant[] = body.variants.map((variant) => ({ tag: variant.tag, fields: this.#fields(wireFields(variant)) }));
    return { kind: 'union', discriminant: body.discriminant, variants };
  }

  /** Required fields first, as they are sent. */
  #fields(fields: readonly Field[]): LayoutField[] {
    const ordered = [...fields.filter((field) => !field.optional), ...fields.filter((field) => field.optional)];
    return ordered.map((field) => ({
      name: field.name,
      type: field.reserved ?? this.#type(field.type),
      optional: field.optional,
      isReserved: field.reserved !== undefined,
    }));
  }
}
