// Maps the parts of a list or an object, and copies it only if a part changes (copy-on-write).
import { setEntry } from '../binary/containers.ts';

/** Called with the name of each property that is left out of a value. */
export type OnRemoved = (property: string) => void;

/** The result with which the callback of {@link mapProperties} leaves a property out. */
export const REMOVED: unique symbol = Symbol('removed');

/** Maps the items of a list. Returns the list itself if no item changes. */
export function mapItems(items: readonly unknown[], map: (item: unknown, index: number) => unknown): unknown {
  let copy: unknown[] | undefined;
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    const mapped = map(item, index);
    if (Object.is(mapped, item)) continue;
    copy ??= items.slice();
    copy[index] = mapped;
  }
  return copy ?? items;
}

/** Maps the properties of an object. Returns the object itself if no property changes. */
export function mapProperties(
  record: Readonly<Record<string, unknown>>,
  map: (item: unknown, key: string) => unknown,
  onRemoved?: OnRemoved,
): unknown {
  const keys = Object.keys(record);
  let copy: Record<string, unknown> | undefined;
  for (const key of keys) {
    const item = record[key];
    const mapped = map(item, key);
    if (copy === undefined && Object.is(mapped, item)) continue;
    copy ??= copyPropertiesBefore(key, record, keys);
    if (mapped === REMOVED) onRemoved?.(key);
    else setEntry(copy, key, mapped);
  }
  return copy ?? record;
}

function copyPropertiesBefore(
  endKey: string,
  record: Readonly<Record<string, unknown>>,
  keys: readonly string[],
): Record<string, unknown> {
  const copy: Record<string, unknown> = {};
  for (const key of keys) {
    if (key === endKey) break;
    setEntry(copy, key, record[key]);
  }
  return copy;
}
