import { type ByteReader, MalformedBytesError } from '../../util/byte-reader.ts';
import type { ByteWriter } from '../../util/byte-writer.ts';
import {
  type SchemaField,
  type SchemaLiteral,
  type SchemaStruct,
  type SchemaType,
  type SchemaUnion,
  schemaText,
} from '../../util/schema/schema.ts';
import { writeAny } from '../values/any.ts';
import { checkWriteDepth, closeStruct, MORE, openStruct } from '../values/containers.ts';
import { mismatch, ValueMismatch, within } from '../values/mismatch.ts';
import type { ResolvedType } from './dynamic-method.ts';
import { conversionNs, isLiteralJson, tryWriteScalar, writeScalar } from './json-scalars.ts';
import { optionalWords, tupleParts } from './type-parts.ts';

type Composite = Extract<SchemaType, { readonly kind: 'composite' }>;

/** Writes a value of JSON as generated code writes the value that it stands for. Methods throw a `ValueMismatch`. */
export class ValueWriter {
  readonly #writer: ByteWriter;
  readonly #resolve: (type: SchemaType) => ResolvedType;
  readonly #budget: Budget | undefined;
  /** Attempts to write a member of a union that ended with an error. Each union within another one can double them. */
  #errors = 0;
  /** Objects that fit no member of a union. The unions around them would otherwise try them again and again. */
  readonly #refused = new Map<unknown, readonly SchemaType[]>();
  /** Worked out once for each type, because a message may have thousands of its values. */
  readonly #members = new Map<readonly SchemaType[], readonly Member[]>();
  readonly #fields = new Map<readonly SchemaField[], SortedFields>();

  /** @param budget is charged for work that the size of the JSON does not limit */
  constructor(writer: ByteWriter, resolve: (type: SchemaType) => ResolvedType, budget?: Budget) {
    this.#budget = budget;
    this.#writer = writer;
    this.#resolve = resolve;
  }

  /** An object or union that is the whole message has no length before it. */
  writeMessage(type: SchemaType, value: unknown): void {
    const bare = this.#resolve(type);
    if (bare.kind === 'struct' || bare.kind === 'union') this.#writeBody(bare, value, 0);
    else this.#write(bare, value, 0);
  }

  #write(type: SchemaType, value: unknown, depth: number): void {
    const bare = this.#resolve(type);
    switch (bare.kind) {
      case 'scalar':
        this.#budget?.take(0, conversionNs(bare.name, value));
        return writeScalar(this.#writer, bare.name, value);
      case 'literals': {
        const index = this.#findLiteral(bare.values, value);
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

  #findLiteral(literals: readonly SchemaLiteral[], value: unknown): number {
    let ns = 0;
    const index = literals.findIndex((literal) => {
      ns += typeof literal === 'bigint' ? BIGINT_COMPARISON_NS : COMPARISON_NS;
      return isLiteralJson(literal, value);
    });
    this.#budget?.take(0, ns);
    return index;
  }

  #writeBody(type: SchemaStruct | SchemaUnion, value: unknown, depth: number): void {
    checkWriteDepth(depth);
    const object = expectObject(value);
    if (type.kind === 'struct') return this.#writeFields(type.fields, object, { depth });
    const { discriminant, variants } = type;
    const tag = ownProperty(object, discriminant);
    const index = variants.findIndex((variant) => isLiteralJson(variant.tag, tag));
    this.#budget?.take(0, Math.max(0, index) * COMPARISON_NS);
    const variant = variants[index];
    if (variant === undefined) {
      const tags = variants.map((one) => one.tag);
      throw mismatch(tag, tags, discriminant);
    }
    this.#writer.writeVarint(index);
    this.#writeFields(variant.fields, object, { depth, discriminant });
  }

  #writeFields(
    fields: readonly SchemaField[],
    object: Readonly<Record<string, unknown>>,
    { depth, discriminant }: { readonly depth: number; readonly discriminant?: string },
  ): void {
    const { names, required, places } = remembered(this.#fields, fields, () => sortFields(fields));
    const keys = expectKnownKeys(names, object, discriminant);
    this.#budget?.take(0, fields.length * FIELD_NS);
    const write = ({ name, type }: SchemaField): void => {
      try {
        this.#write(type, ownProperty(object, name), depth);
      } catch (error) {
        throw within(error, name);
      }
    };
    for (const field of required) write(field);
    const present: Place[] = [];
    for (const key of keys) {
      const place = places.get(key);
      if (place !== undefined && object[key] !== undefined) present.push(place);
    }
    if (present.length === 0) return;
    this.#budget?.take(0, present.length * OPTIONAL_NS);
    this.#writePresence(present.sort(inOrder));
    for (const { field } of present) write(field);
  }

  /** Writes the presence words, up to the last one that is not 0. */
  #writePresence(present: readonly Place[]): void {
    let index = 0;
    let bits = 0;
    for (const { word, bit } of present) {
      for (; index < word; index++, bits = 0) this.#writer.writeVarint(bits + MORE);
      bits |= 1 << bit;
    }
    this.#writer.writeVarint(bits);
  }

  #writeComposite(type: Composite, value: unknown, depth: number): void {
    const [first, second] = type.parts as [SchemaType, SchemaType];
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
      case 'choice':
        return this.#writeChoice(type, value, depth);
      case 'tuple':
        return this.#writeTuple(type, expectList(value), depth);
      case 'any':
        return writeAny(this.#writer, value);
      default:
        throw new MalformedBytesError(`the server's layout has a type that this version does not know: ${type.name}`);
    }
  }

  #holdsNull(type: SchemaType): boolean {
    const bare = this.#resolve(type);
    return bare.kind === 'composite' ? bare.name === 'nullable' : this.#isScalar(bare, 'json') || this.#isScalar(bare, 'null');
  }

  #isScalar(type: SchemaType, name: string): boolean {
    const bare = this.#resolve(type);
    return bare.kind === 'scalar' && bare.name === name;
  }

  #writeItems(items: readonly unknown[], type: SchemaType, depth: number): void {
    this.#writer.writeVarint(items.length);
    items.forEach((item, index) => {
      this.#writeItem(type, item, { depth, index });
    });
  }

  #writeItem(type: SchemaType, item: unknown, { depth, index }: { readonly depth: number; readonly index: number }): void {
    try {
      this.#write(type, item, depth);
    } catch (error) {
      throw within(error, index);
    }
  }

  #writeEntries(entries: readonly (readonly unknown[])[], [keyType, valueType]: readonly [SchemaType, SchemaType], depth: number): void {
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
  #writeChoice({ parts }: Composite, value: unknown, depth: number): void {
    const start = this.#writer.position;
    const members = this.#refused.get(value) === parts ? [] : remembered(this.#members, parts, () => this.#narrowFirst(parts));
    for (const { part, index, skipsText } of members) {
      this.#budget?.take(0, MEMBER_NS);
      if (skipsText && typeof value === 'string') continue;
      this.#writer.writeVarint(index);
      if (this.#tryWrite(part, value, depth)) return;
      this.#budget?.take(0, (this.#writer.position - start) * DISCARDED_BYTE_NS);
      this.#writer.position = start;
    }
    if (typeof value === 'object') this.#refused.set(value, parts);
    throw mismatch(value, parts.map((part) => schemaText(part, 'readable')).join(' or '));
  }

  #narrowFirst(parts: readonly SchemaType[]): readonly Member[] {
    const hasString = parts.some((part) => this.#isScalar(part, 'string'));
    const isFloat = (part: SchemaType): boolean => this.#isScalar(part, 'number') || this.#isScalar(part, 'float32');
    return parts
      .map((part, index) => ({ part, index, skipsText: hasString && isFloat(part) }))
      .sort((a, b) => this.#breadth(a.part) - this.#breadth(b.part));
  }

  /** Avoids errors where it can: one for each item of a long list would block the event loop for seconds. */
  #tryWrite(type: SchemaType, value: unknown, depth: number): boolean {
    const bare = this.#resolve(type);
    if (bare.kind === 'literals' && this.#findLiteral(bare.values, value) < 0) return false;
    if (bare.kind === 'composite' && ARRAYS.has(bare.name) && !Array.isArray(value)) return false;
    if (bare.kind === 'scalar') this.#budget?.take(0, conversionNs(bare.name, value));
    try {
      if (bare.kind === 'scalar') return tryWriteScalar(this.#writer, bare.name, value);
      this.#write(bare, value, depth);
      return true;
    } catch (error) {
      if (!(error instanceof ValueMismatch)) throw error;
      if (++this.#errors > MAX_ERRORS)
        throw new MalformedBytesError('it has too many unions whose members are hard to tell apart; send it in several messages');
      return false;
    }
  }

  /** Literals, dates and others look like text in JSON, so narrow types are tried first. */
  #breadth(type: SchemaType): number {
    const bare = this.#resolve(type);
    if (bare.kind === 'literals') return 0;
    if (bare.kind === 'scalar') return SCALAR_BREADTH[bare.name] ?? 2;
    return bare.kind === 'composite' ? 6 : 7;
  }

  #writeTuple({ parts }: Composite, items: readonly unknown[], depth: number): void {
    const { required, optional, rest } = tupleParts(parts);
    const isFitting = items.length >= required.length && (rest !== undefined || items.length <= parts.length);
    if (!isFitting)
      throw mismatch(items, `an array of ${required.length}${rest ? ' or more' : optional.length > 0 ? ` to ${parts.length}` : ''} items`);
    required.forEach((type, index) => {
      this.#writeItem(type, items[index], { depth, index });
    });
    if (rest === undefined && optional.length === 0 && required.length > 0) return;
    this.#writer.writeVarint(items.length - required.length);
    for (let index = required.length; index < items.length; index++)
      this.#writeItem((optional[index - required.length] ?? rest) as SchemaType, items[index], { depth, index });
  }
}

/** For what was written before a member of a union turned out not to fit. */
const DISCARDED_BYTE_NS = 30;

type Budget = Pick<ByteReader, 'take'>;

/** A member of a union. */
interface Member {
  readonly part: SchemaType;
  readonly index: number;
  /** Beside a string, the text `NaN` is no number. */
  readonly skipsText: boolean;
}

interface SortedFields {
  readonly names: ReadonlySet<string>;
  readonly required: readonly SchemaField[];
  /** The optional ones by name. */
  readonly places: ReadonlyMap<string, Place>;
}

/** An optional field and its presence bit. */
interface Place {
  readonly field: SchemaField;
  readonly word: number;
  readonly bit: number;
}

function inOrder(a: Place, b: Place): number {
  return a.word - b.word || a.bit - b.bit;
}

function sortFields(fields: readonly SchemaField[]): SortedFields {
  const names = new Set(fields.filter((field) => !field.isReserved).map(({ name }) => name));
  const optional = optionalWords(fields).flatMap((group, word) => group.map((field, bit) => ({ field, word, bit })));
  const places = new Map(optional.filter(({ field }) => !field.isReserved).map((place) => [place.field.name, place]));
  return { names, required: fields.filter((field) => !field.optional), places };
}

function remembered<TKey, TValue>(known: Map<TKey, TValue>, key: TKey, make: () => TValue): TValue {
  return known.get(key) ?? (known.set(key, make()).get(key) as TValue);
}

/** Throws at other fields: a misspelled name would otherwise be ignored. */
function expectKnownKeys(known: ReadonlySet<string>, object: Readonly<Record<string, unknown>>, discriminant?: string): string[] {
  const keys = Object.keys(object);
  const unknown = keys.find((key) => key !== discriminant && !known.has(key));
  if (unknown === undefined) return keys;
  throw new ValueMismatch(known.size === 0 ? 'no such field: there are none' : `no such field, only ${[...known].join(', ')}`, [unknown]);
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

/** For each literal that a value is compared with, and each field that an object could have. */
const COMPARISON_NS = 10;
const BIGINT_COMPARISON_NS = 500;
const FIELD_NS = 50;

/** For each optional field that is present, and each member of a union that is tried. */
const OPTIONAL_NS = 1_000;
const MEMBER_NS = 400;

/** They take about 30 ms. */
const MAX_ERRORS = 2_000;
const TEXT: SchemaType = { kind: 'scalar', name: 'string' };
const SCALAR_BREADTH: Readonly<Record<string, number>> = { date: 1, string: 3, bigint: 4, int64: 4, uint64: 4, bytes: 5, json: 9 };

/** What JSON can only have as an array. */
const ARRAYS: ReadonlySet<string> = new Set(['list', 'set', 'tuple']);
