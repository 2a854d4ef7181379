import { type ByteReader, MalformedBytesError, UnknownValueError } from '../../../base/util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../../base/util/byte-writer.ts';
import { isMapObject, isSetObject } from './built-ins.ts';
import { checkKey } from './collisions.ts';
import { tooDeep } from './mismatch.ts';

/**
 * Begins a struct inside a message: its byte length, then its body. A reader that knows fewer
 * fields skips the rest.
 *
 * The length is unknown before the body is written. One byte is reserved for it, which is enough
 * for most. A body of 128 bytes or more is moved to make room for a longer length.
 */
export function openStruct(writer: ByteWriter): number {
  writer.ensure(1);
  writer.position++;
  return writer.position;
}

/** Ends the struct whose body began at `start`: writes its length before it. */
export function closeStruct(writer: ByteWriter, start: number): void {
  const length = writer.position - start;
  if (length < 0x80) writer.buffer[start - 1] = length;
  else moveForLength(writer, start, length);
}

/**
 * Reads the length of a struct and narrows the reader to its body. Returns the previous end, for
 * {@link leaveStruct}.
 */
export function enterStruct(reader: ByteReader): number {
  const length = reader.readVarint();
  const { position, end } = reader;
  if (length > end - position)
    throw new MalformedBytesError(`a struct claims ${length} bytes, ${end - position} are left`);
  reader.take(OBJECT_MEMORY);
  reader.end = position + length;
  return end;
}

/** What an object with few fields costs. */
const OBJECT_MEMORY = 64;

/** Skips the rest of the struct's body and widens the reader again. */
export function leaveStruct(reader: ByteReader, end: number): void {
  reader.position = reader.end;
  reader.end = end;
}

/** Whether the value can have fields. */
export function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Whether the value is an array. */
export function isList(value: unknown): boolean {
  return Array.isArray(value);
}

/** The error for a union with an unknown variant. */
export function unknownVariant(union: string, tag: number): MalformedBytesError {
  return new UnknownValueError(`${union} has no variant ${tag}`);
}

/** Rejects a value nested deeper than {@link MAX_DEPTH}: it could overflow the stack. */
export function checkReadDepth(depth: number): void {
  if (depth > MAX_DEPTH) throw new MalformedBytesError(`a value is nested more than ${MAX_DEPTH} levels deep`);
}

/** The write side of {@link checkReadDepth}. Also stops at an object that contains itself. */
export function checkWriteDepth(depth: number): void {
  if (depth > MAX_DEPTH) throw tooDeep(MAX_DEPTH);
}

/** How deep a type may contain itself. */
export const MAX_DEPTH = 64;

function moveForLength(writer: ByteWriter, start: number, length: number): void {
  const extra = varintBytes(length) - 1;
  writer.ensure(extra);
  writer.buffer.copyWithin(start + extra, start, start + length);
  writer.position = start - 1;
  writer.writeVarint(length);
  writer.position += length;
}

/** Makes the fields writable: for building a struct with optional fields. */
export type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

/**
 * Reads which optional fields are present. They come last in a struct's body: a word of presence
 * bits, then the fields. Without any, nothing is written. A word is a varint with 28 bits for
 * fields, least significant first; {@link MORE} means that another word follows.
 *
 * A missing, a shorter and a longer word are all readable, so optional fields can be appended to
 * any struct.
 */
export function readPresence(reader: ByteReader): number {
  const word = readWord(reader);
  if (word >= FEW_COMBINATIONS && reader.memoryTaken > SMALL_MESSAGE_MEMORY) chargeCombination(reader, 0, word);
  return word;
}

/** Reads the word after `previous`, if there is one. */
export function readNextPresence(reader: ByteReader, previous: number): number {
  if (previous < MORE) return 0;
  const word = readWord(reader);
  if (reader.combinations !== undefined) chargeCombination(reader, reader.lastCombination, word);
  return word;
}

/** Skips words for fields that the reader does not know. */
export function skipPresence(reader: ByteReader, last: number): void {
  let word = last;
  while (word >= MORE) word = readWord(reader);
}

function readWord(reader: ByteReader): number {
  if (reader.position === reader.end) return 0;
  const word = reader.readVarint();
  if (word >= MORE * 2) throw new MalformedBytesError('a presence word has more than 29 bits');
  reader.take(countBits(word) * FIELD_MEMORY);
  return word;
}

/**
 * V8 makes hidden classes for each new combination of optional fields. Uncounted, those of a 4 MiB
 * message can take over 200 MB.
 */
function chargeCombination(reader: ByteReader, previous: number, word: number): void {
  reader.combinations ??= new Map();
  // Text, because a peer could choose numbers that collide.
  const key = `${previous}:${word}`;
  let number = reader.combinations.get(key);
  if (number === undefined) {
    reader.take(ENTRY_MEMORY + countBits(word) * CLASS_MEMORY);
    number = reader.combinations.size + 1;
    reader.combinations.set(key, number);
  }
  reader.lastCombination = number;
}

function countBits(word: number): number {
  let count = 0;
  for (let rest = word; rest !== 0; rest &= rest - 1) count++;
  return count;
}

const FIELD_MEMORY = 8;
const CLASS_MEMORY = 64;
/**
 * Combinations are not counted for the first eight optional fields, nor before a message has taken
 * so much of its budget.
 */
const FEW_COMBINATIONS = 2 ** 8;
const SMALL_MESSAGE_MEMORY = 1024 * 1024;

/**
 * Makes empty objects like `{}`, but with a tree of hidden classes of their own.
 *
 * A class remembers only 1,536 that follow it, and any peer can fill those of `{}` with the keys of
 * a record. After that, each object gets new classes for all its properties, and takes several
 * times the memory that it is charged.
 */
export function createObjectMaker(): ObjectMaker {
  function Plain(): void {}
  Plain.prototype = Object.prototype;
  const Maker = Plain as unknown as ObjectMaker;
  // V8 sizes all objects by the first few. This gives them the size of `{}`.
  Object.assign(new Maker(), { a: 0, b: 0, c: 0, d: 0 });
  return Maker;
}

/** See {@link createObjectMaker}. */
export type ObjectMaker = new () => Record<string, unknown>;

/**
 * Begins a struct that has only optional fields. Its tree of hidden classes has only names from
 * definitions.
 */
export function emptyStruct<T>(): T {
  return new Struct() as T;
}

const Struct = createObjectMaker();

/** Set when another word of presence bits follows. */
export const MORE: number = 2 ** 28;

/** Whether a value is a Set. */
export function isSet(value: unknown): boolean {
  return isSetObject(value);
}

/** Whether a value is a Map. */
export function isMap(value: unknown): boolean {
  return isMapObject(value);
}

/**
 * Whether the items of a Set or the keys of a Map still differ after numbers are rounded to
 * float32.
 */
export function areDistinctFloats(collection: ReadonlySet<unknown> | ReadonlyMap<unknown, unknown>): boolean {
  const rounded = new Set<unknown>();
  for (const key of collection.keys()) rounded.add(typeof key === 'number' ? Math.fround(key) : key);
  return rounded.size === collection.size;
}

/**
 * Rejects a received Set or Map with a duplicate item or key: it would have fewer entries than were
 * sent.
 */
export function checkDistinct(size: number, count: number): void {
  if (size !== count) throw new MalformedBytesError(`${count} entries were sent, but only ${size} of them differ`);
}

/**
 * Whether a value is a plain object: a literal or one without a prototype, not a Map, Date or other
 * class instance.
 */
export function isRecord(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  // Literals from another realm have another prototype, but that has no prototype either.
  return prototype === null || prototype === Object.prototype || Object.getPrototypeOf(prototype) === null;
}

/**
 * Sets a property of a received record, also one named `__proto__`, which an assignment would turn
 * into its prototype. `reader` is charged for it.
 */
export function setEntry<T>(record: Record<string, T>, key: string, value: T, reader?: ByteReader): void {
  checkKey(key);
  const isIndex = isSmallIndex(key);
  reader?.take(isIndex ? INDEX_MEMORY : ENTRY_MEMORY);
  if (isIndex) makeSparse(record);
  if (key === '__proto__')
    Object.defineProperty(record, key, { value, writable: true, enumerable: true, configurable: true });
  else record[key] = value;
}

/**
 * Whether V8 may keep this key in an array with a slot for each lower number: `{ 1023: true }`
 * takes 12 KB.
 */
export function isSmallIndex(key: string): boolean {
  return key.length > 0 && key.length <= 4 && key.charCodeAt(0) <= NINE && Number(key) >= 0 && Number(key) < 10_000;
}

/** Whether V8 may keep this key in a hash table of the object's indexes. */
export function isLargeIndex(key: string): boolean {
  return key.length > 4 && key.length <= 10 && key.charCodeAt(0) <= NINE && Number(key) >= 10_000;
}

/** Once an object has had a very high index, V8 keeps all its indexes in a hash table. */
function makeSparse(record: Record<string, unknown>): void {
  if (HIGHEST_INDEX in record) return;
  record[HIGHEST_INDEX] = undefined;
  delete record[HIGHEST_INDEX];
}

/**
 * What a property with a new name costs: V8 makes a hidden class for it, or an entry in a hash
 * table.
 */
export const ENTRY_MEMORY = 96;

/** What a property costs whose name is a small number. */
export const INDEX_MEMORY = 192;

const NINE = 57;
const HIGHEST_INDEX = 2 ** 32 - 2;

/** Whether a value is an array with as many items as a tuple may have. */
export function isTuple(value: unknown, min: number, max: number): boolean {
  return Array.isArray(value) && value.length >= min && value.length <= max;
}

/** How many items of a tuple are present: `undefined` at the end counts as absent. */
export function tupleLength(value: readonly unknown[], required: number): number {
  let { length } = value;
  while (length > required && value[length - 1] === undefined) length--;
  return length;
}

/** Rejects more optional items than a tuple can have. */
export function checkTupleCount(count: number, max: number): void {
  if (count > max) throw new MalformedBytesError(`a tuple claims ${count} optional items, it has at most ${max}`);
}
