import type { MethodLayout } from '../method.ts';
import { type LayoutStruct, type LayoutType, readLayoutType, resolveReference } from '../type-layout/layout.ts';
import { isRecord, MAX_DEPTH } from '../values/containers.ts';
import { within } from '../values/mismatch.ts';
import { isLiteralJson, isSentAsText, parseScalar, toObject, tryParseScalar } from './json-scalars.ts';

/** Follows a reference to its type, and returns any other type as it is. */
type Resolve = (type: LayoutType) => LayoutType | undefined;

interface ConversionContext {
  readonly resolve: Resolve;
  readonly depth: number;
}

/**
 * Converts JSON to the input that a `defineService` schema expects, guided by the layout type that
 * describes the schema. Strings become bytes, bigints and dates where the type requires them. A
 * `null` is removed from a field that is optional but not nullable. All other validation is left to
 * the schema.
 * @throws ValueMismatch
 */
export function fromSchemaJson(type: LayoutType | undefined, json: unknown, resolve: Resolve): unknown {
  return fromValue(type, json, { resolve, depth: 0 });
}

/** Returns a function that applies {@link fromSchemaJson} with the request type of a layout. */
export function schemaJsonReader({ request, shapes }: MethodLayout): (json: unknown) => unknown {
  const type = readLayoutType(request);
  const types = new Map(Object.entries(shapes).map(([index, text]) => [index, readLayoutType(text)]));
  return (json) => fromSchemaJson(type, json, (one) => resolveReference(one, types));
}

function fromValue(described: LayoutType | undefined, json: unknown, { resolve, depth }: ConversionContext): unknown {
  // Stop converting at the depth limit. The codec later rejects a value that is nested deeper.
  if (described === undefined || depth > MAX_DEPTH) return json;
  const resolved = resolve(described);
  const type =
    resolved?.kind === 'composite' && UNIONS.has(resolved.name)
      ? memberFor(membersOf(resolved, resolve), json, resolve)
      : resolved;
  if (type?.kind === 'scalar')
    return isSentAsText(type.name) && isTextOrNumber(json) ? parseScalar(type.name, json) : json;
  const inner = { resolve, depth: depth + 1 };
  if (type?.kind === 'struct') return isJsonObject(json) ? fromFields(type, json, inner) : json;
  if (type?.kind !== 'composite') return json;
  const { name, parts } = type;
  const [first] = parts;
  if ((name === 'list' || name === 'tuple') && Array.isArray(json))
    return json.map((item, index) => fromPart(name === 'list' ? first : parts[index], [index, item], inner));
  if (name === 'record' && isJsonObject(json))
    return toObject(Object.entries(json).map((entry) => [entry[0], fromPart(first, entry, inner)]));
  return json;
}

function fromFields(
  { fields }: LayoutStruct,
  json: Readonly<Record<string, unknown>>,
  context: ConversionContext,
): unknown {
  const { resolve } = context;
  let object = json;
  for (const { name, type, optional } of fields) {
    if ((!optional && type.kind === 'scalar' && !isSentAsText(type.name)) || !Object.hasOwn(json, name)) continue;
    const isUnset =
      optional && json[name] === null && !membersOf(type, resolve).some((member) => looksLike(member, null, resolve));
    const value = isUnset ? undefined : fromPart(type, [name, json[name]], context);
    if (value === json[name]) continue;
    // Copy the object before changing it, because the caller may still use the JSON value.
    if (object === json) object = { ...json };
    if (isUnset) Reflect.deleteProperty(object, name);
    else (object as Record<string, unknown>)[name] = value;
  }
  return object;
}

function fromPart(
  type: LayoutType | undefined,
  [step, json]: readonly [string | number, unknown],
  context: ConversionContext,
): unknown {
  try {
    return fromValue(type, json, context);
  } catch (error) {
    throw within(error, step);
  }
}

/**
 * Returns the types that a value may have, with references resolved and nested unions flattened.
 * Each type is visited once, because the unions in a layout from a peer may form a cycle.
 */
function membersOf(type: LayoutType, resolve: Resolve): readonly LayoutType[] {
  if (type.kind !== 'reference' && type.kind !== 'composite') return [type];
  const members: LayoutType[] = [];
  const seen = new Set<LayoutType>();
  const add = (one: LayoutType): void => {
    const resolved = resolve(one);
    if (resolved === undefined || seen.has(resolved)) return;
    seen.add(resolved);
    if (resolved.kind !== 'composite' || !UNIONS.has(resolved.name)) return void members.push(resolved);
    if (resolved.name === 'nullable') add(NULL);
    for (const part of resolved.parts) add(part);
  };
  add(type);
  return members;
}

const UNIONS: ReadonlySet<string> = new Set(['any', 'nullable', 'choice']);
const NULL: LayoutType = { kind: 'scalar', name: 'null' };

/**
 * Chooses the member of a union for a JSON value: the first member that the value resembles. A
 * member that accepts the value unchanged is preferred to a member that would convert it.
 */
function memberFor(members: readonly LayoutType[], json: unknown, resolve: Resolve): LayoutType | undefined {
  const others = members.includes(NULL) ? members.filter((member) => member !== NULL) : members;
  if (others.length === 1) return others[0];
  const fitting = others.filter((member) => looksLike(member, json, resolve));
  return fitting.find((member) => member.kind !== 'scalar' || !isSentAsText(member.name)) ?? fitting[0];
}

/**
 * A shallow test of whether a JSON value has a type. For an object, it checks only that the
 * required fields are present and that the literal fields match.
 */
function looksLike(type: LayoutType, json: unknown, resolve: Resolve): boolean {
  switch (type.kind) {
    case 'scalar':
      if (isSentAsText(type.name)) return isTextOrNumber(json) && tryParseScalar(type.name, json) !== undefined;
      return type.name === 'any' || type.name === (json === null ? 'null' : typeof json);
    case 'literals':
      return type.values.some((literal) => isLiteralJson(literal, json));
    case 'struct':
      return (
        isJsonObject(json) &&
        type.fields.every(({ name, type: inner, optional }) => {
          if (!Object.hasOwn(json, name)) return optional;
          const resolved = resolve(inner);
          return resolved?.kind !== 'literals' || looksLike(resolved, json[name], resolve);
        })
      );
    case 'composite':
      if (type.name === 'list' || type.name === 'tuple') return Array.isArray(json);
      return type.name === 'record' && isJsonObject(json);
    default:
      return true;
  }
}

function isJsonObject(json: unknown): json is Readonly<Record<string, unknown>> {
  return isRecord(json);
}

function isTextOrNumber(json: unknown): boolean {
  return typeof json === 'string' || typeof json === 'number';
}
