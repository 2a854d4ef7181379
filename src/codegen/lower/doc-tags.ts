import { type Declaration, type DefinitionFile, type DocTag, rangeOf, strayTags } from '../definition-files.ts';
import { type Limits, type TypeModel, unwrapAlias, withoutLimits } from '../model.ts';
import { SCALAR_TEXTS } from '../type-text.ts';
import type { TypeLowering } from './lower-type.ts';

/** Doc tags and the file they are in. */
interface Tags {
  readonly file: DefinitionFile;
  readonly tags: readonly DocTag[];
}

/** What a doc comment belongs to. A `declaration` is a service, an interface or an object type. */
type TagPlace = 'method' | 'field' | 'alias' | 'declaration';

/** Reports tags that have no effect in this place, and misspelled ones such as `@maxlength`. All other tags are ignored. */
export function checkTags({ diagnostics }: TypeLowering, { file, tags, place }: Tags & { readonly place: TagPlace }): void {
  for (const tag of tags) {
    const known = TAGS.get(tag.name);
    const meant =
      JSON_SCHEMA_TAGS.get(tag.name) ?? [...TAGS.keys()].find((name) => name.toLowerCase() === tag.name.toLowerCase().replaceAll('_', ''));
    if (known !== undefined && !known.on.includes(place))
      diagnostics.report(rangeOf(file, tag), `'@${tag.name}' has no effect here`, `use it on ${known.belongsTo}`);
    else if (known === undefined && meant !== undefined)
      diagnostics.report(rangeOf(file, tag), `unknown tag '@${tag.name}'`, `did you mean '@${meant}'?`);
  }
}

/** Other tools take these as limits. */
const JSON_SCHEMA_TAGS: ReadonlyMap<string, string> = new Map([
  ['minimum', 'min'],
  ['maximum', 'max'],
  ['minItems', 'minLength'],
  ['maxItems', 'maxLength'],
]);

/** Reports the tags of a declaration that nothing reads, so that no limit is dropped silently. */
export function checkStrayTags({ diagnostics }: TypeLowering, declaration: Declaration): void {
  for (const tag of strayTags(declaration)) {
    const belongsTo = TAGS.get(tag.name)?.belongsTo;
    if (belongsTo)
      diagnostics.report(
        rangeOf(declaration.file, tag),
        `'@${tag.name}' has no effect here`,
        `use it in the last doc comment of ${belongsTo}`,
      );
  }
}

/** Reports an error at a tag. */
type Report = (tag: DocTag, message: string, hint: string) => void;

/** Adds the limits among some tags to a type. In a union, each limit goes to the members that it fits. */
export function withLimits(lowering: TypeLowering, type: TypeModel | undefined, { file, tags }: Tags): TypeModel | undefined {
  const report: Report = (tag, message, hint) => lowering.diagnostics.report(rangeOf(file, tag), message, hint);
  const limits = readLimits(tags, report);
  if (type === undefined) return undefined;
  const unused = new Set(limits);
  const place = (part: TypeModel): TypeModel => {
    const bare = unwrapAlias(part);
    if (bare.kind === 'nullable' || bare.kind === 'undefinable') return { kind: bare.kind, inner: place(bare.inner) };
    if (bare.kind === 'choice') return { kind: 'choice', members: bare.members.map(place) };
    const fitting = limits.filter(({ name }) => FITTING[name].includes(categoryOf(bare)));
    if (fitting.length === 0) return part;
    for (const limit of fitting) {
      unused.delete(limit);
      checkRange(bare, limit, report);
    }
    const pattern = fitting.find(({ name }) => name === 'pattern');
    return {
      kind: 'limited',
      inner: part,
      limits: Object.fromEntries(fitting.map(({ name, value }) => [name, value])),
      patternAt: pattern && rangeOf(file, pattern.tag),
    };
  };
  const limited = limits.length === 0 ? type : place(type);
  for (const { tag, name } of unused) report(tag, `'@${name}' cannot be used with this type`, MISFIT_HINTS[name]);
  return limited;
}

interface Limit {
  readonly tag: DocTag;
  readonly name: keyof Limits;
  readonly value: number | string;
}

function readLimits(tags: readonly DocTag[], report: Report): readonly Limit[] {
  const limits = new Map<string, Limit>();
  for (const tag of tags) {
    const { name } = tag;
    if (!isLimit(name)) continue;
    if (limits.has(name)) report(tag, `duplicate tag '@${name}'`, 'remove one of them');
    const value = name === 'pattern' ? readPattern(tag, report) : readNumber(tag, report);
    if (value !== undefined) limits.set(name, { tag, name, value });
  }
  for (const [low, high] of [
    ['min', 'max'],
    ['minLength', 'maxLength'],
  ] as const) {
    const lowest = limits.get(low);
    const highest = limits.get(high);
    if (lowest === undefined || highest === undefined || lowest.value <= highest.value) continue;
    report(highest.tag, `'@${low} ${lowest.value}' is greater than '@${high} ${highest.value}'`, 'swap the two values');
  }
  return [...limits.values()];
}

/** Whether a tag limits values. */
export function isLimit(name: string): name is keyof Limits {
  return Object.hasOwn(FITTING, name);
}

function readNumber(tag: DocTag, report: Report): number | undefined {
  const [word = '', next = ''] = tag.text.split(/\s+/u);
  // Words may follow, but `1 000` is not 1.
  const value = word === '' || /^\d{3}$/u.test(next) ? Number.NaN : Number(word);
  const isLength = tag.name.endsWith('Length');
  if (isLength ? Number.isSafeInteger(value) && value >= 0 : Number.isFinite(value)) return value;
  report(
    tag,
    `'@${tag.name}' needs a ${isLength ? 'whole number of at least 0' : 'number'}`,
    `write it like '@${tag.name} ${isLength ? 20 : 1}'`,
  );
  return undefined;
}

function readPattern(tag: DocTag, report: Report): string | undefined {
  const pattern = tag.text.replace(/^\/(.*)\/$/u, '$1');
  if (/^\/.+\/[dgimsuvy]{1,3}$/u.test(tag.text)) {
    report(tag, "'@pattern' takes no flags", "write '[aA]' for both cases; if this is a path, write its first slash as '[/]'");
    return undefined;
  }
  try {
    if (pattern !== '' && new RegExp(pattern, 'u')) return pattern;
  } catch {
    // Reported below.
  }
  report(tag, "'@pattern' needs a valid regular expression", "write it like '@pattern ^[a-z]+$'; it gets the u flag");
  return undefined;
}

/** Reports a limit outside the range of a sized number, and a fraction as the limit of a bigint. */
function checkRange(type: TypeModel, { tag, name, value }: Limit, report: Report): void {
  const bare = withoutLimits(type);
  if (bare.kind !== 'scalar' || typeof value === 'string' || !(name === 'min' || name === 'max')) return;
  const [lowest, highest] = RANGES[bare.scalar] ?? [-Infinity, Infinity];
  if (value < lowest || value > highest)
    report(tag, `'@${name} ${value}' is outside the range of ${bare.scalar}`, `use a value from ${lowest} to ${highest}`);
  else if (categoryOf(bare) === 'bigint' && !Number.isSafeInteger(value))
    report(tag, `'@${name}' of a bigint needs a whole number`, 'use a whole number of at most 2^53 - 1');
}

const RANGES: Readonly<Record<string, readonly [number, number]>> = {
  int8: [-128, 127],
  int16: [-32_768, 32_767],
  int32: [-2_147_483_648, 2_147_483_647],
  uint8: [0, 255],
  uint16: [0, 65_535],
  uint32: [0, 4_294_967_295],
  uint64: [0, Infinity],
};

/** What a value is in TypeScript, or the kind of a type that is no scalar. */
function categoryOf(type: TypeModel): string {
  const bare = withoutLimits(type);
  if (bare.kind !== 'scalar') return bare.kind;
  return bare.scalar === 'json' ? 'json' : SCALAR_TEXTS[bare.scalar];
}

const MEASURED = ['string', 'Uint8Array', 'list', 'set', 'map', 'record'];

const FITTING: Readonly<Record<keyof Limits, readonly string[]>> = {
  min: ['number', 'bigint'],
  max: ['number', 'bigint'],
  minLength: MEASURED,
  maxLength: MEASURED,
  pattern: ['string'],
};

const RANGE_HINT = '@min and @max are for number and bigint; to limit the items of an array, declare a type alias for them with the tag';
const LENGTH_HINT = '@minLength and @maxLength are for string, Uint8Array, arrays, Set, Map and Record';

const MISFIT_HINTS: Readonly<Record<keyof Limits, string>> = {
  min: RANGE_HINT,
  max: RANGE_HINT,
  minLength: LENGTH_HINT,
  maxLength: LENGTH_HINT,
  pattern: '@pattern is for string; to check the items of an array, declare a type alias for them with the tag',
};

interface TagUse {
  readonly on: readonly TagPlace[];
  /** The same in words. */
  readonly belongsTo: string;
}

const ON_VALUES: TagUse = {
  on: ['method', 'field', 'alias'],
  belongsTo: 'properties, type aliases, or methods with the name of a parameter',
};
const ON_METHODS: TagUse = { on: ['method'], belongsTo: 'methods' };

/** The tags that the generator reads. */
const TAGS: ReadonlyMap<string, TagUse> = new Map([
  ['min', ON_VALUES],
  ['max', ON_VALUES],
  ['minLength', ON_VALUES],
  ['maxLength', ON_VALUES],
  ['pattern', ON_VALUES],
  ['idempotent', ON_METHODS],
  ['retry', ON_METHODS],
  ['safe', ON_METHODS],
  ['timeout', ON_METHODS],
  ['deprecated', { on: ['method', 'field', 'alias', 'declaration'], belongsTo: '' }],
]);
