import { isSentAsText } from './dynamic/json-scalars.ts';
import type { MethodLayout } from './method.ts';
import type { StandardSchema } from './standard-schema.ts';
import { type LayoutField, type LayoutLiteral, type LayoutType, layoutText } from './type-layout/layout.ts';

/** The schemas of a method. */
export interface MethodSchemas {
  readonly request: StandardSchema | undefined;
  readonly response: StandardSchema | undefined;
  readonly error: StandardSchema | undefined;
}

/**
 * Describes the messages of a method for tools: `any({name:string,age?:number})`. The bytes do not
 * depend on it. What the library cannot describe is `any`.
 */
export function layoutOf({ request, response, error }: MethodSchemas): MethodLayout {
  const shapes: string[] = [];
  return {
    request: request ? typeText(toJsonSchema(request, 'input'), shapes) : '{}',
    ...(response ? { response: typeText(toJsonSchema(response, 'output'), shapes) } : {}),
    ...(error ? { error: typeText(toJsonSchema(error, 'output'), shapes) } : {}),
    shapes,
  };
}

/**
 * Returns the most detailed description that is small enough, and appends the types that it refers
 * to to `shapes`.
 */
function typeText(root: unknown, shapes: string[]): string {
  for (const detail of DETAILS) {
    const references = new Map<unknown, number>();
    const scope: Scope = { ...detail, root, references, firstShape: shapes.length, within: [] };
    const text = layoutText(toType(root, scope));
    const added: string[] = [];
    // The map grows during the loop.
    for (const json of references.keys()) added.push(layoutText(toType(json, scope)));
    if ([text, ...added].reduce((sum, one) => sum + Buffer.byteLength(one) + SHAPE_HEAD_BYTES, 0) > MAX_BYTES) continue;
    shapes.push(...added);
    return `any(${text})`;
  }
  return 'any(any)';
}

interface Detail {
  /** An enum of more strings is described as `string`. */
  readonly maxLiterals: number;
  /** Otherwise a `$ref` within an object or a list is described as `any`. */
  readonly hasShapes: boolean;
}

const DETAILS: readonly Detail[] = [
  { maxLiterals: Number.POSITIVE_INFINITY, hasShapes: true },
  { maxLiterals: 16, hasShapes: true },
  { maxLiterals: 16, hasShapes: false },
];

interface Scope extends Detail {
  /** The document that `$ref` points into. */
  readonly root: unknown;
  /** The number of the shape for each target of a `$ref`. */
  readonly references: Map<unknown, number>;
  readonly firstShape: number;
  /**
   * The targets that are being written in place; `undefined` within an object or a list, where
   * targets become shapes.
   */
  readonly within: readonly unknown[] | undefined;
}

/**
 * zod writes `$ref` for a schema with an id and for recursion. Tools see at once whether a message
 * has fields, and meet no empty circle.
 */
function fromReference(pointer: string, scope: Scope): LayoutType {
  const { root, references, within } = scope;
  const target = pointer === '#' ? root : definitionIn(root, pointer);
  if (within !== undefined)
    return within.includes(target) ? ANY : toType(target, { ...scope, within: [...within, target] });
  if (target === undefined || !scope.hasShapes) return ANY;
  if (!references.has(target)) references.set(target, scope.firstShape + references.size);
  return { kind: 'reference', name: String(references.get(target)) };
}

/** Some versions of zod escape an id as a JSON Pointer (RFC 6901, section 3), and others do not. */
export function definitionIn(root: unknown, pointer: string): unknown {
  const definitions = isObject(root) && isObject(root.$defs) ? root.$defs : {};
  const name = pointer.replace(/^#\/\$defs\//u, '');
  return definitions[name] ?? definitions[name.replaceAll('~1', '/').replaceAll('~0', '~')];
}

/** JSON Schema, from libraries that have it: https://standardschema.dev/json-schema */
export function toJsonSchema(schema: StandardSchema, side: 'input' | 'output'): unknown {
  const { jsonSchema, vendor = '' } = schema['~standard'] as {
    readonly vendor?: string;
    readonly jsonSchema?: Readonly<Record<string, (options: object) => unknown>>;
  };
  try {
    return jsonSchema?.[side]?.({ target: 'draft-2020-12', libraryOptions: LIBRARY_OPTIONS[vendor] });
  } catch {
    return undefined;
  }
}

/**
 * A keyword of our own, for what JSON Schema cannot say: the name of a scalar, or `preprocessed`.
 */
export const MARK = 'x-rpcnet';

/** What zod shows of a schema to other libraries: https://zod.dev/packages/core */
interface ZodInternals {
  readonly _zod: {
    readonly def: { readonly type: string; readonly coerce?: boolean; readonly in?: ZodInternals };
    readonly bag: { readonly Class?: unknown };
    readonly parent?: ZodInternals;
  };
}

function markZod({
  zodSchema,
  jsonSchema,
}: {
  readonly zodSchema: ZodInternals;
  readonly jsonSchema: Record<string, unknown>;
}): void {
  const { def } = zodSchema._zod;
  if (classOf(zodSchema) === Uint8Array) jsonSchema[MARK] = 'bytes';
  else if ((def.type === 'date' || def.type === 'bigint') && !def.coerce) jsonSchema[MARK] = def.type;
  else if (def.in?._zod.def.type === 'transform') jsonSchema[MARK] = 'preprocessed';
}

/**
 * The class of `z.instanceof`. `refine` and `describe` make a new schema, which refers to the
 * first.
 */
function classOf({ _zod: { bag, parent } }: ZodInternals): unknown {
  return bag.Class ?? (parent && classOf(parent));
}

/** The libraries refuse to describe bytes, dates and bigints unless they are told how. */
const LIBRARY_OPTIONS: Readonly<Record<string, object>> = {
  zod: { unrepresentable: 'any', override: markZod },
  arktype: {
    fallback: {
      date: () => ({ [MARK]: 'date' }),
      domain: ({ domain }: { readonly domain: string }) => (domain === 'bigint' ? { [MARK]: domain } : {}),
      proto: ({ proto }: { readonly proto: unknown }) => (proto === Uint8Array ? { [MARK]: 'bytes' } : {}),
    },
  },
};

/**
 * The application's own function reads such a value first, so tools must not convert its text or
 * put it into a list.
 */
function withoutConversions(type: LayoutType): LayoutType {
  if (type.kind === 'struct')
    return { ...type, fields: type.fields.map((field) => ({ ...field, type: withoutConversions(field.type) })) };
  if (type.kind === 'composite')
    return type.name === 'list' ? ANY : { ...type, parts: type.parts.map(withoutConversions) };
  return type.kind === 'reference' || (type.kind === 'scalar' && isSentAsText(type.name)) ? ANY : type;
}

function toType(json: unknown, scope: Scope): LayoutType {
  if (!isObject(json)) return ANY;
  const { [MARK]: mark, ...unmarked } = json;
  if (mark === 'preprocessed') return withoutConversions(toType(unmarked, scope));
  if (typeof mark === 'string' && isSentAsText(mark)) return { kind: 'scalar', name: mark };
  if (typeof json.$ref === 'string') return fromReference(json.$ref, scope);
  const inner: Scope = { ...scope, within: undefined };
  const { type, anyOf, oneOf } = json;
  if ('const' in json || Array.isArray(json.enum))
    return toLiterals((json.enum as unknown[] | undefined) ?? [json.const], scope);
  const members = anyOf ?? oneOf ?? (Array.isArray(type) ? type.map((one) => ({ ...json, type: one })) : undefined);
  if (Array.isArray(members)) return toUnion(members.map((member) => toType(member, scope)));
  switch (type) {
    case 'string':
    case 'boolean':
    case 'null':
    case 'number':
      return { kind: 'scalar', name: type };
    case 'integer':
      return { kind: 'scalar', name: 'number' };
    case 'array':
      if (Array.isArray(json.prefixItems))
        return { kind: 'composite', name: 'tuple', parts: json.prefixItems.map((item) => toType(item, inner)) };
      return { kind: 'composite', name: 'list', parts: [toType(json.items, inner)] };
    case 'object':
      return toObject(json, inner);
    default:
      return ANY;
  }
}

function toObject(
  { properties, required, additionalProperties }: Readonly<Record<string, unknown>>,
  scope: Scope,
): LayoutType {
  if (!isObject(properties)) return { kind: 'composite', name: 'record', parts: [toType(additionalProperties, scope)] };
  const fields = Object.entries(properties).map(([name, json]): LayoutField => {
    const optional = !Array.isArray(required) || !required.includes(name);
    return { name, type: toType(json, scope), optional, isReserved: false };
  });
  return { kind: 'struct', fields };
}

function toUnion(types: readonly LayoutType[]): LayoutType {
  const others = types.filter((type) => type.kind !== 'scalar' || type.name !== 'null');
  if (others.length < types.length)
    return {
      kind: 'composite',
      name: 'nullable',
      parts: [others.length === 1 ? (others[0] as LayoutType) : choice(others)],
    };
  return choice(types);
}

function choice(types: readonly LayoutType[]): LayoutType {
  const literals = types.flatMap((type) => (type.kind === 'literals' ? type.values : []));
  return types.every(({ kind }) => kind === 'literals')
    ? { kind: 'literals', values: literals }
    : { kind: 'composite', name: 'choice', parts: types };
}

function toLiterals(values: readonly unknown[], { maxLiterals }: Detail): LayoutType {
  if (values.length > maxLiterals && values.every((value) => typeof value === 'string'))
    return { kind: 'scalar', name: 'string' };
  return values.every((value): value is LayoutLiteral => LITERALS.has(typeof value))
    ? { kind: 'literals', values }
    : ANY;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

const ANY: LayoutType = { kind: 'scalar', name: 'any' };
const LITERALS: ReadonlySet<string> = new Set(['string', 'number', 'boolean']);

/**
 * For each of three messages. A method whose layout exceeds the limit of 65,536 bytes would seem to
 * have none.
 */
const MAX_BYTES = 21_500;
/** The number and the length before the text of a shape. */
const SHAPE_HEAD_BYTES = 6;
