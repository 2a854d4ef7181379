import type { ByteReader } from '../../util/byte-reader.ts';

// V8 gives an object a hidden class for each property that is added to it. Objects with the same properties in the same order share their classes, which form
// a tree. A new class takes many times as long as a known one, and a peer decides which are needed. This file keeps that within the budget of a message.

/**
 * Charges for a combination of optional fields that is new in this message. Generated code calls it for objects with so many that most combinations are new.
 *
 * @param previous a negative number that stands for the type, or for a further word of presence bits what the call before returned
 */
export function takeCombination(reader: ByteReader, previous: number, word: number): number {
  const key = previous * WORDS + word;
  let slot = Math.imul(Math.imul(previous, MIX) ^ word, MIX) >>> (32 - SLOT_BITS);
  for (let tries = 1; tries < MAX_TRIES && MESSAGES[slot] === message && KEYS[slot] !== key; tries++) slot = (slot + 1) % KEYS.length;
  if (MESSAGES[slot] === message && KEYS[slot] === key) {
    if (combinations > CACHED_COMBINATIONS) reader.take(0, countBits(word) * UNCACHED_NS);
    return slot;
  }
  // Words that followed the one in this slot would seem known, so a slot is not used twice. Nothing that follows an unknown word is known.
  const hasRoom = MESSAGES[slot] !== message && previous !== UNKNOWN;
  if (++combinations > FREE_COMBINATIONS) reader.take(countBits(word) * CLASS_MEMORY, countBits(word) * CLASS_NS);
  if (!hasRoom) return UNKNOWN;
  MESSAGES[slot] = message;
  KEYS[slot] = key;
  return slot;
}

/** Begins a message for {@link takeCombination}. */
export function forgetCombinations(): void {
  message++;
  combinations = 0;
}

/**
 * Makes empty objects like `{}`, but with a tree of hidden classes of their own.
 *
 * A class remembers only 1,536 that follow it. After that, every object that takes another way gets new classes for all its properties. The tree of `{}` belongs
 * to the whole process, and any peer can fill it with the keys of a record.
 */
export function createObjectMaker(): ObjectMaker {
  function Plain(): void {}
  Plain.prototype = Object.prototype;
  const Maker = Plain as unknown as ObjectMaker;
  // V8 sizes all objects by the first few. This gives them the room that `{}` has.
  Object.assign(new Maker(), { a: 0, b: 0, c: 0, d: 0 });
  return Maker;
}

/** See {@link createObjectMaker}. */
export type ObjectMaker = new () => Record<string, unknown>;

/** Begins a struct that has only optional fields. Its tree of hidden classes has only names from definitions. */
export function emptyStruct<T>(): T {
  return new Struct() as T;
}

const Struct = createObjectMaker();

/** How many bits of a word are set. */
export function countBits(word: number): number {
  let count = 0;
  for (let rest = word; rest !== 0; rest &= rest - 1) count++;
  return count;
}

/** Scratch memory for the message that is being read: a hash table of its combinations. Unlike in a Set, keys that collide cost no more than new ones. */
const SLOT_BITS = 13;
const KEYS = new Float64Array(2 ** SLOT_BITS);
/** Which message each slot belongs to, so that none has to be cleared. */
const MESSAGES = new Float64Array(KEYS.length);
let message = 1;
let combinations = 0;

const UNKNOWN = KEYS.length;
const MAX_TRIES = 8;
const MIX = 0x9e37_79b1;
/** How many different words there are. */
const WORDS = 2 ** 29;

/** Keeps a message with a single object cheap. */
const FREE_COMBINATIONS = 1;
const CLASS_MEMORY = 80;
const CLASS_NS = 1_000;

/** With more, V8's cache of where to store a property misses often. */
const CACHED_COMBINATIONS = 128;
const UNCACHED_NS = 80;
