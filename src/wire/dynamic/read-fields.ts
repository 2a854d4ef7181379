import { RpcError } from '../../errors/rpc-error.ts';
import { type LayoutField, type LayoutType, type LayoutTypes, readLayoutType, resolveReference } from '../../layout/layout.ts';
import type { MethodLayout } from '../method.ts';
import { MAX_DEPTH, setEntry } from '../values/containers.ts';
import { layoutTypes } from './dynamic-method.ts';
import { literalJson } from './json-scalars.ts';

/** Returns the base64 text for the bytes that a text stands for. */
export type ReadBytes = (text: string) => string;

/**
 * Makes a request of texts by the names of its fields, as in a command line or a query: `name` and `Ada`, `address.city` and `Rome`. The
 * type of each field says how its text is read: `1` is text for a string and a number for a number. Lists and objects are JSON.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readFields(
  fields: Iterable<readonly [name: string, text: string]>,
  layout: MethodLayout,
  readBytes: ReadBytes,
): Readonly<Record<string, unknown>> {
  const types = layoutTypes(layout);
  const root = requestType(layout);
  const request: Record<string, unknown> = {};
  const parents = new Set<unknown>();
  const given = [...fields];
  const texts = new Map(given);
  let partCount = 0;
  for (const [name, text] of given) {
    const path = name.split('.', MAX_PARTS + 1);
    partCount += path.length;
    if (partCount > MAX_PARTS) throw invalid(`the names of the fields have more than ${MAX_PARTS} parts; send the request as JSON`);
    if (path.length > MAX_DEPTH)
      throw invalid(`the name of a field has more than ${MAX_DEPTH} parts, and no value may be nested that deep`);
    const type = fieldType(root, { types, texts }, path);
    setIn(request, path, readValue(type, { types, readBytes }, text), parents);
  }
  return request;
}

/**
 * Reads a text as the whole request: a service without generated code may take one value, such as a string, instead of an object with
 * fields.
 * @returns undefined when the request has fields
 */
export function readOneValue(text: string | undefined, layout: MethodLayout): { readonly value: unknown } | undefined {
  const type = requestType(layout);
  const hasFields = type.kind === 'struct' || type.kind === 'union' || (type.kind === 'composite' && type.name === 'record');
  if (hasFields || !layout.request.startsWith('any(') || (isAny(type) && text?.includes('='))) return undefined;
  return { value: text === undefined ? undefined : readValue(type, { types: NO_TYPES, readBytes: (bytes) => bytes }, text) };
}

/** The layout of a service without generated code is `any`, with a description in it. */
function requestType({ request }: MethodLayout): LayoutType {
  const type = readLayoutType(request);
  return type.kind === 'composite' && type.name === 'any' ? (type.parts[0] ?? type) : type;
}

function isAny(type: LayoutType | undefined): boolean {
  return type?.kind === 'scalar' && type.name === 'any';
}

/** Each may make an object. */
const MAX_PARTS = 2_048;

const NO_TYPES: LayoutTypes = new Map();

/** Follows field names from a type to the type of a value. */
function fieldType(
  root: LayoutType,
  { types, texts }: { readonly types: LayoutTypes; readonly texts: ReadonlyMap<string, string> },
  path: readonly string[],
): LayoutType {
  let type = root;
  let prefix = '';
  path.forEach((name, index) => {
    if (index > 0) prefix += `${path[index - 1]}.`;
    const bare = withoutNull(type, types);
    if (isAny(bare)) return;
    if (bare?.kind === 'composite' && (bare.name === 'record' || bare.name === 'map')) {
      type = bare.parts.at(-1) as LayoutType;
      return;
    }
    const fields = fieldsOf(bare, (discriminant) => texts.get(prefix + discriminant));
    const field = fields.find((one) => one.name === name && !one.isReserved);
    if (field === undefined) {
      const known = fields.filter(({ isReserved }) => !isReserved).map((one) => one.name);
      throw invalid(`no such field: ${prefix}${name}; ${known.length === 0 ? 'there are none' : `expected ${known.join(', ')}`}`);
    }
    type = field.type;
  });
  return type;
}

/** Variants may have fields of the same name and different types, so those of the variant that was named come first. */
function fieldsOf(type: LayoutType | undefined, tagOf: (discriminant: string) => string | undefined): readonly LayoutField[] {
  if (type?.kind === 'struct') return type.fields;
  if (type?.kind !== 'union') return [];
  const tags: LayoutType = { kind: 'literals', values: type.variants.map(({ tag }) => tag) };
  const named = tagOf(type.discriminant);
  const variants = [...type.variants.filter(({ tag }) => String(literalJson(tag)) === named), ...type.variants];
  return [{ name: type.discriminant, type: tags, optional: false, isReserved: false }, ...variants.flatMap(({ fields }) => fields)];
}

function withoutNull(type: LayoutType, types: LayoutTypes): LayoutType | undefined {
  const bare = resolveReference(type, types);
  const isWrapped = bare?.kind === 'composite' && (bare.name === 'nullable' || bare.name === 'undefinable');
  return isWrapped ? withoutNull(bare.parts[0] as LayoutType, types) : bare;
}

function isNullable(type: LayoutType, types: LayoutTypes): boolean {
  const bare = resolveReference(type, types);
  if (bare?.kind !== 'composite') return false;
  return bare.name === 'nullable' || (bare.name === 'undefinable' && isNullable(bare.parts[0] as LayoutType, types));
}

/** Descends only into `parents`, the objects that it has made: in an array from JSON, one high index would make billions of items. */
function setIn(request: Record<string, unknown>, path: readonly string[], value: unknown, parents: Set<unknown>): void {
  let object = request;
  path.forEach((name, index) => {
    const isLast = index === path.length - 1;
    const known = Object.hasOwn(object, name) ? object[name] : undefined;
    if (known !== undefined && (isLast || !parents.has(known))) throw invalid(`${path.join('.')} is given twice`);
    const next = isLast ? value : (known ?? {});
    if (!isLast) parents.add(next);
    setEntry(object, name, next);
    object = next as Record<string, unknown>;
  });
}

function readValue(
  type: LayoutType,
  { types, readBytes }: { readonly types: LayoutTypes; readonly readBytes: ReadBytes },
  text: string,
): unknown {
  const bare = withoutNull(type, types);
  if (text === 'null' && isNullable(type, types)) return null;
  if (bare?.kind === 'scalar') {
    if (bare.name === 'bytes') return readBytes(text);
    if (TEXT_SCALARS.has(bare.name)) return text;
  }
  if (bare?.kind === 'literals') return bare.values.map(literalJson).find((value) => String(value) === text) ?? text;
  const value = jsonOrText(text);
  const isFloat = bare?.kind === 'scalar' && (bare.name === 'number' || bare.name === 'float32');
  // A long id would lose digits as a number. Either way, the codec takes it or says what it expected.
  return typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER && !isFloat ? text : value;
}

/** What JSON can read is JSON, and the rest is text. */
function jsonOrText(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

function invalid(message: string): RpcError {
  return new RpcError('INVALID_ARGUMENT', message);
}

/** What JSON has as text, or may have. */
const TEXT_SCALARS: ReadonlySet<string> = new Set(['string', 'date', 'bigint', 'int64', 'uint64']);
