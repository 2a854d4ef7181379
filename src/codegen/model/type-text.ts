import { TYPED_ARRAY_NAMES, type TypedArrayName } from '../../codecs/layout/typed-array-names.ts';
import type { Declaration } from '../sources/definition-files.ts';
import type { AliasModel, Field, LiteralValue, Scalar, Shape, TypeModel, WrittenType } from './model.ts';

/**
 * Callbacks for the names that appear in the text of a type, so that a generated file can import
 * them.
 */
export interface TypeNames {
  /** Called for every declared type in the text. */
  declared(declaration: Declaration): void;
  scalar(type: Extract<TypeModel, { kind: 'scalar' }>): string;
  /**
   * Returns the text for a type from a method signature. Default: the type is printed from its
   * model.
   */
  written?(type: WrittenType): string;
}

/** Prints a type as TypeScript. Declared types appear by name, and inline types are written out. */
export function typeText(type: TypeModel, names: TypeNames): string {
  const partText = (part: TypeModel): string => typeText(part, names);
  switch (type.kind) {
    case 'scalar':
      return names.scalar(type);
    case 'literals':
      return type.values.map(literalText).join(' | ');
    case 'list':
      return `${type.readonly ? 'readonly ' : ''}${itemText(partText(type.item))}[]`;
    case 'set':
      return `${type.readonly === true ? 'ReadonlySet' : 'Set'}<${partText(type.item)}>`;
    case 'map':
      return `${type.readonly === true ? 'ReadonlyMap' : 'Map'}<${partText(type.key)}, ${partText(type.value)}>`;
    case 'record':
      return `Record<string, ${partText(type.value)}>`;
    case 'tuple': {
      const itemTexts = type.items.map((item, index) =>
        index < type.required ? partText(item) : `${itemText(partText(item))}?`,
      );
      if (type.rest !== undefined) itemTexts.push(`...${itemText(partText(type.rest))}[]`);
      return `${type.readonly === true ? 'readonly ' : ''}[${itemTexts.join(', ')}]`;
    }
    case 'nullable':
      return `${partText(type.inner)} | null`;
    case 'undefinable':
      return `${partText(type.inner)} | undefined`;
    case 'choice':
      return type.members.map(partText).join(' | ');
    case 'limited':
      return partText(type.inner);
    case 'alias':
      return (
        (type.written && names.written?.(type.written)) ?? namedText(type, names) ?? partText(type.target as TypeModel)
      );
    case 'shape':
      return namedText(type.shape, names) ?? bodyText(type.shape, names);
  }
}

/** The name of a type, such as `User` or `Page<User>`; `undefined` for an inline object type. */
export function namedText(type: AliasModel | Shape, names: TypeNames): string | undefined {
  const { declaration, expression } = type;
  const namedDeclaration = expression?.declaration ?? declaration;
  if (namedDeclaration === undefined && 'isKnownByName' in type) return type.name;
  if (namedDeclaration !== undefined) names.declared(namedDeclaration);
  return expression?.text?.(expression.parts.map((part) => typeText(part, names))) ?? namedDeclaration?.name;
}

/** Prints the fields or members of a shape, even if the shape has a name. */
export function bodyText({ body }: Shape, names: TypeNames): string {
  if (body?.kind === 'anyOf') return body.members.map((member) => typeText(member, names)).join(' | ') || 'never';
  if (body?.kind === 'open') return structText(body.fields, names, `[key: string]: ${typeText(body.rest, names)}`);
  if (body?.kind !== 'union') return structText(body?.fields ?? [], names);
  return body.variants
    .map(({ tag, fields }) => structText(fields, names, `${propertyKey(body.discriminant)}: ${literalText(tag)}`))
    .join(' | ');
}

/**
 * Prints an inline object type. `first` is the text of an extra member to put before the fields.
 */
export function structText(fields: readonly Field[], names: TypeNames, first?: string): string {
  const memberTexts = fields.map(
    (field) => `${propertyKey(field.name)}${field.optional ? '?' : ''}: ${fieldText(field, names)}`,
  );
  if (first !== undefined) memberTexts.unshift(first);
  return memberTexts.length === 0 ? 'Record<string, never>' : `{ ${memberTexts.join('; ')} }`;
}

/** Prints the type of a field, with `| undefined` if an optional field allows it. */
export function fieldText({ type, optional, allowsUndefined }: Field, names: TypeNames): string {
  return `${typeText(type, names)}${optional && allowsUndefined ? ' | undefined' : ''}`;
}

/**
 * Parenthesizes an item type where needed, so that a following `[]` or `?` applies to all of it.
 */
function itemText(text: string): string {
  return text.includes(' ') && !/^\{[^{}]*\}$/u.test(text) ? `(${text})` : text;
}

/** A string as a single-quoted literal. */
export function quote(text: string): string {
  const escapedText = JSON.stringify(text).slice(1, -1).replace(/\\"/gu, '"').replace(/'/gu, "\\'");
  return `'${escapedText.replace(/[\u2028\u2029]/gu, (character) => `\\u${character.charCodeAt(0).toString(16)}`)}'`;
}

/** Prints a literal value as TypeScript. */
export function literalText(value: LiteralValue): string {
  if (typeof value === 'string') return quote(value);
  if (typeof value === 'bigint') return `${value}n`;
  return Object.is(value, -0) ? '-0' : String(value);
}

/** Prints a property name, in quotes if it is not an identifier. */
export function propertyKey(name: string): string {
  return IDENTIFIER_PATTERN.test(name) ? name : quote(name);
}

/** Prints `object.name`, or `object['name']` if the name is not an identifier. */
export function propertyAccess(object: string, name: string): string {
  return IDENTIFIER_PATTERN.test(name) ? `${object}.${name}` : `${object}[${quote(name)}]`;
}

const IDENTIFIER_PATTERN = /^[A-Za-z_$][\w$]*$/u;

/**
 * Prints types for human readers. Sized numbers keep the names that definitions use, such as
 * `int32`, because those names say how the numbers are encoded.
 */
export const AS_DEFINED: TypeNames = {
  declared: () => undefined,
  scalar: ({ scalar, isUnknown }) => {
    if (scalar === 'json') return isUnknown === true ? 'unknown' : 'Json';
    return scalar === 'bytes' || scalar === 'date' ? SCALAR_TEXTS[scalar] : scalar;
  },
};

/**
 * The TypeScript type of each scalar; sized numbers are plain `number` or `bigint`. `json` is
 * missing, because its type `Json` has to be imported.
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
