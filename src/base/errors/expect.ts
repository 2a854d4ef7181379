import { RpcError } from './rpc-error.ts';
import { hasKeyText } from './secrets.ts';

/**
 * Throws unless `value` is an integer of at least `min`. An example of the message is "Expected
 * probeIntervalMs to be an integer of at least 1, got -5".
 */
export function expectInteger(name: string, value: unknown, min: number): asserts value is number {
  if (typeof value === 'number' && Number.isInteger(value) && value >= min) return;
  throw invalidArgument(name, `an integer of at least ${min}`, value);
}

/** Throws unless `value` is a finite number of at least `min`. */
export function expectNumber(name: string, value: unknown, min: number): asserts value is number {
  if (typeof value === 'number' && Number.isFinite(value) && value >= min) return;
  throw invalidArgument(name, `a number of at least ${min}`, value);
}

/** Throws unless `value` is a non-empty string. */
export function expectText(name: string, value: unknown): asserts value is string {
  if (typeof value === 'string' && value.length > 0) return;
  throw invalidArgument(name, 'a non-empty string', value);
}

/** Throws unless each value is a boolean or is not set. The keys name the options in the error. */
export function expectBooleans(options: Readonly<Record<string, unknown>>): void {
  for (const [name, value] of Object.entries(options))
    if (typeof (value ?? false) !== 'boolean') throw invalidArgument(name, 'true or false', value);
}

/**
 * Throws unless `value` is an object whose properties are its contents. Call this before spreading
 * the value, which would turn a string into its letters and a `Map` into nothing. The message does
 * not show a string, which may be a credential.
 */
export function expectRecord(name: string, value: unknown): asserts value is object {
  const isObject = typeof value === 'object' && value !== null && !(value instanceof Promise);
  if (isObject && !(Symbol.iterator in value)) return;
  const got = isObject
    ? `an instance of ${value.constructor?.name}`
    : typeof value === 'string'
      ? 'a string'
      : describe(value);
  throw new RpcError('INVALID_ARGUMENT', `Expected ${name} to be a plain object such as { name: 'value' }, got ${got}`);
}

/**
 * Validates the names in an options object. Throws unless `value` is an object, each of its keys is
 * also a key of `known`, and none of its values is null. An example of the message is "Unknown
 * option `tuning.probeIntervl`. Known options: probeIntervalMs, …".
 *
 * @param path the location of a nested options object, such as `tuning`; empty for the top level
 */
export function expectNames(path: string, value: unknown, known: object): asserts value is object {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalidArgument(path || 'the options', 'an object', value);
  // A promise has no keys, so a forgotten `await` would silently select the default of every
  // option.
  if (value instanceof Promise)
    throw new RpcError(
      'INVALID_ARGUMENT',
      `Expected ${path || 'the options'} to be an object, got a promise: await it first`,
    );
  for (const [key, propertyValue] of Object.entries(value)) {
    const name = path === '' ? key : `${path}.${key}`;
    if (!Object.hasOwn(known, key)) throw unknownOption(name, known);
    if (propertyValue === null) throw invalidArgument(name, 'omitted or to have a value', propertyValue);
  }
}

/** Creates the error for an unknown option. `rightPaths` are the places where it is known. */
export function unknownOption(name: string, known: object, rightPaths: readonly string[] = []): RpcError {
  const advice = rightPaths.length === 0 ? '' : `Pass it as ${rightPaths.map((path) => `\`${path}\``).join(' or ')}. `;
  return new RpcError(
    'INVALID_ARGUMENT',
    `Unknown option \`${name}\`. ${advice}Known options: ${Object.keys(known).join(', ')}`,
  );
}

/**
 * Creates the error for an invalid argument. The message says what was expected and what was
 * passed.
 */
export function invalidArgument(name: string, expected: string, got: unknown): RpcError {
  return new RpcError('INVALID_ARGUMENT', `Expected ${name} to be ${expected}, got ${describe(got)}`);
}

/** Creates the error for an invalid argument that may be secret. The message omits the value. */
export function invalidSecret(name: string, expected: string): RpcError {
  return new RpcError(
    'INVALID_ARGUMENT',
    `Expected ${name} to be ${expected}. The value is not shown because it may be secret`,
  );
}

/**
 * Describes a value for an error message. Primitive values are shown in full. Objects, functions
 * and strings that contain a cryptographic key are described only by their kind.
 */
export function describe(value: unknown): string {
  if (typeof value === 'string') return hasKeyText(value) ? 'the text of a key or certificate' : JSON.stringify(value);
  if (typeof value === 'function') return 'a function';
  if (value instanceof Promise) return 'a promise: await it first';
  if (typeof value === 'object' && value !== null) return Array.isArray(value) ? 'an array' : 'an object';
  return typeof value === 'bigint' ? `${value}n` : String(value);
}
