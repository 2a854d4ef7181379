import { isSentAsText } from '../json/json-scalars.ts';
import { type LayoutField, type LayoutLiteral, type LayoutType, layoutText } from '../layout/layout.ts';
import type { MethodLayout } from '../layout/method.ts';

/** A Standard Schema, of which only the descriptive parts are read. */
export type DescribedSchema = { readonly '~standard': object };

type MethodSchemas = Readonly<Record<'request' | 'response' | 'error', DescribedSchema | undefined>>;

/**
 * Derives a layout from the schemas of a `defineService` method, for example
 * `any({name:string,age?:number})`. The layout only informs tools such as the CLI; the encoding
 * does not depend on it. A part that the schema library cannot describe becomes `any`.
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
 * Converts a JSON Schema to layout text, at the highest level of detail that fits the size limit.
 * The types that the text refers to are appended to `shapes`.
 */
function typeText(root: unknown, shapes: string[]): string {
  for (const detailLevel of DETAIL_LEVELS) {
    const references = new Map<unknown, number>();
    const scope: ConversionScope = { ...detailLevel, root, references, firstShape: shapes.length, inlinedTargets: [] };
    const rootTypeText = layoutText(toType(root, scope));
    const addedShapes: string[] = [];
    // `toType` may add further references to the map, and this loop visits those too.
    for (const referencedSchema of references.keys()) addedShapes.push(layoutText(toType(referencedSchema, scope)));
    if (
      [rootTypeText, ...addedShapes].reduce((sum, one) => sum + Buffer.byteLength(one) + SHAPE_HEAD_BYTES, 0) >
      MAX_TYPE_TEXT_BYTES
    )
      continue;
    shapes.push(...addedShapes);
    return `any(${rootTypeText})`;
  }
  return 'any(any)';
}

interface DetailLevel {
  /** The most strings that are listed for an enum. A larger enum is described as `string`. */
  readonly maxLiterals: number;
  /**
   * How to describe a `$ref` inside an object or a list. If true, its target is added to the
   * layout's list of shared types (`shapes`), and is referred to by index. If false, the `$ref` is
   * described as `any`.
   */
  readonly hasShapes: boolean;
}

const DETAIL_LEVELS: readonly DetailLevel[] = [
  { maxLiterals: Number.POSITIVE_INFINITY, hasShapes: true },
  { maxLiterals: 16, hasShapes: true },
  { maxLiterals: 16, hasShapes: false },
];

interface ConversionScope extends DetailLevel {
  /** The document that `$ref` points into. */
  readonly root: unknown;
  /** For each target of a `$ref`, its index in the layout's list of shared types (`shapes`). */
  readonly references: Map<unknown, number>;
  readonly firstShape: number;
  /**
   * The `$ref` targets that are currently being inlined, for detecting cycles. Targets are inlined
   * only at the top level of a message. Inside an object or a list they are referred to by index
   * instead, and this field is `undefined`.
   */
  readonly inlinedTargets: readonly unknown[] | undefined;
}

/**
 * Converts a `$ref`, which zod writes for recursive schemas and for schemas with an id.
 *
 * At the top level of a message, the target is inlined. Tools can then see directly whether the
 * message has fields, and never meet a cycle that consists only of references. Inside an object or
 * a list, the target is added to the layout's list of shared types (`shapes`), and is referred to
 * by index.
 */
function fromReference(pointer: string, scope: ConversionScope): LayoutType {
  const { root, references, inlinedTargets } = scope;
  const target = pointer === '#' ? root : definitionIn(root, pointer);
  if (inlinedTargets !== undefined)
    return inlinedTargets.includes(target)
      ? ANY_TYPE
      : toType(target, { ...scope, inlinedTargets: [...inlinedTargets, target] });
  if (target === undefined || !scope.hasShapes) return ANY_TYPE;
  if (!references.has(target)) references.set(target, scope.firstShape + references.size);
  return { kind: 'reference', name: String(references.get(target)) };
}

/**
 * Looks up the target of a `$ref` in `$defs`. The name is tried both as it is and unescaped,
 * because only some versions of zod escape it as a JSON Pointer (RFC 6901, section 3).
 */
export function definitionIn(root: unknown, pointer: string): unknown {
  const definitions = isObject(root) && isObject(root.$defs) ? root.$defs : {};
  const name = pointer.replace(/^#\/\$defs\//u, '');
  return definitions[name] ?? definitions[name.replaceAll('~1', '/').replaceAll('~0', '~')];
}

/**
 * Returns the JSON Schema of a schema, or undefined if its library cannot provide one. See
 * https://standardschema.dev/json-schema. `libraryOptions` replaces the options for layouts.
 */
export function toJsonSchema(schema: DescribedSchema, side: 'input' | 'output', libraryOptions?: object): unknown {
  const { jsonSchema, vendor = '' } = schema['~standard'] as {
    readonly vendor?: string;
    readonly jsonSchema?: Readonly<Record<string, (options: object) => unknown>>;
  };
  try {
    return jsonSchema?.[side]?.({ target: 'draft-2020-12', libraryOptions: libraryOptions ?? LIBRARY_OPTIONS[vendor] });
  } catch {
    return undefined;
  }
}

/**
 * A custom JSON Schema keyword for what JSON Schema cannot express. Its value is the name of a
 * scalar type (`bytes`, `date` or `bigint`), or `preprocessed` if a function transforms the input
 * before it is validated.
 */
export const TYPE_KEYWORD = 'x-rpcnet';

/** The parts of a schema that zod documents for library authors: https://zod.dev/packages/core */
interface ZodInternals {
  readonly _zod: {
    readonly def: { readonly type: string; readonly coerce?: boolean; readonly in?: ZodInternals };
    readonly bag: { readonly Class?: unknown };
    readonly parent?: ZodInternals;
  };
}

function markZodType({
  zodSchema,
  jsonSchema,
}: {
  readonly zodSchema: ZodInternals;
  readonly jsonSchema: Record<string, unknown>;
}): void {
  const { def } = zodSchema._zod;
  if (classOf(zodSchema) === Uint8Array) jsonSchema[TYPE_KEYWORD] = 'bytes';
  else if ((def.type === 'date' || def.type === 'bigint') && !def.coerce) jsonSchema[TYPE_KEYWORD] = def.type;
  else if (def.in?._zod.def.type === 'transform') jsonSchema[TYPE_KEYWORD] = 'preprocessed';
}

/**
 * Returns the class that a `z.instanceof` schema checks for. `refine` and `describe` create a new
 * schema that links to the original as its `parent`, so the parents are searched too.
 */
function classOf({ _zod: { bag, parent } }: ZodInternals): unknown {
  return bag.Class ?? (parent && classOf(parent));
}

/**
 * The options for each library's JSON Schema conversion. Without them, the libraries refuse to
 * describe bytes, dates and bigints.
 */
const LIBRARY_OPTIONS: Readonly<Record<string, object>> = {
  zod: { unrepresentable: 'any', override: markZodType },
  arktype: {
    fallback: {
      date: () => ({ [TYPE_KEYWORD]: 'date' }),
      domain: ({ domain }: { readonly domain: string }) => (domain === 'bigint' ? { [TYPE_KEYWORD]: domain } : {}),
      proto: ({ proto }: { readonly proto: unknown }) => (proto === Uint8Array ? { [TYPE_KEYWORD]: 'bytes' } : {}),
    },
  },
};

/**
 * Replaces lists, bytes, dates, bigints and references with `any`, in the type of a preprocessed
 * schema.
 *
 * For these types, tools such as the CLI normally convert their input: they parse a string, or wrap
 * a value in a list. A preprocessed schema passes the input to the application's own function
 * first, so the input must arrive unconverted.
 */
function withoutConversions(type: LayoutType): LayoutType {
  if (type.kind === 'struct')
    return { ...type, fields: type.fields.map((field) => ({ ...field, type: withoutConversions(field.type) })) };
  if (type.kind === 'composite')
    return type.name === 'list' ? ANY_TYPE : { ...type, parts: type.parts.map(withoutConversions) };
  return type.kind === 'reference' || (type.kind === 'scalar' && isSentAsText(type.name)) ? ANY_TYPE : type;
}

function toType(json: unknown, scope: ConversionScope): LayoutType {
  if (!isObject(json)) return ANY_TYPE;
  const { [TYPE_KEYWORD]: mark, ...unmarked } = json;
  if (mark === 'preprocessed') return withoutConversions(toType(unmarked, scope));
  if (typeof mark === 'string' && isSentAsText(mark)) return { kind: 'scalar', name: mark };
  if (typeof json.$ref === 'string') return fromReference(json.$ref, scope);
  const innerScope: ConversionScope = { ...scope, inlinedTargets: undefined };
  const { type, anyOf, oneOf } = json;
  if ('const' in json || Array.isArray(json.enum))
    return toLiterals((json.enum as unknown[] | undefined) ?? [json.const], scope);
  const unionMembers =
    anyOf ?? oneOf ?? (Array.isArray(type) ? type.map((one) => ({ ...json, type: one })) : undefined);
  if (Array.isArray(unionMembers)) return toUnion(unionMembers.map((member) => toType(member, scope)));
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
        return { kind: 'composite', name: 'tuple', parts: json.prefixItems.map((item) => toType(item, innerScope)) };
      return { kind: 'composite', name: 'list', parts: [toType(json.items, innerScope)] };
    case 'object':
      return toObject(json, innerScope);
    default:
      return ANY_TYPE;
  }
}

function toObject(
  { properties, required, additionalProperties }: Readonly<Record<string, unknown>>,
  scope: ConversionScope,
): LayoutType {
  if (!isObject(properties)) return { kind: 'composite', name: 'record', parts: [toType(additionalProperties, scope)] };
  const fields = Object.entries(properties).map(([name, json]): LayoutField => {
    const optional = !Array.isArray(required) || !required.includes(name);
    return { name, type: toType(json, scope), optional, isReserved: false };
  });
  return { kind: 'struct', fields };
}

function toUnion(types: readonly LayoutType[]): LayoutType {
  const nonNullTypes = types.filter((type) => type.kind !== 'scalar' || type.name !== 'null');
  if (nonNullTypes.length < types.length)
    return {
      kind: 'composite',
      name: 'nullable',
      parts: [nonNullTypes.length === 1 ? (nonNullTypes[0] as LayoutType) : toChoiceType(nonNullTypes)],
    };
  return toChoiceType(types);
}

function toChoiceType(types: readonly LayoutType[]): LayoutType {
  const literals = types.flatMap((type) => (type.kind === 'literals' ? type.values : []));
  return types.every(({ kind }) => kind === 'literals')
    ? { kind: 'literals', values: literals }
    : { kind: 'composite', name: 'choice', parts: types };
}

function toLiterals(values: readonly unknown[], { maxLiterals }: DetailLevel): LayoutType {
  if (values.length > maxLiterals && values.every((value) => typeof value === 'string'))
    return { kind: 'scalar', name: 'string' };
  return values.every((value): value is LayoutLiteral => LITERAL_TYPES.has(typeof value))
    ? { kind: 'literals', values }
    : ANY_TYPE;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

const ANY_TYPE: LayoutType = { kind: 'scalar', name: 'any' };
const LITERAL_TYPES: ReadonlySet<string> = new Set(['string', 'number', 'boolean']);

/**
 * The size limit for the layout of one message. A method has up to three (request, response and
 * error), which together must stay within 65,536 bytes, or the server would send no layout at all.
 */
const MAX_TYPE_TEXT_BYTES = 21_500;
/**
 * The bytes reserved for each shared type in a layout, in addition to its text. They hold its index
 * and its length prefix on the wire.
 */
const SHAPE_HEAD_BYTES = 6;
