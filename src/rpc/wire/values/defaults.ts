/**
 * Adds the defaults of a caller's schema to a response that lacks them, because its server has an
 * older schema.
 *
 * The server has transformed the value already, so the result of the caller's schema cannot replace
 * it. Nor does Standard Schema say what in that result is a default. So a property counts as one if
 * the schema looks for it in the received value, and then has it in its result. A transformation
 * can have the same effect, so `staysAbsent` also consults the schema's declarations.
 */
import { isCollection, isDate, isMapObject } from './built-ins.ts';
import { isRecord, setEntry } from './containers.ts';
import type { StaysAbsent, ValuePath } from './deletable-defaults.ts';

/** The caller's schema. */
export interface DefaultSource {
  readonly check: (value: unknown) => unknown;
  /**
   * Whether an `undefined` that the server has sent stays, because a transformation may have made
   * it.
   */
  readonly keepsUndefined: boolean;
  readonly staysAbsent: StaysAbsent;
}

/**
 * Returns `value` with its defaults, or a promise of that if `check` returns one. `checked` is what
 * `check` has made of the value.
 */
export function withDefaults(
  value: unknown,
  checked: unknown,
  { check, keepsUndefined, staysAbsent }: DefaultSource,
): unknown {
  if (value === undefined) return keepsUndefined ? value : checked;
  if (!mayHaveGap(value, checked)) return value;
  const lookups: Lookups = new Map();
  const filled = (): unknown => {
    fill(value, checked, { lookups, keepsUndefined, staysAbsent, parents: [] });
    return value;
  };
  try {
    const outcome = check(watched(value, lookups));
    if (outcome instanceof Promise) return outcome.then(filled, filled);
  } catch {
    // The schema has accepted the value itself. Only its lookups matter here.
  }
  return filled();
}

type Properties = Record<string, unknown>;

/** For each object, the absent properties that a schema has looked for. */
type Lookups = Map<unknown, Set<string | symbol>>;

/** Most responses have none, so it calls itself only for objects. */
function mayHaveGap(value: unknown, checked: unknown): boolean {
  if (
    value === checked ||
    typeof value !== 'object' ||
    typeof checked !== 'object' ||
    value === null ||
    checked === null
  )
    return false;
  if (Array.isArray(value)) return Array.isArray(checked) && mayHaveGapInItems(value, checked);
  if (ArrayBuffer.isView(checked)) return false;
  let hasKeys = false;
  for (const key in checked) {
    const own = (value as Properties)[key];
    hasKeys = true;
    if (own === undefined && (checked as Properties)[key] !== undefined) return true;
    if (typeof own === 'object' && mayHaveGap(own, (checked as Properties)[key])) return true;
  }
  return (
    !hasKeys &&
    isCollection(value) &&
    isCollection(checked) &&
    mayHaveGapInItems([...value.values()], [...checked.values()])
  );
}

function mayHaveGapInItems(items: readonly unknown[], checked: readonly unknown[]): boolean {
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    if (
      item === undefined ? checked[index] !== undefined : typeof item === 'object' && mayHaveGap(item, checked[index])
    )
      return true;
  }
  return false;
}

/** Returns a copy whose objects record their lookups. */
function watched(value: unknown, lookups: Lookups): unknown {
  if (isMapObject(value)) return new Map(Array.from(value, ([key, item]) => [key, watched(item, lookups)]));
  if (isCollection(value)) {
    const items = Array.from(value.values(), (item) => watched(item, lookups));
    return Array.isArray(value) ? items : new Set(items);
  }
  if (!isRecord(value)) return value;
  const copy: Properties = {};
  for (const [key, item] of Object.entries(value as Properties)) setEntry(copy, key, watched(item, lookups));
  const note = (key: string | symbol): string | symbol => {
    if (Reflect.get(copy, key) === undefined) lookups.set(value, (lookups.get(value) ?? new Set()).add(key));
    return key;
  };
  return new Proxy(copy, {
    get: (_, key) => Reflect.get(copy, note(key)),
    has: (_, key) => note(key) in copy,
    getOwnPropertyDescriptor: (_, key) => Reflect.getOwnPropertyDescriptor(copy, note(key)),
  });
}

interface Gaps extends Omit<DefaultSource, 'check'> {
  readonly lookups: Lookups;
  /** The keys that lead to the value that is being filled. */
  readonly parents: ValuePath;
}

function fill(value: unknown, checked: unknown, gaps: Gaps): void {
  const { lookups, keepsUndefined, staysAbsent, parents } = gaps;
  if (value === checked) return;
  if (isRecord(value) && isRecord(checked)) {
    for (const [key, item] of Object.entries(checked as Properties)) {
      const isSent = Object.hasOwn(value as Properties, key);
      const own = isSent ? (value as Properties)[key] : undefined;
      if (own !== undefined || (isSent && keepsUndefined)) fill(own, item, { ...gaps, parents: [...parents, key] });
      else if (item !== undefined && lookups.get(value)?.has(key) && !staysAbsent(parents, key))
        setEntry<unknown>(value as Properties, key, item);
    }
  } else if (isCollection(value) && isCollection(checked)) {
    const others = [...checked.values()];
    const counterparts = pairItems([...value.values()], others);
    const hasDefault = !keepsUndefined && others.length === counterparts.length && !others.includes(undefined);
    const itemGaps = { ...gaps, parents: [...parents, undefined] };
    for (const [index, [key, item]] of [...value.entries()].entries()) {
      if (item !== undefined) fill(item, counterparts[index], itemGaps);
      else if (hasDefault && Array.isArray(value)) value[index] = others[index];
      else if (hasDefault && isMapObject(value)) value.set(key, others[index]);
    }
  }
}

/**
 * What has become of each item. A transformation may sort or filter a list, so items are matched by
 * the properties that have not changed.
 */
function pairItems(items: readonly unknown[], others: readonly unknown[]): readonly unknown[] {
  const keys = new Set(
    items.flatMap((item) => (isRecord(item) || Array.isArray(item) ? Object.keys(item as object) : [])),
  );
  const column = (list: readonly unknown[], key: string): string[] =>
    list.map((item) => toText((item as Properties | undefined)?.[key]));
  const columns = [...keys]
    .slice(0, MAX_COMPARED_KEYS)
    .map((key) => [column(items, key), column(others, key)] as const);
  const unchanged = columns.filter(([own, other]) =>
    own.length < other.length ? isWithin(own, other) : isWithin(other, own),
  );
  const rowOf = (side: 0 | 1, index: number): string => unchanged.map((sides) => sides[side][index]).join();
  const byRow = new Map<string, unknown[]>();
  for (let index = others.length - 1; index >= 0; index--) {
    const row = rowOf(1, index);
    if (byRow.get(row)?.push(others[index]) === undefined) byRow.set(row, [others[index]]);
  }
  const paired = items.map((_, index) => byRow.get(rowOf(0, index))?.pop());
  return paired.includes(undefined) && items.length === others.length ? others : paired;
}

/** Enough to tell rows apart. A list of records may have other keys in each item. */
const MAX_COMPARED_KEYS = 32;

/** Whether `all` has each text at least as often as `some` has it. */
function isWithin(some: readonly string[], all: readonly string[]): boolean {
  const counts = new Map<string, number>();
  for (const text of all) counts.set(text, (counts.get(text) ?? 0) + 1);
  for (const text of some) counts.set(text, (counts.get(text) ?? 0) - 1);
  return [...counts.values()].every((count) => count >= 0);
}

/** Describes the start of a value, which may be large or contain itself. */
function toText(value: unknown, depth = 0): string {
  if (typeof value !== 'object' || value === null)
    return typeof value === 'string' ? value.slice(0, 200) : String(value);
  if (depth === 2 || !(isRecord(value) || Array.isArray(value)))
    return isDate(value) ? String(value.getTime()) : 'object';
  const parts = Array.isArray(value) ? value : Object.values(value);
  return String(parts.slice(0, MAX_COMPARED_KEYS).map((part) => toText(part, depth + 1)));
}
