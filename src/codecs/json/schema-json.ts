import { isRecord, MAX_DEPTH } from '../binary/containers.ts';
import { within } from '../binary/mismatch.ts';
import { memoize } from '../binary/type-parts.ts';
import {
  type LayoutField,
  type LayoutStruct,
  type LayoutType,
  readLayoutType,
  resolveReference,
} from '../layout/layout.ts';
import type { MethodLayout } from '../layout/method.ts';
import { isLiteralJson, isSentAsText, parseScalar, toObject, tryParseScalar } from './json-scalars.ts';

/** Follows a reference to its type, and returns any other type as it is. */
type ResolveType = (type: LayoutType) => LayoutType | undefined;

interface ConversionContext {
  readonly resolve: ResolveType;
  readonly depth: number;
}

/**
 * Converts JSON to the input that a `defineService` schema expects, guided by the layout type that
 * describes the schema. Strings become bytes, bigints and dates where the type requires them. A
 * `null` is removed from a field that is optional but not nullable. All other validation is left to
 * the schema.
 * @throws ValueMismatch
 */
export function fromSchemaJson(type: LayoutType | undefined, json: unknown, resolve: ResolveType): unknown {
  return convertValue(type, json, { resolve, depth: 0 });
}

/** Returns a function that applies {@link fromSchemaJson} with the request type of a layout. */
export function schemaJsonReader({ request, shapes }: MethodLayout): (json: unknown) => unknown {
  const type = readLayoutType(request);
  const types = new Map(Object.entries(shapes).map(([index, text]) => [index, readLayoutType(text)]));
  const resolve: ResolveType = (one) => resolveReference(one, types);
  return (json) => fromSchemaJson(type, json, resolve);
}

function convertValue(
  described: LayoutType | undefined,
  json: unknown,
  { resolve, depth }: ConversionContext,
): unknown {
  // Stop converting at the depth limit. The codec later rejects a value that is nested deeper.
  if (described === undefined || depth > MAX_DEPTH) return json;
  const resolvedType = resolve(described);
  const type =
    resolvedType?.kind === 'composite' && UNION_TYPE_NAMES.has(resolvedType.name)
      ? memberFor(membersOf(resolvedType, resolve), json, resolve)
      : resolvedType;
  if (type?.kind === 'scalar')
    return isSentAsText(type.name) && isTextOrNumber(json) ? parseScalar(type.name, json) : json;
  const innerContext = { resolve, depth: depth + 1 };
  if (type?.kind === 'struct') return isJsonObject(json) ? convertFields(type, json, innerContext) : json;
  if (type?.kind !== 'composite') return json;
  const { name, parts } = type;
  const [firstPart] = parts;
  if ((name === 'list' || name === 'tuple') && Array.isArray(json))
    return json.map((item, index) =>
      convertPart(name === 'list' ? firstPart : parts[index], [index, item], innerContext),
    );
  if (name === 'record' && isJsonObject(json))
    return toObject(Object.entries(json).map((entry) => [entry[0], convertPart(firstPart, entry, innerContext)]));
  return json;
}

function convertFields(
  { fields }: LayoutStruct,
  json: Readonly<Record<string, unknown>>,
  context: ConversionContext,
): unknown {
  const { resolve } = context;
  let object = json;
  for (const { name, type, optional } of convertibleFields(fields)) {
    if (!Object.hasOwn(json, name)) continue;
    const isUnset =
      optional &&
      json[name] === null &&
      !membersOf(type, resolve).some((member) => looksLikeType(member, null, resolve));
    const value = isUnset ? undefined : convertPart(type, [name, json[name]], context);
    if (value === json[name]) continue;
    // Copy the object before changing it, because the caller may still use the JSON value.
    if (object === json) object = { ...json };
    if (isUnset) Reflect.deleteProperty(object, name);
    else (object as Record<string, unknown>)[name] = value;
  }
  return object;
}

/** Returns the fields whose values may need a conversion. Most fields need none. */
const convertibleFields = memoize((fields: readonly LayoutField[]) => fields.filter(mayChange));

function mayChange({ type, optional }: Pick<LayoutField, 'type' | 'optional'>): boolean {
  if (optional) return true;
  if (type.kind === 'scalar') return isSentAsText(type.name);
  if (type.kind === 'struct') return convertibleFields(type.fields).length > 0;
  if (type.kind === 'composite') return type.parts.some((part) => mayChange({ type: part, optional: false }));
  return type.kind !== 'literals';
}

function convertPart(
  type: LayoutType | undefined,
  [step, json]: readonly [string | number, unknown],
  context: ConversionContext,
): unknown {
  try {
    return convertValue(type, json, context);
  } catch (error) {
    throw within(error, step);
  }
}

/**
 * Returns the types that a value may have, with references resolved and nested unions flattened.
 * Each type is visited once, because the unions in a layout from a peer may form a cycle.
 */
function membersOf(type: LayoutType, resolve: ResolveType): readonly LayoutType[] {
  if (type.kind !== 'reference' && type.kind !== 'composite') return [type];
  const members: LayoutType[] = [];
  const seenTypes = new Set<LayoutType>();
  const addMember = (one: LayoutType): void => {
    const resolvedType = resolve(one);
    if (resolvedType === undefined || seenTypes.has(resolvedType)) return;
    seenTypes.add(resolvedType);
    if (resolvedType.kind !== 'composite' || !UNION_TYPE_NAMES.has(resolvedType.name))
      return void members.push(resolvedType);
    if (resolvedType.name === 'nullable') addMember(NULL_TYPE);
    for (const part of resolvedType.parts) addMember(part);
  };
  addMember(type);
  return members;
}

const UNION_TYPE_NAMES: ReadonlySet<string> = new Set(['any', 'nullable', 'choice']);
const NULL_TYPE: LayoutType = { kind: 'scalar', name: 'null' };

/**
 * Chooses the member of a union for a JSON value: the first member that the value resembles. A
 * member that accepts the value unchanged is preferred to a member that would convert it.
 */
function memberFor(members: readonly LayoutType[], json: unknown, resolve: ResolveType): LayoutType | undefined {
  const nonNullMembers = members.includes(NULL_TYPE) ? members.filter((member) => member !== NULL_TYPE) : members;
  if (nonNullMembers.length === 1) return nonNullMembers[0];
  const fittingMembers = nonNullMembers.filter((member) => looksLikeType(member, json, resolve));
  return fittingMembers.find((member) => member.kind !== 'scalar' || !isSentAsText(member.name)) ?? fittingMembers[0];
}

/**
 * A shallow test of whether a JSON value has a type. For an object, it checks only that the
 * required fields are present and that the literal fields match.
 */
function looksLikeType(type: LayoutType, json: unknown, resolve: ResolveType): boolean {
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
          const resolvedType = resolve(inner);
          return resolvedType?.kind !== 'literals' || looksLikeType(resolvedType, json[name], resolve);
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
