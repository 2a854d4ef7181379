// Readers for the fields of the JSON in which a node or a caller reports its statistics.

import { jsonProperty, jsonText } from '../../codecs/binary/json.ts';
import { MAX_AVOIDED_METHODS } from '../../rpc/meters/outside-demand.ts';
import { MAX_METHOD_NAME_BYTES } from '../../rpc/wire/frame.ts';

export function readNumberFields<T extends string>(json: unknown, names: readonly T[]): Record<T, number> {
  return Object.fromEntries(names.map((name) => [name, readNumberField(json, name)])) as Record<T, number>;
}

/** Reads a numeric property, or returns NaN if the property is missing. */
export function readNumberField(json: unknown, name: string): number {
  const value = jsonProperty(json, name) ?? Number.NaN;
  if (typeof value !== 'number') throw new TypeError(`expected ${name} to be a number`);
  return value;
}

export function expectNumbersIn(json: unknown, names: readonly string[]): void {
  for (const name of names) readNumberField(json, name);
}

/**
 * Reads a name, and limits its length. Names are printed in many lines, and become keys of maps,
 * where very long strings would have colliding hashes.
 */
export function readNameField(json: unknown, name: string): string {
  const nameText = jsonText(json, name);
  if (nameText.length > MAX_METHOD_NAME_BYTES)
    throw new TypeError(`expected ${name} to have at most ${MAX_METHOD_NAME_BYTES} characters`);
  return nameText;
}

/**
 * Whether the name of a service or method may be reported. Names become labels of metrics, and are
 * printed to operators' terminals, so they must have no control characters.
 */
export function isReportableName(name: string): boolean {
  return Buffer.byteLength(name) <= MAX_METHOD_NAME_BYTES && !/[\p{Cc}\p{Cs}]/u.test(name);
}

/** Reads the methods for which a peer has ejected each worker, within the limits. */
export function readAvoidedMethods(json: unknown, avoidedCount: number): string[][] {
  const firstItems = (list: unknown, count: number): unknown[] => (Array.isArray(list) ? list.slice(0, count) : []);
  const isName = (name: unknown): name is string => typeof name === 'string' && name !== '' && isReportableName(name);
  return firstItems(json, avoidedCount).map((names) => firstItems(names, MAX_AVOIDED_METHODS).filter(isName));
}

export function expectAtMost(json: unknown, name: string, most: number): void {
  const list = jsonProperty(json, name);
  if (Array.isArray(list) && list.length > most)
    throw new TypeError(`expected at most ${most} ${name}, got ${list.length}`);
}
