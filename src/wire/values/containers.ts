import { type ByteReader, MalformedBytesError } from '../../util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../util/byte-writer.ts';
import { checkKey } from './collisions.ts';
import { countBits } from './hidden-classes.ts';
import { tooDeep } from './mismatch.ts';

/**
 * Begins a struct inside a message: its byte length, then its body. A reader that knows fewer fields skips the rest.
 *
 * The length is unknown before the body is written. One byte is reserved for it, which is enough for most. A body of 128 bytes or more is moved to make room
 * for a longer length.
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

/** Reads the length of a struct and narrows the reader to its body. Returns the previous end, for {@link leaveStruct}. */
export function enterStruct(reader: ByteReader): number {
  const length = reader.readVarint();
  const { position, end } = reader;
  if (length > end - position) throw new MalformedBytesError(`a struct claims ${length} bytes, ${end - position} are left`);
  reader.take(OBJECT_MEMORY, OBJECT_NS);
  reader.end = position + length;
  return end;
}

/** What an object with few fields costs. */
const OBJECT_MEMORY = 64;
const OBJECT_NS = 200;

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
  return new MalformedBytesError(`${union} has no variant ${tag}`);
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
 * Reads which optional fields are present. They come last in a struct's body: a word of presence bits, then the fields. Without any, nothing is written. A word
 * is a varint with 28 bits for fields, least significant first; {@link MORE} means that another word follows.
 *
 * A missing, a shorter and a longer word are all readable, so optional fields can be appended to any struct.
 */
export function readPresence(reader: ByteReader): number {
  if (reader.position === reader.end) return 0;
  const word = reader.readVarint();
  if (word >= MORE * 2) throw new MalformedBytesError('a presence word has more than 29 bits');
  const count = countBits(word);
  reader.take(count * FIELD_MEMORY, PRESENCE_NS + count * OPTIONAL_FIELD_NS);
  return word;
}

/** An optional field is added to an object that was made without room for it. */
const OPTIONAL_FIELD_NS = 70;
const PRESENCE_NS = 50;
const FIELD_MEMORY = 8;

/** Reads the word after `previous`, if there is one. */
export function readNextPresence(reader: ByteReader, previous: number): number {
  return previous >= MORE ? readPresence(reader) : 0;
}

/** Skips words for fields that the reader does not know. */
export function skipPresence(reader: ByteReader, last: number): void {
  let word = last;
  while (word >= MORE) word = readPresence(reader);
}

/** Set when another word of presence bits follows. */
export const MORE: number = 2 ** 28;

/** Whether a value is a Set. */
export function isSet(value: unknown): boolean {
  return value instanceof Set;
}

/** Whether a value is a Map. */
export function isMap(value: unknown): boolean {
  return value instanceof Map;
}

/** Whether the items of a Set or the keys of a Map still differ after numbers are rounded to float32. */
export function areDistinctFloats(collection: ReadonlySet<unknown> | ReadonlyMap<unknown, unknown>): boolean {
  const rounded = new Set<unknown>();
  for (const key of collection.keys()) rounded.add(typeof key === 'number' ? Math.fround(key) : key);
  return rounded.size === collection.size;
}

/** Rejects a received Set or Map with a duplicate item or key: it would have fewer entries than were sent. */
export function checkDistinct(size: number, count: number): void {
  if (size !== count) throw new MalformedBytesError(`${count} entries were sent, but only ${size} of them differ`);
}

/** Whether a value is a plain object: a literal or one without a prototype, not a Map, Date or other class instance. */
export function isRecord(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  // Literals from another realm have another prototype, but that has no prototype either.
  return prototype === null || prototype === Object.prototype || Object.getPrototypeOf(prototype) === null;
}

/** Sets a property of a received record, also one named `__proto__`, which an assignment would turn into its prototype. `reader` is charged for it. */
export function setEntry<T>(record: Record<string, T>, key: string, value: T, reader?: ByteReader): void {
  checkKey(key);
  const isIndex = isSmallIndex(key);
  reader?.take(isIndex ? INDEX_MEMORY : ENTRY_MEMORY, isIndex ? INDEX_NS : ENTRY_NS);
  if (isIndex) makeSparse(record);
  if (key === '__proto__') Object.defineProperty(record, key, { value, writable: true, enumerable: true, configurable: true });
  else record[key] = value;
}

/** Whether V8 may keep this key in an array with room for all lower numbers: `{ 1023: true }` takes 12 KB. */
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

/** What a property with a new name costs: V8 makes a hidden class for it, or an entry in a hash table. */
export const ENTRY_MEMORY = 96;
export const ENTRY_NS = 2_100;

/** What a property costs whose name is a small number. */
export const INDEX_MEMORY = 192;
export const INDEX_NS = 3_400;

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
