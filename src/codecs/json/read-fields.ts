import { RpcError } from '../../base/errors/rpc-error.ts';
import { MAX_DEPTH, setEntry } from '../binary/containers.ts';
import { memoize } from '../binary/type-parts.ts';
import {
  isDescribed,
  type LayoutField,
  type LayoutType,
  type LayoutTypes,
  readLayoutType,
  resolveReference,
} from '../layout/layout.ts';
import type { MethodLayout } from '../layout/method.ts';
import { isTypedArrayName } from '../layout/typed-array-names.ts';
import { layoutTypes } from './dynamic-method.ts';
import { literalJson } from './json-scalars.ts';

/**
 * The input for one field: a plain string, or an object that can supply the value as text or as
 * bytes. For a field of type bytes, a plain string is read as base64. The object's `text` is the
 * command-line argument as the user typed it. It is absent if the value comes from a file.
 */
export type FieldValue = string | { readonly text?: string; asText(): string; asBytes(): Buffer };

type Field = readonly [name: string, value: FieldValue];

/**
 * Builds a request from pairs of a field name and a string, as found in a command line or a URL
 * query. Examples are `name` with `Ada`, and `address.city` with `Rome`. The field's type decides
 * how the string is parsed: `1` stays a string for a string field, and becomes a number for a
 * number field. An object is given as JSON. A list is given as JSON, or by repeating the field for
 * each item.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readFields(fields: Iterable<Field>, layout: MethodLayout): Readonly<Record<string, unknown>> {
  return toRequest(fields, requestType(layout), layoutTypes(layout)).request;
}

/**
 * Like {@link readFields}, but also accepts the conventions of HTTP clients. They write names such
 * as `tags[]` and `address[city]`, and omit an empty list entirely.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readQuery(query: Iterable<Field>, layout: MethodLayout): Readonly<Record<string, unknown>> {
  const { root, types } = parsedLayout(layout);
  const { request, parents } = toRequest(bracketsToDots(query, root, types), root, types);
  fillAbsentFields(request, root, { types, parents, isForm: false, enclosingTypes: [] });
  return request;
}

/**
 * Like {@link readQuery}, but also reads the fields of an HTML form. A browser sends an empty input
 * as an empty string, a checked checkbox as `on`, and nothing for an unchecked checkbox.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readForm(
  query: Iterable<Field>,
  form: Iterable<Field>,
  layout: MethodLayout,
): Readonly<Record<string, unknown>> {
  const { root, types } = parsedLayout(layout);
  const queryFields = bracketsToDots(query, root, types);
  const formFields = bracketsToDots(form, root, types);
  const valuesByName = groupByName([...queryFields, ...formFields]);
  for (const [name, value] of formFields) {
    const type = withoutNull(fieldType(root, { types, given: valuesByName }, name.split('.', MAX_DEPTH)), types);
    if (value !== '' || mayBeEmptyText(type))
      queryFields.push([name, value === 'on' && isBoolean(type) ? 'true' : value]);
  }
  const { request, parents } = toRequest(queryFields, root, types);
  fillAbsentFields(request, root, { types, parents, isForm: true, enclosingTypes: [] });
  return request;
}

/**
 * Parses one string as the whole request. A service without generated code may take a single value,
 * such as a string, instead of an object with fields.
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
    (isAnyType(type) && given !== undefined && typedText(given)?.includes('='))
  )
    return undefined;
  return { value: given === undefined ? undefined : readValue(type, NO_TYPES, given) };
}

/** Returns the keys under which {@link readQuery} and {@link readForm} store the field `name`. */
export function fieldPathOf(name: string, layout: MethodLayout): readonly string[] {
  const { root, types } = parsedLayout(layout);
  return bracketsToDots([[name, '']], root, types).flatMap(([dottedName]) => dottedName.split('.'));
}

/** Whether the layout describes the field at `path` as a number, or as a list of numbers. */
export function isNumberField(path: readonly string[], layout: MethodLayout): boolean {
  const { root, types } = parsedLayout(layout);
  const type = withoutNull(fieldType(root, { types, given: new Map() }, path), types);
  return itemTypes(type, types).every((itemType) => {
    const valueType = itemType === undefined ? type : withoutNull(itemType, types);
    return valueType?.kind === 'scalar' && valueType.name === 'number';
  });
}

function bracketsToDots(fields: Iterable<Field>, root: LayoutType, types: LayoutTypes): Field[] {
  const resolvedRoot = resolveReference(root, types);
  const parameters = resolvedRoot?.kind === 'struct' ? resolvedRoot.fields : [];
  return [...fields].map((field) => {
    const [name, value] = field;
    if (!name.includes('[')) return field;
    const [, parameterName, dotted = '', keys = ''] =
      /^([^[.]+)(\.[^[]+)?((?:\[[^[\].]+\])*)(?:\[\])?$/u.exec(name) ?? [];
    const isBracketed =
      parameters.some((one) => one.name === parameterName) && !parameters.some((one) => one.name === name);
    // Brackets that follow a dot are left as they are, because in `x.a[b]` the text `a[b]` may be
    // the key of a record.
    return [
      isBracketed && !(dotted && keys) ? parameterName + dotted + keys.replaceAll('[', '.').replaceAll(']', '') : name,
      value,
    ];
  });
}

function mayBeEmptyText(type: LayoutType | undefined): boolean {
  if (type?.kind === 'literals') return type.values.includes('');
  return type?.kind !== 'scalar' || type.name === 'string' || type.name === 'any';
}

interface FillContext {
  readonly types: LayoutTypes;
  /**
   * The objects that were created for dotted field names. Only these are filled in; an object that
   * was given as JSON stays unchanged.
   */
  readonly parents: ReadonlySet<unknown>;
  readonly isForm: boolean;
  /**
   * The types of the enclosing objects that are being created because they were absent. This stops
   * the recursion for a type that contains itself.
   */
  readonly enclosingTypes: readonly LayoutType[];
}

/**
 * Adds the required fields that HTTP clients omit, such as empty lists and unchecked checkboxes, at
 * every depth.
 */
function fillAbsentFields(object: Record<string, unknown>, type: LayoutType, context: FillContext): void {
  const { types, parents } = context;
  const resolvedType = withoutNull(type, types);
  const fields = fieldsFor(object, resolvedType, types);
  const entryType =
    resolvedType?.kind === 'composite' && ['record', 'map', 'open'].includes(resolvedType.name)
      ? resolvedType.parts.at(-1)
      : undefined;
  for (const [name, value] of parents.size === 0 ? [] : Object.entries(object)) {
    const nestedType = parents.has(value) ? (fields.find((one) => one.name === name)?.type ?? entryType) : undefined;
    if (nestedType !== undefined) fillAbsentFields(value as Record<string, unknown>, nestedType, context);
  }
  for (const field of fields) {
    const value = field.optional || Object.hasOwn(object, field.name) ? undefined : absentValue(field.type, context);
    if (value !== undefined) setEntry(object, field.name, value);
  }
}

function absentValue(type: LayoutType, context: FillContext): unknown {
  const { types, isForm, enclosingTypes } = context;
  const resolvedType = resolveReference(type, types);
  const inputType =
    isForm && resolvedType?.kind === 'composite' && resolvedType.name === 'nullable'
      ? resolveReference(resolvedType.parts[0] as LayoutType, types)
      : resolvedType;
  if (isAlwaysList(inputType, types)) return [];
  if (isForm && isBoolean(inputType)) return false;
  const isObject =
    resolvedType?.kind === 'struct' ||
    (resolvedType?.kind === 'composite' && (resolvedType.name === 'open' || resolvedType.name === 'record'));
  if (!isObject || enclosingTypes.includes(resolvedType)) return undefined;
  const object = {};
  fillAbsentFields(object, resolvedType, { ...context, enclosingTypes: [...enclosingTypes, resolvedType] });
  return isForm || Object.keys(object).length > 0 ? object : undefined;
}

/**
 * Returns the fields that `object` should have according to `type`. For a union, the object's
 * literal fields select the member. If they do not select exactly one member, the result is empty.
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
  const fieldFits = ({ name, type: declaredType, optional }: LayoutField): boolean =>
    optional ||
    declaredType.kind !== 'literals' ||
    declaredType.values.some((value) => literalJson(value) === object[name]);
  const memberTypes = type.parts.map((part) => withoutNull(part, types));
  const [firstMatch, ...others] = memberTypes.filter(
    (member) => member?.kind !== 'struct' || member.fields.every(fieldFits),
  );
  return firstMatch?.kind === 'struct' && others.length === 0 ? firstMatch.fields : [];
}

function groupByName(fields: Iterable<Field>): ReadonlyMap<string, readonly FieldValue[]> {
  const valuesByName = new Map<string, FieldValue[]>();
  for (const [name, value] of fields) {
    const values = valuesByName.get(name);
    if (values === undefined) valuesByName.set(name, [value]);
    else values.push(value);
  }
  return valuesByName;
}

function toRequest(
  fields: Iterable<Field>,
  root: LayoutType,
  types: LayoutTypes,
): Pick<FillContext, 'parents'> & { readonly request: Record<string, unknown> } {
  const valuesByName = groupByName(fields);
  const request: Record<string, unknown> = {};
  const parentObjects = new Set<unknown>();
  let partCount = 0;
  for (const [name, values] of valuesByName) {
    const path = name.includes('.') ? name.split('.', MAX_NAME_PARTS + 1) : [name];
    partCount += path.length;
    if (partCount > MAX_NAME_PARTS)
      throw invalidRequestError(
        `the names of the fields have more than ${MAX_NAME_PARTS} parts; send the request as JSON`,
      );
    if (path.length > MAX_DEPTH)
      throw invalidRequestError(
        `the name of a field has more than ${MAX_DEPTH} parts, and no value may be nested that deep`,
      );
    setAtPath(
      request,
      path,
      readField(fieldType(root, { types, given: valuesByName }, path), types, [name, values]),
      parentObjects,
    );
  }
  return { request, parents: parentObjects };
}

/**
 * Parses the one or more values that were given for a field. For a list, a single string that
 * begins with `[` is always treated as JSON. Otherwise, a JSON array with a syntax error would
 * silently become a list of one item.
 */
function readField(
  type: LayoutType,
  types: LayoutTypes,
  [name, values]: readonly [string, readonly FieldValue[]],
): unknown {
  const resolvedType = withoutNull(type, types);
  const first = values[0] ?? '';
  if (values.length === 1 && !isAlwaysList(resolvedType, types)) return readValue(type, types, first);
  const itemType = isAnyType(resolvedType)
    ? resolvedType
    : itemTypes(resolvedType, types).find((one) => one !== undefined);
  if (itemType === undefined) throw invalidRequestError(`${name} is given twice`);
  if (values.length === 1) {
    // If the items are bytes and the value comes from a file, the file is one item and is never
    // parsed as JSON.
    const fieldText = typedText(first) ?? (isBytes(withoutNull(itemType, types)) ? '' : textOf(first));
    if (fieldText.trimStart().startsWith('[') || (fieldText === 'null' && isNullable(type, types)))
      return readValue(type, types, fieldText);
  }
  return values.map((value) => readValue(itemType, types, value));
}

function isAlwaysList(type: LayoutType | undefined, types: LayoutTypes): boolean {
  const listItemTypes = itemTypes(type, types);
  return listItemTypes.length > 0 && !listItemTypes.includes(undefined);
}

/**
 * Returns the type of a list's items, as an array with one entry. For a union, the array has one
 * entry for each member. The entry is `undefined` for a type that is not an array in JSON. For
 * example, `string[] | number` gives `[string, undefined]`.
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

const parsedLayout = memoize((layout: MethodLayout) => ({ root: requestType(layout), types: layoutTypes(layout) }));

/**
 * Parses the request type of a layout. A service without generated code reports `any(T)`, where `T`
 * describes its schema, so this returns `T` in that case.
 */
function requestType({ request }: MethodLayout): LayoutType {
  const type = readLayoutType(request);
  return type.kind === 'composite' && type.name === 'any' ? (type.parts[0] ?? type) : type;
}

function isAnyType(type: LayoutType | undefined): boolean {
  return type?.kind === 'scalar' && type.name === 'any';
}

/**
 * The most dot-separated parts that all field names of a request may have together. Each part can
 * create an object, so this bounds the memory used.
 */
const MAX_NAME_PARTS = 2_048;

const NO_TYPES: LayoutTypes = new Map();

function fieldType(
  root: LayoutType,
  { types, given }: { readonly types: LayoutTypes; readonly given: ReadonlyMap<string, readonly FieldValue[]> },
  path: readonly string[],
): LayoutType {
  let type = root;
  let pathPrefix = '';
  path.forEach((name, index) => {
    if (index > 0) pathPrefix += `${path[index - 1]}.`;
    const resolvedType = withoutNull(type, types);
    if (isAnyType(resolvedType)) return;
    if (resolvedType?.kind === 'composite' && (resolvedType.name === 'record' || resolvedType.name === 'map')) {
      type = resolvedType.parts.at(-1) as LayoutType;
      return;
    }
    if (
      isDescribed(resolvedType) ||
      (resolvedType?.kind === 'composite' &&
        resolvedType.name === 'choice' &&
        describedField(resolvedType, name, types))
    ) {
      type = describedField(resolvedType, name, types) ?? ANY_TYPE;
      return;
    }
    const fields = fieldsOf(resolvedType, (discriminant) => given.get(pathPrefix + discriminant)?.map(textOf)[0]);
    const field = fields.find((one) => one.name === name);
    if (field === undefined) {
      const knownNames = fields.filter(({ isReserved }) => !isReserved).map((one) => one.name);
      throw invalidRequestError(
        `no such field: ${pathPrefix}${name}; ${knownNames.length === 0 ? 'there are none' : `expected ${knownNames.join(', ')}`}`,
      );
    }
    // The codec ignores a removed field, whatever it holds.
    type = field.isReserved ? ANY_TYPE : field.type;
  });
  return type;
}

/**
 * Looks up the type of the property `name` in `type`, which is sent in the self-describing format.
 * For a union, the first member that has the property decides. An unknown name is not an error
 * here, because the codec rejects it later.
 */
function describedField(type: LayoutType, name: string, types: LayoutTypes): LayoutType | undefined {
  const memberTypes = new Set([type]);
  let wasRemoved = false;
  for (const member of memberTypes) {
    const resolvedType = withoutNull(member, types);
    const matchingFields = fieldsOf(resolvedType, () => undefined).filter((one) => one.name === name);
    const field = matchingFields.find(({ isReserved }) => !isReserved);
    if (field !== undefined) return field.type;
    wasRemoved ||= matchingFields.length > 0;
    if (resolvedType?.kind !== 'composite') continue;
    if (resolvedType.name === 'record') return resolvedType.parts[0];
    if (resolvedType.name === 'open')
      return describedField(resolvedType.parts[0] as LayoutType, name, types) ?? resolvedType.parts[1];
    if (resolvedType.name === 'anyOf' || resolvedType.name === 'choice')
      for (const part of resolvedType.parts) memberTypes.add(part);
  }
  return wasRemoved ? ANY_TYPE : undefined;
}

const ANY_TYPE: LayoutType = { kind: 'scalar', name: 'any' };

/**
 * Returns the fields of an object type, or of all variants of a discriminated union. Variants may
 * declare the same field name with different types, so the fields of the variant that the input
 * selects are listed first.
 */
function fieldsOf(
  type: LayoutType | undefined,
  tagOf: (discriminant: string) => string | undefined,
): readonly LayoutField[] {
  if (type?.kind === 'struct') return type.fields;
  if (type?.kind !== 'union') return [];
  const tagType: LayoutType = { kind: 'literals', values: type.variants.map(({ tag }) => tag) };
  const givenTag = tagOf(type.discriminant);
  const variants = [...type.variants.filter(({ tag }) => String(literalJson(tag)) === givenTag), ...type.variants];
  return [
    { name: type.discriminant, type: tagType, optional: false, isReserved: false },
    ...variants.flatMap(({ fields }) => fields),
  ];
}

function withoutNull(type: LayoutType, types: LayoutTypes): LayoutType | undefined {
  const resolvedType = resolveReference(type, types);
  const isWrapped =
    resolvedType?.kind === 'composite' && (resolvedType.name === 'nullable' || resolvedType.name === 'undefinable');
  return isWrapped ? withoutNull(resolvedType.parts[0] as LayoutType, types) : resolvedType;
}

function isNullable(type: LayoutType, types: LayoutTypes): boolean {
  const resolvedType = resolveReference(type, types);
  if (resolvedType?.kind !== 'composite') return false;
  return (
    resolvedType.name === 'nullable' ||
    (resolvedType.name === 'undefinable' && isNullable(resolvedType.parts[0] as LayoutType, types))
  );
}

/**
 * Sets the value at `path` in the request, and creates the objects on the way. The function
 * descends only into objects that it created itself, which `parents` records. If it descended into
 * an array that was given as JSON, one large index in a field name could give the array billions of
 * items.
 */
function setAtPath(
  request: Record<string, unknown>,
  path: readonly string[],
  value: unknown,
  parents: Set<unknown>,
): void {
  let parentObject = request;
  path.forEach((name, index) => {
    const isLast = index === path.length - 1;
    const existingValue = Object.hasOwn(parentObject, name) ? parentObject[name] : undefined;
    if (existingValue !== undefined && (isLast || !parents.has(existingValue)))
      throw invalidRequestError(`${path.join('.')} is given twice`);
    const childValue = isLast ? value : (existingValue ?? {});
    if (!isLast) parents.add(childValue);
    setEntry(parentObject, name, childValue);
    parentObject = childValue as Record<string, unknown>;
  });
}

function readValue(type: LayoutType, types: LayoutTypes, given: FieldValue): unknown {
  const resolvedType = withoutNull(type, types);
  if (typedText(given) === 'null' && isNullable(type, types)) return null;
  if (isBytes(resolvedType)) return typeof given === 'string' ? given : given.asBytes().toString('base64');
  const fieldText = textOf(given);
  if (resolvedType?.kind === 'scalar' && TEXT_SCALARS.has(resolvedType.name)) return fieldText;
  if (resolvedType?.kind === 'literals')
    return resolvedType.values.map(literalJson).find((value) => String(value) === fieldText) ?? fieldText;
  const value = jsonOrText(fieldText);
  const isFloat =
    resolvedType?.kind === 'scalar' && (resolvedType.name === 'number' || resolvedType.name === 'float32');
  // An integer beyond the safe range, such as a long id, would lose digits as a number, so keep it
  // as a string. The codec then either accepts the value or reports what it expected.
  return typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER && !isFloat ? fieldText : value;
}

/** Parses a string as JSON. Returns the string itself if it is not valid JSON. */
function jsonOrText(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

function invalidRequestError(message: string): RpcError {
  return new RpcError('INVALID_ARGUMENT', message);
}

/**
 * The scalar types that JSON represents, or may represent, as strings. Their input is not parsed as
 * JSON.
 */
const TEXT_SCALARS: ReadonlySet<string> = new Set(['string', 'date', 'bigint', 'int64', 'uint64']);
