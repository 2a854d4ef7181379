import { isTypedArrayName, TYPED_ARRAY_NAMES } from '../../rpc/wire/type-layout/typed-array-names.ts';
import { rangeOf } from '../definition-files.ts';
import type { DocTag } from '../doc-comments.ts';
import { INTEGER_RANGES } from '../integer-ranges.ts';
import { type Limits, type Shape, type TypeModel, unwrapAlias, withoutLimits } from '../model.ts';
import { SCALAR_TEXTS } from '../type-text.ts';
import { type Report, reporters, type Tags } from './doc-tags.ts';
import type { TypeLowering } from './lower-type.ts';
import { describedUnion } from './lower-union.ts';
import { NOT_UTF8 } from './refusals.ts';

/**
 * Applies limit tags such as `@max` and `@pattern` to a type. In a union, each limit is applied to
 * the members that it makes sense for. A limit that fits no member is reported.
 */
export function withLimits(
  lowering: TypeLowering,
  type: TypeModel | undefined,
  { file, tags }: Tags,
): TypeModel | undefined {
  const { report, warn } = reporters(lowering, file);
  const limits = readLimits(tags, report, warn);
  if (type === undefined) return undefined;
  const unused = new Set(limits);
  const place = (part: TypeModel): TypeModel => {
    const bare = unwrapAlias(part);
    if (bare.kind === 'nullable' || bare.kind === 'undefinable') return { kind: bare.kind, inner: place(bare.inner) };
    if (bare.kind === 'choice') return { kind: 'choice', members: bare.members.map(place) };
    if (bare.kind === 'shape') return bare.shape.isMixed === true ? placeInMembers(bare.shape) : part;
    const applicable = limits.filter(({ name }) => APPLICABLE_TYPES[name].includes(categoryOf(bare)));
    for (const limit of applicable) unused.delete(limit);
    const fitting = applicable
      .filter((limit) => isInRange(bare, limit, report))
      .map((limit) => toItemCount(bare, limit));
    if (fitting.length === 0) return part;
    const pattern = fitting.find(({ name }) => name === 'pattern');
    return {
      kind: 'limited',
      inner: part,
      limits: Object.fromEntries(fitting.map(({ name, value }) => [name, value])),
      patternAt: pattern === undefined || file.isInstalled ? undefined : rangeOf(file, pattern.tag),
    };
  };
  const placeInMembers = (shape: Shape): TypeModel => {
    const members = lowering.shapes.membersOf(shape) ?? [];
    return describedUnion(lowering, members.map(place), {
      node: shape.at,
      place: { scope: file.scope, inlineName: `Limited${shape.name}` },
    });
  };
  const limited = limits.length === 0 ? type : place(type);
  for (const { tag, name } of unused) report(tag, `'@${name}' cannot be used with this type`, WRONG_TYPE_HINTS[name]);
  return limited;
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
    const bytes = name.endsWith('Length') ? readByteCount(tag.text) : undefined;
    const value = name === 'pattern' ? readPattern(tag, report, warn) : (bytes ?? readNumber(tag, report, warn));
    if (value !== undefined) limits.set(name, { tag, name, value, isInBytes: bytes !== undefined });
  }
  for (const [low, high] of [
    ['min', 'max'],
    ['minLength', 'maxLength'],
  ] as const) {
    const lowest = limits.get(low);
    const highest = limits.get(high);
    if (lowest === undefined || highest === undefined || lowest.value <= highest.value) continue;
    report(highest.tag, `'@${low} ${lowest.value}' is greater than '@${high} ${highest.value}'`, 'swap the two values');
    limits.delete(low);
    limits.delete(high);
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
  const [, count, prefix = '', binary] = /^(\d+(?:\.\d+)?) ?([KMG])(i?)B\b/iu.exec(text) ?? [];
  return count === undefined
    ? undefined
    : Math.floor(Number(count) * (binary ? 1024 : 1000) ** ('KMG'.indexOf(prefix.toUpperCase()) + 1));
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
    // `@max 10 MB` may be correct for a field that counts megabytes, so it is only a warning. After
    // a length, such a word is an error.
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
  if (tag.text.includes('\ufffd')) return void report(tag, NOT_UTF8.message, NOT_UTF8.hint);
  // Strip the quotes from a pattern such as `"^a$"`. A quote before `^` or after `$` could never
  // match, so it cannot be meant as part of the pattern.
  const [, , quoted] = /^(["'`])(\^.*|.*\$)\1$/u.exec(tag.text) ?? [];
  const pattern = quoted ?? tag.text.replace(/^\/(.*)\/$/u, '$1');
  if (quoted?.includes('\\\\') === true) {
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
  if (quoted === undefined && /^(["'`]).*\1$/u.test(pattern))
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
  const bare = withoutLimits(type);
  if (isInBytes && itemBytes(bare) === undefined)
    return refuse(
      `'@${name}' counts the characters or items of this type, not bytes`,
      'write their number, without a unit',
    );
  if (bare.kind !== 'scalar' || typeof value === 'string' || !(name === 'min' || name === 'max')) return true;
  const [lowest, highest] = RANGES[bare.scalar] ?? [-Infinity, Infinity];
  if (value < lowest || value > highest)
    return refuse(
      `'@${name} ${value}' is outside the range of ${bare.scalar}`,
      `use a value from ${lowest} to ${highest}`,
    );
  if (categoryOf(bare) === 'bigint' && !Number.isSafeInteger(value))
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

const RANGES: Readonly<Record<string, readonly [number, number]>> = {
  ...INTEGER_RANGES,
  uint64: [0, Infinity],
};

/**
 * Returns the TypeScript type of a scalar, such as `number` for `int32`, or the `kind` of any other
 * type.
 */
function categoryOf(type: TypeModel): string {
  const bare = withoutLimits(type);
  if (bare.kind !== 'scalar') return bare.kind;
  return bare.scalar === 'json' ? 'json' : SCALAR_TEXTS[bare.scalar];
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
