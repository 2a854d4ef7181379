import { isBytes, isMapObject, isSetObject } from '../../base/util/built-ins.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { TYPED_ARRAY_NAMES } from '../layout/typed-array-names.ts';
import { checkKey, watchCollisions } from './collisions.ts';
import {
  checkDistinct,
  checkReadDepth,
  checkWriteDepth,
  createObjectFactory,
  ENTRY_MEMORY,
  INDEX_MEMORY,
  isLargeIndex,
  isRecord,
  isSmallIndex,
  type ObjectFactory,
  setEntry,
} from './containers.ts';
import { areSameKeys, type KeyList, KeyListCache } from './known-keys.ts';
import { mismatch, within } from './mismatch.ts';
import { readBigint, writeBigint } from './numbers.ts';
import { readBytes, readDate, writeDate } from './scalars.ts';
import { readText, writeText } from './text.ts';
import { readTypedArray, typedArrayNameOf, writeTypedArray } from './typed-arrays.ts';

/**
 * This file implements the self-describing binary format, which needs no schema to decode. It is
 * used for all messages of services without generated code, and for `Json` values in service
 * definitions.
 *
 * A value is encoded as one byte for its kind, followed by its content. An object is encoded as its
 * keys, followed by its values. If a recent object in the message had the same keys, a
 * back-reference replaces the keys, so a list of similar objects contains the keys only once.
 *
 * This type selects which values are allowed. `json` allows only JSON values, and omits properties
 * that are `undefined`. `all` also allows `undefined`, bigints, dates, bytes, typed arrays, sets
 * and maps.
 */
export type AnyKinds = 'json' | 'all';

/**
 * Encodes a value in the self-describing format.
 * @throws ValueMismatch for functions, class instances, and values that are nested too deep or
 * contain themselves
 */
export function writeAny(writer: ByteWriter, value: unknown, kinds: AnyKinds = 'all'): void {
  writeValue(writer, value, new MessageState(kinds));
}

/** Decodes a value that {@link writeAny} wrote. */
export function readAny(reader: ByteReader, kinds: AnyKinds = 'all'): unknown {
  return readValue(reader, new MessageState(kinds));
}

/** There is one cache for each set of kinds, because the sets charge differently for an object. */
const JSON_KEY_CACHE = new KeyListCache(writeKeys, (reader) => decodeKeys(reader, 'json'));
const KEY_CACHE = new KeyListCache(writeKeys, (reader) => decodeKeys(reader, 'all'));

/**
 * The state of encoding or decoding one message. It holds the recently used key lists, which the
 * encoder and the decoder update in the same way, so that back-references match.
 */
class MessageState<TList> {
  readonly kinds: AnyKinds;
  depth = 0;
  readonly #recentKeyLists: TList[] = [];
  #nextSlot = 0;
  #fieldCount = 0;
  #ObjectFactory: ObjectFactory | undefined;
  /** The number of key lists that were added since `#ObjectFactory` was created. */
  #listsSinceFactory = 0;

  constructor(kinds: AnyKinds) {
    this.kinds = kinds;
  }

  /**
   * Stores the keys of an object for later back-references, and returns them. When all slots
   * are in use, the oldest list is replaced.
   */
  add(list: TList): TList {
    const keyListSlot = this.#nextSlot;
    this.#recentKeyLists[keyListSlot] = list;
    this.#nextSlot = (keyListSlot + 1) % MAX_KEY_LISTS;
    if (++this.#listsSinceFactory === KEY_LISTS_PER_FACTORY) this.#ObjectFactory = undefined;
    return list;
  }

  /**
   * Creates an empty object that will get `fields` properties.
   *
   * Objects with the same keys use little memory because they share a V8 hidden class. But V8
   * remembers only a limited number of hidden classes that derive from `{}` (its transitions), and
   * a peer can use them up by sending many different keys. A message with many fields therefore
   * creates its objects from a fresh constructor, which has its own transitions.
   */
  createRecord(fields: number): Record<string, unknown> {
    this.#fieldCount += fields;
    if (this.#fieldCount <= MAX_ORDINARY_FIELDS) return {};
    if (this.#ObjectFactory === undefined) {
      this.#ObjectFactory = createObjectFactory();
      this.#listsSinceFactory = 0;
    }
    return new this.#ObjectFactory();
  }

  /** Returns the slot that holds the same list of keys, or -1 if there is none. */
  find(this: WriteState, keys: readonly string[]): number {
    for (let slot = 0; slot < this.#recentKeyLists.length; slot++)
      if (areSameKeys(this.#recentKeyLists[slot] as readonly string[], keys)) return slot;
    return -1;
  }

  at(slot: number): TList {
    const keys = this.#recentKeyLists[slot];
    if (keys === undefined)
      throw new MalformedBytesError(`an object refers to the keys of another, but there is no number ${slot}`);
    return keys;
  }
}

type WriteState = MessageState<readonly string[]>;
type ReadState = MessageState<KeyList>;

function writeValue(writer: ByteWriter, value: unknown, state: WriteState): void {
  // V8 turns each comparison into a type check, whereas `switch (typeof value)` calls a built-in.
  if (typeof value === 'string') {
    writer.writeUint8(TEXT_KIND);
    writeText(writer, value);
    return;
  }
  if (typeof value === 'number') return writeAnyNumber(writer, value);
  if (typeof value === 'boolean') return writer.writeUint8(value ? TRUE_KIND : FALSE_KIND);
  if (value === null) return writer.writeUint8(NULL_KIND);
  if (typeof value === 'object') return writeObject(writer, value, state);
  if (state.kinds === 'json') throw mismatch(value, 'a JSON value');
  if (value === undefined) return writer.writeUint8(UNDEFINED_KIND);
  if (typeof value !== 'bigint') throw mismatch(value, 'plain data');
  writer.writeUint8(BIGINT_KIND);
  if (!writeBigint(writer, value)) throw mismatch(value, 'a bigint');
}

/**
 * Encodes a number. Most numbers are small non-negative integers, which take one or two bytes as a
 * varint instead of eight as a float.
 */
function writeAnyNumber(writer: ByteWriter, value: number): void {
  if (value >>> 0 === value && !Object.is(value, -0)) {
    writer.writeUint8(INTEGER_KIND);
    writer.writeVarint(value);
  } else {
    writer.writeUint8(NUMBER_KIND);
    writer.writeFloat64(value);
  }
}

function writeObject(writer: ByteWriter, value: object, state: WriteState): void {
  checkWriteDepth(++state.depth);
  if (Array.isArray(value)) {
    writer.writeUint8(LIST_KIND);
    writeItems(writer, value, state);
  } else if (isRecord(value)) {
    writeRecord(writer, value as Readonly<Record<string, unknown>>, state);
  } else {
    if (state.kinds === 'json') throw mismatch(value, 'a JSON value');
    writeInstance(writer, value, state);
  }
  state.depth--;
}

function writeItems(writer: ByteWriter, items: readonly unknown[], state: WriteState): void {
  writer.writeVarint(items.length);
  for (let i = 0; i < items.length; i++) {
    try {
      writeValue(writer, items[i], state);
    } catch (error) {
      throw within(error, i);
    }
  }
}

function writeRecord(writer: ByteWriter, record: Readonly<Record<string, unknown>>, state: WriteState): void {
  let keys = Object.keys(record);
  if (state.kinds === 'json') keys = keys.filter((key) => record[key] !== undefined);
  const keyListSlot = state.find(keys);
  if (keyListSlot === -1) {
    writer.writeUint8(RECORD_KIND);
    KEY_CACHE.write(writer, keys);
    state.add(keys);
  } else {
    writer.writeUint8(REUSED_KEYS_KIND + keyListSlot);
  }
  for (const key of keys) {
    try {
      writeValue(writer, record[key], state);
    } catch (error) {
      throw within(error, key);
    }
  }
}

function writeKeys(writer: ByteWriter, keys: readonly string[]): void {
  writer.writeVarint(keys.length);
  for (const key of keys) writeText(writer, key);
}

/**
 * Encodes an instance of one of the supported classes: a byte array, typed array, Set, Map or Date.
 */
function writeInstance(writer: ByteWriter, value: object, state: WriteState): void {
  const arrayName = typedArrayNameOf(value);
  if (isBytes(value)) {
    writer.writeUint8(BYTES_KIND);
    writer.writeBytes(value);
  } else if (arrayName !== undefined) {
    writer.writeUint8(FIRST_TYPED_ARRAY_KIND + TYPED_ARRAY_NAMES.indexOf(arrayName));
    writeTypedArray(writer, value, arrayName);
  } else if (isSetObject(value)) {
    writer.writeUint8(SET_KIND);
    writeItems(writer, [...value], state);
  } else if (isMapObject(value)) {
    writer.writeUint8(MAP_KIND);
    writeItems(writer, [...value.keys()], state);
    writeItems(writer, [...value.values()], state);
  } else {
    writer.writeUint8(DATE_KIND);
    if (!writeDate(writer, value)) throw mismatch(value, 'plain data');
  }
}

function readValue(reader: ByteReader, state: ReadState): unknown {
  const valueKind = reader.readUint8();
  switch (valueKind) {
    case NULL_KIND:
      return null;
    case FALSE_KIND:
      return false;
    case TRUE_KIND:
      return true;
    case NUMBER_KIND:
      return reader.readFloat64();
    case INTEGER_KIND:
      return reader.readVarint();
    case TEXT_KIND:
      return readText(reader);
    default:
  }
  if (state.kinds === 'json' && valueKind > RECORD_KIND && valueKind < REUSED_KEYS_KIND)
    throw new MalformedBytesError(`a JSON value has no kind ${valueKind}`);
  if (valueKind === UNDEFINED_KIND) return undefined;
  if (valueKind === BIGINT_KIND) return readBigint(reader);
  checkReadDepth(++state.depth);
  const value = readObject(reader, valueKind, state);
  state.depth--;
  return value;
}

function readObject(reader: ByteReader, kind: number, state: ReadState): unknown {
  if (kind >= REUSED_KEYS_KIND) return readRecord(reader, state.at(kind - REUSED_KEYS_KIND), state);
  switch (kind) {
    case LIST_KIND:
      return readItems(reader, state);
    case RECORD_KIND:
      return readRecord(reader, state.add((state.kinds === 'json' ? JSON_KEY_CACHE : KEY_CACHE).read(reader)), state);
    case BYTES_KIND:
      return readBytes(reader);
    case DATE_KIND:
      return readDate(reader);
    case SET_KIND:
      return readSet(reader, state);
    case MAP_KIND:
      return readMap(reader, state);
    default: {
      const arrayName = TYPED_ARRAY_NAMES[kind - FIRST_TYPED_ARRAY_KIND];
      if (arrayName === undefined) throw new MalformedBytesError(`a value has no kind ${kind}`);
      return readTypedArray(reader, arrayName);
    }
  }
}

function readItems(reader: ByteReader, state: ReadState): unknown[] {
  const itemCount = reader.readCount();
  const items = new Array<unknown>(itemCount);
  for (let i = 0; i < itemCount; i++) items[i] = readValue(reader, state);
  return items;
}

function decodeKeys(reader: ByteReader, kinds: AnyKinds): KeyList {
  const keyCount = reader.readCount(2);
  // Charge the decode budget for the hidden class that V8 creates for each new key. The charge is
  // capped, because V8 stores an object with many keys as a hash table instead.
  reader.take(Math.min(keyCount, 2 * MAX_FAST_RECORD_KEYS) * ENTRY_MEMORY);
  const keys = new Array<string>(keyCount);
  for (let i = 0; i < keyCount; i++) keys[i] = readText(reader);
  for (const key of keys) checkKey(key);
  return {
    keys,
    recordMemory: costOfRecord(keys, kinds),
    hasSpecialKey: keys.includes('__proto__') || keys.some(isSmallIndex),
  };
}

function readRecord(reader: ByteReader, list: KeyList, state: ReadState): Record<string, unknown> {
  const { keys, recordMemory, hasSpecialKey } = list;
  reader.take(recordMemory);
  const record = state.createRecord(keys.length);
  if (hasSpecialKey) for (const key of keys) setEntry(record, key, readValue(reader, state));
  else for (let i = 0; i < keys.length; i++) record[keys[i] as string] = readValue(reader, state);
  return record;
}

/**
 * Estimates the bytes that one object with these keys is charged to the decode budget. The keys are
 * sent only once for all similar objects, but every object is charged for their length, because a
 * handler may convert the value to JSON, which repeats them.
 */
function costOfRecord(keys: readonly string[], kinds: AnyKinds): number {
  const fieldMemory = keys.length > MAX_FAST_RECORD_KEYS ? SLOW_FIELD_MEMORY : FAST_FIELD_MEMORY;
  let memoryBytes = RECORD_MEMORY_BYTES;
  let hasIndexTable = false;
  let lowestIndex = Number.POSITIVE_INFINITY;
  let highestIndex = 0;
  for (const key of keys) {
    const isSmallIndexKey = isSmallIndex(key);
    const isInTable = isSmallIndexKey || isLargeIndex(key) || key === '__proto__';
    memoryBytes += key.length + (isInTable ? SLOW_FIELD_MEMORY : fieldMemory);
    hasIndexTable ||= isInTable;
    if (!isSmallIndexKey) continue;
    lowestIndex = Math.min(lowestIndex, Number(key));
    highestIndex = Math.max(highestIndex, Number(key));
  }
  // A schema copies the object when it validates it. For small integer keys, V8 gives the copy an
  // array with a slot for every index up to the highest key.
  const arrayCopyBytes = kinds === 'all' && lowestIndex < MAX_INDEX_GAP ? highestIndex * SLOT_MEMORY_BYTES : 0;
  return memoryBytes + (hasIndexTable ? INDEX_MEMORY : 0) + arrayCopyBytes;
}

function readSet(reader: ByteReader, state: ReadState): Set<unknown> {
  const items = readItems(reader, state);
  checkKeys(reader, items);
  const set = new Set(items);
  checkDistinct(set.size, items.length);
  return set;
}

function readMap(reader: ByteReader, state: ReadState): Map<unknown, unknown> {
  const keys = readItems(reader, state);
  const values = readItems(reader, state);
  if (keys.length !== values.length)
    throw new MalformedBytesError(`a map has ${keys.length} keys and ${values.length} values`);
  checkKeys(reader, keys);
  const map = new Map(keys.map((key, index) => [key, values[index]]));
  checkDistinct(map.size, keys.length);
  return map;
}

/**
 * Charges the decode budget for the memory and the hash collisions of a Set or Map with these keys.
 * Call it before creating the collection.
 */
function checkKeys(reader: ByteReader, keys: readonly unknown[]): void {
  reader.take((keys.length + 4) * SET_ITEM_MEMORY);
  const collisionWatcher = watchCollisions(reader, keys.length);
  if (collisionWatcher) for (const key of keys) collisionWatcher.check(key);
}

const NULL_KIND = 0;
const FALSE_KIND = 1;
const TRUE_KIND = 2;
const NUMBER_KIND = 3;
const INTEGER_KIND = 4;
const TEXT_KIND = 5;
const LIST_KIND = 6;
const RECORD_KIND = 7;
const UNDEFINED_KIND = 8;
const BIGINT_KIND = 9;
const BYTES_KIND = 10;
const DATE_KIND = 11;
const SET_KIND = 12;
const MAP_KIND = 13;
/**
 * The first kind byte for typed arrays. The index of the array's class in `TYPED_ARRAY_NAMES` is
 * added to it.
 */
const FIRST_TYPED_ARRAY_KIND = 32;
/**
 * The first kind byte for an object that reuses the keys of an earlier object. The slot of those
 * keys is added to it.
 */
const REUSED_KEYS_KIND = 128;

/**
 * How many recent key lists are kept for back-references. Searching more lists would take longer
 * than it saves.
 */
const MAX_KEY_LISTS = 32;

/**
 * How many fields of a message are decoded into ordinary `{}` objects. Later objects come from a
 * fresh constructor, which gives them new V8 hidden classes. Small messages stay below this limit,
 * so handlers see the same hidden classes from one message to the next.
 */
const MAX_ORDINARY_FIELDS = 2_000;
/**
 * The decoder replaces the constructor of a large message's objects after this many new key lists
 * (object shapes). V8 remembers only a limited number of hidden-class transitions for each
 * constructor, and this value stays below that limit.
 */
const KEY_LISTS_PER_FACTORY = 1_000;

/** The estimated bytes that each kind of value is charged to the decode budget. */
const SET_ITEM_MEMORY = 40;
const RECORD_MEMORY_BYTES = 64;
const FAST_FIELD_MEMORY = 8;
const SLOW_FIELD_MEMORY = 72;
const SLOT_MEMORY_BYTES = 12;

/**
 * Two thresholds of V8. An object with more than `MAX_FAST_RECORD_KEYS` keys is stored as a hash
 * table. Its integer keys are stored in a hash table if the lowest one is at least `MAX_INDEX_GAP`.
 */
const MAX_FAST_RECORD_KEYS = 16;
const MAX_INDEX_GAP = 1_024;
