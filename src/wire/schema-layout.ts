import { type SchemaField, type SchemaLiteral, type SchemaType, schemaText } from '../util/schema/schema.ts';
import type { MethodLayout } from './method.ts';
import type { StandardSchema } from './validator.ts';

/** The schemas of a method. */
export interface MethodSchemas {
  readonly request: StandardSchema | undefined;
  readonly response: StandardSchema | undefined;
  readonly error: StandardSchema | undefined;
}

/**
 * Describes the messages of a method for tools: `any({name:string,age?:number})`. The bytes do not depend on it. What the library cannot describe, or JSON does not
 * have, is `any`.
 */
export function layoutOf({ request, response, error }: MethodSchemas): MethodLayout {
  return {
    request: request ? typeText(request, 'input') : '{}',
    ...(response ? { response: typeText(response, 'output') } : {}),
    ...(error ? { error: typeText(error, 'output') } : {}),
    shapes: [],
  };
}

function typeText(schema: StandardSchema, side: 'input' | 'output'): string {
  const text = schemaText(toType(describe(schema, side)));
  return `any(${text.length > MAX_CHARACTERS ? 'any' : text})`;
}

type Path = readonly (string | number)[];

/**
 * Finds text that is far too long for its JSON Schema. Libraries run all checks of a text even then, and some of those, such as normalizing it, take seconds and
 * cannot be stopped.
 */
export function findLongText(json: unknown, value: unknown): Path | undefined {
  if (!isObject(json) || (typeof value === 'string' ? value.length <= LONG_TEXT : !isObject(value) || ArrayBuffer.isView(value)))
    return undefined;
  const members = json.anyOf ?? json.oneOf;
  if (Array.isArray(members)) return findInUnion(members, value);
  if (typeof value === 'string') return isTooLong(json, value) ? [] : undefined;
  const { properties, additionalProperties, prefixItems, items } = json as Record<string, Record<string, unknown> | undefined>;
  const isList = Array.isArray(value);
  for (const key of isList ? value.keys() : Object.keys(properties ?? (value as object))) {
    const inner = isList ? (prefixItems?.[key] ?? items) : (properties?.[key] ?? additionalProperties);
    const path = findLongText(inner, (value as Record<string, unknown>)[key]);
    if (path !== undefined) return [key, ...path];
  }
  return undefined;
}

/** Only if it is too long for every member that the value could be. */
function findInUnion(members: readonly Readonly<Record<string, unknown>>[], value: unknown): Path | undefined {
  const type = Array.isArray(value) ? 'array' : typeof value;
  let path: Path | undefined;
  for (const member of members) {
    if ((member.type ?? type) !== type || hasOtherTag(member.properties, value)) continue;
    path = findLongText(member, value);
    if (path === undefined) break;
  }
  return path;
}

function hasOtherTag(properties: unknown, value: unknown): boolean {
  if (!isObject(properties) || !isObject(value)) return false;
  for (const name in properties) {
    const field = properties[name];
    if (isObject(field) && 'const' in field) return value[name] !== undefined && value[name] !== field.const;
  }
  return false;
}

function isTooLong({ maxLength, format }: Readonly<Record<string, unknown>>, text: string): boolean {
  // A character of JSON Schema may be two of JavaScript.
  if (typeof maxLength === 'number') return text.length > 2 * maxLength;
  return format === 'jwt';
}

/** Shorter text is left to the schema, which says better what is wrong. */
export const LONG_TEXT = 8_192;

/** JSON Schema, from libraries that have it: https://standardschema.dev/json-schema */
export function describe(schema: StandardSchema, side: 'input' | 'output'): unknown {
  const { jsonSchema } = schema['~standard'] as { readonly jsonSchema?: Readonly<Record<string, (options: object) => unknown>> };
  try {
    // zod refuses dates and bigints unless it is told what to do with them.
    return jsonSchema?.[side]?.({ target: 'draft-2020-12', libraryOptions: { unrepresentable: 'any' } });
  } catch {
    return undefined;
  }
}

function toType(json: unknown): SchemaType {
  if (!isObject(json)) return ANY;
  const { type, anyOf, oneOf } = json;
  if ('const' in json || Array.isArray(json.enum)) return toLiterals((json.enum as unknown[] | undefined) ?? [json.const]);
  const members = anyOf ?? oneOf ?? (Array.isArray(type) ? type.map((one) => ({ ...json, type: one })) : undefined);
  if (Array.isArray(members)) return toUnion(members);
  switch (type) {
    case 'string':
    case 'boolean':
    case 'null':
    case 'number':
      return { kind: 'scalar', name: type };
    case 'integer':
      return { kind: 'scalar', name: 'number' };
    case 'array':
      if (Array.isArray(json.prefixItems)) return { kind: 'composite', name: 'tuple', parts: json.prefixItems.map(toType) };
      return { kind: 'composite', name: 'list', parts: [toType(json.items)] };
    case 'object':
      return toObject(json);
    default:
      return ANY;
  }
}

function toObject({ properties, required, additionalProperties }: Readonly<Record<string, unknown>>): SchemaType {
  if (!isObject(properties)) return { kind: 'composite', name: 'record', parts: [toType(additionalProperties)] };
  const fields = Object.entries(properties).map(([name, json]): SchemaField => {
    const optional = !Array.isArray(required) || !required.includes(name);
    return { name, type: toType(json), optional, isReserved: false };
  });
  return { kind: 'struct', fields };
}

function toUnion(members: readonly unknown[]): SchemaType {
  const types = members.map(toType);
  const others = types.filter((type) => type.kind !== 'scalar' || type.name !== 'null');
  if (others.length < types.length)
    return { kind: 'composite', name: 'nullable', parts: [others.length === 1 ? (others[0] as SchemaType) : choice(others)] };
  return choice(types);
}

function choice(types: readonly SchemaType[]): SchemaType {
  const literals = types.flatMap((type) => (type.kind === 'literals' ? type.values : []));
  return types.every(({ kind }) => kind === 'literals')
    ? { kind: 'literals', values: literals }
    : { kind: 'composite', name: 'choice', parts: types };
}

function toLiterals(values: readonly unknown[]): SchemaType {
  return values.every((value): value is SchemaLiteral => LITERALS.has(typeof value)) ? { kind: 'literals', values } : ANY;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

const ANY: SchemaType = { kind: 'scalar', name: 'any' };
const LITERALS: ReadonlySet<string> = new Set(['string', 'number', 'boolean']);

/** A method whose layout exceeds the limit of 65,536 bytes would seem to have none. */
const MAX_CHARACTERS = 7_000;
