import { MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { LayoutComposite, LayoutField, LayoutLiteral, LayoutType, LayoutUnion } from '../type-layout/layout.ts';
import { isDate, isMapObject, isSetObject } from './built-ins.ts';
import { closestFailure, Failure, noSuchField } from './check-failure.ts';
import { checkLimit, checkScalar, hasDeclaredType } from './check-scalars.ts';
import { checkWriteDepth, isObject, isRecord, setEntry } from './containers.ts';
import { DroppedProperties, droppedNames } from './dropped-properties.ts';
import { tupleParts } from './type-parts.ts';

/**
 * Checks a value against a layout, and returns it without the properties that its type does not
 * have. What fits as it is, is not copied.
 *
 * In a union, the first member counts that takes the value as it is. If there is none, the value
 * keeps every property, at any depth, that one of the matching members has. It fails instead if
 * another member would have kept more, and refuses the value only for a limit, or for what is in
 * the properties that would be dropped. docs/internals/generator.md has the exact rule.
 *
 * @throws ValueMismatch with the path to the first wrong part
 */
export function conform(value: unknown, type: LayoutType, table: TypeTable): unknown {
  const result = new Conformer(table).check(value, type, 0);
  if (result instanceof Failure) throw result.toError();
  return result;
}

/** What {@link conform} needs besides a type. */
export interface TypeTable {
  /** Follows a reference; returns other types as they are. */
  readonly resolve: (type: LayoutType) => LayoutType;
  /**
   * Set for values that were parsed from JSON: returns what one stands for in a type, such as a
   * Date for a text. People write JSON, so a property that the type has never had is an error
   * there, and `null` for an optional property means that it is absent.
   */
  readonly fromJson?: (value: unknown, type: LayoutType) => unknown;
  /**
   * Set for the values that a program sends. TypeScript lets those have further properties of any
   * type, so a property of another type than a union's member has for it counts as unknown.
   */
  readonly isOutgoing?: boolean;
}

type Properties = Readonly<Record<string, unknown>>;

/**
 * Its methods return the value, or a {@link Failure}: unions try their members, and an exception
 * for each would be slow.
 */
class Conformer {
  readonly #table: TypeTable;
  /** By union and object. Without them, each union around an object could double the work. */
  readonly #results = new Map<LayoutType, Map<unknown, unknown>>();
  readonly #leniency: Leniency | undefined;
  #hasExceededLimit = false;
  /** Shared by nested unions, so that each object is compared once. */
  #dropped: DroppedProperties | undefined;

  constructor(table: TypeTable, leniency?: Leniency) {
    this.#table = table;
    this.#leniency = leniency;
  }

  check(given: unknown, reference: LayoutType, depth: number): unknown {
    const { resolve, fromJson } = this.#table;
    const type = resolve(reference);
    const value = fromJson === undefined ? given : fromJson(given, type);
    switch (type.kind) {
      case 'scalar': {
        const result = type.name === 'json' ? checkJson(value, depth) : checkScalar(value, type.name);
        return result instanceof Failure && hasDeclaredType(value, type.name) ? this.#exceeded(value, result) : result;
      }
      case 'literals':
        return type.values.includes(value as LayoutLiteral) ? value : new Failure(value, type.values);
      case 'struct':
        return this.#object(value, { fields: type.fields }, depth);
      case 'union':
        return this.#variant(value, type, depth);
      default:
        return this.#composite(value, type as LayoutComposite, depth);
    }
  }

  #composite(value: unknown, type: LayoutComposite, depth: number): unknown {
    const [first, second] = type.parts as [LayoutType, LayoutType];
    switch (type.name) {
      case 'nullable':
        return value === null ? value : this.check(value, first, depth);
      case 'undefinable':
        return value === undefined ? value : this.#optional(value, first, depth);
      case 'limit': {
        const inner = this.check(value, first, depth);
        if (inner instanceof Failure || this.#leniency !== undefined) return inner;
        const result = checkLimit(inner, type);
        return result instanceof Failure ? this.#exceeded(inner, result) : result;
      }
      case 'list':
        return Array.isArray(value) ? this.#items(value, () => first, depth) : new Failure(value, 'an array');
      case 'tuple':
        return this.#tuple(value, type, depth);
      case 'set':
        return isSetObject(value) ? this.#collection(value, first, depth) : new Failure(value, 'a Set');
      case 'map':
        return isMapObject(value)
          ? this.#collection(value, { ...type, name: 'tuple' }, depth)
          : new Failure(value, 'a Map');
      case 'record':
        return isRecord(value)
          ? this.#object(value, { fields: [], rest: first }, depth)
          : new Failure(value, 'a plain object');
      case 'open':
        return this.#object(value, { fields: first.kind === 'struct' ? first.fields : [], rest: second }, depth);
      case 'choice':
      case 'anyOf':
        return this.#union(value, type, depth);
      default:
        throw new MalformedBytesError(`the layout has a type that this version does not know: ${type.name}`);
    }
  }

  /** A value has its type as far as TypeScript can tell, and is still not allowed. */
  #exceeded(value: unknown, failure: Failure): unknown {
    this.#hasExceededLimit = true;
    return this.#leniency === undefined ? failure : value;
  }

  #optional(value: unknown, type: LayoutType, depth: number): unknown {
    const result = this.check(value, type, depth);
    return result instanceof Failure && value === null && this.#table.fromJson !== undefined ? undefined : result;
  }

  #items(items: readonly unknown[], typeAt: (index: number) => LayoutType, depth: number): unknown {
    checkWriteDepth(depth);
    let copy: unknown[] | undefined;
    for (let index = 0; index < items.length; index++) {
      const result = this.check(items[index], typeAt(index), depth + 1);
      if (result instanceof Failure) return result.within(index);
      if (Object.is(result, items[index])) continue;
      copy ??= [...items];
      copy[index] = result;
    }
    return copy ?? items;
  }

  #tuple(value: unknown, { parts }: LayoutComposite, depth: number): unknown {
    const { required, optional, rest } = tupleParts(parts);
    if (
      !Array.isArray(value) ||
      value.length < required.length ||
      (rest === undefined && value.length > parts.length)
    ) {
      const more = rest === undefined ? (optional.length > 0 ? ` to ${parts.length}` : '') : ' or more';
      return new Failure(value, `an array of ${required.length}${more} items`);
    }
    const optionalAt = (index: number): LayoutType | undefined => {
      const type = optional[index - required.length];
      return type && { kind: 'composite', name: 'undefinable', parts: [type] };
    };
    return this.#items(value, (index) => (required[index] ?? optionalAt(index) ?? rest) as LayoutType, depth);
  }

  #collection(value: Set<unknown> | Map<unknown, unknown>, itemType: LayoutType, depth: number): unknown {
    const items = [...value];
    const result = this.#items(items, () => itemType, depth);
    if (result instanceof Failure) return result;
    if (result === items) return value;
    return isSetObject(value) ? new Set(result as unknown[]) : new Map(result as [unknown, unknown][]);
  }

  #variant(value: unknown, { discriminant, variants }: LayoutUnion, depth: number): unknown {
    if (!isObject(value)) return new Failure(value, 'an object');
    const tags = variants.map(({ tag }) => tag);
    const type: LayoutType = { kind: 'literals', values: tags };
    const tag = this.check((value as Properties)[discriminant], type, depth);
    if (tag instanceof Failure) return tag.within(discriminant);
    const { fields = [] } = variants[tags.indexOf(tag as LayoutLiteral)] ?? {};
    return this.#object(
      value,
      { fields: [{ name: discriminant, type, optional: false, isReserved: false }, ...fields] },
      depth,
    );
  }

  #object(value: unknown, { fields, rest }: ObjectType, depth: number): unknown {
    if (!isObject(value) || isBuiltIn(value)) return new Failure(value, 'an object');
    checkWriteDepth(depth);
    const object = value as Properties;
    const { names, ordered, removed } = sortedFields(fields);
    const excused = this.#leniency?.excused?.of(object);
    const entries: [string, unknown][] = [];
    for (const { name, type, optional } of ordered) {
      const given = object[name];
      if (optional && given === undefined) continue;
      const result = optional ? this.#optional(given, type, depth + 1) : this.check(given, type, depth + 1);
      if (result instanceof Failure && !excused?.has(name)) return result.within(name);
      if (!optional || result !== undefined) entries.push([name, result instanceof Failure ? given : result]);
    }
    const keys = Object.keys(object);
    for (const key of keys) {
      if (names.has(key) || object[key] === undefined) continue;
      if (rest === undefined && (this.#table.fromJson === undefined || removed.has(key) || excused?.has(key))) continue;
      const result =
        rest === undefined
          ? new Failure(object[key], [...names].join(', '), { createError: noSuchField })
          : this.check(object[key], rest, depth + 1);
      if (result instanceof Failure && !excused?.has(key)) return result.within(key);
      entries.push([key, result instanceof Failure ? object[key] : result]);
    }
    const isSame =
      entries.length === keys.length &&
      isRecord(object) &&
      entries.every(([key, item]) => Object.is(item, object[key]));
    return isSame ? object : objectOf(entries);
  }

  #union(value: unknown, type: LayoutComposite, depth: number): unknown {
    if (typeof value !== 'object') return this.#tryMembers(value, type, depth);
    const settled = this.#leniency === undefined ? undefined : this.#leniency.strict.#union(value, type, depth);
    if (settled !== undefined && !(settled instanceof Failure)) return settled;
    const known = this.#results.get(type) ?? new Map<unknown, unknown>();
    this.#results.set(type, known);
    if (!known.has(value)) known.set(value, this.#tryMembers(value, type, depth));
    return known.get(value);
  }

  #tryMembers(value: unknown, { parts }: LayoutComposite, depth: number): unknown {
    const matches: unknown[] = [];
    const refusals: Refusal[] = [];
    for (const member of parts) {
      const result = this.check(value, member, depth);
      if (Object.is(result, value)) return value;
      if (result instanceof Failure) refusals.push({ member, failure: result });
      else matches.push(result);
    }
    if (matches.length === 0) return closestFailure(value, refusals.map(failureOf));
    const kept = matches.reduce(unite);
    const meant = this.#keepingMore(refusals, value, kept, depth);
    return meant.length === 0 ? kept : closestFailure(value, meant.map(failureOf));
  }

  /**
   * The members that have refused a value, although they were meant and have a property that `kept`
   * lacks.
   */
  #keepingMore(refusals: readonly Refusal[], value: unknown, kept: unknown, depth: number): readonly Refusal[] {
    const { isOutgoing = false } = this.#table;
    if (refusals.length === 0 || this.#leniency !== undefined || (isOutgoing && !this.#hasExceededLimit)) return [];
    if (!isOutgoing) this.#dropped = (this.#dropped ?? new DroppedProperties()).add(value, kept);
    return refusals.filter(({ member }) => {
      const leniency = { strict: this, excused: this.#dropped };
      const result = new Conformer(this.#table, leniency).check(value, member, depth);
      return !(result instanceof Failure) && droppedNames(result, kept).length > 0;
    });
  }
}

/** A lenient check finds out whether a member of a union was meant. It passes over limits. */
interface Leniency {
  /** The check that has reached the union. */
  readonly strict: Conformer;
  /** Set for a received value. These properties may then have any value. */
  readonly excused: DroppedProperties | undefined;
}

interface Refusal {
  readonly member: LayoutType;
  readonly failure: Failure;
}

function failureOf({ failure }: Refusal): Failure {
  return failure;
}

/**
 * Of two copies of one value that lack different properties, one with the properties of both. Where
 * they differ otherwise, the first counts.
 */
function unite(first: unknown, second: unknown): unknown {
  if (Object.is(first, second)) return first;
  if (Array.isArray(first) && Array.isArray(second)) return first.map((item, index) => unite(item, second[index]));
  if (isSetObject(first) && isSetObject(second)) return new Set(unite([...first], [...second]) as unknown[]);
  if (isMapObject(first) && isMapObject(second)) return new Map(unite([...first], [...second]) as [unknown, unknown][]);
  if (!isRecord(first) || !isRecord(second)) return first;
  const entries = new Map(Object.entries(first as Properties));
  for (const [key, item] of Object.entries(second as Properties))
    entries.set(key, entries.has(key) ? unite(entries.get(key), item) : item);
  return objectOf([...entries]);
}

interface ObjectType {
  readonly fields: readonly LayoutField[];
  /** The type of all other properties. */
  readonly rest?: LayoutType;
}

interface SortedFields {
  readonly names: ReadonlySet<string>;
  readonly ordered: readonly LayoutField[];
  /** The names of removed fields, which earlier clients still send. */
  readonly removed: ReadonlySet<string>;
}

/** Literals come first: they rule out most members of a union at once. */
function sortedFields(fields: readonly LayoutField[]): SortedFields {
  const known = SORTED_FIELDS.get(fields);
  if (known !== undefined) return known;
  const present = fields.filter(({ isReserved }) => !isReserved);
  const ordered = present.sort((a, b) => Number(b.type.kind === 'literals') - Number(a.type.kind === 'literals'));
  const removed = new Set(fields.filter(({ isReserved }) => isReserved).map(({ name }) => name));
  const sorted = { names: new Set(present.map(({ name }) => name)), ordered, removed };
  SORTED_FIELDS.set(fields, sorted);
  return sorted;
}

const SORTED_FIELDS = new WeakMap<readonly LayoutField[], SortedFields>();

/** A type whose properties are all optional must not take one of these for an empty object. */
function isBuiltIn(value: unknown): boolean {
  return !isRecord(value) && (ArrayBuffer.isView(value) || isDate(value) || isSetObject(value) || isMapObject(value));
}

function objectOf(entries: readonly (readonly [string, unknown])[]): Properties {
  const object: Record<string, unknown> = {};
  for (const [key, item] of entries) setEntry(object, key, item);
  return object;
}

function checkJson(value: unknown, depth: number): unknown {
  if (value === null || typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean')
    return value;
  const isList = Array.isArray(value);
  if (!isList && !isRecord(value)) return new Failure(value, 'a JSON value');
  checkWriteDepth(depth);
  for (const [key, item] of isList ? value.entries() : Object.entries(value as Properties)) {
    const result = item === undefined && !isList ? item : checkJson(item, depth + 1);
    if (result instanceof Failure) return result.within(key);
  }
  return value;
}
