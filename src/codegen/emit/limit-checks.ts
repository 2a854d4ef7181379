import { type BareType, effectiveLimits, type LimitedModel, type Limits, withoutLimits } from '../model/model.ts';
import { SCALAR_TEXTS } from '../model/type-text.ts';
import type { FileWriter } from './file-writer.ts';

/**
 * One check of a limit: an expression that is true if the value violates the limit, and a
 * description of the limit for the error message.
 */
export interface LimitCheck {
  readonly isOutside: string;
  readonly expected: string;
}

/** The context for emitting the limit checks of one value. */
interface LimitPlace {
  readonly local: string;
  /** The name from which the constant for a pattern is derived. */
  readonly hint: string;
  /** Whether `local` holds the size of the value instead of the value itself. */
  readonly isCount?: boolean;
}

/**
 * Returns the checks for a value with limits, including the limits of its aliases. Patterns are
 * checked last, because they are slow and the length limits reject long text first.
 */
export function limitChecks(file: FileWriter, type: LimitedModel, place: LimitPlace): readonly LimitCheck[] {
  const bareType = withoutLimits(type);
  const limitLayers = effectiveLimits(type);
  return [
    ...limitLayers.flatMap((limits) => rangeChecks(bareType, limits, place)),
    ...limitLayers.flatMap((limits) => lengthChecks(file, bareType, { ...place, limits })),
    ...limitLayers.flatMap(({ pattern }) => (pattern === undefined ? [] : [patternCheck(file, pattern, place)])),
  ];
}

function rangeChecks(bareType: BareType, { min, max }: Limits, { local }: LimitPlace): readonly LimitCheck[] {
  if (min === undefined && max === undefined) return [];
  const isBigint =
    bareType.kind === 'scalar' && bareType.scalar !== 'json' && SCALAR_TEXTS[bareType.scalar] === 'bigint';
  // A float32 is rounded when it is sent, which can move a value at the limit just outside of it.
  // So the bounds are widened to include their rounded values.
  const roundToType = bareType.kind === 'scalar' && bareType.scalar === 'float32' ? Math.fround : Number;
  const inRangeTests = [
    ...(min === undefined ? [] : [`${local} >= ${Math.min(min, roundToType(min))}`]),
    ...(max === undefined ? [] : [`${local} <= ${Math.max(max, roundToType(max))}`]),
  ];
  const outOfRangeTest = `!(${inRangeTests.map((test) => (isBigint ? `${test}n` : test)).join(' && ')})`;
  const rangeText = min !== undefined && max !== undefined ? `from ${min} to ${max}` : `of ${boundText(min, max)}`;
  return [{ isOutside: outOfRangeTest, expected: `${isBigint ? 'a bigint' : 'a number'} ${rangeText}` }];
}

function lengthChecks(
  file: FileWriter,
  bareType: BareType,
  place: LimitPlace & { readonly limits: Limits },
): readonly LimitCheck[] {
  const { local, isCount = false } = place;
  const { minLength, maxLength } = place.limits;
  if (minLength === undefined && maxLength === undefined) return [];
  const [sizeProperty, sizeUnit] = SIZE_PROPERTIES[bareType.kind === 'scalar' ? bareType.scalar : bareType.kind] ?? [
    'length',
    'items',
  ];
  const sizeExpression = isCount
    ? local
    : bareType.kind === 'record'
      ? `Object.keys(${local}).length`
      : `${local}.${sizeProperty}`;
  const isText = bareType.kind === 'scalar' && bareType.scalar === 'string';
  const outOfRangeTests = [
    minLength === undefined
      ? ''
      : isText
        ? file.call('isShorterThan', local, minLength)
        : `${sizeExpression} < ${minLength}`,
    maxLength === undefined
      ? ''
      : isText
        ? file.call('isLongerThan', local, maxLength)
        : `${sizeExpression} > ${maxLength}`,
  ];
  const rangeText =
    minLength !== undefined && maxLength !== undefined
      ? `from ${minLength} to ${maxLength}`
      : boundText(minLength, maxLength);
  const expectedText = `${minLength === maxLength ? `exactly ${minLength}` : rangeText} ${sizeUnit}`;
  return [{ isOutside: outOfRangeTests.filter((test) => test !== '').join(' || '), expected: expectedText }];
}

function patternCheck(file: FileWriter, pattern: string, { local, hint }: LimitPlace): LimitCheck {
  return {
    isOutside: `!${file.constants.pattern(pattern, hint)}.test(${local})`,
    expected: `text that matches ${new RegExp(pattern, 'u')}`,
  };
}

function boundText(min: number | undefined, max: number | undefined): string {
  return max === undefined ? `at least ${min}` : `at most ${max}`;
}

/** For each kind of type, the property that holds its length, and the unit for error messages. */
const SIZE_PROPERTIES: Readonly<Record<string, readonly [property: string, unit: string]>> = {
  string: ['length', 'characters'],
  bytes: ['length', 'bytes'],
  list: ['length', 'items'],
  set: ['size', 'items'],
  map: ['size', 'entries'],
  record: ['length', 'entries'],
};
