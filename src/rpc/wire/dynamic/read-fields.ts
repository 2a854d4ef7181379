import { RpcError } from '../../../base/errors/rpc-error.ts';
import type { MethodLayout } from '../method.ts';
import {
  isDescribed,
  type LayoutField,
  type LayoutType,
  type LayoutTypes,
  readLayoutType,
  resolveReference,
} from '../type-layout/layout.ts';
import { isTypedArrayName } from '../type-layout/typed-array-names.ts';
import { MAX_DEPTH, setEntry } from '../values/containers.ts';
import { remembered } from '../values/type-parts.ts';
import { layoutTypes } from './dynamic-method.ts';
import { literalJson } from './json-scalars.ts';

/**
 * What is given for a field. A plain text stands for bytes in base64. `text` is an argument as it
 * was typed; a file has none.
 */
export type FieldValue = string | { readonly text?: string; asText(): string; asBytes(): Buffer };

type Field = readonly [name: string, value: FieldValue];

/**
 * Makes a request of texts by the names of its fields, as in a command line or a query: `name` and
 * `Ada`, `address.city` and `Rome`. The type of each field says how its text is read: `1` is text
 * for a string and a number for a number. Objects are JSON. A list is JSON, or a field for each
 * item.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readFields(fields: Iterable<Field>, layout: MethodLayout): Readonly<Record<string, unknown>> {
  return toRequest(fields, requestType(layout), layoutTypes(layout)).request;
}

/**
 * As {@link readFields}, with the habits of HTTP clients: they write `tags[]` and `address[city]`,
 * and nothing at all for an empty list.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readQuery(query: Iterable<Field>, layout: MethodLayout): Readonly<Record<string, unknown>> {
  const { root, types } = parsedLayout(layout);
  const { request, parents } = toRequest(withDots(query, root, types), root, types);
  fillAbsent(request, root, { types, parents, isForm: false, created: [] });
  return request;
}

/**
 * As {@link readQuery}, with the fields of an HTML form too. A browser sends an empty input as
 * empty text, a ticked checkbox as `on`, and nothing for an unticked one.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readForm(
  query: Iterable<Field>,
  form: Iterable<Field>,
  layout: MethodLayout,
): Readonly<Record<string, unknown>> {
  const { root, types } = parsedLayout(layout);
  const fields = withDots(query, root, types);
  const controls = withDots(form, root, types);
  const given = byName([...fields, ...controls]);
  for (const [name, value] of controls) {
    const type = withoutNull(fieldType(root, { types, given }, name.split('.', MAX_DEPTH)), types);
    if (value !== '' || mayBeEmptyText(type)) fields.push([name, value === 'on' && isBoolean(type) ? 'true' : value]);
  }
  const { request, parents } = toRequest(fields, root, types);
  fillAbsent(request, root, { types, parents, isForm: true, created: [] });
  return request;
}

/**
 * Reads a text as the whole request: a service without generated code may take one value, such as a
 * string, instead of an object with fields.
 * @returns undefined when the request has fields
 */
export function readOneValue(
  given: FieldValue | undefined,
  layout: MethodLayout,
): { readonly value: unknown } | undefined {
  const type = requestType(layout);
  const hasFields =
    type.kind === 'struct' || type.kind === 'union' || (type.kind === 'composite' && type.name === 'record');
  if (
    hasFields ||
    !layout.request.startsWith('any(') ||
    (isAny(type) && given !== undefined && typedText(given)?.includes('='))
  )
    return undefined;
  return { value: given === undefined ? undefined : readValue(type, NO_TYPES, given) };
}

function withDots(fields: Iterable<Field>, root: LayoutType, types: LayoutTypes): Field[] {
  const bare = resolveReference(root, types);
  const parameters = bare?.kind === 'struct' ? bare.fields : [];
  return Array.from(fields, ([name, value]) => {
    const [, first, dotted = '', keys = ''] = /^([^[.]+)(\.[^[]+)?((?:\[[^[\].]+\])*)(?:\[\])?$/u.exec(name) ?? [];
    const isBracketed = parameters.some((one) => one.name === first) && !parameters.some((one) => one.name === name);
    // After a dot, `a[b]` may be the key of a record.
    return [
      isBracketed && !(dotted && keys) ? first + dotted + keys.replaceAll('[', '.').replaceAll(']', '') : name,
      value,
    ];
  });
}

function mayBeEmptyText(type: LayoutType | undefined): boolean {
  if (type?.kind === 'literals') return type.values.includes('');
  return type?.kind !== 'scalar' || type.name === 'string' || type.name === 'any';
}

interface Filling {
  readonly types: LayoutTypes;
  /** The objects that names with dots have made. One that came as JSON stays as it is. */
  readonly parents: ReadonlySet<unknown>;
  readonly isForm: boolean;
  /** The types of the absent objects around this one, because a type may contain itself. */
  readonly created: readonly LayoutType[];
}

/** Adds the required fields for which clients send nothing, at every depth. */
function fillAbsent(object: Record<string, unknown>, type: LayoutType, filling: Filling): void {
  const { types, parents } = filling;
  const bare = withoutNull(type, types);
  const fields = fieldsFor(object, bare, types);
  const entryType =
    bare?.kind === 'composite' && ['record', 'map', 'open'].includes(bare.name) ? bare.parts.at(-1) : undefined;
  for (const [name, value] of Object.entries(object)) {
    const inner = parents.has(value) ? (fields.find((one) => one.name === name)?.type ?? entryType) : undefined;
    if (inner !== undefined) fillAbsent(value as Record<string, unknown>, inner, filling);
  }
  for (const field of fields) {
    const value = field.optional || Object.hasOwn(object, field.name) ? undefined : absentValue(field.type, filling);
    if (value !== undefined) setEntry(object, field.name, value);
  }
}

function absentValue(type: LayoutType, filling: Filling): unknown {
  const { types, isForm, created } = filling;
  const bare = resolveReference(type, types);
  const control =
    isForm && bare?.kind === 'composite' && bare.name === 'nullable'
      ? resolveReference(bare.parts[0] as LayoutType, types)
      : bare;
  if (isAlwaysList(control, types)) return [];
  if (isForm && isBoolean(control)) return false;
  const isObject =
    bare?.kind === 'struct' || (bare?.kind === 'composite' && (bare.name === 'open' || bare.name === 'record'));
  if (!isObject || created.includes(bare)) return undefined;
  const object = {};
  fillAbsent(object, bare, { ...filling, created: [...created, bare] });
  return isForm || Object.keys(object).length > 0 ? object : undefined;
}

/**
 * The fields that an object should have. In a union, those of the only member that its literal
 * fields allow.
 */
function fieldsFor(
  object: Record<string, unknown>,
  type: LayoutType | undefined,
  types: LayoutTypes,
): readonly LayoutField[] {
  if (type?.kind === 'struct') return type.fields;
  if (type?.kind === 'union')
    return type.variants.find(({ tag }) => literalJson(tag) === object[type.discriminant])?.fields ?? [];
  if (type?.kind !== 'composite') return [];
  if (type.name === 'open') return fieldsFor(object, withoutNull(type.parts[0] as LayoutType, types), types);
  if (type.name !== 'anyOf' && type.name !== 'choice') return [];
  const fits = ({ name, type: own, optional }: LayoutField): boolean =>
    optional || own.kind !== 'literals' || own.values.some((value) => literalJson(value) === object[name]);
  const members = type.parts.map((part) => withoutNull(part, types));
  const [only, ...others] = members.filter((member) => member?.kind !== 'struct' || member.fields.every(fits));
  return only?.kind === 'struct' && others.length === 0 ? only.fields : [];
}

function byName(fields: Iterable<Field>): ReadonlyMap<string, readonly FieldValue[]> {
  const given = new Map<string, FieldValue[]>();
  for (const [name, value] of fields) given.set(name, [...(given.get(name) ?? []), value]);
  return given;
}

function toRequest(
  fields: Iterable<Field>,
  root: LayoutType,
  types: LayoutTypes,
): Pick<Filling, 'parents'> & { readonly request: Record<string, unknown> } {
  const given = byName(fields);
  const request: Record<string, unknown> = {};
  const parents = new Set<unknown>();
  let partCount = 0;
  for (const [name, values] of given) {
    const path = name.split('.', MAX_PARTS + 1);
    partCount += path.length;
    if (partCount > MAX_PARTS)
      throw invalid(`the names of the fields have more than ${MAX_PARTS} parts; send the request as JSON`);
    if (path.length > MAX_DEPTH)
      throw invalid(`the name of a field has more than ${MAX_DEPTH} parts, and no value may be nested that deep`);
    setIn(request, path, readField(fieldType(root, { types, given }, path), types, [name, values]), parents);
  }
  return { request, parents };
}

/**
 * A single text that begins with `[` is always JSON. Otherwise a list with a mistake would silently
 * become one item.
 */
function readField(
  type: LayoutType,
  types: LayoutTypes,
  [name, values]: readonly [string, readonly FieldValue[]],
): unknown {
  const bare = withoutNull(type, types);
  const [first = '', ...others] = values;
  if (others.length === 0 && !isAlwaysList(bare, types)) return readValue(type, types, first);
  const item = isAny(bare) ? bare : itemTypes(bare, types).find((one) => one !== undefined);
  if (item === undefined) throw invalid(`${name} is given twice`);
  if (others.length === 0) {
    // The content of a file for a list of bytes is never JSON.
    const text = typedText(first) ?? (isBytes(withoutNull(item, types)) ? '' : textOf(first));
    if (text.trimStart().startsWith('[') || (text === 'null' && isNullable(type, types)))
      return readValue(type, types, text);
  }
  return values.map((value) => readValue(item, types, value));
}

function isAlwaysList(type: LayoutType | undefined, types: LayoutTypes): boolean {
  const items = itemTypes(type, types);
  return items.length > 0 && !items.includes(undefined);
}

/**
 * For a type, or for each member of a union: the type of its items, or `undefined` if it is no list
 * in JSON.
 */
function itemTypes(type: LayoutType | undefined, types: LayoutTypes): readonly (LayoutType | undefined)[] {
  const isUnion = type?.kind === 'composite' && (type.name === 'choice' || type.name === 'anyOf');
  return (isUnion ? type.parts.map((part) => resolveReference(part, types)) : [type]).map(
    (member): LayoutType | undefined => {
      if (member?.kind === 'composite')
        return member.name === 'list' || member.name === 'set' ? member.parts[0] : undefined;
      if (member?.kind !== 'scalar' || !isTypedArrayName(member.name)) return undefined;
      return { kind: 'scalar', name: member.name.startsWith('Big') ? 'bigint' : 'number' };
    },
  );
}

function isBoolean(type: LayoutType | undefined): boolean {
  return type?.kind === 'scalar' && type.name === 'boolean';
}

function isBytes(type: LayoutType | undefined): boolean {
  return type?.kind === 'scalar' && type.name === 'bytes';
}

function typedText(value: FieldValue): string | undefined {
  return typeof value === 'string' ? value : value.text;
}

function textOf(value: FieldValue): string {
  return typeof value === 'string' ? value : value.asText();
}

const parsedLayout = remembered((layout: MethodLayout) => ({ root: requestType(layout), types: layoutTypes(layout) }));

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
  { types, given }: { readonly types: LayoutTypes; readonly given: ReadonlyMap<string, readonly FieldValue[]> },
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
    if (
      isDescribed(bare) ||
      (bare?.kind === 'composite' && bare.name === 'choice' && describedField(bare, name, types))
    ) {
      type = describedField(bare, name, types) ?? ANY;
      return;
    }
    const fields = fieldsOf(bare, (discriminant) => given.get(prefix + discriminant)?.map(textOf)[0]);
    const field = fields.find((one) => one.name === name);
    if (field === undefined) {
      const known = fields.filter(({ isReserved }) => !isReserved).map((one) => one.name);
      throw invalid(
        `no such field: ${prefix}${name}; ${known.length === 0 ? 'there are none' : `expected ${known.join(', ')}`}`,
      );
    }
    // The codec ignores a removed field, whatever it holds.
    type = field.isReserved ? ANY : field.type;
  });
  return type;
}

/**
 * The type of a property in the first member that has it. The codec refuses a name that none has.
 */
function describedField(type: LayoutType, name: string, types: LayoutTypes): LayoutType | undefined {
  const members = new Set([type]);
  let wasRemoved = false;
  for (const member of members) {
    const bare = withoutNull(member, types);
    const named = fieldsOf(bare, () => undefined).filter((one) => one.name === name);
    const field = named.find(({ isReserved }) => !isReserved);
    if (field !== undefined) return field.type;
    wasRemoved ||= named.length > 0;
    if (bare?.kind !== 'composite') continue;
    if (bare.name === 'record') return bare.parts[0];
    if (bare.name === 'open') return describedField(bare.parts[0] as LayoutType, name, types) ?? bare.parts[1];
    if (bare.name === 'anyOf' || bare.name === 'choice') for (const part of bare.parts) members.add(part);
  }
  return wasRemoved ? ANY : undefined;
}

const ANY: LayoutType = { kind: 'scalar', name: 'any' };

/**
 * Variants may have fields of the same name and different types, so those of the variant that was
 * named come first.
 */
function fieldsOf(
  type: LayoutType | undefined,
  tagOf: (discriminant: string) => string | undefined,
): readonly LayoutField[] {
  if (type?.kind === 'struct') return type.fields;
  if (type?.kind !== 'union') return [];
  const tags: LayoutType = { kind: 'literals', values: type.variants.map(({ tag }) => tag) };
  const named = tagOf(type.discriminant);
  const variants = [...type.variants.filter(({ tag }) => String(literalJson(tag)) === named), ...type.variants];
  return [
    { name: type.discriminant, type: tags, optional: false, isReserved: false },
    ...variants.flatMap(({ fields }) => fields),
  ];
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

/**
 * Descends only into `parents`, the objects that it has made: in an array from JSON, one high index
 * would make billions of items.
 */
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

function readValue(type: LayoutType, types: LayoutTypes, given: FieldValue): unknown {
  const bare = withoutNull(type, types);
  if (typedText(given) === 'null' && isNullable(type, types)) return null;
  if (isBytes(bare)) return typeof given === 'string' ? given : given.asBytes().toString('base64');
  const text = textOf(given);
  if (bare?.kind === 'scalar' && TEXT_SCALARS.has(bare.name)) return text;
  if (bare?.kind === 'literals') return bare.values.map(literalJson).find((value) => String(value) === text) ?? text;
  const value = jsonOrText(text);
  const isFloat = bare?.kind === 'scalar' && (bare.name === 'number' || bare.name === 'float32');
  // A long id would lose digits as a number. Either way, the codec takes it or says what it
  // expected.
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
