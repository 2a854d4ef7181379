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
import { optionalWords, remembered, tupleParts } from '../values/type-parts.ts';
import type { ResolvedType } from './dynamic-method.ts';
import { findScalar, isLiteralJson, type JsonScalar, tryWriteScalar, writeScalar } from './json-scalars.ts';
import { reviveJson } from './revive-json.ts';
import { fromSchemaJson } from './schema-json.ts';

/**
 * Writes a value of JSON as generated code writes the value that it stands for. Methods throw a
 * `ValueMismatch`.
 */
export class ValueWriter {
  readonly #writer: ByteWriter;
  readonly #resolve: (type: LayoutType) => ResolvedType;
  /** Worked out once for each type, because a message may have thousands of its values. */
  readonly #choices = new Map<readonly LayoutType[], Choice>();

  constructor(writer: ByteWriter, resolve: (type: LayoutType) => ResolvedType) {
    this.#writer = writer;
    this.#resolve = resolve;
  }

  /** An object or union that is the whole message has no length before it. */
  writeMessage(type: LayoutType, value: unknown): void {
    const bare = this.#resolve(type);
    if (bare.kind === 'struct' || bare.kind === 'union') this.#writeBody(bare, value, 0);
    else if (isDescribed(bare)) this.#writeDescribed(bare, value);
    else this.#write(bare, value, 0);
  }

  #writeDescribed(type: LayoutType, value: unknown): void {
    writeAny(this.#writer, conform(value, type, { resolve: this.#resolve, fromJson: reviveJson }));
  }

  #write(type: LayoutType, value: unknown, depth: number): void {
    const bare = this.#resolve(type);
    switch (bare.kind) {
      case 'scalar':
        return writeScalar(this.#writer, bare.name, value);
      case 'literals': {
        const index = findLiteral(bare.values, value);
        if (index < 0) throw mismatch(value, bare.values);
        return this.#writer.writeVarint(index);
      }
      case 'struct':
      case 'union': {
        const start = openStruct(this.#writer);
        this.#writeBody(bare, value, depth + 1);
        return closeStruct(this.#writer, start);
      }
      case 'composite':
        return this.#writeComposite(bare, value, depth);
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
    // Most objects have just their required fields, in order. Those need no lookup by name.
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
      if (object[key] !== null || this.#holdsNull(bit.field.type)) present.push(bit);
    }
    if (present.length === 0) return;
    this.#writePresence(present.sort(inOrder));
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

  /** Writes the presence words, up to the last one that is not 0. */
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
        const isPresent = value === null ? type.name === 'undefinable' && this.#holdsNull(first) : value !== undefined;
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

  #holdsNull(type: LayoutType): boolean {
    const bare = this.#resolve(type);
    if (bare.kind !== 'composite') return this.#isScalar(bare, 'json') || this.#isScalar(bare, 'null');
    const isUnion = bare.name === 'undefinable' || bare.name === 'choice' || bare.name === 'anyOf';
    return bare.name === 'nullable' || (isUnion && bare.parts.some((part) => this.#holdsNull(part)));
  }

  #isScalar(type: LayoutType, name: string): boolean {
    const bare = this.#resolve(type);
    return bare.kind === 'scalar' && bare.name === name;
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

  /** As the first member that accepts the value. */
  #writeChoice({ parts }: LayoutComposite, value: unknown, depth: number): void {
    const start = this.#writer.position;
    const choice = this.#choices.get(parts) ?? this.#addChoice(parts);
    const isObject = typeof value === 'object';
    const members =
      choice.refused === value ? [] : ((isObject ? choice.retries.get(value) : undefined) ?? choice.members);
    const errors: ValueMismatch[] = [];
    for (const member of members) {
      if (member.skipsText && typeof value === 'string') continue;
      this.#writer.writeVarint(member.index);
      const outcome = this.#tryWrite(member.part, value, depth);
      if (outcome instanceof ValueMismatch) errors.push(outcome);
      if (outcome === true) {
        if (isObject && member !== members[0]) choice.retries.set(value, [member]);
        return;
      }
      this.#writer.position = start;
    }
    if (isObject) choice.retries.set(value, []);
    else choice.refused = value;
    // If the value is of the kind of only one member, that one can say what is wrong inside it.
    if (errors.length === 1) throw errors[0];
    throw mismatch(value, parts.map((part) => layoutText(part, 'readable').replace(/#\d+/gu, 'object')).join(' or '));
  }

  #addChoice(parts: readonly LayoutType[]): Choice {
    const choice: Choice = { members: this.#narrowFirst(parts), retries: new Map(), refused: NOTHING };
    this.#choices.set(parts, choice);
    return choice;
  }

  #narrowFirst(parts: readonly LayoutType[]): readonly Member[] {
    const hasString = parts.some((part) => this.#isScalar(part, 'string'));
    const isFloat = (part: LayoutType): boolean => this.#isScalar(part, 'number') || this.#isScalar(part, 'float32');
    return parts
      .map((part, index) => ({ part, index, skipsText: hasString && isFloat(part) }))
      .sort((a, b) => this.#breadth(a.part) - this.#breadth(b.part));
  }

  /**
   * Avoids errors where it can: one for each item of a long list would block the event loop for
   * seconds.
   */
  #tryWrite(type: LayoutType, value: unknown, depth: number): boolean | ValueMismatch {
    const bare = this.#resolve(type);
    if (bare.kind === 'literals' && findLiteral(bare.values, value) < 0) return false;
    if (bare.kind === 'composite' && ARRAYS.has(bare.name) && !Array.isArray(value)) return false;
    if (needsObject(bare) && (typeof value !== 'object' || value === null || Array.isArray(value))) return false;
    try {
      if (bare.kind === 'scalar') return tryWriteScalar(this.#writer, bare.name, value);
      this.#write(bare, value, depth);
      return true;
    } catch (error) {
      if (!(error instanceof ValueMismatch)) throw error;
      return error;
    }
  }

  /** Literals, dates and others look like text in JSON, so narrow types are tried first. */
  #breadth(type: LayoutType): number {
    const bare = this.#resolve(type);
    if (bare.kind === 'literals') return 0;
    if (bare.kind === 'scalar') return isTypedArrayName(bare.name) ? 8 : (SCALAR_BREADTH[bare.name] ?? 2);
    return bare.kind === 'composite' ? 6 : 7;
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
  // In a compact union, only objects describe themselves.
  if (isDescribed(type)) return true;
  return type.kind === 'struct' || type.kind === 'union' || (type.kind === 'composite' && type.name === 'record');
}

/**
 * A union, with the outcomes of its attempts. Without those, each union around it could double the
 * attempts.
 */
interface Choice {
  readonly members: readonly Member[];
  /** For objects that did not fit the first member: the one that they fit, or none. */
  readonly retries: Map<unknown, readonly Member[]>;
  /** The latest value that was no object and fit no member. */
  refused: unknown;
}

const NOTHING = Symbol('nothing');

/** A member of a union. */
interface Member {
  readonly part: LayoutType;
  readonly index: number;
  /** Beside a string, the text `NaN` is no number. */
  readonly skipsText: boolean;
}

interface SortedFields {
  readonly names: ReadonlySet<string>;
  /** Earlier clients still send these. */
  readonly removed: readonly LayoutField[];
  readonly required: readonly PreparedField[];
  /** The optional ones by name. */
  readonly bits: ReadonlyMap<string, PresenceBit>;
}

/** An optional field and its presence bit. */
interface PresenceBit {
  readonly field: PreparedField;
  readonly word: number;
  readonly bit: number;
}

function inOrder(a: PresenceBit, b: PresenceBit): number {
  return a.word - b.word || a.bit - b.bit;
}

/** A field, and its type if that is a scalar. */
interface PreparedField extends Pick<LayoutField, 'name' | 'type'> {
  readonly scalar: JsonScalar | undefined;
}

const sortedFields = remembered((fields: readonly LayoutField[]): SortedFields => {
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

/** Throws at a field that has never existed: a misspelled name would otherwise be ignored. */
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
const SCALAR_BREADTH: Readonly<Record<string, number>> = {
  date: 1,
  string: 3,
  bigint: 4,
  int64: 4,
  uint64: 4,
  bytes: 5,
  json: 9,
};

/** What JSON can only have as an array. */
const ARRAYS: ReadonlySet<string> = new Set(['list', 'set', 'tuple']);
