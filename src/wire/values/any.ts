import { type ByteReader, MalformedBytesError } from '../../util/byte-reader.ts';
import type { ByteWriter } from '../../util/byte-writer.ts';
import { checkKey, watchCollisions } from './collisions.ts';
import {
  checkDistinct,
  checkReadDepth,
  checkWriteDepth,
  ENTRY_MEMORY,
  ENTRY_NS,
  INDEX_MEMORY,
  INDEX_NS,
  isLargeIndex,
  isRecord,
  isSmallIndex,
  setEntry,
} from './containers.ts';
import { createObjectMaker, type ObjectMaker } from './hidden-classes.ts';
import { mismatch, within } from './mismatch.ts';
import { readBigint, writeBigint } from './numbers.ts';
import { readBytes, readDate, writeDate } from './scalars.ts';
import { readText, writeText } from './text.ts';

/**
 * Values that describe themselves: all that services without generated code send, and the JSON values of definitions.
 *
 * A value is a byte for its kind, then its content. An object is its keys, then its values. If one of the latest objects had the same keys, it refers to them
 * instead: a list of alike objects has their keys once.
 *
 * `json` are the values that JSON has, where properties that are `undefined` are left out. `all` are also `undefined`, bigints, dates, bytes, sets and maps.
 */
export type AnyKinds = 'json' | 'all';

/** Writes a value. @throws ValueMismatch for functions, class instances, and values that are nested too deep or contain themselves */
export function writeAny(writer: ByteWriter, value: unknown, kinds: AnyKinds = 'all'): void {
  writeValue(writer, value, new Progress(kinds));
}

/** Reads what {@link writeAny} wrote. */
export function readAny(reader: ByteReader, kinds: AnyKinds = 'all', watcher?: Watcher): unknown {
  return readValue(reader, new Progress(kinds, watcher));
}

interface Watcher {
  /** What it returns takes the place of the bytes. */
  mapBytes(bytes: Uint8Array): Uint8Array;
  /** For keys too. */
  onText?(text: string): void;
}

/** How far a message was written or read: both sides keep the same keys. */
class Progress {
  readonly kinds: AnyKinds;
  readonly watcher: Watcher | undefined;
  depth = 0;
  /** The depth of the innermost list, and how many lists lie directly inside each other there. Only for {@link readGuardedList}. */
  listDepth = 0;
  nestedLists = 0;
  readonly #latest: (readonly string[])[] = [];
  /** For each place, {@link costOfRecord}; only while reading. */
  readonly costs: Cost[] = [];
  /** Whether a key was read that a plain assignment must not set, or `length`. */
  hasUnusualKeys = false;
  #next = 0;
  #fields = 0;
  #Maker: ObjectMaker | undefined;
  /** Lists of keys that were added since `#Maker` was made. */
  #added = 0;

  constructor(kinds: AnyKinds, watcher?: Watcher) {
    this.kinds = kinds;
    this.watcher = watcher;
  }

  /** Keeps the keys of an object. */
  add(keys: readonly string[]): number {
    const place = this.#next;
    this.#latest[place] = keys;
    this.#next = (place + 1) % MOST_KEYS;
    if (++this.#added === KEYS_PER_MAKER) this.#Maker = undefined;
    return place;
  }

  /** An empty object for so many fields. Objects that are alike are cheap only while they share hidden classes, so many get a tree that no peer has filled. */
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
    for (let place = 0; place < this.#latest.length; place++) if (areSame(this.#latest[place] as readonly string[], keys)) return place;
    return -1;
  }

  at(place: number): readonly string[] {
    const keys = this.#latest[place];
    if (keys === undefined) throw new MalformedBytesError(`an object refers to the keys of another, but there is no number ${place}`);
    return keys;
  }
}

function areSame(one: readonly string[], other: readonly string[]): boolean {
  if (one.length !== other.length) return false;
  for (let i = 0; i < one.length; i++) if (one[i] !== other[i]) return false;
  return true;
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
  const place = progress.find(keys);
  if (place === -1) {
    writer.writeUint8(RECORD);
    writer.writeVarint(keys.length);
    for (const key of keys) writeText(writer, key);
    progress.add(keys);
  } else {
    writer.writeUint8(ALIKE + place);
  }
  for (const key of keys) {
    try {
      writeValue(writer, record[key], progress);
    } catch (error) {
      throw within(error, key);
    }
  }
}

/** The few classes whose instances can be sent. */
function writeInstance(writer: ByteWriter, value: object, progress: Progress): void {
  if (value instanceof Uint8Array) {
    writer.writeUint8(BYTES);
    writer.writeBytes(value);
  } else if (value instanceof Set) {
    writer.writeUint8(SET);
    writeItems(writer, [...value], progress);
  } else if (value instanceof Map) {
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
      return readAnyText(reader, progress);
    default:
  }
  if (progress.kinds === 'json' && kind > RECORD && kind < ALIKE) throw new MalformedBytesError(`a JSON value has no kind ${kind}`);
  if (kind === UNDEFINED) return undefined;
  if (kind === BIGINT) return readAnyBigint(reader);
  checkReadDepth(++progress.depth);
  const value = readObject(reader, kind, progress);
  progress.depth--;
  return value;
}

function readAnyText(reader: ByteReader, { watcher }: Progress): string {
  const text = readText(reader);
  watcher?.onText?.(text);
  return text;
}

/** A schema may turn a bigint into text for each issue, which takes quadratic time. */
function readAnyBigint(reader: ByteReader): bigint {
  const start = reader.position;
  const value = readBigint(reader);
  if (reader.isRestricted) reader.take(0, (reader.position - start) ** 2);
  return value;
}

function readObject(reader: ByteReader, kind: number, progress: Progress): unknown {
  if (kind >= ALIKE) return readRecord(reader, kind - ALIKE, progress);
  switch (kind) {
    case LIST:
      return reader.isRestricted && progress.kinds === 'all' ? readGuardedList(reader, progress) : readItems(reader, progress);
    case RECORD:
      return readRecord(reader, readKeys(reader, progress), progress);
    case BYTES:
      return progress.watcher ? progress.watcher.mapBytes(readBytes(reader)) : readBytes(reader);
    case DATE:
      return readDate(reader);
    case SET:
      return readSet(reader, progress);
    case MAP:
      return readMap(reader, progress);
    default:
      throw new MalformedBytesError(`a value has no kind ${kind}`);
  }
}

function readItems(reader: ByteReader, progress: Progress): unknown[] {
  const count = reader.readCount(1, 8, VALUE_NS[progress.kinds]);
  const items = new Array<unknown>(count);
  for (let i = 0; i < count; i++) items[i] = readValue(reader, progress);
  return items;
}

/** A schema that coerces a list turns it into text, which copies each item once for every list directly around it. */
function readGuardedList(reader: ByteReader, progress: Progress): unknown[] {
  const { depth, listDepth, nestedLists } = progress;
  const lists = listDepth === depth - 1 ? nestedLists + 1 : 1;
  progress.listDepth = depth;
  progress.nestedLists = lists;
  const items = readItems(reader, progress);
  progress.listDepth = listDepth;
  progress.nestedLists = nestedLists;
  if (lists > FREE_LISTS) for (const item of items) reader.take(0, copiedCharacters(item, lists) * COPY_NS);
  return items;
}

function copiedCharacters(item: unknown, lists: number): number {
  if (typeof item === 'string') return item.length * (lists - FREE_LISTS);
  // Up to three digits and a comma for each byte.
  if (item instanceof Uint8Array) return item.length * 4 * (lists - FREE_LISTS);
  return Array.isArray(item) ? 0 : SHORT_ITEM_CHARACTERS * Math.max(0, lists - FREE_LISTS_OF_SHORT_ITEMS);
}

/** Returns their place in `progress`. */
function readKeys(reader: ByteReader, progress: Progress): number {
  const count = reader.readCount(2);
  reader.take(count * ENTRY_MEMORY, (count + 2) * ENTRY_NS);
  const keys = new Array<string>(count);
  for (let i = 0; i < count; i++) keys[i] = readText(reader);
  const { timeTaken } = reader;
  for (const key of keys) progress.watcher?.onText?.(key);
  for (const key of keys) checkKey(key);
  const place = progress.add(keys);
  const { bytes, ns } = costOfRecord(keys, progress.kinds);
  // What the watcher has charged is due for each object with these keys.
  progress.costs[place] = { bytes, ns: ns + reader.timeTaken - timeTaken };
  if (keys.includes('__proto__') || keys.includes('length') || keys.some(isSmallIndex)) progress.hasUnusualKeys = true;
  return place;
}

function readRecord(reader: ByteReader, place: number, progress: Progress): Record<string, unknown> {
  const keys = progress.at(place);
  const { bytes, ns } = progress.costs[place] as Cost;
  reader.take(bytes, ns);
  const record = progress.createRecord(keys.length);
  if (progress.hasUnusualKeys) for (const key of keys) setEntry(record, key, (key === 'length' ? readLength : readValue)(reader, progress));
  else for (let i = 0; i < keys.length; i++) record[keys[i] as string] = readValue(reader, progress);
  return record;
}

/** zod compares the `length` of any object with its limits, which turns a list into text for each of them. */
function readLength(reader: ByteReader, progress: Progress): unknown {
  const { timeTaken } = reader;
  const value = readValue(reader, progress);
  if (reader.isRestricted && progress.kinds === 'all' && Array.isArray(value))
    reader.take(0, (reader.timeTaken - timeTaken) * LENGTH_FACTOR);
  return value;
}

/** Keys are sent once for all objects that are alike, but each object pays for them: a handler may copy it or turn it into JSON. */
function costOfRecord(keys: readonly string[], kinds: AnyKinds): Cost {
  const field = keys.length > FAST_KEYS ? SLOW_FIELD : FAST_FIELD;
  let bytes = EMPTY_RECORD.bytes + keys.length * field.bytes;
  let ns = EMPTY_RECORD.ns + keys.length * (field.ns + VALUE_NS[kinds]);
  let highest = 0;
  for (const key of keys) {
    ns += key.length * KEY_CHARACTER_NS;
    if (isLargeIndex(key)) {
      bytes += INDEX_MEMORY;
      ns += LARGE_INDEX_NS;
    }
    if (!isSmallIndex(key) && key !== '__proto__') continue;
    bytes += INDEX_MEMORY;
    ns += INDEX_NS;
    highest = Math.max(highest, Number(key) || 0);
  }
  // A schema copies the object, and the copy has room for all lower numbers.
  const copied = kinds === 'all' ? highest * SLOT_MEMORY : 0;
  return { bytes: bytes + copied, ns: ns + copied * 2 };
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
  if (keys.length !== values.length) throw new MalformedBytesError(`a map has ${keys.length} keys and ${values.length} values`);
  checkKeys(reader, keys);
  const map = new Map(keys.map((key, index) => [key, values[index]]));
  checkDistinct(map.size, keys.length);
  return map;
}

/** Takes what a Set or Map of these keys costs, before it is made. */
function checkKeys(reader: ByteReader, keys: readonly unknown[]): void {
  reader.take((keys.length + 4) * SET_ITEM.bytes, (keys.length + 2) * SET_ITEM.ns);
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
/** From here on: an object with keys that were sent before, and their number. */
const ALIKE = 128;

/** How many lists of keys are kept: comparing with more takes longer than it saves. */
const MOST_KEYS = 32;

/** Messages with fewer fields keep the hidden classes that handlers know from earlier ones. At worst, they take 3 ms. */
const FEW_FIELDS = 2_000;
/** Too few to fill a hidden class. */
const KEYS_PER_MAKER = 1_000;

/** What something takes of the budget of a message. */
interface Cost {
  readonly bytes: number;
  readonly ns: number;
}

const SET_ITEM: Cost = { bytes: 40, ns: 350 };
const EMPTY_RECORD: Cost = { bytes: 64, ns: 160 };
const FAST_FIELD: Cost = { bytes: 8, ns: 40 };
/** V8 makes a hash table of an object with more than {@link FAST_KEYS}. */
const SLOW_FIELD: Cost = { bytes: 72, ns: 250 };
const FAST_KEYS = 16;
const KEY_CHARACTER_NS = 6;
const LARGE_INDEX_NS = 500;
const SLOT_MEMORY = 12;

/** Tables of text and polygons of numbers cost nothing extra. */
const FREE_LISTS = 2;
const FREE_LISTS_OF_SHORT_ITEMS = 4;
const SHORT_ITEM_CHARACTERS = 32;
const COPY_NS = 2;
/** Printing a number can take four times {@link VALUE_NS}, and a field may have three limits. */
const LENGTH_FACTOR = 12;

/** The time for a value in a list or an object. Without generated code, a schema checks and copies it too. */
const VALUE_NS: Readonly<Record<AnyKinds, number>> = { json: 40, all: 350 };
