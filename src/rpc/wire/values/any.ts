import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { TYPED_ARRAY_NAMES } from '../type-layout/typed-array-names.ts';
import { isBytes, isMapObject, isSetObject } from './built-ins.ts';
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

/**
 * Decodes a value that {@link writeAny} wrote. If `mapBytes` is given, each decoded `Uint8Array` is
 * replaced by that function's result.
 */
export function readAny(reader: ByteReader, kinds: AnyKinds = 'all', mapBytes?: MapBytes): unknown {
  return readValue(reader, new MessageState(kinds, mapBytes));
}

/**
 * Works like {@link writeAny} and {@link readAny}, but caches object keys between messages. That is
 * faster when consecutive messages have objects with the same keys.
 */
export class AnyCodec {
  readonly #keyCache = new KeyListCache(writeKeys, (reader) => decodeKeys(reader, 'all'));

  write(writer: ByteWriter, value: unknown): void {
    writeValue(writer, value, new MessageState('all', undefined, this.#keyCache));
  }

  read(reader: ByteReader, mapBytes?: MapBytes): unknown {
    return readValue(reader, new MessageState('all', mapBytes, this.#keyCache));
  }
}

type MapBytes = (bytes: Uint8Array) => Uint8Array;

/**
 * The state of encoding or decoding one message. It holds the recently used key lists, which the
 * encoder and the decoder update in the same way, so that back-references match.
 */
class MessageState {
  readonly kinds: AnyKinds;
  readonly mapBytes: MapBytes | undefined;
  readonly keyCache: KeyListCache | undefined;
  depth = 0;
  /** The number of key lists that the message has contained so far. */
  listCount = 0;
  readonly #recentKeyLists: (readonly string[])[] = [];
  /** The result of {@link costOfRecord} for the key list in each slot. Used only while decoding. */
  readonly costs: number[] = [];
  /**
   * Whether the message has a key that must be set with `setEntry` instead of a plain assignment:
   * `__proto__` or a small integer.
   */
  hasSpecialKeys = false;
  #nextSlot = 0;
  #fieldCount = 0;
  #ObjectFactory: ObjectFactory | undefined;
  /** The number of key lists that were added since `#ObjectFactory` was created. */
  #listsSinceFactory = 0;

  constructor(kinds: AnyKinds, mapBytes?: MapBytes, keyCache?: KeyListCache) {
    this.keyCache = keyCache;
    this.kinds = kinds;
    this.mapBytes = mapBytes;
  }

  /**
   * Stores the keys of an object for later back-references, and returns their slot. When all slots
   * are in use, the oldest list is replaced.
   */
  add(keys: readonly string[]): number {
    const slot = this.#nextSlot;
    this.listCount++;
    this.#recentKeyLists[slot] = keys;
    this.#nextSlot = (slot + 1) % MAX_KEY_LISTS;
    if (++this.#listsSinceFactory === KEY_LISTS_PER_FACTORY) this.#ObjectFactory = undefined;
    return slot;
  }

  /**
   * Creates an empty object that will get `fields` properties. Similar objects use little memory
   * only as long as they share V8 hidden classes, and a peer can exhaust the hidden-class
   * transitions of `{}`. A message with many fields therefore creates its objects from a fresh
   * constructor, which has its own transitions.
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
  find(keys: readonly string[]): number {
    for (let slot = 0; slot < this.#recentKeyLists.length; slot++)
      if (areSameKeys(this.#recentKeyLists[slot] as readonly string[], keys)) return slot;
    return -1;
  }

  at(slot: number): readonly string[] {
    const keys = this.#recentKeyLists[slot];
    if (keys === undefined)
      throw new MalformedBytesError(`an object refers to the keys of another, but there is no number ${slot}`);
    return keys;
  }
}

function writeValue(writer: ByteWriter, value: unknown, state: MessageState): void {
  switch (typeof value) {
    case 'string':
      writer.writeUint8(TEXT);
      writeText(writer, value);
      return;
    case 'number':
      return writeAnyNumber(writer, value);
    case 'boolean':
      return writer.writeUint8(value ? TRUE : FALSE);
    case 'object':
      return value === null ? writer.writeUint8(NULL) : writeObject(writer, value, state);
    default:
  }
  if (state.kinds === 'json') throw mismatch(value, 'a JSON value');
  if (value === undefined) return writer.writeUint8(UNDEFINED);
  if (typeof value !== 'bigint') throw mismatch(value, 'plain data');
  writer.writeUint8(BIGINT);
  if (!writeBigint(writer, value)) throw mismatch(value, 'a bigint');
}

/**
 * Encodes a number. Most numbers are small non-negative integers, which take one or two bytes as a
 * varint instead of eight as a float.
 */
function writeAnyNumber(writer: ByteWriter, value: number): void {
  if (value >>> 0 === value && !Object.is(value, -0)) {
    writer.writeUint8(INTEGER);
    writer.writeVarint(value);
  } else {
    writer.writeUint8(NUMBER);
    writer.writeFloat64(value);
  }
}

function writeObject(writer: ByteWriter, value: object, state: MessageState): void {
  checkWriteDepth(++state.depth);
  if (Array.isArray(value)) {
    writer.writeUint8(LIST);
    writeItems(writer, value, state);
  } else if (isRecord(value)) {
    writeRecord(writer, value as Readonly<Record<string, unknown>>, state);
  } else {
    if (state.kinds === 'json') throw mismatch(value, 'a JSON value');
    writeInstance(writer, value, state);
  }
  state.depth--;
}

function writeItems(writer: ByteWriter, items: readonly unknown[], state: MessageState): void {
  writer.writeVarint(items.length);
  for (let i = 0; i < items.length; i++) {
    try {
      writeValue(writer, items[i], state);
    } catch (error) {
      throw within(error, i);
    }
  }
}

function writeRecord(writer: ByteWriter, record: Readonly<Record<string, unknown>>, state: MessageState): void {
  let keys = Object.keys(record);
  if (state.kinds === 'json') keys = keys.filter((key) => record[key] !== undefined);
  const slot = state.find(keys);
  if (slot === -1) {
    writer.writeUint8(RECORD);
    if (state.keyCache) state.keyCache.write(writer, state.listCount, keys);
    else writeKeys(writer, keys);
    state.add(keys);
  } else {
    writer.writeUint8(REUSED_KEYS + slot);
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
function writeInstance(writer: ByteWriter, value: object, state: MessageState): void {
  const arrayName = typedArrayNameOf(value);
  if (isBytes(value)) {
    writer.writeUint8(BYTES);
    writer.writeBytes(value);
  } else if (arrayName !== undefined) {
    writer.writeUint8(TYPED_ARRAY + TYPED_ARRAY_NAMES.indexOf(arrayName));
    writeTypedArray(writer, value, arrayName);
  } else if (isSetObject(value)) {
    writer.writeUint8(SET);
    writeItems(writer, [...value], state);
  } else if (isMapObject(value)) {
    writer.writeUint8(MAP);
    writeItems(writer, [...value.keys()], state);
    writeItems(writer, [...value.values()], state);
  } else {
    writer.writeUint8(DATE);
    if (!writeDate(writer, value)) throw mismatch(value, 'plain data');
  }
}

function readValue(reader: ByteReader, state: MessageState): unknown {
  const kind = reader.readUint8();
  switch (kind) {
    case NULL:
      return null;
    case FALSE:
      return false;
    case TRUE:
      return true;
    case NUMBER:
      return reader.readFloat64();
    case INTEGER:
      return reader.readVarint();
    case TEXT:
      return readText(reader);
    default:
  }
  if (state.kinds === 'json' && kind > RECORD && kind < REUSED_KEYS)
    throw new MalformedBytesError(`a JSON value has no kind ${kind}`);
  if (kind === UNDEFINED) return undefined;
  if (kind === BIGINT) return readBigint(reader);
  checkReadDepth(++state.depth);
  const value = readObject(reader, kind, state);
  state.depth--;
  return value;
}

function readObject(reader: ByteReader, kind: number, state: MessageState): unknown {
  if (kind >= REUSED_KEYS) return readRecord(reader, kind - REUSED_KEYS, state);
  switch (kind) {
    case LIST:
      return readItems(reader, state);
    case RECORD:
      return readRecord(reader, readKeys(reader, state), state);
    case BYTES:
      return state.mapBytes ? state.mapBytes(readBytes(reader)) : readBytes(reader);
    case DATE:
      return readDate(reader);
    case SET:
      return readSet(reader, state);
    case MAP:
      return readMap(reader, state);
    default: {
      const arrayName = TYPED_ARRAY_NAMES[kind - TYPED_ARRAY];
      if (arrayName === undefined) throw new MalformedBytesError(`a value has no kind ${kind}`);
      return readTypedArray(reader, arrayName);
    }
  }
}

function readItems(reader: ByteReader, state: MessageState): unknown[] {
  const count = reader.readCount();
  const items = new Array<unknown>(count);
  for (let i = 0; i < count; i++) items[i] = readValue(reader, state);
  return items;
}

/** Decodes the keys of an object, stores them in `state`, and returns their slot. */
function readKeys(reader: ByteReader, state: MessageState): number {
  const { keyCache, kinds, listCount } = state;
  const { keys, recordMemory, hasSpecialKey } = keyCache ? keyCache.read(reader, listCount) : decodeKeys(reader, kinds);
  const slot = state.add(keys);
  state.costs[slot] = recordMemory;
  if (hasSpecialKey) state.hasSpecialKeys = true;
  return slot;
}

function decodeKeys(reader: ByteReader, kinds: AnyKinds): KeyList {
  const count = reader.readCount(2);
  // Charge the decode budget for the hidden class that V8 creates for each new key. The charge is
  // capped, because V8 stores an object with many keys as a hash table instead.
  reader.take(Math.min(count, 2 * FAST_KEYS) * ENTRY_MEMORY);
  const keys = new Array<string>(count);
  for (let i = 0; i < count; i++) keys[i] = readText(reader);
  for (const key of keys) checkKey(key);
  return {
    keys,
    recordMemory: costOfRecord(keys, kinds),
    hasSpecialKey: keys.includes('__proto__') || keys.some(isSmallIndex),
  };
}

function readRecord(reader: ByteReader, slot: number, state: MessageState): Record<string, unknown> {
  const keys = state.at(slot);
  reader.take(state.costs[slot] as number);
  const record = state.createRecord(keys.length);
  if (state.hasSpecialKeys) for (const key of keys) setEntry(record, key, readValue(reader, state));
  else for (let i = 0; i < keys.length; i++) record[keys[i] as string] = readValue(reader, state);
  return record;
}

/**
 * Estimates the bytes that one object with these keys is charged to the decode budget. The keys are
 * sent only once for all similar objects, but every object is charged for their length, because a
 * handler may convert the value to JSON, which repeats them.
 */
function costOfRecord(keys: readonly string[], kinds: AnyKinds): number {
  const fieldMemory = keys.length > FAST_KEYS ? SLOW_FIELD_MEMORY : FAST_FIELD_MEMORY;
  let bytes = RECORD_MEMORY;
  let hasTable = false;
  let lowest = Number.POSITIVE_INFINITY;
  let highest = 0;
  for (const key of keys) {
    const isSmall = isSmallIndex(key);
    const isInTable = isSmall || isLargeIndex(key) || key === '__proto__';
    bytes += key.length + (isInTable ? SLOW_FIELD_MEMORY : fieldMemory);
    hasTable ||= isInTable;
    if (!isSmall) continue;
    lowest = Math.min(lowest, Number(key));
    highest = Math.max(highest, Number(key));
  }
  // A schema copies the object when it validates it. For small integer keys, V8 gives the copy an
  // array with a slot for every index up to the highest key.
  const copied = kinds === 'all' && lowest < MAX_INDEX_GAP ? highest * SLOT_MEMORY : 0;
  return bytes + (hasTable ? INDEX_MEMORY : 0) + copied;
}

function readSet(reader: ByteReader, state: MessageState): Set<unknown> {
  const items = readItems(reader, state);
  checkKeys(reader, items);
  const set = new Set(items);
  checkDistinct(set.size, items.length);
  return set;
}

function readMap(reader: ByteReader, state: MessageState): Map<unknown, unknown> {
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
  const collisions = watchCollisions(reader, keys.length);
  if (collisions) for (const key of keys) collisions.check(key);
}

const NULL = 0;
const FALSE = 1;
const TRUE = 2;
const NUMBER = 3;
const INTEGER = 4;
const TEXT = 5;
const LIST = 6;
const RECORD = 7;
const UNDEFINED = 8;
const BIGINT = 9;
const BYTES = 10;
const DATE = 11;
const SET = 12;
const MAP = 13;
/**
 * The first kind byte for typed arrays. The index of the array's class in `TYPED_ARRAY_NAMES` is
 * added to it.
 */
const TYPED_ARRAY = 32;
/**
 * The first kind byte for an object that reuses the keys of an earlier object. The slot of those
 * keys is added to it.
 */
const REUSED_KEYS = 128;

/**
 * How many recent key lists are kept for back-references. Searching more lists would take longer
 * than it saves.
 */
const MAX_KEY_LISTS = 32;

/**
 * The first this many fields of a message go into ordinary `{}` objects. Small messages thus keep
 * the hidden classes that handlers have already seen in earlier messages.
 */
const MAX_ORDINARY_FIELDS = 2_000;
/**
 * The object constructor is replaced after this many key lists, which is too few to exhaust the
 * transitions of a V8 hidden class.
 */
const KEY_LISTS_PER_FACTORY = 1_000;

/** The estimated bytes that each kind of value is charged to the decode budget. */
const SET_ITEM_MEMORY = 40;
const RECORD_MEMORY = 64;
const FAST_FIELD_MEMORY = 8;
const SLOW_FIELD_MEMORY = 72;
const SLOT_MEMORY = 12;

/**
 * Two thresholds of V8. An object with more than `FAST_KEYS` keys is stored as a hash table. Its
 * integer keys are stored in a hash table if the lowest one is at least `MAX_INDEX_GAP`.
 */
const FAST_KEYS = 16;
const MAX_INDEX_GAP = 1_024;
