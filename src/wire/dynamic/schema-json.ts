import { type LayoutStruct, type LayoutType, readLayoutType } from '../../layout/layout.ts';
import { isRecord } from '../values/containers.ts';
import { within } from '../values/mismatch.ts';
import { isLiteralJson, isSentAsText, parseScalar, toObject, tryParseScalar } from './json-scalars.ts';

/**
 * Returns the value that JSON stands for, by the description of a schema of `defineService`: bytes, bigints and dates for their text, and
 * no field for `null` where only an absent one is allowed. All else is left for the schema to check.
 * @throws ValueMismatch
 */
export function fromSchemaJson(type: LayoutType | undefined, json: unknown): unknown {
  if (type?.kind === 'scalar') return isSentAsText(type.name) && isTextOrNumber(json) ? parseScalar(type.name, json) : json;
  if (type?.kind === 'struct') return isJsonObject(json) ? fromFields(type, json) : json;
  if (type?.kind !== 'composite') return json;
  const { name, parts } = type;
  const [first] = parts;
  switch (name) {
    case 'any':
    case 'nullable':
      return fromSchemaJson(first, json);
    case 'choice':
      return fromSchemaJson(memberFor(parts, json), json);
    case 'list':
    case 'tuple':
      return Array.isArray(json) ? json.map((item, index) => fromPart(name === 'list' ? first : parts[index], item, index)) : json;
    case 'record':
      return isJsonObject(json) ? toObject(Object.entries(json).map(([key, item]) => [key, fromPart(first, item, key)])) : json;
    default:
      return json;
  }
}

/** Returns {@link fromSchemaJson} for the text of a layout. */
export function schemaJsonReader(layout: string): (json: unknown) => unknown {
  const type = readLayoutType(layout);
  return (json) => fromSchemaJson(type, json);
}

function fromFields({ fields }: LayoutStruct, json: Readonly<Record<string, unknown>>): unknown {
  let object = json;
  for (const { name, type, optional } of fields) {
    if (!Object.hasOwn(json, name)) continue;
    const isUnset = optional && json[name] === null && !looksLike(type, null);
    const value = isUnset ? undefined : fromPart(type, json[name], name);
    if (value === json[name]) continue;
    // A copy: the JSON may belong to the caller.
    if (object === json) object = { ...json };
    if (isUnset) Reflect.deleteProperty(object, name);
    else Reflect.set(object, name, value);
  }
  return object;
}

function fromPart(type: LayoutType | undefined, json: unknown, step: string | number): unknown {
  try {
    return fromSchemaJson(type, json);
  } catch (error) {
    throw within(error, step);
  }
}

/** The first member of a union that the value looks like. One that takes it unchanged comes before one that would convert it. */
function memberFor(members: readonly LayoutType[], json: unknown): LayoutType | undefined {
  const fitting = members.filter((member) => looksLike(member, json));
  return fitting.find((member) => member.kind !== 'scalar' || !isSentAsText(member.name)) ?? fitting[0];
}

/** Of an object, only the required fields and the literals count. */
function looksLike(type: LayoutType, json: unknown): boolean {
  switch (type.kind) {
    case 'scalar':
      if (isSentAsText(type.name)) return isTextOrNumber(json) && tryParseScalar(type.name, json) !== undefined;
      return type.name === 'any' || type.name === (json === null ? 'null' : typeof json);
    case 'literals':
      return type.values.some((literal) => isLiteralJson(literal, json));
    case 'struct':
      return (
        isJsonObject(json) &&
        type.fields.every(({ name, type: inner, optional }) =>
          Object.hasOwn(json, name) ? inner.kind !== 'literals' || looksLike(inner, json[name]) : optional,
        )
      );
    case 'composite':
      if (type.name === 'list' || type.name === 'tuple') return Array.isArray(json);
      if (type.name === 'record') return isJsonObject(json);
      return (type.name === 'nullable' && json === null) || type.parts.some((part) => looksLike(part, json));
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
