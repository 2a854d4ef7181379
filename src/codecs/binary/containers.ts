import { isMapObject, isSetObject } from '../../base/util/built-ins.ts';
import { type ByteReader, MalformedBytesError, UnknownValueError } from '../../base/util/byte-reader.ts';
import { type ByteWriter, varintBytes } from '../../base/util/byte-writer.ts';
import { checkKey } from './collisions.ts';
import { tooDeep } from './mismatch.ts';

/**
 * Begins a nested struct, which is encoded as its byte length followed by its body. The length lets
 * a reader that knows fewer fields skip the rest. Returns the position of the body, for
 * {@link closeStruct}.
 *
 * The length is not known until the body has been written, so one byte is reserved for it, which is
 * enough for most structs. A body of 128 bytes or more is later moved to make space for a longer
 * length prefix.
 */
export function openStruct(writer: ByteWriter): number {
  writer.ensure(1);
  writer.position++;
  return writer.position;
}

/** Ends the struct whose body began at `start`, by writing the body's length in front of it. */
export function closeStruct(writer: ByteWriter, start: number): void {
  const structBytes = writer.position - start;
  if (structBytes < 0x80) writer.buffer[start - 1] = structBytes;
  else moveForLength(writer, start, structBytes);
}

/**
 * Reads the length of a struct and narrows the reader to its body. Returns the previous end, for
 * {@link leaveStruct}.
 */
export function enterStruct(reader: ByteReader): number {
  const structBytes = reader.readVarint();
  const { position, end } = reader;
  if (structBytes > end - position)
    throw new MalformedBytesError(`a struct claims ${structBytes} bytes, ${end - position} are left`);
  reader.take(OBJECT_MEMORY_BYTES);
  reader.end = position + structBytes;
  return end;
}

/** The bytes that an object with few fields is charged to the decode budget. */
const OBJECT_MEMORY_BYTES = 64;

/**
 * Skips the rest of the struct's body, and restores the reader's `end` to the value that
 * {@link enterStruct} returned.
 */
export function leaveStruct(reader: ByteReader, end: number): void {
  reader.position = reader.end;
  reader.end = end;
}

/** Whether a value is an object other than an array or null. */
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

/**
 * Rejects an outgoing value that is nested deeper than {@link MAX_DEPTH}. This also stops the
 * recursion for an object that contains itself.
 */
export function checkWriteDepth(depth: number): void {
  if (depth > MAX_DEPTH) throw tooDeep(MAX_DEPTH);
}

/** The deepest nesting that is allowed in a value of a recursive or self-describing type. */
export const MAX_DEPTH = 64;

function moveForLength(writer: ByteWriter, start: number, length: number): void {
  const extraPrefixBytes = varintBytes(length) - 1;
  writer.ensure(extraPrefixBytes);
  writer.buffer.copyWithin(start + extraPrefixBytes, start, start + length);
  writer.position = start - 1;
  writer.writeVarint(length);
  writer.position += length;
}

/**
 * Makes all fields of `T` writable. Generated decoders use it to add the optional fields to a
 * struct.
 */
export type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

/**
 * Reads the first *presence word* of a struct: a bit mask that says which optional fields are
 * present. The optional fields come last in a struct's body, after their presence words. If no
 * optional field is present, the words are omitted too. A word is a varint with 28 bits for fields,
 * least significant first, and the bit {@link MORE} means that another word follows.
 *
 * The reader accepts missing words, and words with fewer or more bits than it knows. Optional
 * fields can therefore be appended to any struct without breaking compatibility.
 */
export function readPresence(reader: ByteReader): number {
  const presenceWord = readPresenceWord(reader);
  if (presenceWord >= FREE_COMBINATIONS && reader.memoryTaken > SMALL_MESSAGE_MEMORY)
    chargeCombination(reader, 0, presenceWord);
  return presenceWord;
}

/** Reads the presence word that follows the word `previous`. Returns 0 if there is none. */
export function readNextPresence(reader: ByteReader, previous: number): number {
  if (previous < MORE) return 0;
  const presenceWord = readPresenceWord(reader);
  if (reader.combinations !== undefined) chargeCombination(reader, reader.lastCombination, presenceWord);
  return presenceWord;
}

/**
 * Skips any further presence words, which belong to fields that the reader does not know. `last` is
 * the last word that was read.
 */
export function skipPresence(reader: ByteReader, last: number): void {
  let presenceWord = last;
  while (presenceWord >= MORE) presenceWord = readPresenceWord(reader);
}

function readPresenceWord(reader: ByteReader): number {
  if (reader.position === reader.end) return 0;
  const presenceWord = reader.readVarint();
  if (presenceWord >= MORE * 2) throw new MalformedBytesError('a presence word has more than 29 bits');
  reader.take(countBits(presenceWord) * FIELD_MEMORY_BYTES);
  return presenceWord;
}

/**
 * Charges the decode budget the first time that a message uses a combination of optional fields. V8
 * creates hidden classes for every such combination. Without this charge, a 4 MiB message could
 * create over 200 MB of hidden classes.
 */
function chargeCombination(reader: ByteReader, previous: number, word: number): void {
  reader.combinations ??= new Map();
  // The key is a string, because a peer could choose numeric keys whose hashes collide.
  const key = `${previous}:${word}`;
  let combinationId = reader.combinations.get(key);
  if (combinationId === undefined) {
    reader.take(ENTRY_MEMORY + countBits(word) * CLASS_MEMORY_BYTES);
    combinationId = reader.combinations.size + 1;
    reader.combinations.set(key, combinationId);
  }
  reader.lastCombination = combinationId;
}

function countBits(word: number): number {
  let setBitCount = 0;
  for (let remainingBits = word; remainingBits !== 0; remainingBits &= remainingBits - 1) setBitCount++;
  return setBitCount;
}

const FIELD_MEMORY_BYTES = 8;
const CLASS_MEMORY_BYTES = 64;
/**
 * V8 creates hidden classes for each combination of optional fields, so new combinations are
 * charged to the decode budget. Two cases are free:
 * - The combination uses only the first eight fields, so its presence bit mask is below
 *   `FREE_COMBINATIONS`.
 * - The message has used at most `SMALL_MESSAGE_MEMORY` of its decode budget.
 */
const FREE_COMBINATIONS = 2 ** 8;
const SMALL_MESSAGE_MEMORY = 1024 * 1024;

/**
 * Returns a constructor for empty objects that behave like `{}`, but have their own tree of V8
 * hidden classes.
 *
 * A hidden class stores at most 1,536 transitions to other classes, and any peer can use up the
 * transitions of `{}` by sending a record with many keys. After that, every object gets new hidden
 * classes for all of its properties, and takes several times the memory that it is charged to the
 * decode budget.
 */
export function createObjectFactory(): ObjectFactory {
  function PlainObject(): void {}
  PlainObject.prototype = Object.prototype;
  const Factory = PlainObject as unknown as ObjectFactory;
  // V8 chooses the size of a constructor's objects from its first few instances. An instance with
  // four properties gives them the same size as `{}`.
  Object.assign(new Factory(), { a: 0, b: 0, c: 0, d: 0 });
  return Factory;
}

/** See {@link createObjectFactory}. */
export type ObjectFactory = new () => Record<string, unknown>;

/**
 * Creates the empty object for a struct that has only optional fields. These objects have their own
 * tree of hidden classes. Only field names from service definitions enter that tree, so a peer
 * cannot fill it with keys of its choice.
 */
export function emptyStruct<T>(): T {
  return new StructObject() as T;
}

const StructObject = createObjectFactory();

/** The bit of a presence word that means that another presence word follows. */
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
  const roundedValues = new Set<unknown>();
  for (const key of collection.keys()) roundedValues.add(typeof key === 'number' ? Math.fround(key) : key);
  return roundedValues.size === collection.size;
}

/**
 * Rejects a received Set or Map that had a duplicate item or key, which shows in its `size` being
 * smaller than the `count` that was sent.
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
  // An object literal from another realm has a different `Object.prototype`. It is recognized by
  // the fact that its prototype has no prototype itself.
  return prototype === null || prototype === Object.prototype || Object.getPrototypeOf(prototype) === null;
}

/**
 * Sets a property of a received record safely. The key `__proto__` becomes an ordinary property,
 * whereas an assignment would replace the record's prototype (prototype pollution). If `reader` is
 * given, the property is charged to its decode budget.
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
 * Whether the key is a small integer, which V8 may store in an array with a slot for every lower
 * index. For example, `{ 1023: true }` takes 12 KB.
 */
export function isSmallIndex(key: string): boolean {
  return (
    key.length > 0 && key.length <= 4 && key.charCodeAt(0) <= CHAR_CODE_NINE && Number(key) >= 0 && Number(key) < 10_000
  );
}

/**
 * Whether the key is a large integer, which V8 may store in a separate hash table for the object's
 * integer keys.
 */
export function isLargeIndex(key: string): boolean {
  return key.length > 4 && key.length <= 10 && key.charCodeAt(0) <= CHAR_CODE_NINE && Number(key) >= 10_000;
}

/**
 * Makes V8 store the record's integer keys in a hash table instead of a mostly empty array. V8
 * switches permanently once an object has had a very high index, so this sets and deletes one.
 */
function makeSparse(record: Record<string, unknown>): void {
  if (MAX_ARRAY_INDEX in record) return;
  record[MAX_ARRAY_INDEX] = undefined;
  delete record[MAX_ARRAY_INDEX];
}

/**
 * The bytes that a property with a new name is charged to the decode budget. V8 creates a hidden
 * class or a hash table entry for it.
 */
export const ENTRY_MEMORY = 96;

/** The bytes that a property is charged to the decode budget if its name is a small integer. */
export const INDEX_MEMORY = 192;

const CHAR_CODE_NINE = 57;
const MAX_ARRAY_INDEX = 2 ** 32 - 2;

/** Whether a value is an array with at least `min` and at most `max` items. */
export function isTuple(value: unknown, min: number, max: number): boolean {
  return Array.isArray(value) && value.length >= min && value.length <= max;
}

/**
 * Returns the number of items that are present in a tuple. Optional items at the end that are
 * `undefined` count as absent.
 */
export function tupleLength(value: readonly unknown[], required: number): number {
  let { length } = value;
  while (length > required && value[length - 1] === undefined) length--;
  return length;
}

/** Rejects more optional items than a tuple can have. */
export function checkTupleCount(count: number, max: number): void {
  if (count > max) throw new MalformedBytesError(`a tuple claims ${count} optional items, it has at most ${max}`);
}
