import { isTypedArrayName, TYPED_ARRAY_NAMES } from '../../codecs/layout/typed-array-names.ts';
import { INTEGER_RANGES } from '../model/integer-ranges.ts';
import { type Limits, type Shape, type TypeModel, unwrapAlias, withoutLimits } from '../model/model.ts';
import { SCALAR_TEXTS } from '../model/type-text.ts';
import { rangeOf } from '../sources/definition-files.ts';
import type { DocTag } from '../sources/doc-comments.ts';
import { type Report, reporters, type Tags } from './doc-tags.ts';
import { describedUnion } from './lower-union.ts';
import type { Lowering } from './lowering.ts';
import { NOT_UTF8_REFUSAL } from './refusals.ts';

/**
 * Applies limit tags such as `@max` and `@pattern` to a type. In a union, each limit is applied to
 * the members that it makes sense for. A limit that fits no member is reported.
 */
export function withLimits(
  lowering: Lowering,
  type: TypeModel | undefined,
  { file, tags }: Tags,
): TypeModel | undefined {
  const { report, warn } = reporters(lowering, file);
  const limits = readLimits(tags, report, warn);
  if (type === undefined) return undefined;
  const unusedLimits = new Set(limits);
  const applyLimits = (part: TypeModel): TypeModel => {
    const unwrappedType = unwrapAlias(part);
    if (unwrappedType.kind === 'nullable' || unwrappedType.kind === 'undefinable')
      return { kind: unwrappedType.kind, inner: applyLimits(unwrappedType.inner) };
    if (unwrappedType.kind === 'choice') return { kind: 'choice', members: unwrappedType.members.map(applyLimits) };
    if (unwrappedType.kind === 'shape')
      return unwrappedType.shape.isMixed === true ? placeInMembers(unwrappedType.shape) : part;
    const applicable = limits.filter(({ name }) => APPLICABLE_TYPES[name].includes(categoryOf(unwrappedType)));
    for (const limit of applicable) unusedLimits.delete(limit);
    const inRangeLimits = applicable
      .filter((limit) => isInRange(unwrappedType, limit, report))
      .map((limit) => toItemCount(unwrappedType, limit));
    if (inRangeLimits.length === 0) return part;
    const patternLimit = inRangeLimits.find(({ name }) => name === 'pattern');
    return {
      kind: 'limited',
      inner: part,
      limits: Object.fromEntries(inRangeLimits.map(({ name, value }) => [name, value])),
      patternAt: patternLimit === undefined || file.isInstalled ? undefined : rangeOf(file, patternLimit.tag),
    };
  };
  const placeInMembers = (shape: Shape): TypeModel => {
    const members = lowering.shapes.membersOf(shape) ?? [];
    return describedUnion(lowering, members.map(applyLimits), {
      node: shape.at,
      place: { scope: file.scope, inlineName: `Limited${shape.name}` },
    });
  };
  const limitedType = limits.length === 0 ? type : applyLimits(type);
  for (const { tag, name } of unusedLimits)
    report(tag, `'@${name}' cannot be used with this type`, WRONG_TYPE_HINTS[name]);
  return limitedType;
}

interface Limit {
  readonly tag: DocTag;
  readonly name: keyof Limits;
  readonly value: number | string;
  /** Whether the value was written with a unit of bytes, such as `MB`. */
  readonly isInBytes?: boolean;
}

function readLimits(tags: readonly DocTag[], report: Report, warn: Report): readonly Limit[] {
  const limits = new Map<string, Limit>();
  for (const tag of tags) {
    const { name } = tag;
    if (!isLimit(name)) continue;
    if (limits.has(name)) report(tag, `duplicate tag '@${name}'`, 'remove one of them');
    const byteCount = name.endsWith('Length') ? readByteCount(tag.text) : undefined;
    const value = name === 'pattern' ? readPattern(tag, report, warn) : (byteCount ?? readNumber(tag, report, warn));
    if (value !== undefined) limits.set(name, { tag, name, value, isInBytes: byteCount !== undefined });
  }
  for (const [minTagName, maxTagName] of [
    ['min', 'max'],
    ['minLength', 'maxLength'],
  ] as const) {
    const lowerLimit = limits.get(minTagName);
    const upperLimit = limits.get(maxTagName);
    if (lowerLimit === undefined || upperLimit === undefined || lowerLimit.value <= upperLimit.value) continue;
    report(
      upperLimit.tag,
      `'@${minTagName} ${lowerLimit.value}' is greater than '@${maxTagName} ${upperLimit.value}'`,
      'swap the two values',
    );
    limits.delete(minTagName);
    limits.delete(maxTagName);
  }
  return [...limits.values()];
}

/** Whether a tag is one that limits values, such as `@min` or `@pattern`. */
export function isLimit(name: string): name is keyof Limits {
  return Object.hasOwn(APPLICABLE_TYPES, name);
}

/**
 * Parses a size such as `10 MB` or `64KiB` to bytes. Returns `undefined` for text without such a
 * unit.
 */
function readByteCount(text: string): number | undefined {
  const [, amountText, prefix = '', binaryMarker] = /^(\d+(?:\.\d+)?) ?([KMG])(i?)B\b/iu.exec(text) ?? [];
  return amountText === undefined
    ? undefined
    : Math.floor(Number(amountText) * (binaryMarker ? 1024 : 1000) ** ('KMG'.indexOf(prefix.toUpperCase()) + 1));
}

/**
 * Matches words such as `k` or `million`, which a user may expect to multiply the number before
 * them.
 */
const SCALE_WORD =
  /^(?:[kK]|M|G|[kKMGT]i?[bB]|[mg]b|[KMG]i|(?:kilo|mega|giga|kibi|mebi|gibi)\w*|thousand|million|billion|[*x×^])[.,;]?$/u;

function readNumber(tag: DocTag, report: Report, warn: Report): number | undefined {
  const [word = '', next = ''] = tag.text.split(/\s+/u);
  // An explanation may follow the number. But `1 000` is refused, so that it is not read as 1.
  const value = word === '' || /^\d{3}$/u.test(next) ? Number.NaN : Number(word);
  const isLength = tag.name.endsWith('Length');
  if (SCALE_WORD.test(next) && !Number.isNaN(value)) {
    const message = `'@${tag.name}' does not read '${next}' after ${word}`;
    // A word such as `MB` follows the number, and does not multiply it. `@max 10 MB` may still be
    // correct for a field that counts megabytes, so it only causes a warning. In `@minLength` and
    // `@maxLength`, such a word is an error.
    if (!isLength) warn(tag, message, `the limit is ${word}; for more, write the whole number`);
    else return void report(tag, message, 'write the whole number, or for bytes a unit such as MB or MiB');
  }
  if (isLength ? Number.isSafeInteger(value) && value >= 0 : Number.isFinite(value)) return value;
  report(
    tag,
    `'@${tag.name}' needs a ${isLength ? 'whole number of at least 0' : 'number'}`,
    `write it like '@${tag.name} ${isLength ? 20 : 1}'`,
  );
  return undefined;
}

function readPattern(tag: DocTag, report: Report, warn: Report): string | undefined {
  if (tag.text.includes('\ufffd')) return void report(tag, NOT_UTF8_REFUSAL.message, NOT_UTF8_REFUSAL.hint);
  // Strip the quotes from a pattern such as `"^a$"`. A quote before `^` or after `$` could never
  // match, so it cannot be meant as part of the pattern.
  const [, , quotedPattern] = /^(["'`])(\^.*|.*\$)\1$/u.exec(tag.text) ?? [];
  const pattern = quotedPattern ?? tag.text.replace(/^\/(.*)\/$/u, '$1');
  if (quotedPattern?.includes('\\\\') === true) {
    report(
      tag,
      "'@pattern' in quotes has a double backslash, which can mean two things",
      "write it without quotes, like '@pattern ^\\d+$'",
    );
    return undefined;
  }
  if (/^(?:[^[\\]|\\.|\[(?:[^\]\\]|\\.)*\])*\$[/"'`]?\s/u.test(pattern)) {
    report(
      tag,
      "'@pattern' goes on after its '$', so no text matches",
      'the pattern ends with its line: put the explanation on another',
    );
    return undefined;
  }
  if (quotedPattern === undefined && /^(["'`]).*\1$/u.test(pattern))
    warn(tag, "the quotes are part of this '@pattern'", `remove them; to match a quote, write [${pattern[0]}]`);
  if (/^\/.+\/[dgimsuvy]{1,3}$/u.test(tag.text)) {
    report(
      tag,
      "'@pattern' takes no flags",
      "write '[aA]' for both cases; if this is a path, write its first slash as '[/]'",
    );
    return undefined;
  }
  try {
    if (pattern !== '' && new RegExp(pattern, 'u')) return pattern;
  } catch {
    // The invalid pattern is reported below.
  }
  report(tag, "'@pattern' needs a valid regular expression", "write it like '@pattern ^[a-z]+$'; it gets the u flag");
  return undefined;
}

/**
 * Returns whether a limit is valid for a type, and reports it if not. Invalid limits are a bound
 * outside the range of a sized number, a fractional bound for a bigint, and a length in bytes for a
 * type that is not a typed array.
 */
function isInRange(type: TypeModel, { tag, name, value, isInBytes = false }: Limit, report: Report): boolean {
  const refuse = (message: string, hint: string): false => {
    report(tag, message, hint);
    return false;
  };
  const unwrappedType = withoutLimits(type);
  if (isInBytes && itemBytes(unwrappedType) === undefined)
    return refuse(
      `'@${name}' counts the characters or items of this type, not bytes`,
      'write their number, without a unit',
    );
  if (unwrappedType.kind !== 'scalar' || typeof value === 'string' || !(name === 'min' || name === 'max')) return true;
  const [scalarMin, scalarMax] = SCALAR_RANGES[unwrappedType.scalar] ?? [-Infinity, Infinity];
  if (value < scalarMin || value > scalarMax)
    return refuse(
      `'@${name} ${value}' is outside the range of ${unwrappedType.scalar}`,
      `use a value from ${scalarMin} to ${scalarMax}`,
    );
  if (categoryOf(unwrappedType) === 'bigint' && !Number.isSafeInteger(value))
    return refuse(`'@${name}' of a bigint needs a whole number`, 'use a whole number of at most 2^53 - 1');
  return true;
}

/** Converts a length in bytes to the number of items of a typed array. */
function toItemCount(type: TypeModel, limit: Limit): Limit {
  return limit.isInBytes === true
    ? { ...limit, value: Math.floor((limit.value as number) / (itemBytes(type) ?? 1)) }
    : limit;
}

function itemBytes(type: TypeModel): number | undefined {
  const name = categoryOf(type);
  return name === 'Uint8Array' || isTypedArrayName(name) ? globalThis[name].BYTES_PER_ELEMENT : undefined;
}

const SCALAR_RANGES: Readonly<Record<string, readonly [number, number]>> = {
  ...INTEGER_RANGES,
  uint64: [0, Infinity],
};

/**
 * Returns the TypeScript type of a scalar, such as `number` for `int32`, or the `kind` of any other
 * type.
 */
function categoryOf(type: TypeModel): string {
  const unwrappedType = withoutLimits(type);
  if (unwrappedType.kind !== 'scalar') return unwrappedType.kind;
  return unwrappedType.scalar === 'json' ? 'json' : SCALAR_TEXTS[unwrappedType.scalar];
}

const TYPES_WITH_LENGTH = ['string', 'Uint8Array', 'list', 'set', 'map', 'record', ...TYPED_ARRAY_NAMES];

const APPLICABLE_TYPES: Readonly<Record<keyof Limits, readonly string[]>> = {
  min: ['number', 'bigint'],
  max: ['number', 'bigint'],
  minLength: TYPES_WITH_LENGTH,
  maxLength: TYPES_WITH_LENGTH,
  pattern: ['string'],
};

const RANGE_HINT =
  '@min and @max are for number and bigint; to limit the items of an array, declare a type alias for them with the tag';
const LENGTH_HINT = '@minLength and @maxLength are for string, Uint8Array, arrays, Set, Map and Record';

const WRONG_TYPE_HINTS: Readonly<Record<keyof Limits, string>> = {
  min: RANGE_HINT,
  max: RANGE_HINT,
  minLength: LENGTH_HINT,
  maxLength: LENGTH_HINT,
  pattern: '@pattern is for string; to check the items of an array, declare a type alias for them with the tag',
};
