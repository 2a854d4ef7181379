import type { TSTemplateLiteralType } from 'oxc-parser';
import { scalar, type TypeModel, withoutLimits } from '../model/model.ts';
import { membersOf } from './lower-union.ts';
import type { Lowering } from './lowering.ts';
import { needsChecker } from './refusals.ts';
import type { TypePlace } from './type-place.ts';

/**
 * Lowers a template literal type, such as the type of all strings that begin with `user_`, to a
 * string with a pattern.
 */
export function lowerTemplate(
  lowering: Lowering,
  node: TSTemplateLiteralType,
  place: TypePlace,
): TypeModel | undefined {
  const types = node.types.map((type, index) => lowering.lowerPart(type, place, index + 1));
  if (types.includes(undefined)) return undefined;
  lowering.requireUntypedCodec();
  const literalTexts = node.quasis.map(({ value }) => value.cooked ?? '');
  return (
    templateOf(literalTexts, types as readonly TypeModel[]) ??
    lowering.refuse(node, place, needsChecker('this template literal type'))
  );
}

/**
 * Builds a string type whose pattern matches the fixed `texts` with values of `types` between them.
 * Returns `undefined` if one of the types cannot be expressed as a pattern.
 */
export function templateOf(texts: readonly string[], types: readonly TypeModel[]): TypeModel | undefined {
  const placeholders = types.map((type) => membersOf(type).flatMap(patternsFor));
  if (placeholders.flat().includes(undefined)) return undefined;
  const patternPieces = texts.map(
    (text, index) => `${escapePattern(text)}${placeholders[index] ? `(?:${placeholders[index].join('|')})` : ''}`,
  );
  return {
    kind: 'limited',
    inner: scalar('string'),
    limits: { pattern: `^${patternPieces.join('')}$`, maxLength: MAX_TEXT_LENGTH },
  };
}

function patternsFor(type: TypeModel): readonly (string | undefined)[] {
  const unwrappedType = withoutLimits(type);
  if (unwrappedType.kind === 'literals') return unwrappedType.values.map((value) => escapePattern(String(value)));
  return [unwrappedType.kind === 'scalar' ? PLACEHOLDER_PATTERNS[unwrappedType.scalar] : undefined];
}

function escapePattern(text: string): string {
  return text.replace(/[$()*+.?[\\\]^{|}]/gu, '\\$&');
}

const PLACEHOLDER_PATTERNS: Readonly<Record<string, string>> = {
  string: '[\\s\\S]*',
  number: '-?(?:\\d+(?:\\.\\d*)?|\\.\\d+)(?:[eE][+-]?\\d+)?',
  bigint: '-?\\d+',
  boolean: 'true|false',
};

/**
 * The maximum length of a template literal type, which is so high that no string reaches it. Such a
 * type becomes a string with a pattern, so it would otherwise get the default limit
 * `MAX_PATTERN_LENGTH`. That is too short for values such as `data:` URLs.
 */
const MAX_TEXT_LENGTH = 2 ** 30;
