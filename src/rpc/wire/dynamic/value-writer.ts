import { MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import {
  isDescribed,
  type LayoutComposite,
  type LayoutField,
  type LayoutLiteral,
  type LayoutStruct,
  type LayoutType,
  type LayoutUnion,
  layoutText,
} from '../type-layout/layout.ts';
import { isTypedArrayName } from '../type-layout/typed-array-names.ts';
import { writeAny } from '../values/any.ts';
import { conform } from '../values/conform.ts';
import { checkWriteDepth, closeStruct, MORE, openStruct } from '../values/containers.ts';
import { mismatch, ValueMismatch, within } from '../values/mismatch.ts';
import { memoize, optionalWords, tupleParts } from '../values/type-parts.ts';
import type { ResolvedType } from './dynamic-method.ts';
import { findScalar, isLiteralJson, type JsonScalar, tryWriteScalar, writeScalar } from './json-scalars.ts';
import { reviveJson } from './revive-json.ts';
import { fromSchemaJson } from './schema-json.ts';

/**
 * Encodes JSON values, guided by a layout. The bytes are the same that generated code writes for
 * the values that the JSON represents. The methods throw a `ValueMismatch` if a value does not fit
 * its type.
 */
export class ValueWriter {
  readonly #writer: ByteWriter;
  readonly #resolve: (type: LayoutType) => ResolvedType;
  /**
   * The state of each union, keyed by its members. It is prepared once, because a message may
   * contain thousands of values of the same union.
   */
  readonly #unionStates = new Map<readonly LayoutType[], UnionState>();

  constructor(writer: ByteWriter, resolve: (type: LayoutType) => ResolvedType) {
    this.#writer = writer;
    this.#resolve = resolve;
  }

  /**
   * Encodes a whole message. Unlike a nested object or union, a top-level one has no length prefix.
   */
  writeMessage(type: LayoutType, value: unknown): void {
    const resolved = this.#resolve(type);
    if (resolved.kind === 'struct' || resolved.kind === 'union') this.#writeBody(resolved, value, 0);
    else if (isDescribed(resolved)) this.#writeDescribed(resolved, value);
    else this.#write(resolved, value, 0);
  }

  #writeDescribed(type: LayoutType, value: unknown): void {
    writeAny(this.#writer, conform(value, type, { resolve: this.#resolve, fromJson: reviveJson }));
  }

  #write(type: LayoutType, value: unknown, depth: number): void {
    const resolved = this.#resolve(type);
    switch (resolved.kind) {
      case 'scalar':
        return writeScalar(this.#writer, resolved.name, value);
      case 'literals': {
        const index = findLiteral(resolved.values, value);
        if (index < 0) throw mismatch(value, resolved.values);
        return this.#writer.writeVarint(index);
      }
      case 'struct':
      case 'union': {
        const start = openStruct(this.#writer);
        this.#writeBody(resolved, value, depth + 1);
        return closeStruct(this.#writer, start);
      }
      case 'composite':
        return this.#writeComposite(resolved, value, depth);
    }
  }

  #writeBody(type: LayoutStruct | LayoutUnion, value: unknown, depth: number): void {
    checkWriteDepth(depth);
    const object = expectObject(value);
    if (type.kind === 'struct') return this.#writeFields(type.fields, object, { depth });
    const { discriminant, variants } = type;
    const tag = ownProperty(object, discriminant);
    const index = variants.findIndex((variant) => isLiteralJson(variant.tag, tag));
    const variant = variants[index];
    if (variant === undefined) {
      const tags = variants.map((one) => one.tag);
      throw mismatch(tag, tags, discriminant);
    }
    this.#writer.writeVarint(index);
    this.#writeFields(variant.fields, object, { depth, discriminant });
  }

  #writeFields(
    fields: readonly LayoutField[],
    object: Readonly<Record<string, unknown>>,
    { depth, discriminant }: { readonly depth: number; readonly discriminant?: string },
  ): void {
    const sorted = sortedFields(fields);
    const { required, bits } = sorted;
    const keys = Object.keys(object);
    // Most objects have exactly their required fields, in the declared order. Their values can then
    // be read by position, without a lookup by name.
    const isExact = keys.length === required.length && required.every(({ name }, index) => name === keys[index]);
    if (!isExact) expectKnownKeys(sorted, keys, discriminant);
    const values = isExact ? Object.values(object) : required.map(({ name }) => ownProperty(object, name));
    for (let index = 0; index < required.length; index++)
      this.#writeField(required[index] as PreparedField, values[index], depth);
    if (isExact || bits.size === 0) return;
    const present: PresenceBit[] = [];
    for (const key of keys) {
      const bit = bits.get(key);
      if (bit === undefined || object[key] === undefined) continue;
      // Clients in many languages send `null` for a field that is not set.
      if (object[key] !== null || this.#allowsNull(bit.field.type)) present.push(bit);
    }
    if (present.length === 0) return;
    this.#writePresence(present.sort(compareBitPositions));
    for (const { field } of present) this.#writeField(field, object[field.name], depth);
  }

  #writeField({ name, type, scalar }: PreparedField, value: unknown, depth: number): void {
    try {
      if (scalar === undefined) this.#write(type, value, depth);
      else if (!scalar.write(this.#writer, value)) throw mismatch(value, scalar.expected);
    } catch (error) {
      throw within(error, name);
    }
  }

  /**
   * Writes the presence words, the bit masks that say which optional fields follow. Trailing words
   * of 0 are omitted.
   */
  #writePresence(present: readonly PresenceBit[]): void {
    let index = 0;
    let bits = 0;
    for (const { word, bit } of present) {
      for (; index < word; index++, bits = 0) this.#writer.writeVarint(bits + MORE);
      bits |= 1 << bit;
    }
    this.#writer.writeVarint(bits);
  }

  #writeComposite(type: LayoutComposite, value: unknown, depth: number): void {
    const [first, second] = type.parts as [LayoutType, LayoutType];
    switch (type.name) {
      case 'nullable':
      case 'undefinable': {
        const isPresent = value === null ? type.name === 'undefinable' && this.#allowsNull(first) : value !== undefined;
        this.#writer.writeUint8(isPresent ? 1 : 0);
        return isPresent ? this.#write(first, value, depth) : undefined;
      }
      case 'list':
      case 'set':
        return this.#writeItems(expectList(value), first, depth);
      case 'record':
        return this.#writeEntries(Object.entries(expectObject(value)), [TEXT, first], depth);
      case 'map':
        return this.#writeEntries(
          Array.isArray(value) ? value.map(expectPair) : Object.entries(expectObject(value)),
          [first, second],
          depth,
        );
      case 'anyOf':
      case 'open': {
        const start = openStruct(this.#writer);
        this.#writeDescribed(type, value);
        return closeStruct(this.#writer, start);
      }
      case 'choice':
        return this.#writeChoice(type, value, depth);
      case 'tuple':
        return this.#writeTuple(type, expectList(value), depth);
      case 'any':
        return writeAny(this.#writer, fromSchemaJson(first, value, this.#resolve));
      default:
        throw new MalformedBytesError(`the server's layout has a type that this version does not know: ${type.name}`);
    }
  }

  #allowsNull(type: LayoutType): boolean {
    const resolved = this.#resolve(type);
    if (resolved.kind !== 'composite') return this.#isScalar(resolved, 'json') || this.#isScalar(resolved, 'null');
    const isUnion = resolved.name === 'undefinable' || resolved.name === 'choice' || resolved.name === 'anyOf';
    return resolved.name === 'nullable' || (isUnion && resolved.parts.some((part) => this.#allowsNull(part)));
  }

  #isScalar(type: LayoutType, name: string): boolean {
    const resolved = this.#resolve(type);
    return resolved.kind === 'scalar' && resolved.name === name;
  }

  #writeItems(items: readonly unknown[], type: LayoutType, depth: number): void {
    this.#writer.writeVarint(items.length);
    items.forEach((item, index) => {
      this.#writeItem(type, item, { depth, index });
    });
  }

  #writeItem(
    type: LayoutType,
    item: unknown,
    { depth, index }: { readonly depth: number; readonly index: number },
  ): void {
    try {
      this.#write(type, item, depth);
    } catch (error) {
      throw within(error, index);
    }
  }

  #writeEntries(
    entries: readonly (readonly unknown[])[],
    [keyType, valueType]: readonly [LayoutType, LayoutType],
    depth: number,
  ): void {
    this.#writer.writeVarint(entries.length);
    entries.forEach(([key, value], index) => {
      try {
        this.#write(keyType, key, depth);
        this.#write(valueType, value, depth);
      } catch (error) {
        throw within(error, typeof key === 'string' ? key : index);
      }
    });
  }

  /** Encodes a value of a union as the first member that accepts it, trying narrow types first. */
  #writeChoice({ parts }: LayoutComposite, value: unknown, depth: number): void {
    const start = this.#writer.position;
    const choice = this.#unionStates.get(parts) ?? this.#addUnionState(parts);
    const isObject = typeof value === 'object';
    const members =
      choice.lastRejected === value
        ? []
        : ((isObject ? choice.membersByObject.get(value) : undefined) ?? choice.members);
    const errors: ValueMismatch[] = [];
    for (const member of members) {
      if (member.skipsText && typeof value === 'string') continue;
      this.#writer.writeVarint(member.index);
      const outcome = this.#tryWrite(member.part, value, depth);
      if (outcome instanceof ValueMismatch) errors.push(outcome);
      if (outcome === true) {
        if (isObject && member !== members[0]) choice.membersByObject.set(value, [member]);
        return;
      }
      this.#writer.position = start;
    }
    if (isObject) choice.membersByObject.set(value, []);
    else choice.lastRejected = value;
    // If only one member has the right kind for the value, report that member's error, which says
    // what is wrong inside the value.
    if (errors.length === 1) throw errors[0];
    throw mismatch(value, parts.map((part) => layoutText(part, 'readable').replace(/#\d+/gu, 'object')).join(' or '));
  }

  #addUnionState(parts: readonly LayoutType[]): UnionState {
    const choice: UnionState = {
      members: this.#sortNarrowestFirst(parts),
      membersByObject: new Map(),
      lastRejected: NO_VALUE,
    };
    this.#unionStates.set(parts, choice);
    return choice;
  }

  #sortNarrowestFirst(parts: readonly LayoutType[]): readonly Member[] {
    const hasString = parts.some((part) => this.#isScalar(part, 'string'));
    const isFloat = (part: LayoutType): boolean => this.#isScalar(part, 'number') || this.#isScalar(part, 'float32');
    return parts
      .map((part, index) => ({ part, index, skipsText: hasString && isFloat(part) }))
      .sort((a, b) => this.#matchRank(a.part) - this.#matchRank(b.part));
  }

  /**
   * Tries to encode a value as one member of a union. Returns true on success, false if the value
   * is of another kind, or the error for a mismatch inside the value. The cheap checks come first,
   * because creating an exception for each item of a long list would block the event loop for
   * seconds.
   */
  #tryWrite(type: LayoutType, value: unknown, depth: number): boolean | ValueMismatch {
    const resolved = this.#resolve(type);
    if (resolved.kind === 'literals' && findLiteral(resolved.values, value) < 0) return false;
    if (resolved.kind === 'composite' && ARRAY_TYPES.has(resolved.name) && !Array.isArray(value)) return false;
    if (needsObject(resolved) && (typeof value !== 'object' || value === null || Array.isArray(value))) return false;
    try {
      if (resolved.kind === 'scalar') return tryWriteScalar(this.#writer, resolved.name, value);
      this.#write(resolved, value, depth);
      return true;
    } catch (error) {
      if (!(error instanceof ValueMismatch)) throw error;
      return error;
    }
  }

  /**
   * Ranks a union member by how many JSON values it accepts; lower ranks are tried first. Literals
   * and dates, for example, are strings in JSON, so they must be tried before `string`.
   */
  #matchRank(type: LayoutType): number {
    const resolved = this.#resolve(type);
    if (resolved.kind === 'literals') return 0;
    if (resolved.kind === 'scalar')
      return isTypedArrayName(resolved.name) ? 8 : (SCALAR_MATCH_RANKS[resolved.name] ?? 2);
    return resolved.kind === 'composite' ? 6 : 7;
  }

  #writeTuple({ parts }: LayoutComposite, items: readonly unknown[], depth: number): void {
    const { required, optional, rest } = tupleParts(parts);
    const isFitting = items.length >= required.length && (rest !== undefined || items.length <= parts.length);
    if (!isFitting)
      throw mismatch(
        items,
        `an array of ${required.length}${rest ? ' or more' : optional.length > 0 ? ` to ${parts.length}` : ''} items`,
      );
    required.forEach((type, index) => {
      this.#writeItem(type, items[index], { depth, index });
    });
    if (rest === undefined && optional.length === 0 && required.length > 0) return;
    this.#writer.writeVarint(items.length - required.length);
    for (let index = required.length; index < items.length; index++)
      this.#writeItem((optional[index - required.length] ?? rest) as LayoutType, items[index], { depth, index });
  }
}

function findLiteral(literals: readonly LayoutLiteral[], value: unknown): number {
  return literals.findIndex((literal) => isLiteralJson(literal, value));
}

function needsObject(type: ResolvedType): boolean {
  // Within a union that has a compact encoding, a self-describing member is always an object.
  if (isDescribed(type)) return true;
  return type.kind === 'struct' || type.kind === 'union' || (type.kind === 'composite' && type.name === 'record');
}

/**
 * The members of a union, with the cached results of trying them. Without the cache, each enclosing
 * union could double the number of attempts for a nested value.
 */
interface UnionState {
  readonly members: readonly Member[];
  /**
   * For each object that did not fit the first member: the member that it fits, or an empty list if
   * it fits none.
   */
  readonly membersByObject: Map<unknown, readonly Member[]>;
  /** The most recent primitive value that fit no member. */
  lastRejected: unknown;
}

const NO_VALUE = Symbol('nothing');

/** A member of a union. */
interface Member {
  readonly part: LayoutType;
  readonly index: number;
  /**
   * True for a floating-point member of a union that also has a string member. A string such as
   * `NaN` is then encoded as a string, not as a number.
   */
  readonly skipsText: boolean;
}

interface SortedFields {
  readonly names: ReadonlySet<string>;
  /** The fields that were removed from the type. Older clients may still send them. */
  readonly removed: readonly LayoutField[];
  readonly required: readonly PreparedField[];
  /** The optional fields, by name. */
  readonly bits: ReadonlyMap<string, PresenceBit>;
}

/** An optional field and its presence bit. */
interface PresenceBit {
  readonly field: PreparedField;
  readonly word: number;
  readonly bit: number;
}

function compareBitPositions(a: PresenceBit, b: PresenceBit): number {
  return a.word - b.word || a.bit - b.bit;
}

/** A field, with the encoder of its type already looked up if the type is a scalar. */
interface PreparedField extends Pick<LayoutField, 'name' | 'type'> {
  readonly scalar: JsonScalar | undefined;
}

const sortedFields = memoize((fields: readonly LayoutField[]): SortedFields => {
  const prepare = ({ name, type }: LayoutField): PreparedField => ({
    name,
    type,
    scalar: type.kind === 'scalar' ? findScalar(type.name) : undefined,
  });
  const names = new Set(fields.filter((field) => !field.isReserved).map(({ name }) => name));
  const optional = optionalWords(fields).flatMap((group, word) =>
    group.flatMap((field, bit) => (field.isReserved ? [] : [{ field: prepare(field), word, bit }])),
  );
  const bits = new Map(optional.map((bit) => [bit.field.name, bit]));
  return {
    names,
    removed: fields.filter((field) => field.isReserved),
    required: fields.filter((field) => !field.optional).map(prepare),
    bits,
  };
});

/**
 * Throws if a key is neither a current nor a removed field. A misspelled field name would otherwise
 * be silently ignored.
 */
function expectKnownKeys(
  { names: known, removed }: SortedFields,
  keys: readonly string[],
  discriminant?: string,
): void {
  const unknown = keys.find(
    (key) => key !== discriminant && !known.has(key) && !removed.some(({ name }) => name === key),
  );
  if (unknown === undefined) return;
  throw new ValueMismatch(
    known.size === 0 ? 'no such field: there are none' : `no such field, only ${[...known].join(', ')}`,
    [unknown],
  );
}

function ownProperty(object: Readonly<Record<string, unknown>>, name: string): unknown {
  return Object.hasOwn(object, name) ? object[name] : undefined;
}

function expectObject(value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw mismatch(value, 'an object');
  return value as Record<string, unknown>;
}

function expectList(value: unknown): readonly unknown[] {
  if (!Array.isArray(value)) throw mismatch(value, 'a list');
  return value;
}

function expectPair(value: unknown): readonly unknown[] {
  if (!Array.isArray(value) || value.length !== 2) throw mismatch(value, 'a pair [key, value]');
  return value;
}

const TEXT: LayoutType = { kind: 'scalar', name: 'string' };
const SCALAR_MATCH_RANKS: Readonly<Record<string, number>> = {
  date: 1,
  string: 3,
  bigint: 4,
  int64: 4,
  uint64: 4,
  bytes: 5,
  json: 9,
};

/** The composite types that JSON can represent only as an array. */
const ARRAY_TYPES: ReadonlySet<string> = new Set(['list', 'set', 'tuple']);
