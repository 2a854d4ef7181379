import { TYPED_ARRAY_NAMES, type TypedArrayName } from '../rpc/wire/type-layout/typed-array-names.ts';
import type { Declaration } from './definition-files.ts';
import type { AliasModel, Field, LiteralValue, Scalar, Shape, TypeModel, WrittenType } from './model.ts';

/** What a type's text names: generated files import it. */
export interface TypeNames {
  /** Called for every declared type in the text. */
  declared(declaration: Declaration): void;
  /** Returns the text of a scalar. */
  scalar(type: Extract<TypeModel, { kind: 'scalar' }>): string;
  /** Returns the text of a type in a signature. Default: that of its model. */
  written?(type: WrittenType): string;
}

/** A type as TypeScript: declared types by name, inline ones written out. */
export function typeText(type: TypeModel, names: TypeNames): string {
  const text = (part: TypeModel): string => typeText(part, names);
  switch (type.kind) {
    case 'scalar':
      return names.scalar(type);
    case 'literals':
      return type.values.map(literalText).join(' | ');
    case 'list':
      return `${type.readonly ? 'readonly ' : ''}${itemText(text(type.item))}[]`;
    case 'set':
      return `${type.readonly === true ? 'ReadonlySet' : 'Set'}<${text(type.item)}>`;
    case 'map':
      return `${type.readonly === true ? 'ReadonlyMap' : 'Map'}<${text(type.key)}, ${text(type.value)}>`;
    case 'record':
      return `Record<string, ${text(type.value)}>`;
    case 'tuple': {
      const items = type.items.map((item, index) => (index < type.required ? text(item) : `${itemText(text(item))}?`));
      if (type.rest !== undefined) items.push(`...${itemText(text(type.rest))}[]`);
      return `${type.readonly === true ? 'readonly ' : ''}[${items.join(', ')}]`;
    }
    case 'nullable':
      return `${text(type.inner)} | null`;
    case 'undefinable':
      return `${text(type.inner)} | undefined`;
    case 'choice':
      return type.members.map(text).join(' | ');
    case 'limited':
      return text(type.inner);
    case 'alias':
      return (
        (type.written && names.written?.(type.written)) ?? namedText(type, names) ?? text(type.target as TypeModel)
      );
    case 'shape':
      return namedText(type.shape, names) ?? bodyText(type.shape, names);
  }
}

/** The name of a type, such as `User` or `Page<User>`; `undefined` for an inline object type. */
export function namedText(type: AliasModel | Shape, names: TypeNames): string | undefined {
  const { declaration, expression } = type;
  const named = expression?.declaration ?? declaration;
  if (named === undefined && 'isKnownByName' in type) return type.name;
  if (named !== undefined) names.declared(named);
  return expression?.text?.(expression.parts.map((part) => typeText(part, names))) ?? named?.name;
}

/** The fields of a shape, whether or not it has a name. */
export function bodyText({ body }: Shape, names: TypeNames): string {
  if (body?.kind === 'anyOf') return body.members.map((member) => typeText(member, names)).join(' | ') || 'never';
  if (body?.kind === 'open') return structText(body.fields, names, `[key: string]: ${typeText(body.rest, names)}`);
  if (body?.kind !== 'union') return structText(body?.fields ?? [], names);
  return body.variants
    .map(({ tag, fields }) => structText(fields, names, `${propertyKey(body.discriminant)}: ${literalText(tag)}`))
    .join(' | ');
}

/** An inline object type; `first` comes before the fields. */
export function structText(fields: readonly Field[], names: TypeNames, first?: string): string {
  const members = fields.map(
    (field) => `${propertyKey(field.name)}${field.optional ? '?' : ''}: ${fieldText(field, names)}`,
  );
  if (first !== undefined) members.unshift(first);
  return members.length === 0 ? 'Record<string, never>' : `{ ${members.join('; ')} }`;
}

/** The type of a field. */
export function fieldText({ type, optional, allowsUndefined }: Field, names: TypeNames): string {
  return `${typeText(type, names)}${optional && allowsUndefined ? ' | undefined' : ''}`;
}

/** An item type, in parentheses where `|` or `readonly` would reach beyond it. */
function itemText(text: string): string {
  return text.includes(' ') && !/^\{[^{}]*\}$/u.test(text) ? `(${text})` : text;
}

/** A string as a single-quoted literal. */
export function quote(text: string): string {
  const escaped = JSON.stringify(text).slice(1, -1).replace(/\\"/gu, '"').replace(/'/gu, "\\'");
  return `'${escaped.replace(/[\u2028\u2029]/gu, (character) => `\\u${character.charCodeAt(0).toString(16)}`)}'`;
}

/** A literal as TypeScript. */
export function literalText(value: LiteralValue): string {
  if (typeof value === 'string') return quote(value);
  if (typeof value === 'bigint') return `${value}n`;
  return Object.is(value, -0) ? '-0' : String(value);
}

/** A property name, quoted if it must be. */
export function propertyKey(name: string): string {
  return IDENTIFIER.test(name) ? name : quote(name);
}

/** A property access, with brackets if it must be. */
export function propertyAccess(object: string, name: string): string {
  return IDENTIFIER.test(name) ? `${object}.${name}` : `${object}[${quote(name)}]`;
}

const IDENTIFIER = /^[A-Za-z_$][\w$]*$/u;

/** `dataItems` or `data-items` as `DataItems`. */
export function toPascalCase(text: string): string {
  const joined = text.replace(/[^A-Za-z0-9]+(.)?/gu, (_, next: string | undefined) => next?.toUpperCase() ?? '');
  return joined.slice(0, 1).toUpperCase() + joined.slice(1);
}

/** The first free name among `base`, `base2`, `base3` and so on, which is taken then. */
export function claimName(taken: Set<string>, base: string): string {
  let name = base;
  for (let i = 2; taken.has(name); i++) name = `${base}${i}`;
  taken.add(name);
  return name;
}

/**
 * Writes types for people: sized numbers are named as in definitions, because that says how they
 * are encoded.
 */
export const AS_DEFINED: TypeNames = {
  declared: () => undefined,
  scalar: ({ scalar, isUnknown }) => {
    if (scalar === 'json') return isUnknown === true ? 'unknown' : 'Json';
    return scalar === 'bytes' || scalar === 'date' ? SCALAR_TEXTS[scalar] : scalar;
  },
};

/**
 * How scalars are written in TypeScript: sized numbers as what they are there. `Json` has to be
 * imported.
 */
export const SCALAR_TEXTS: Readonly<Record<Exclude<Scalar, 'json'>, string>> = {
  string: 'string',
  number: 'number',
  boolean: 'boolean',
  bytes: 'Uint8Array',
  date: 'Date',
  bigint: 'bigint',
  null: 'null',
  int8: 'number',
  int16: 'number',
  int32: 'number',
  uint8: 'number',
  uint16: 'number',
  uint32: 'number',
  float32: 'number',
  int64: 'bigint',
  uint64: 'bigint',
  ...(Object.fromEntries(TYPED_ARRAY_NAMES.map((name) => [name, name])) as Record<TypedArrayName, string>),
};
