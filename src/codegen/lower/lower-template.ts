import type { TSTemplateLiteralType } from 'oxc-parser';
import { scalar, type TypeModel, withoutLimits } from '../model.ts';
import type { TypeLowering, TypePlace } from './lower-type.ts';
import { membersOf } from './lower-union.ts';
import { needsChecker } from './refusals.ts';

/**
 * Lowers a template literal type, such as that of texts that begin with `user_`, to a string with a
 * pattern.
 */
export function lowerTemplate(
  lowering: TypeLowering,
  node: TSTemplateLiteralType,
  place: TypePlace,
): TypeModel | undefined {
  const types = node.types.map((type, index) => lowering.lowerPart(type, place, index + 1));
  if (types.includes(undefined)) return undefined;
  lowering.needsCompiler();
  const texts = node.quasis.map(({ value }) => value.cooked ?? '');
  return (
    templateOf(texts, types as readonly TypeModel[]) ??
    lowering.refuse(node, place, needsChecker('this template literal type'))
  );
}

/**
 * The strings that have values of these types between these texts; `undefined` if one of the types
 * has no pattern.
 */
export function templateOf(texts: readonly string[], types: readonly TypeModel[]): TypeModel | undefined {
  const gaps = types.map((type) => membersOf(type).flatMap(patternsFor));
  if (gaps.flat().includes(undefined)) return undefined;
  const pieces = texts.map(
    (text, index) => `${escapePattern(text)}${gaps[index] ? `(?:${gaps[index].join('|')})` : ''}`,
  );
  return {
    kind: 'limited',
    inner: scalar('string'),
    limits: { pattern: `^${pieces.join('')}$`, maxLength: MAX_TEXT_LENGTH },
  };
}

function patternsFor(type: TypeModel): readonly (string | undefined)[] {
  const bare = withoutLimits(type);
  if (bare.kind === 'literals') return bare.values.map((value) => escapePattern(String(value)));
  return [bare.kind === 'scalar' ? GAP_PATTERNS[bare.scalar] : undefined];
}

function escapePattern(text: string): string {
  return text.replace(/[$()*+.?[\\\]^{|}]/gu, '\\$&');
}

const GAP_PATTERNS: Readonly<Record<string, string>> = {
  string: '[\\s\\S]*',
  number: '-?(?:\\d+(?:\\.\\d*)?|\\.\\d+)(?:[eE][+-]?\\d+)?',
  bigint: '-?\\d+',
  boolean: 'true|false',
};

/**
 * Longer than any string, so that the default length for patterns does not apply: a `data:` URL may
 * be long.
 */
const MAX_TEXT_LENGTH = 2 ** 30;
