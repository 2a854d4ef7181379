import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import {
  isDescribed,
  type LayoutComposite,
  type LayoutField,
  type LayoutLiteral,
  type LayoutStruct,
  type LayoutType,
  type LayoutUnion,
} from '../type-layout/layout.ts';
import { readAny } from '../values/any.ts';
import {
  checkReadDepth,
  checkTupleCount,
  enterStruct,
  leaveStruct,
  readNextPresence,
  readPresence,
  setEntry,
  skipPresence,
  unknownVariant,
} from '../values/containers.ts';
import { readBoolean, readLiteral } from '../values/scalars.ts';
import { readText } from '../values/text.ts';
import { optionalWords, tupleParts } from '../values/type-parts.ts';
import type { ResolvedType } from './dynamic-method.ts';
import { literalJson, readScalar, toJson, toObject } from './json-scalars.ts';

/** Decodes the binary encoding of generated code into JSON values, guided by a layout. */
export class ValueReader {
  /**
   * The path to the value that is being decoded. After an error, it leads to the value that failed.
   */
  readonly path: (string | number)[] = [];
  readonly #reader: ByteReader;
  readonly #resolve: (type: LayoutType) => ResolvedType;

  constructor(reader: ByteReader, resolve: (type: LayoutType) => ResolvedType) {
    this.#reader = reader;
    this.#resolve = resolve;
  }

  /**
   * Decodes a whole message. Unlike a nested object or union, a top-level one has no length prefix.
   */
  readMessage(type: LayoutType): unknown {
    const resolved = this.#resolve(type);
    if (isDescribed(resolved)) return toJson(readAny(this.#reader));
    return resolved.kind === 'struct' || resolved.kind === 'union'
      ? this.#readBody(resolved, 0)
      : this.#read(resolved, 0);
  }

  #read(type: LayoutType, depth: number): unknown {
    const resolved = this.#resolve(type);
    switch (resolved.kind) {
      case 'scalar':
        return readScalar(this.#reader, resolved.name);
      case 'literals':
        return this.#literal(readLiteral(this.#reader, resolved.values));
      case 'struct':
      case 'union': {
        const end = enterStruct(this.#reader);
        const value = this.#readBody(resolved, depth + 1);
        leaveStruct(this.#reader, end);
        return value;
      }
      case 'composite':
        return this.#readComposite(resolved, depth);
    }
  }

  #readField(name: string, type: LayoutType, depth: number): unknown {
    this.path.push(name);
    const value = this.#read(type, depth);
    this.path.pop();
    return value;
  }

  #readBody(type: LayoutStruct | LayoutUnion, depth: number): unknown {
    checkReadDepth(depth);
    if (type.kind === 'struct') return this.#readFields(type.fields, {}, depth);
    const index = this.#reader.readVarint();
    const variant = type.variants[index];
    if (variant === undefined) throw unknownVariant(type.discriminant, index);
    const object: Record<string, unknown> = {};
    this.#set(object, type.discriminant, this.#literal(variant.tag));
    return this.#readFields(variant.fields, object, depth);
  }

  #readFields(fields: readonly LayoutField[], object: Record<string, unknown>, depth: number): unknown {
    // Charge the decode budget one byte per declared field, even if the field is absent. Otherwise,
    // a layout with thousands of optional fields could make a list of empty objects very slow to
    // decode.
    this.#reader.take(fields.length);
    for (const { name, type, optional } of fields)
      if (!optional) this.#set(object, name, this.#readField(name, type, depth));
    const groups = optionalWords(fields);
    if (groups.length === 0) return object;
    const words: number[] = [];
    for (const _ of groups) {
      const previous = words.at(-1);
      words.push(previous === undefined ? readPresence(this.#reader) : readNextPresence(this.#reader, previous));
    }
    skipPresence(this.#reader, words.at(-1) as number);
    for (const [index, group] of groups.entries()) {
      if (words[index] === 0) continue;
      for (const [bit, { name, type, isReserved }] of group.entries()) {
        if (((words[index] as number) & (2 ** bit)) === 0) continue;
        const value = this.#readField(name, type, depth);
        if (!isReserved) this.#set(object, name, value);
      }
    }
    return object;
  }

  #literal(literal: LayoutLiteral): unknown {
    const json = literalJson(literal);
    if (typeof json === 'string') this.#chargeLayoutText(json);
    return json;
  }

  #set(object: Record<string, unknown>, name: string, value: unknown): void {
    this.#reader.take(FIELD_MEMORY);
    this.#chargeLayoutText(name);
    setEntry(object, name, value);
  }

  /**
   * Charges the decode budget for a long field name or literal from the layout. The peer sends such
   * a string only once, but the JSON output repeats it for every use.
   */
  #chargeLayoutText({ length }: string): void {
    if (length > UNCHARGED_TEXT_LENGTH) this.#reader.take(length - UNCHARGED_TEXT_LENGTH);
  }

  #readComposite(type: LayoutComposite, depth: number): unknown {
    const [first, second] = type.parts as [LayoutType, LayoutType];
    switch (type.name) {
      case 'nullable':
      case 'undefinable':
        return readBoolean(this.#reader) ? this.#read(first, depth) : null;
      case 'list':
      case 'set':
        return this.#readItems(() => this.#read(first, depth));
      case 'record':
        return toObject(this.#readItems(() => [readText(this.#reader), this.#read(first, depth)]));
      case 'map': {
        const entries = this.#readItems((): [unknown, unknown] => [
          this.#read(first, depth),
          this.#read(second, depth),
        ]);
        const key = this.#resolve(first);
        return key.kind === 'scalar' && key.name === 'string' ? toObject(entries as [string, unknown][]) : entries;
      }
      case 'choice': {
        const index = this.#reader.readVarint();
        const member = type.parts[index];
        if (member === undefined) throw unknownVariant('the union', index);
        return this.#read(member, depth);
      }
      case 'tuple':
        return this.#readTuple(type, depth);
      case 'anyOf':
      case 'open': {
        const end = enterStruct(this.#reader);
        const value = toJson(readAny(this.#reader));
        leaveStruct(this.#reader, end);
        return value;
      }
      case 'any':
        // An empty message represents `undefined`.
        return this.#reader.remaining === 0 ? undefined : toJson(readAny(this.#reader));
      default:
        throw new MalformedBytesError(`the server's layout has a type that this version does not know: ${type.name}`);
    }
  }

  #readItems<T>(read: () => T): T[] {
    const items: T[] = [];
    for (let count = this.#reader.readCount(); items.length < count; ) {
      this.path.push(items.length);
      items.push(read());
      this.path.pop();
    }
    return items;
  }

  #readTuple({ parts }: LayoutComposite, depth: number): unknown {
    this.#reader.take(ARRAY_MEMORY + FIELD_MEMORY * parts.length);
    const { required, optional, rest } = tupleParts(parts);
    const values = required.map((part) => this.#read(part, depth));
    if (rest === undefined && optional.length === 0 && required.length > 0) return values;
    const count = this.#reader.readCount();
    if (rest === undefined) checkTupleCount(count, optional.length);
    for (let i = 0; i < count; i++) values.push(this.#read((optional[i] ?? rest) as LayoutType, depth));
    return values;
  }
}

/** The bytes that an array, and each field or item, are charged to the decode budget. */
const ARRAY_MEMORY = 48;
const FIELD_MEMORY = 8;

const UNCHARGED_TEXT_LENGTH = 32;
