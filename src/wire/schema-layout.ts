import { type LayoutField, type LayoutLiteral, type LayoutType, layoutText } from '../layout/layout.ts';
import type { MethodLayout } from './method.ts';
import type { StandardSchema } from './standard-schema.ts';

/** The schemas of a method. */
export interface MethodSchemas {
  readonly request: StandardSchema | undefined;
  readonly response: StandardSchema | undefined;
  readonly error: StandardSchema | undefined;
}

/**
 * Describes the messages of a method for tools: `any({name:string,age?:number})`. The bytes do not depend on it. What the library cannot
 * describe, or JSON does not have, is `any`.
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
  const text = layoutText(toType(describe(schema, side)));
  return `any(${text.length > MAX_CHARACTERS ? 'any' : text})`;
}

/** JSON Schema, from libraries that have it: https://standardschema.dev/json-schema */
function describe(schema: StandardSchema, side: 'input' | 'output'): unknown {
  const { jsonSchema } = schema['~standard'] as { readonly jsonSchema?: Readonly<Record<string, (options: object) => unknown>> };
  try {
    // zod refuses dates and bigints unless it is told what to do with them.
    return jsonSchema?.[side]?.({ target: 'draft-2020-12', libraryOptions: { unrepresentable: 'any' } });
  } catch {
    return undefined;
  }
}

function toType(json: unknown): LayoutType {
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

function toObject({ properties, required, additionalProperties }: Readonly<Record<string, unknown>>): LayoutType {
  if (!isObject(properties)) return { kind: 'composite', name: 'record', parts: [toType(additionalProperties)] };
  const fields = Object.entries(properties).map(([name, json]): LayoutField => {
    const optional = !Array.isArray(required) || !required.includes(name);
    return { name, type: toType(json), optional, isReserved: false };
  });
  return { kind: 'struct', fields };
}

function toUnion(members: readonly unknown[]): LayoutType {
  const types = members.map(toType);
  const others = types.filter((type) => type.kind !== 'scalar' || type.name !== 'null');
  if (others.length < types.length)
    return { kind: 'composite', name: 'nullable', parts: [others.length === 1 ? (others[0] as LayoutType) : choice(others)] };
  return choice(types);
}

function choice(types: readonly LayoutType[]): LayoutType {
  const literals = types.flatMap((type) => (type.kind === 'literals' ? type.values : []));
  return types.every(({ kind }) => kind === 'literals')
    ? { kind: 'literals', values: literals }
    : { kind: 'composite', name: 'choice', parts: types };
}

function toLiterals(values: readonly unknown[]): LayoutType {
  return values.every((value): value is LayoutLiteral => LITERALS.has(typeof value)) ? { kind: 'literals', values } : ANY;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

const ANY: LayoutType = { kind: 'scalar', name: 'any' };
const LITERALS: ReadonlySet<string> = new Set(['string', 'number', 'boolean']);

/** A method whose layout exceeds the limit of 65,536 bytes would seem to have none. */
const MAX_CHARACTERS = 7_000;
