import type { MethodLayout } from '../method.ts';
import { type LayoutStruct, type LayoutType, readLayoutType, resolveReference } from '../type-layout/layout.ts';
import { isRecord, MAX_DEPTH } from '../values/containers.ts';
import { within } from '../values/mismatch.ts';
import { isLiteralJson, isSentAsText, parseScalar, toObject, tryParseScalar } from './json-scalars.ts';

/** Follows a reference to its type, and returns any other type as it is. */
type Resolve = (type: LayoutType) => LayoutType | undefined;

interface Place {
  readonly resolve: Resolve;
  readonly depth: number;
}

/**
 * Returns the value that JSON stands for, by the description of a schema of `defineService`: bytes,
 * bigints and dates for their text, and no field for `null` where only an absent one is allowed.
 * All else is left for the schema to check.
 * @throws ValueMismatch
 */
export function fromSchemaJson(type: LayoutType | undefined, json: unknown, resolve: Resolve): unknown {
  return fromValue(type, json, { resolve, depth: 0 });
}

/** Returns {@link fromSchemaJson} for the request of a layout. */
export function schemaJsonReader({ request, shapes }: MethodLayout): (json: unknown) => unknown {
  const type = readLayoutType(request);
  const types = new Map(Object.entries(shapes).map(([index, text]) => [index, readLayoutType(text)]));
  return (json) => fromSchemaJson(type, json, (one) => resolveReference(one, types));
}

function fromValue(described: LayoutType | undefined, json: unknown, { resolve, depth }: Place): unknown {
  // The codec refuses a value that is nested deeper.
  if (described === undefined || depth > MAX_DEPTH) return json;
  const bare = resolve(described);
  const type =
    bare?.kind === 'composite' && UNIONS.has(bare.name) ? memberFor(membersOf(bare, resolve), json, resolve) : bare;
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

function fromFields({ fields }: LayoutStruct, json: Readonly<Record<string, unknown>>, place: Place): unknown {
  const { resolve } = place;
  let object = json;
  for (const { name, type, optional } of fields) {
    if ((!optional && type.kind === 'scalar' && !isSentAsText(type.name)) || !Object.hasOwn(json, name)) continue;
    const isUnset =
      optional && json[name] === null && !membersOf(type, resolve).some((member) => looksLike(member, null, resolve));
    const value = isUnset ? undefined : fromPart(type, [name, json[name]], place);
    if (value === json[name]) continue;
    // A copy: the JSON may belong to the caller.
    if (object === json) object = { ...json };
    if (isUnset) Reflect.deleteProperty(object, name);
    else (object as Record<string, unknown>)[name] = value;
  }
  return object;
}

function fromPart(
  type: LayoutType | undefined,
  [step, json]: readonly [string | number, unknown],
  place: Place,
): unknown {
  try {
    return fromValue(type, json, place);
  } catch (error) {
    throw within(error, step);
  }
}

/**
 * The types that a value may have, with references followed and nested unions flattened. A peer's
 * unions may form a circle.
 */
function membersOf(type: LayoutType, resolve: Resolve): readonly LayoutType[] {
  if (type.kind !== 'reference' && type.kind !== 'composite') return [type];
  const members: LayoutType[] = [];
  const seen = new Set<LayoutType>();
  const add = (one: LayoutType): void => {
    const bare = resolve(one);
    if (bare === undefined || seen.has(bare)) return;
    seen.add(bare);
    if (bare.kind !== 'composite' || !UNIONS.has(bare.name)) return void members.push(bare);
    if (bare.name === 'nullable') add(NULL);
    for (const part of bare.parts) add(part);
  };
  add(type);
  return members;
}

const UNIONS: ReadonlySet<string> = new Set(['any', 'nullable', 'choice']);
const NULL: LayoutType = { kind: 'scalar', name: 'null' };

/**
 * The first member of a union that the value looks like. One that takes it unchanged comes before
 * one that would convert it.
 */
function memberFor(members: readonly LayoutType[], json: unknown, resolve: Resolve): LayoutType | undefined {
  const others = members.includes(NULL) ? members.filter((member) => member !== NULL) : members;
  if (others.length === 1) return others[0];
  const fitting = others.filter((member) => looksLike(member, json, resolve));
  return fitting.find((member) => member.kind !== 'scalar' || !isSentAsText(member.name)) ?? fitting[0];
}

/**
 * Whether a JSON value seems to be of a type. In an object, only the required fields and the
 * literals count.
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
          const bare = resolve(inner);
          return bare?.kind !== 'literals' || looksLike(bare, json[name], resolve);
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
