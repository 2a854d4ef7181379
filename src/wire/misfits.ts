// Finds values in a stranger's request that must not reach its schema, by walking the request beside the JSON Schema.
import type { ByteReader } from '../util/byte-reader.ts';
import { isObject } from './schema-layout.ts';

type Path = readonly (string | number)[];
type JsonSchema = Readonly<Record<string, unknown>>;

/** A kind of value to look for. */
export interface Misfit {
  /** For the sender. */
  readonly message: string;
  isFound(json: JsonSchema, value: unknown): boolean;
}

/** Shorter text is left to the schema, which says better what is wrong. */
export const LONG_TEXT = 8_192;

/** Libraries run all checks of a text even if it is far too long. Some of those, such as normalizing it, take seconds and cannot be stopped. */
export const TEXT_TOO_LONG: Misfit = {
  message: `the text has over ${LONG_TEXT} characters, too many for its schema; shorten it, or give the schema a maximum that allows it`,
  isFound({ maxLength, format }, text) {
    if (typeof text !== 'string' || text.length <= LONG_TEXT) return false;
    // A character of JSON Schema may be two of JavaScript.
    return typeof maxLength === 'number' ? text.length > 2 * maxLength : format === 'jwt';
  },
};

/** arktype passes bytes on as an object that lacks all its optional properties. A handler that copies it gets a key for each byte. */
export const BYTES_AS_OBJECT: Misfit = {
  message: 'expected an object, got bytes',
  isFound: ({ type }, value) => type === 'object' && value instanceof Uint8Array,
};

/** Returns where the first one is in the request. Charges the budget of `reader` for each step. @throws MalformedBytesError */
export function findMisfit(
  misfit: Misfit,
  request: unknown,
  { schema, reader }: { schema: unknown; reader: ByteReader },
): Path | undefined {
  function find(json: unknown, value: unknown): Path | undefined {
    reader.take(0, STEP_NS);
    if (!isObject(json) || (typeof value === 'string' ? value.length <= LONG_TEXT : !isObject(value))) return undefined;
    const members = json.anyOf ?? json.oneOf;
    if (Array.isArray(members)) return findInUnion(members, value);
    if (misfit.isFound(json, value)) return [];
    if (!isObject(value) || ArrayBuffer.isView(value)) return undefined;
    for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
      const path = find(partOf(json, key), value[key]);
      if (path !== undefined) return [key, ...path];
    }
    return undefined;
  }

  /** Only if it fits no member that the value could be. */
  function findInUnion(members: readonly JsonSchema[], value: unknown): Path | undefined {
    const type = Array.isArray(value) ? 'array' : typeof value;
    let path: Path | undefined;
    for (const member of members) {
      reader.take(0, STEP_NS);
      if ((member.type ?? type) !== type || hasOtherTag(member, value)) continue;
      path = find(member, value);
      if (path === undefined) break;
    }
    return path;
  }

  return find(schema, request);
}

const STEP_NS = 50;

function partOf({ properties, patternProperties, additionalProperties, prefixItems, items }: JsonSchema, key: string | number): unknown {
  if (typeof key === 'number') return (prefixItems as readonly unknown[] | undefined)?.[key] ?? items;
  if (isObject(properties) && Object.hasOwn(properties, key)) return properties[key];
  return patternProperties === undefined ? additionalProperties : undefined;
}

function hasOtherTag(member: JsonSchema, value: unknown): boolean {
  if (!isObject(value)) return false;
  let tag = tags.get(member);
  if (tag === undefined) {
    tag = findTag(member.properties);
    tags.set(member, tag);
  }
  return tag !== null && value[tag.name] !== undefined && value[tag.name] !== tag.value;
}

/** The first property of an object that has only one value. */
interface Tag {
  readonly name: string;
  readonly value: unknown;
}

const tags = new WeakMap<JsonSchema, Tag | null>();

function findTag(properties: unknown): Tag | null {
  for (const [name, field] of Object.entries(properties ?? {}))
    if (isObject(field) && 'const' in field) return { name, value: field.const };
  return null;
}
