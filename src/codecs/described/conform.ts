import { isDate, isMapObject, isSetObject } from '../../base/util/built-ins.ts';
import { MalformedBytesError } from '../../base/util/byte-reader.ts';
import { checkWriteDepth, isObject, isRecord, setEntry } from '../binary/containers.ts';
import { tupleParts } from '../binary/type-parts.ts';
import type { LayoutComposite, LayoutLiteral, LayoutType, LayoutUnion } from '../layout/layout.ts';
import { CheckFailure, closestFailure, noSuchField } from './check-failure.ts';
import { checkLimit, hasDeclaredType } from './check-scalars.ts';
import { DroppedProperties, droppedNames } from './dropped-properties.ts';
import { type PreparedType, primitiveBit } from './prepared-type.ts';

/**
 * Validates a value against a layout type, and returns the value without the properties that the
 * type does not declare. Parts that need no change are not copied.
 *
 * For a union, the first member that accepts the value unchanged is chosen. If every matching
 * member would drop something, their results are merged: a property at any depth is kept if one of
 * them declares it.
 *
 * One exception prevents silent data loss. A member that rejected the value may declare a property
 * that the merged result drops. If that member failed only on a limit, or on the content of the
 * dropped properties, the whole check fails. For example, `{ id: string } | { id: string; age:
 * number }` rejects a received `{ id: 'a', age: 'old' }` instead of dropping `age`.
 * docs/reference/types.md has the exact rule.
 *
 * @throws ValueMismatch with the path to the first wrong part
 */
export function conform(value: unknown, type: PreparedType, table: TypeTable): unknown {
  const result = new TypeChecker(table).check(value, type, 0);
  if (result instanceof CheckFailure) throw result.toError();
  return result;
}

/**
 * The context of a {@link conform} check: how to resolve references, and where the value comes
 * from.
 */
export interface TypeTable {
  /** Follows a reference. */
  readonly resolve: (reference: PreparedType) => PreparedType;
  /**
   * Set if the value was parsed from JSON. The function converts a JSON value to the value that it
   * represents for a type, such as a string to a Date. JSON is often written by hand, so two more
   * rules apply then: a property that the type has never declared is an error, and `null` for an
   * optional property means that the property is absent.
   */
  readonly fromJson?: (value: unknown, type: LayoutType) => unknown;
  /**
   * True if the local program is sending the value. TypeScript allows such a value to have extra
   * properties of any type. A property whose type differs from the one that a union member declares
   * is therefore treated as an unknown property, and not as an error.
   */
  readonly isOutgoing?: boolean;
}

type Properties = Readonly<Record<string, unknown>>;

/**
 * Performs one {@link conform} check. Its methods return either the checked value or a
 * {@link CheckFailure}. They do not throw for a mismatch, because unions try each of their members,
 * and an exception per member would be slow.
 */
class TypeChecker {
  readonly #typeTable: TypeTable;
  /**
   * The cached result for each union and object. Without the cache, each union that encloses an
   * object could double the work of checking that object.
   */
  #unionResults: Map<PreparedType, Map<unknown, unknown>> | undefined;
  #isInUnion = false;
  readonly #leniency: Leniency | undefined;
  #hasExceededLimit = false;
  /**
   * The properties that unions have dropped so far. Nested unions share this record, so that each
   * object is compared with its copy only once.
   */
  #droppedProperties: DroppedProperties | undefined;

  constructor(table: TypeTable, leniency?: Leniency) {
    this.#typeTable = table;
    this.#leniency = leniency;
  }

  check(given: unknown, reference: PreparedType, depth: number): unknown {
    const { fromJson } = this.#typeTable;
    const type = this.#follow(reference);
    const value = fromJson === undefined ? given : fromJson(given, type.source);
    // Most values are valid primitives. This method is kept small, so that V8 inlines it.
    return (type.primitives & primitiveBit(value)) !== 0 ? value : this.#checkByKind(value, type, depth);
  }

  #checkByKind(value: unknown, type: PreparedType, depth: number): unknown {
    switch (type.kind) {
      case 'struct':
      case 'open':
        return this.#checkObject(value, type, depth);
      case 'choice':
      case 'anyOf':
        return this.#checkUnion(value, type, depth);
      case 'record':
        return isRecord(value) ? this.#checkObject(value, type, depth) : new CheckFailure(value, 'a plain object');
      case 'union':
        return this.#checkVariant(value, type, depth);
      case 'nullable':
        return value === null ? value : this.check(value, type.parts[0] as PreparedType, depth);
      case 'undefinable':
        return value === undefined ? value : this.#checkOptional(value, type.parts[0] as PreparedType, depth);
      case 'limit': {
        const innerResult = this.check(value, type.parts[0] as PreparedType, depth);
        if (innerResult instanceof CheckFailure || this.#leniency !== undefined) return innerResult;
        const result = checkLimit(innerResult, type.source as LayoutComposite);
        return result instanceof CheckFailure ? this.#handleExceededLimit(innerResult, result) : result;
      }
      case 'list':
        return Array.isArray(value) ? this.#checkItems(value, type, depth) : new CheckFailure(value, 'an array');
      case 'tuple':
        return this.#checkTuple(value, type, depth);
      case 'set':
        return isSetObject(value) ? this.#checkCollection(value, type, depth) : new CheckFailure(value, 'a Set');
      case 'map':
        return isMapObject(value) ? this.#checkCollection(value, type, depth) : new CheckFailure(value, 'a Map');
      default:
        return this.#checkLeaf(value, type, depth);
    }
  }

  /** Checks a scalar, a literal or a JSON value. */
  #checkLeaf(value: unknown, { source, scalarCheck }: PreparedType, depth: number): unknown {
    if (scalarCheck?.[1](value)) return value;
    if (source.kind === 'literals')
      return source.values.includes(value as LayoutLiteral) ? value : new CheckFailure(value, source.values);
    const { name } = source as { readonly name: string };
    if (scalarCheck === undefined && (source.kind !== 'scalar' || name !== 'json'))
      throw new MalformedBytesError(`the layout has a type that this version does not know: ${name}`);
    const result = scalarCheck === undefined ? checkJson(value, depth) : new CheckFailure(value, scalarCheck[0]);
    return result instanceof CheckFailure && hasDeclaredType(value, name)
      ? this.#handleExceededLimit(value, result)
      : result;
  }

  /**
   * Handles a value that has the right TypeScript type but exceeds a limit, such as the range of
   * `int8`. A strict check fails, and a lenient check accepts the value.
   */
  #handleExceededLimit(value: unknown, failure: CheckFailure): unknown {
    this.#hasExceededLimit = true;
    return this.#leniency === undefined ? failure : value;
  }

  #checkOptional(value: unknown, type: PreparedType, depth: number): unknown {
    const result = this.check(value, type, depth);
    return result instanceof CheckFailure && value === null && this.#typeTable.fromJson !== undefined
      ? undefined
      : result;
  }

  #checkItems(items: readonly unknown[], { parts, rest }: PreparedType, depth: number): unknown {
    checkWriteDepth(depth);
    let itemsCopy: unknown[] | undefined;
    for (let index = 0; index < items.length; index++) {
      const result = this.check(items[index], (index < parts.length ? parts[index] : rest) as PreparedType, depth + 1);
      if (result instanceof CheckFailure) return result.within(index);
      if (Object.is(result, items[index])) continue;
      itemsCopy ??= [...items];
      itemsCopy[index] = result;
    }
    return itemsCopy ?? items;
  }

  #checkTuple(value: unknown, type: PreparedType, depth: number): unknown {
    const { parts } = type.source as LayoutComposite;
    const { required, optional, rest } = tupleParts(parts);
    if (
      !Array.isArray(value) ||
      value.length < required.length ||
      (rest === undefined && value.length > parts.length)
    ) {
      const lengthRangeSuffix = rest === undefined ? (optional.length > 0 ? ` to ${parts.length}` : '') : ' or more';
      return new CheckFailure(value, `an array of ${required.length}${lengthRangeSuffix} items`);
    }
    return this.#checkItems(value, type, depth);
  }

  #checkCollection(value: Set<unknown> | Map<unknown, unknown>, type: PreparedType, depth: number): unknown {
    const items = [...value];
    const result = this.#checkItems(items, type, depth);
    if (result instanceof CheckFailure) return result;
    if (result === items) return value;
    return isSetObject(value) ? new Set(result as unknown[]) : new Map(result as [unknown, unknown][]);
  }

  #checkVariant(value: unknown, { source, parts }: PreparedType, depth: number): unknown {
    if (!isObject(value)) return new CheckFailure(value, 'an object');
    const { discriminant, variants } = source as LayoutUnion;
    const tag = this.check((value as Properties)[discriminant], parts[0] as PreparedType, depth);
    if (tag instanceof CheckFailure) return tag.within(discriminant);
    return this.#checkObject(value, parts[1 + variants.findIndex((one) => one.tag === tag)] as PreparedType, depth);
  }

  #checkObject(value: unknown, { fields, names, removed, rest }: PreparedType, depth: number): unknown {
    const isPlain = isRecord(value);
    if (!isPlain && (!isObject(value) || isBuiltIn(value))) return new CheckFailure(value, 'an object');
    checkWriteDepth(depth);
    const object = value as Properties;
    const ignoredProperties = this.#leniency?.ignoredProperties?.of(object);
    /** Each key that is kept, followed by its value. */
    const entries: unknown[] = [];
    let isChanged = !isPlain;
    for (const { name, type, optional } of fields) {
      const item = object[name];
      if (optional && item === undefined) continue;
      const result = optional ? this.#checkOptional(item, type, depth + 1) : this.check(item, type, depth + 1);
      if (Object.is(result, item)) entries.push(name, item);
      else if (!(result instanceof CheckFailure)) {
        isChanged = true;
        if (!optional || result !== undefined) entries.push(name, result);
      } else if (ignoredProperties?.has(name)) entries.push(name, item);
      else return result.within(name);
    }
    const keys = Object.keys(object);
    if (rest !== undefined || this.#typeTable.fromJson !== undefined)
      for (const key of keys) {
        const item = names.has(key) ? undefined : object[key];
        if (item === undefined || (rest === undefined && (removed.has(key) || ignoredProperties?.has(key)))) continue;
        const result =
          rest === undefined
            ? new CheckFailure(item, [...names].join(', '), { createError: noSuchField })
            : this.check(item, rest, depth + 1);
        const isKept = Object.is(result, item) || result instanceof CheckFailure;
        if (result instanceof CheckFailure && !ignoredProperties?.has(key)) return result.within(key);
        entries.push(key, isKept ? item : result);
        isChanged ||= !isKept;
      }
    return isChanged || entries.length !== 2 * keys.length ? objectOf(entries) : object;
  }

  #checkUnion(value: unknown, type: PreparedType, depth: number): unknown {
    if (typeof value !== 'object') return this.#tryMembers(value, type, depth);
    const strictResult =
      this.#leniency === undefined ? undefined : this.#leniency.strict.#checkUnion(value, type, depth);
    if (strictResult !== undefined && !(strictResult instanceof CheckFailure)) return strictResult;
    if (!this.#isInUnion) {
      // Only an enclosing union checks a value twice, so the outermost one needs no cache.
      this.#isInUnion = true;
      const result = this.#tryMembers(value, type, depth);
      this.#isInUnion = false;
      return result;
    }
    this.#unionResults ??= new Map();
    const resultsByValue = this.#unionResults.get(type) ?? new Map<unknown, unknown>();
    this.#unionResults.set(type, resultsByValue);
    if (!resultsByValue.has(value)) resultsByValue.set(value, this.#tryMembers(value, type, depth));
    return resultsByValue.get(value);
  }

  #tryMembers(value: unknown, { parts }: PreparedType, depth: number): unknown {
    // Any member that accepts the value unchanged decides, so the likeliest one goes first.
    const likeliest = this.#likeliestMember(value, parts);
    const likeliestResult = likeliest && this.check(value, likeliest, depth);
    if (likeliest && Object.is(likeliestResult, value)) return value;
    const matches: unknown[] = [];
    const rejections: MemberRejection[] = [];
    for (const member of parts) {
      const result = member === likeliest ? likeliestResult : this.check(value, member, depth);
      if (Object.is(result, value)) return value;
      if (result instanceof CheckFailure) rejections.push({ member, failure: result });
      else matches.push(result);
    }
    if (matches.length === 0) return closestFailure(value, rejections.map(failureOf));
    const mergedValue = matches.reduce(mergeCopies);
    const intendedMembers = this.#intendedMembers(rejections, value, mergedValue, depth);
    return intendedMembers.length === 0 ? mergedValue : closestFailure(value, intendedMembers.map(failureOf));
  }

  /** Returns the first member whose first field the value has. */
  #likeliestMember(value: unknown, members: readonly PreparedType[]): PreparedType | undefined {
    if (!isObject(value)) return undefined;
    for (const member of members) {
      const field = this.#follow(member).fields[0];
      if (field !== undefined && (value as Properties)[field.name] !== undefined) return member;
    }
    return undefined;
  }

  #follow(type: PreparedType): PreparedType {
    return type.kind === 'reference' ? this.#typeTable.resolve(type) : type;
  }

  /**
   * Returns the union members that rejected the value, but that the sender probably meant.
   * `mergedValue` is the result of the members that accepted the value.
   *
   * Each rejecting member is checked again leniently. That check ignores limits and, for a received
   * value, the content of the dropped properties. The member was probably meant if it now accepts
   * the value, and keeps a property that `mergedValue` lacks.
   */
  #intendedMembers(
    rejections: readonly MemberRejection[],
    value: unknown,
    mergedValue: unknown,
    depth: number,
  ): readonly MemberRejection[] {
    const { isOutgoing = false } = this.#typeTable;
    if (rejections.length === 0 || this.#leniency !== undefined || (isOutgoing && !this.#hasExceededLimit)) return [];
    if (!isOutgoing)
      this.#droppedProperties = (this.#droppedProperties ?? new DroppedProperties()).add(value, mergedValue);
    return rejections.filter(({ member }) => {
      const leniency = { strict: this, ignoredProperties: this.#droppedProperties };
      const result = new TypeChecker(this.#typeTable, leniency).check(value, member, depth);
      return !(result instanceof CheckFailure) && droppedNames(result, mergedValue).length > 0;
    });
  }
}

/**
 * The settings of a lenient check, which finds out whether a union member that rejected a value was
 * nevertheless the intended one. A lenient check ignores limits.
 */
interface Leniency {
  /** The strict check that started this lenient check. */
  readonly strict: TypeChecker;
  /**
   * The properties that the matching members would drop. The lenient check accepts any value for
   * them. Set only when a received value is checked.
   */
  readonly ignoredProperties: DroppedProperties | undefined;
}

interface MemberRejection {
  readonly member: PreparedType;
  readonly failure: CheckFailure;
}

function failureOf({ failure }: MemberRejection): CheckFailure {
  return failure;
}

/**
 * Merges two copies of the same value, from which different properties were dropped, into a copy
 * that has the properties of both. If the copies differ in any other way, the first one wins.
 */
function mergeCopies(first: unknown, second: unknown): unknown {
  if (Object.is(first, second)) return first;
  if (Array.isArray(first) && Array.isArray(second))
    return first.map((item, index) => mergeCopies(item, second[index]));
  if (isSetObject(first) && isSetObject(second)) return new Set(mergeCopies([...first], [...second]) as unknown[]);
  if (isMapObject(first) && isMapObject(second))
    return new Map(mergeCopies([...first], [...second]) as [unknown, unknown][]);
  if (!isRecord(first) || !isRecord(second)) return first;
  const entries = new Map(Object.entries(first as Properties));
  for (const [key, item] of Object.entries(second as Properties))
    entries.set(key, entries.has(key) ? mergeCopies(entries.get(key), item) : item);
  return objectOf([...entries].flat());
}

/**
 * Whether a value is a typed array, Date, Set or Map. Without this test, an object type whose
 * properties are all optional would accept such a value as an empty object.
 */
function isBuiltIn(value: unknown): boolean {
  return ArrayBuffer.isView(value) || isDate(value) || isSetObject(value) || isMapObject(value);
}

/** `entries` has each key followed by its value. */
function objectOf(entries: readonly unknown[]): Properties {
  const object: Record<string, unknown> = {};
  for (let i = 0; i < entries.length; i += 2) setEntry(object, entries[i] as string, entries[i + 1]);
  return object;
}

function checkJson(value: unknown, depth: number): unknown {
  if (primitiveBit(value) !== 0) return value;
  const isList = Array.isArray(value);
  if (!isList && !isRecord(value)) return new CheckFailure(value, 'a JSON value');
  checkWriteDepth(depth);
  const keys = isList ? undefined : Object.keys(value as Properties);
  const count = (keys ?? (value as unknown[])).length;
  for (let index = 0; index < count; index++) {
    const item = keys === undefined ? (value as unknown[])[index] : (value as Properties)[keys[index] as string];
    if (primitiveBit(item) !== 0 || (item === undefined && !isList)) continue;
    const result = checkJson(item, depth + 1);
    if (result instanceof CheckFailure) return result.within(keys?.[index] ?? index);
  }
  return value;
}
