import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { TYPED_ARRAY_NAMES } from '../type-layout/typed-array-names.ts';
import { isBytes, isMapObject, isSetObject } from './built-ins.ts';
import { checkKey, watchCollisions } from './collisions.ts';
import {
  checkDistinct,
  checkReadDepth,
  checkWriteDepth,
  createObjectMaker,
  ENTRY_MEMORY,
  INDEX_MEMORY,
  isLargeIndex,
  isRecord,
  isSmallIndex,
  type ObjectMaker,
  setEntry,
} from './containers.ts';
import { areSame, type KeyList, KnownKeys } from './known-keys.ts';
import { mismatch, within } from './mismatch.ts';
import { readBigint, writeBigint } from './numbers.ts';
import { readBytes, readDate, writeDate } from './scalars.ts';
import { readText, writeText } from './text.ts';
import { readTypedArray, typedArrayNameOf, writeTypedArray } from './typed-arrays.ts';

/**
 * Values that describe themselves: all that services without generated code send, and the JSON
 * values of definitions.
 *
 * A value is a byte for its kind, then its content. An object is its keys, then its values. If one
 * of the latest objects had the same keys, it refers to them instead: a list of alike objects has
 * their keys once.
 *
 * `json` are the values that JSON has, where properties that are `undefined` are left out. `all`
 * are also `undefined`, bigints, dates, bytes, typed arrays, sets and maps.
 */
export type AnyKinds = 'json' | 'all';

/**
 * Writes a value. @throws ValueMismatch for functions, class instances, and values that are nested
 * too deep or contain themselves
 */
export function writeAny(writer: ByteWriter, value: unknown, kinds: AnyKinds = 'all'): void {
  writeValue(writer, value, new Progress(kinds));
}

/** Reads what {@link writeAny} wrote. `mapBytes` replaces each `Uint8Array` in it. */
export function readAny(reader: ByteReader, kinds: AnyKinds = 'all', mapBytes?: MapBytes): unknown {
  return readValue(reader, new Progress(kinds, mapBytes));
}

/**
 * As {@link writeAny} and {@link readAny}, for one message after another. It is faster if their
 * objects have the same keys.
 */
export class AnyCodec {
  readonly #known = new KnownKeys(writeKeys, (reader) => decodeKeys(reader, 'all'));

  write(writer: ByteWriter, value: unknown): void {
    writeValue(writer, value, new Progress('all', undefined, this.#known));
  }

  read(reader: ByteReader, mapBytes?: MapBytes): unknown {
    return readValue(reader, new Progress('all', mapBytes, this.#known));
  }
}

type MapBytes = (bytes: Uint8Array) => Uint8Array;

/** How far a message was written or read: both sides keep the same keys. */
class Progress {
  readonly kinds: AnyKinds;
  readonly mapBytes: MapBytes | undefined;
  readonly known: KnownKeys | undefined;
  depth = 0;
  /** How many lists of keys the message has had. */
  listCount = 0;
  readonly #latest: (readonly string[])[] = [];
  /** For each slot, {@link costOfRecord}; only while reading. */
  readonly costs: number[] = [];
  /** Whether a key was read that a plain assignment must not set. */
  hasUnusualKeys = false;
  #next = 0;
  #fields = 0;
  #Maker: ObjectMaker | undefined;
  /** Lists of keys that were added since `#Maker` was made. */
  #added = 0;

  constructor(kinds: AnyKinds, mapBytes?: MapBytes, known?: KnownKeys) {
    this.known = known;
    this.kinds = kinds;
    this.mapBytes = mapBytes;
  }

  /** Keeps the keys of an object. */
  add(keys: readonly string[]): number {
    const slot = this.#next;
    this.listCount++;
    this.#latest[slot] = keys;
    this.#next = (slot + 1) % MAX_KEY_LISTS;
    if (++this.#added === KEYS_PER_MAKER) this.#Maker = undefined;
    return slot;
  }

  /**
   * An empty object for so many fields. Objects that are alike are cheap only while they share
   * hidden classes, so many get a tree that no peer has filled.
   */
  createRecord(fields: number): Record<string, unknown> {
    this.#fields += fields;
    if (this.#fields <= FEW_FIELDS) return {};
    if (this.#Maker === undefined) {
      this.#Maker = createObjectMaker();
      this.#added = 0;
    }
    return new this.#Maker();
  }

  /** Where the same keys are; -1 when they are not there. */
  find(keys: readonly string[]): number {
    for (let slot = 0; slot < this.#latest.length; slot++)
      if (areSame(this.#latest[slot] as readonly string[], keys)) return slot;
    return -1;
  }

  at(slot: number): readonly string[] {
    const keys = this.#latest[slot];
    if (keys === undefined)
      throw new MalformedBytesError(`an object refers to the keys of another, but there is no number ${slot}`);
    return keys;
  }
}

function writeValue(writer: ByteWriter, value: unknown, progress: Progress): void {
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
      return value === null ? writer.writeUint8(NULL) : writeObject(writer, value, progress);
    default:
  }
  if (progress.kinds === 'json') throw mismatch(value, 'a JSON value');
  if (value === undefined) return writer.writeUint8(UNDEFINED);
  if (typeof value !== 'bigint') throw mismatch(value, 'plain data');
  writer.writeUint8(BIGINT);
  if (!writeBigint(writer, value)) throw mismatch(value, 'a bigint');
}

/** Most numbers are small integers: they take a byte or two instead of eight. */
function writeAnyNumber(writer: ByteWriter, value: number): void {
  if (value >>> 0 === value && !Object.is(value, -0)) {
    writer.writeUint8(INTEGER);
    writer.writeVarint(value);
  } else {
    writer.writeUint8(NUMBER);
    writer.writeFloat64(value);
  }
}

function writeObject(writer: ByteWriter, value: object, progress: Progress): void {
  checkWriteDepth(++progress.depth);
  if (Array.isArray(value)) {
    writer.writeUint8(LIST);
    writeItems(writer, value, progress);
  } else if (isRecord(value)) {
    writeRecord(writer, value as Readonly<Record<string, unknown>>, progress);
  } else {
    if (progress.kinds === 'json') throw mismatch(value, 'a JSON value');
    writeInstance(writer, value, progress);
  }
  progress.depth--;
}

function writeItems(writer: ByteWriter, items: readonly unknown[], progress: Progress): void {
  writer.writeVarint(items.length);
  for (let i = 0; i < items.length; i++) {
    try {
      writeValue(writer, items[i], progress);
    } catch (error) {
      throw within(error, i);
    }
  }
}

function writeRecord(writer: ByteWriter, record: Readonly<Record<string, unknown>>, progress: Progress): void {
  let keys = Object.keys(record);
  if (progress.kinds === 'json') keys = keys.filter((key) => record[key] !== undefined);
  const slot = progress.find(keys);
  if (slot === -1) {
    writer.writeUint8(RECORD);
    if (progress.known) progress.known.write(writer, progress.listCount, keys);
    else writeKeys(writer, keys);
    progress.add(keys);
  } else {
    writer.writeUint8(ALIKE + slot);
  }
  for (const key of keys) {
    try {
      writeValue(writer, record[key], progress);
    } catch (error) {
      throw within(error, key);
    }
  }
}

function writeKeys(writer: ByteWriter, keys: readonly string[]): void {
  writer.writeVarint(keys.length);
  for (const key of keys) writeText(writer, key);
}

/** The few classes whose instances can be sent. */
function writeInstance(writer: ByteWriter, value: object, progress: Progress): void {
  const arrayName = typedArrayNameOf(value);
  if (isBytes(value)) {
    writer.writeUint8(BYTES);
    writer.writeBytes(value);
  } else if (arrayName !== undefined) {
    writer.writeUint8(TYPED_ARRAY + TYPED_ARRAY_NAMES.indexOf(arrayName));
    writeTypedArray(writer, value, arrayName);
  } else if (isSetObject(value)) {
    writer.writeUint8(SET);
    writeItems(writer, [...value], progress);
  } else if (isMapObject(value)) {
    writer.writeUint8(MAP);
    writeItems(writer, [...value.keys()], progress);
    writeItems(writer, [...value.values()], progress);
  } else {
    writer.writeUint8(DATE);
    if (!writeDate(writer, value)) throw mismatch(value, 'plain data');
  }
}

function readValue(reader: ByteReader, progress: Progress): unknown {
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
  if (progress.kinds === 'json' && kind > RECORD && kind < ALIKE)
    throw new MalformedBytesError(`a JSON value has no kind ${kind}`);
  if (kind === UNDEFINED) return undefined;
  if (kind === BIGINT) return readBigint(reader);
  checkReadDepth(++progress.depth);
  const value = readObject(reader, kind, progress);
  progress.depth--;
  return value;
}

function readObject(reader: ByteReader, kind: number, progress: Progress): unknown {
  if (kind >= ALIKE) return readRecord(reader, kind - ALIKE, progress);
  switch (kind) {
    case LIST:
      return readItems(reader, progress);
    case RECORD:
      return readRecord(reader, readKeys(reader, progress), progress);
    case BYTES:
      return progress.mapBytes ? progress.mapBytes(readBytes(reader)) : readBytes(reader);
    case DATE:
      return readDate(reader);
    case SET:
      return readSet(reader, progress);
    case MAP:
      return readMap(reader, progress);
    default: {
      const arrayName = TYPED_ARRAY_NAMES[kind - TYPED_ARRAY];
      if (arrayName === undefined) throw new MalformedBytesError(`a value has no kind ${kind}`);
      return readTypedArray(reader, arrayName);
    }
  }
}

function readItems(reader: ByteReader, progress: Progress): unknown[] {
  const count = reader.readCount();
  const items = new Array<unknown>(count);
  for (let i = 0; i < count; i++) items[i] = readValue(reader, progress);
  return items;
}

/** Returns their index in `progress`. */
function readKeys(reader: ByteReader, progress: Progress): number {
  const { known, kinds, listCount } = progress;
  const { keys, recordMemory, isUnusual } = known ? known.read(reader, listCount) : decodeKeys(reader, kinds);
  const slot = progress.add(keys);
  progress.costs[slot] = recordMemory;
  if (isUnusual) progress.hasUnusualKeys = true;
  return slot;
}

function decodeKeys(reader: ByteReader, kinds: AnyKinds): KeyList {
  const count = reader.readCount(2);
  // Hidden classes, until the object becomes a hash table.
  reader.take(Math.min(count, 2 * FAST_KEYS) * ENTRY_MEMORY);
  const keys = new Array<string>(count);
  for (let i = 0; i < count; i++) keys[i] = readText(reader);
  for (const key of keys) checkKey(key);
  return {
    keys,
    recordMemory: costOfRecord(keys, kinds),
    isUnusual: keys.includes('__proto__') || keys.some(isSmallIndex),
  };
}

function readRecord(reader: ByteReader, slot: number, progress: Progress): Record<string, unknown> {
  const keys = progress.at(slot);
  reader.take(progress.costs[slot] as number);
  const record = progress.createRecord(keys.length);
  if (progress.hasUnusualKeys) for (const key of keys) setEntry(record, key, readValue(reader, progress));
  else for (let i = 0; i < keys.length; i++) record[keys[i] as string] = readValue(reader, progress);
  return record;
}

/**
 * In bytes. Keys are sent once for all objects that are alike, but each object pays for their text:
 * a handler may turn it into JSON.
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
  // A schema copies the object, and V8 gives the copy a slot for each lower index.
  const copied = kinds === 'all' && lowest < MAX_INDEX_GAP ? highest * SLOT_MEMORY : 0;
  return bytes + (hasTable ? INDEX_MEMORY : 0) + copied;
}

function readSet(reader: ByteReader, progress: Progress): Set<unknown> {
  const items = readItems(reader, progress);
  checkKeys(reader, items);
  const set = new Set(items);
  checkDistinct(set.size, items.length);
  return set;
}

function readMap(reader: ByteReader, progress: Progress): Map<unknown, unknown> {
  const keys = readItems(reader, progress);
  const values = readItems(reader, progress);
  if (keys.length !== values.length)
    throw new MalformedBytesError(`a map has ${keys.length} keys and ${values.length} values`);
  checkKeys(reader, keys);
  const map = new Map(keys.map((key, index) => [key, values[index]]));
  checkDistinct(map.size, keys.length);
  return map;
}

/** Takes what a Set or Map of these keys costs, before it is made. */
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
/** From here on: one for each class of typed arrays. */
const TYPED_ARRAY = 32;
/** From here on: an object with keys that were sent before, and their number. */
const ALIKE = 128;

/** How many lists of keys are kept: comparing with more takes longer than it saves. */
const MAX_KEY_LISTS = 32;

/** Messages with fewer fields keep the hidden classes that handlers know from earlier ones. */
const FEW_FIELDS = 2_000;
/** Too few to fill a hidden class. */
const KEYS_PER_MAKER = 1_000;

/** What values take of the decode budget, in bytes. */
const SET_ITEM_MEMORY = 40;
const RECORD_MEMORY = 64;
const FAST_FIELD_MEMORY = 8;
const SLOW_FIELD_MEMORY = 72;
const SLOT_MEMORY = 12;

/**
 * V8 makes a hash table of an object with more keys, and of its indexes if the first is this high.
 */
const FAST_KEYS = 16;
const MAX_INDEX_GAP = 1_024;
