import type { ByteReader } from '../util/byte-reader.ts';
import { isRecord } from './values/containers.ts';

/**
 * Counts what a schema has made of a stranger's request, if that is more than what was read. The handler keeps the result, and with defaults or parsed JSON that
 * can be dozens of times larger.
 *
 * A transformation may also return large objects of the application, which cost a call nothing. So counting ends at a multiple of the request, which had `length` bytes.
 */
export function countResult(result: unknown, reader: ByteReader, length: number): void {
  if (typeof result !== 'object' || result === null) return;
  const most = Math.min(MOST_GROWTH * (reader.memoryTaken + length), MOST_BYTES);
  const objects = new Set<object>([result]);
  let bytes = 0;
  for (const object of objects) {
    if (counted.has(object)) continue;
    const contents = contentsOf(object, dataOf);
    if (contents.length > MANY_VALUES) counted.add(object);
    bytes += OBJECT_BYTES + contents.length * slotBytes(object, contents.length);
    if (bytes >= most) break;
    for (const item of contents) {
      if (typeof item === 'string') bytes += TEXT_BYTES;
      else if (typeof item === 'object' && item !== null) objects.add(item);
    }
  }
  // The objects are in the order of their depth.
  if (bytes > LARGE_BYTES) for (const object of [...objects].slice(0, MANY_VALUES)) counted.add(object);
  reader.memoryTaken = Math.max(reader.memoryTaken, Math.min(bytes, most));
}

/** The values in plain data. Instances of other classes are not looked into. */
export function contentsOf(value: object, valuesOf: (record: object) => unknown[] = Object.values): readonly unknown[] {
  if (Array.isArray(value)) return value;
  if (value instanceof Set) return [...value];
  if (value instanceof Map) return [...value.keys(), ...value.values()];
  return isRecord(value) ? valuesOf(value) : [];
}

/** Runs no getter of the application. */
function dataOf(record: object): unknown[] {
  return Object.keys(record).map((key) => Object.getOwnPropertyDescriptor(record, key)?.value);
}

/** Sets, maps and objects with many fields are hash tables. */
function slotBytes(object: object, length: number): number {
  return Array.isArray(object) || length <= 16 ? 8 : 40;
}

/** Large objects and roots of large graphs. If one comes again, it is the application's, and walking it for each request would take long. */
const counted = new WeakSet<object>();
const MANY_VALUES = 256;
const LARGE_BYTES = 64 * 1024;

/** As decoding counts them: without the content of text. */
const OBJECT_BYTES = 64;
const TEXT_BYTES = 24;
const MOST_GROWTH = 64;
/** A schema has no time to make more. */
const MOST_BYTES = 16 * 1024 * 1024;
