import { isDeepStrictEqual } from 'node:util';
import { isCollection, isMapObject } from './built-ins.ts';
import { isRecord, setEntry } from './containers.ts';

/**
 * Adds to a received value what it lacks, and what the receiver's schema has added in `checked`: the defaults of fields that the sender
 * does not know. Everything else stays as it came, because the sender's schema has transformed it already.
 */
export function withDefaults(value: unknown, checked: unknown): unknown {
  if (value === undefined) return checked;
  if (!mayHaveGap(value, checked)) return value;
  // A transformation may reorder a list. A property then seems new in one item, but has not become more frequent.
  const gains = new Gains();
  gains.count(checked, 1);
  gains.count(value, -1);
  fill(value, checked, gains);
  return value;
}

type Properties = Record<string, unknown>;

/** Every response passes here, so it allocates nothing for objects and arrays. */
function mayHaveGap(value: unknown, checked: unknown): boolean {
  if (typeof checked !== 'object' || typeof value !== 'object') return value === undefined && checked !== undefined;
  if (value === checked || value === null || checked === null) return false;
  if (Array.isArray(value)) {
    if (!Array.isArray(checked)) return false;
    for (let index = 0; index < value.length; index++)
      if (value[index] !== checked[index] && mayHaveGap(value[index], checked[index])) return true;
    return false;
  }
  if (!isRecord(checked)) return isCollection(value) && isCollection(checked) && mayHaveGap([...value.values()], [...checked.values()]);
  for (const key in checked) {
    const own = (value as Properties)[key];
    const other = (checked as Properties)[key];
    if (own !== other && mayHaveGap(own, other)) return true;
  }
  return false;
}

function fill(value: unknown, checked: unknown, gains: Gains): void {
  if (value === checked) return;
  if (isRecord(value) && isRecord(checked)) return fillProperties(value as Properties, checked as Properties, gains);
  if (!isCollection(value) || !isCollection(checked)) return;
  const others = [...checked.values()];
  const inner = gains.of(ITEMS);
  for (const [index, [key, item]] of [...value.entries()].entries()) {
    if (item !== undefined) fill(item, others[index], inner);
    else if (inner.total > 0 && Array.isArray(value)) value[index] = others[index];
    else if (inner.total > 0 && isMapObject(value)) value.set(key, others[index]);
  }
}

function fillProperties(value: Properties, checked: Properties, gains: Gains): void {
  const keys = Object.keys(checked);
  // A transformation has renamed the keys of a record.
  if (!keys.some((key) => Object.hasOwn(value, key)) && isDeepStrictEqual(Object.values(value), Object.values(checked))) return;
  for (const key of keys) {
    const own = Object.hasOwn(value, key) ? value[key] : undefined;
    if (own !== undefined) fill(own, checked[key], gains.of(key));
    else if (checked[key] !== undefined && gains.of(key).total > 0) setEntry<unknown>(value, key, checked[key]);
  }
}

/** How many more values `checked` has than the received value, at one path and below it. All items of a collection share a path. */
class Gains {
  total = 0;
  readonly #parts = new Map<string | symbol, Gains>();

  of(key: string | symbol): Gains {
    const part = this.#parts.get(key) ?? new Gains();
    this.#parts.set(key, part);
    return part;
  }

  /** `around` has the objects that contain the value: a transformation may have linked them in a circle. */
  count(value: unknown, step: 1 | -1, around: unknown[] = []): void {
    if (value !== undefined) this.total += step;
    if (typeof value !== 'object' || around.includes(value)) return;
    around.push(value);
    if (isRecord(value)) for (const [key, item] of Object.entries(value as Properties)) this.of(key).count(item, step, around);
    else if (isCollection(value)) for (const item of value.values()) this.of(ITEMS).count(item, step, around);
    around.pop();
  }
}

const ITEMS: unique symbol = Symbol('items');
