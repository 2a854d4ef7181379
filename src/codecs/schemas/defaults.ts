/**
 * A server with an older schema may send a response without a property for which the client's
 * schema has a default. This file adds such defaults.
 *
 * The client cannot simply use the output of its own schema. The server has already applied the
 * transformations, so they would run twice. Standard Schema also does not say which parts of the
 * output are defaults.
 *
 * Defaults are therefore detected by watching the schema run. A property counts as a default if the
 * schema looks for it in the received value, does not find it, and still has it in the output. A
 * transformation can behave in the same way, so the function `staysAbsent` also checks what the
 * schema declares (see `deletable-defaults.ts`).
 */
import { isCollection, isDate, isMapObject } from '../../base/util/built-ins.ts';
import { isRecord, setEntry } from '../binary/containers.ts';
import type { StaysAbsent, ValuePath } from './deletable-defaults.ts';

/** The client's schema, and the rules for taking defaults from it. */
export interface DefaultSource {
  readonly check: (value: unknown) => unknown;
  /**
   * Whether an explicit `undefined` from the server is kept instead of being replaced by a default,
   * because a transformation on the server may have produced it.
   */
  readonly keepsUndefined: boolean;
  readonly staysAbsent: StaysAbsent;
}

/**
 * Adds missing defaults to the received `value` and returns it. `check` runs the client's schema,
 * and `checked` is its output for `value`. Returns a promise if the schema is asynchronous.
 */
export function withDefaults(
  value: unknown,
  checked: unknown,
  { check, keepsUndefined, staysAbsent }: DefaultSource,
): unknown {
  if (value === undefined) return keepsUndefined ? value : checked;
  if (!mayLackDefaults(value, checked)) return value;
  const keyLookups: KeyLookups = new Map();
  const fillAndReturnValue = (): unknown => {
    fillDefaults(value, checked, { lookups: keyLookups, keepsUndefined, staysAbsent, parents: [] });
    return value;
  };
  try {
    const checkResult = check(withLookupRecording(value, keyLookups));
    if (checkResult instanceof Promise) return checkResult.then(fillAndReturnValue, fillAndReturnValue);
  } catch {
    // The schema has already accepted the original value. This second run only records which
    // properties it reads, so an error does not matter.
  }
  return fillAndReturnValue();
}

type Properties = Record<string, unknown>;

/** For each object in the response, the absent properties that the schema tried to read. */
type KeyLookups = Map<unknown, Set<string | symbol>>;

/**
 * Whether the schema's output `checked` may have a part that is missing from `value`. This runs for
 * every response and usually finds nothing, so for speed it recurses only into objects.
 */
function mayLackDefaults(value: unknown, checked: unknown): boolean {
  if (
    value === checked ||
    typeof value !== 'object' ||
    typeof checked !== 'object' ||
    value === null ||
    checked === null
  )
    return false;
  if (Array.isArray(value)) return Array.isArray(checked) && itemsMayLackDefaults(value, checked);
  if (ArrayBuffer.isView(checked)) return false;
  let hasKeys = false;
  for (const key in checked) {
    const sentValue = (value as Properties)[key];
    hasKeys = true;
    if (sentValue === undefined && (checked as Properties)[key] !== undefined) return true;
    if (typeof sentValue === 'object' && mayLackDefaults(sentValue, (checked as Properties)[key])) return true;
  }
  return (
    !hasKeys &&
    isCollection(value) &&
    isCollection(checked) &&
    itemsMayLackDefaults([...value.values()], [...checked.values()])
  );
}

function itemsMayLackDefaults(items: readonly unknown[], checked: readonly unknown[]): boolean {
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    if (
      item === undefined
        ? checked[index] !== undefined
        : typeof item === 'object' && mayLackDefaults(item, checked[index])
    )
      return true;
  }
  return false;
}

/**
 * Returns a deep copy of a value in which each object is a proxy that records reads of absent
 * properties in `lookups`.
 */
function withLookupRecording(value: unknown, lookups: KeyLookups): unknown {
  if (isMapObject(value)) return new Map(Array.from(value, ([key, item]) => [key, withLookupRecording(item, lookups)]));
  if (isCollection(value)) {
    const items = Array.from(value.values(), (item) => withLookupRecording(item, lookups));
    return Array.isArray(value) ? items : new Set(items);
  }
  if (!isRecord(value)) return value;
  const objectCopy: Properties = {};
  for (const [key, item] of Object.entries(value as Properties))
    setEntry(objectCopy, key, withLookupRecording(item, lookups));
  const recordLookup = (key: string | symbol): string | symbol => {
    if (Reflect.get(objectCopy, key) === undefined) lookups.set(value, (lookups.get(value) ?? new Set()).add(key));
    return key;
  };
  return new Proxy(objectCopy, {
    get: (_, key) => Reflect.get(objectCopy, recordLookup(key)),
    has: (_, key) => recordLookup(key) in objectCopy,
    getOwnPropertyDescriptor: (_, key) => Reflect.getOwnPropertyDescriptor(objectCopy, recordLookup(key)),
  });
}

interface FillContext extends Omit<DefaultSource, 'check'> {
  readonly lookups: KeyLookups;
  /** The keys that lead to the value that is being filled. */
  readonly parents: ValuePath;
}

function fillDefaults(value: unknown, checked: unknown, context: FillContext): void {
  const { lookups, keepsUndefined, staysAbsent, parents } = context;
  if (value === checked) return;
  if (isRecord(value) && isRecord(checked)) {
    for (const [key, item] of Object.entries(checked as Properties)) {
      const isSent = Object.hasOwn(value as Properties, key);
      const sentValue = isSent ? (value as Properties)[key] : undefined;
      if (sentValue !== undefined || (isSent && keepsUndefined))
        fillDefaults(sentValue, item, { ...context, parents: [...parents, key] });
      else if (item !== undefined && lookups.get(value)?.has(key) && !staysAbsent(parents, key))
        setEntry<unknown>(value as Properties, key, item);
    }
  } else if (isCollection(value) && isCollection(checked)) {
    const checkedItems = [...checked.values()];
    const counterparts = pairItems([...value.values()], checkedItems);
    const hasDefault =
      !keepsUndefined && checkedItems.length === counterparts.length && !checkedItems.includes(undefined);
    const itemContext = { ...context, parents: [...parents, undefined] };
    for (const [index, [key, item]] of [...value.entries()].entries()) {
      if (item !== undefined) fillDefaults(item, counterparts[index], itemContext);
      else if (hasDefault && Array.isArray(value)) value[index] = checkedItems[index];
      else if (hasDefault && isMapObject(value)) value.set(key, checkedItems[index]);
    }
  }
}

/**
 * Returns, for each received item, the corresponding item in `outputItems`, which is the schema's
 * output for the list. A transformation may sort or filter a list, so indexes cannot be used. Items
 * are matched by their unchanged properties instead.
 */
function pairItems(items: readonly unknown[], outputItems: readonly unknown[]): readonly unknown[] {
  const keys = new Set(
    items.flatMap((item) => (isRecord(item) || Array.isArray(item) ? Object.keys(item as object) : [])),
  );
  const columnOf = (list: readonly unknown[], key: string): string[] =>
    list.map((item) => toText((item as Properties | undefined)?.[key]));
  const columns = [...keys]
    .slice(0, MAX_COMPARED_KEYS)
    .map((key) => [columnOf(items, key), columnOf(outputItems, key)] as const);
  const unchangedColumns = columns.filter(([own, other]) =>
    own.length < other.length ? isMultisetSubset(own, other) : isMultisetSubset(other, own),
  );
  const rowOf = (side: 0 | 1, index: number): string => unchangedColumns.map((sides) => sides[side][index]).join();
  const itemsByRow = new Map<string, unknown[]>();
  for (let index = outputItems.length - 1; index >= 0; index--) {
    const rowKey = rowOf(1, index);
    if (itemsByRow.get(rowKey)?.push(outputItems[index]) === undefined) itemsByRow.set(rowKey, [outputItems[index]]);
  }
  const pairedItems = items.map((_, index) => itemsByRow.get(rowOf(0, index))?.pop());
  return pairedItems.includes(undefined) && items.length === outputItems.length ? outputItems : pairedItems;
}

/**
 * The most properties that are compared to match list items. That is enough to tell items apart,
 * and it bounds the work for a list of records that each have different keys.
 */
const MAX_COMPARED_KEYS = 32;

/** Whether every string occurs in `all` at least as often as in `some`. */
function isMultisetSubset(some: readonly string[], all: readonly string[]): boolean {
  const counts = new Map<string, number>();
  for (const text of all) counts.set(text, (counts.get(text) ?? 0) + 1);
  for (const text of some) counts.set(text, (counts.get(text) ?? 0) - 1);
  return [...counts.values()].every((count) => count >= 0);
}

/**
 * Summarizes a value as a string for comparing list items. Only the start of the value is used,
 * because the value may be large or contain itself.
 */
function toText(value: unknown, depth = 0): string {
  if (typeof value !== 'object' || value === null)
    return typeof value === 'string' ? value.slice(0, 200) : String(value);
  if (depth === 2 || !(isRecord(value) || Array.isArray(value)))
    return isDate(value) ? String(value.getTime()) : 'object';
  const parts = Array.isArray(value) ? value : Object.values(value);
  return String(parts.slice(0, MAX_COMPARED_KEYS).map((part) => toText(part, depth + 1)));
}
