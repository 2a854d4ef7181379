import type { LiteralValue } from '../model/model.ts';
import type { JsonSchema } from './openapi-scalars.ts';

/**
 * Returns the schema of an enum or a union of literals. Client generators need all values of an
 * `enum` to have one type, so literals of several types become a union with a member for each type.
 * Set `isMember` if the literals are themselves a member of a union.
 */
export function literalsSchema(literals: readonly LiteralValue[], isMember: boolean = false): JsonSchema {
  const values = [...new Set(literals.map(literalJson))];
  const strings = values.filter((value) => typeof value === 'string');
  const numbers = values.filter((value) => typeof value === 'number');
  const booleans = values.filter((value) => typeof value === 'boolean');
  const members: JsonSchema[] = [];
  if (strings.length > 0) members.push(stringsSchema(strings));
  if (numbers.length > 0) members.push(numbersSchema(numbers));
  if (booleans.length > 0) members.push(booleansSchema(booleans, isMember || members.length > 0));
  return members.length > 1 ? { anyOf: members } : (members[0] ?? { not: {} });
}

/**
 * Returns the schema of the discriminant in one member of a union. A string also gets a `pattern`,
 * because OpenAPI Generator's Go client ignores `enum` when it looks for the member that matches.
 */
export function tagSchema(tag: LiteralValue): JsonSchema {
  const value = literalJson(tag);
  return { ...literalsSchema([tag]), ...(typeof value === 'string' && { pattern: exactPattern(value) }) };
}

/** Returns a literal as it appears in JSON, where a bigint is a string. */
export function literalJson(value: LiteralValue): string | number | boolean {
  return typeof value === 'bigint' ? String(value) : value;
}

function numbersSchema(values: readonly number[]): JsonSchema {
  if (values.every(Number.isSafeInteger)) return { type: 'integer', format: 'int64', enum: values };
  // The Python generators cannot read an `enum` with fractions.
  return { type: 'number', format: 'double', ...hiddenEnum(values) };
}

/**
 * OpenAPI Generator needs a `type` for each member of a union. Elsewhere, a `type` makes its Python
 * client compare the boolean with the string `'true'`, which always fails.
 */
function booleansSchema(values: readonly boolean[], isMember: boolean): JsonSchema {
  return isMember || values.length > 1
    ? { type: 'boolean', ...(values.length === 1 && { enum: values }) }
    : { const: values[0] };
}

/** A generator would give two values of `'m' | 'M'` the same constant, so such an enum is hidden. */
function stringsSchema(values: readonly string[]): JsonSchema {
  const names = values.map((value) => (value.toUpperCase().match(/[\p{L}\p{N}]+/gu) ?? []).join('_'));
  // Generators have names of their own for values such as `<`.
  const words = names.filter((name) => name !== '');
  return { type: 'string', ...(new Set(words).size === words.length ? { enum: values } : hiddenEnum(values)) };
}

/** Generators ignore `not`, so a double negation hides the values from them. Validators still check them. */
function hiddenEnum(values: readonly (string | number)[]): JsonSchema {
  return { not: { not: { enum: values } } };
}

/**
 * Returns a regular expression that matches only `text`. Punctuation is written as `\xNN`, because
 * the pattern ends up in a Go struct tag, where a comma or a quote would end it.
 */
function exactPattern(text: string): string {
  const escapeCharacter = (character: string): string => `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
  return `^${text.replace(/[^\w\P{ASCII}-]/gu, escapeCharacter)}$`;
}
