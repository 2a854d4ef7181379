// Converts between a state and the text in the database, and refuses the keys and values that would
// not come back as they went in.
import { describe, invalidSecret } from '../../base/errors/expect.ts';

/** The JSON of a key's value, or undefined if the key is missing. */
export type StateText = string | undefined;

/**
 * Throws unless `text` can be part of a key. UTF-8 turns all lone surrogates into one
 * character.
 */
export function expectKeyText(name: string, text: unknown): asserts text is string {
  if (typeof text !== 'string') throw invalidSecret(name, 'a string');
  if (LONE_SURROGATE.test(text)) throw invalidSecret(name, 'well-formed Unicode, without half of a surrogate pair');
}

/** @throws Error if the key holds something other than JSON. */
export function parseState(key: string, text: StateText): unknown {
  if (text === undefined) return undefined;
  try {
    return JSON.parse(text);
  } catch {
    // The parser's own message would quote the stored data.
    throw new Error(`Expected the stored key ${describe(key)} to hold JSON. Delete it, or use another prefix`);
  }
}

/**
 * @throws TypeError unless `state`, which the function of an update has returned, is plain
 * JSON.
 */
export function toStateText(state: unknown): string {
  if (state === undefined)
    throw new TypeError('Expected the function of update() to return the new state. To remove a key, call delete()');
  if (state instanceof Promise) {
    // The update fails with the error below. A rejection of this promise must not end the process.
    state.catch(() => undefined);
    throw new TypeError('Expected the function of update() to return the new state, got a promise: it cannot be async');
  }
  expectJson(state, '', []);
  return JSON.stringify(state);
}

/**
 * Refuses what JSON would silently change, such as a `Map`, a `Date` or `NaN`. The check is a pass
 * of its own, because a replacer makes `JSON.stringify` about twice as slow.
 */
function expectJson(value: unknown, name: string | number, ancestors: object[]): void {
  if (!isJson(value)) {
    const place = name === '' ? 'the state' : `${describe(`${name}`)} in the state`;
    throw new TypeError(`Expected ${place} to be plain JSON, got ${describeNonJson(value)}`);
  }
  if (typeof value !== 'object' || value === null) return;
  // At a cycle, `JSON.stringify` throws an error that shows the path. The check must not go on,
  // because objects that all refer to each other have exponentially many paths.
  if (ancestors.includes(value)) JSON.stringify(value);
  ancestors.push(value);
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) expectJson(value[index], index, ancestors);
  } else {
    for (const key of Object.keys(value)) {
      const property = (value as Record<string, unknown>)[key];
      if (property !== undefined) expectJson(property, key, ancestors);
    }
  }
  ancestors.pop();
}

function isJson(value: unknown): boolean {
  if (value === null) return true;
  if (typeof value !== 'object')
    return typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
  if (hasToJson(value)) return false;
  if (Array.isArray(value)) return true;
  // Under Jest, a plain object can have the `Object.prototype` of another realm.
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

function describeNonJson(value: unknown): string {
  if (typeof value !== 'object' || value === null) return describe(value);
  return `an instance of ${value.constructor?.name}${hasToJson(value) ? ' with toJSON()' : ''}`;
}

function hasToJson(value: object): boolean {
  return 'toJSON' in value && typeof value.toJSON === 'function';
}

const LONE_SURROGATE = /\p{Surrogate}/u;
