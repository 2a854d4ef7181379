import { isBytes, isDate, isMapObject, isSetObject } from '../../base/util/built-ins.ts';
import { isRecord } from '../binary/containers.ts';
import { outOfLimits } from '../binary/mismatch.ts';
import { fitsFloat32 } from '../binary/numbers.ts';
import { countCodePoints } from '../binary/text.ts';
import { isTypedArray } from '../binary/typed-arrays.ts';
import type { LayoutComposite, LayoutType } from '../layout/layout.ts';
import { TYPED_ARRAY_NAMES } from '../layout/typed-array-names.ts';
import { CheckFailure } from './check-failure.ts';

/**
 * Whether TypeScript would accept the value for the scalar type `name`, even if the value is
 * invalid at run time. For example, `int8` is `number` in TypeScript, so this returns true for 300,
 * which is out of range. Only numeric types, `date` and `json` are considered; for other types the
 * result is false.
 */
export function hasDeclaredType(value: unknown, name: string): boolean {
  if (name === 'json') return value !== undefined;
  if (name === 'date') return isDate(value);
  if (typeof value !== 'number' && typeof value !== 'bigint') return false;
  return /^(?:u?int|float)/u.test(name) && name.endsWith('64') === (typeof value === 'bigint');
}

/** The test for the values of a scalar type, and their description for error messages. */
export type ScalarCheck = readonly [expected: string, accepts: (value: unknown) => boolean];

function integerCheck(min: number, max: number): ScalarCheck {
  return [
    `an integer from ${min} to ${max}`,
    (value) => Number.isInteger(value) && (value as number) >= min && (value as number) <= max,
  ];
}

/** The check of each scalar type except `json`, by name. */
export const SCALAR_CHECKS: ReadonlyMap<string, ScalarCheck> = new Map<string, ScalarCheck>([
  // V8 compiles `typeof` into a quick test only if it is compared with a literal.
  ['string', ['a string', (value) => typeof value === 'string']],
  ['number', ['a number', (value) => typeof value === 'number']],
  ['boolean', ['a boolean', (value) => typeof value === 'boolean']],
  ['bigint', ['a bigint', (value) => typeof value === 'bigint']],
  ...TYPED_ARRAY_NAMES.map((name): [string, ScalarCheck] => [
    name,
    [`an instance of ${name}`, (value) => isTypedArray(value, name)],
  ]),
  ...[8, 16, 32].map((bits): [string, ScalarCheck] => [
    `int${bits}`,
    integerCheck(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1),
  ]),
  ...[8, 16, 32].map((bits): [string, ScalarCheck] => [`uint${bits}`, integerCheck(0, 2 ** bits - 1)]),
  ['null', ['null', (value) => value === null]],
  ['bytes', ['a Uint8Array', isBytes]],
  ['date', ['a valid Date', (value) => isDate(value) && !Number.isNaN(value.getTime())]],
  ['float32', ['a number in the range of float32', fitsFloat32]],
  [
    'int64',
    ['a bigint from -2^63 to 2^63 - 1', (value) => typeof value === 'bigint' && BigInt.asIntN(64, value) === value],
  ],
  [
    'uint64',
    ['a bigint from 0 to 2^64 - 1', (value) => typeof value === 'bigint' && BigInt.asUintN(64, value) === value],
  ],
]);

/**
 * Checks a constraint such as `limit(T, 'maxLength', 20)`. The value has already been checked
 * against the type `T`.
 */
export function checkLimit(value: unknown, type: LayoutComposite): unknown {
  if (value instanceof CheckFailure) return value;
  const [name, bound] = type.parts.slice(1).map((part) => (part.kind === 'literals' ? part.values[0] : undefined));
  const limitFailure = (expected: string): CheckFailure =>
    new CheckFailure(value, expected, { createError: outOfLimits });
  const limit = bound as number;
  switch (name) {
    case 'min':
      return (value as number) >= limit ? value : limitFailure(`a number of at least ${limit}`);
    case 'max':
      return (value as number) <= limit ? value : limitFailure(`a number of at most ${limit}`);
    case 'minLength':
      return lengthOf(value) >= limit ? value : limitFailure(`a length of at least ${limit}`);
    case 'maxLength':
      return lengthOf(value) <= limit ? value : limitFailure(`a length of at most ${limit}`);
    default: {
      const pattern = PATTERN_CACHE.get(type) ?? new RegExp(String(bound), 'u');
      PATTERN_CACHE.set(type, pattern);
      return pattern.test(value as string) ? value : limitFailure(`text that matches ${pattern}`);
    }
  }
}

const PATTERN_CACHE = new WeakMap<LayoutType, RegExp>();

function lengthOf(value: unknown): number {
  if (isSetObject(value) || isMapObject(value)) return value.size;
  if (typeof value === 'string') return countCodePoints(value);
  return isRecord(value) ? Object.keys(value as object).length : (value as ArrayLike<unknown>).length;
}
