import { type ByteReader, LOW, MalformedBytesError } from '../../../base/util/byte-reader.ts';

/**
 * Protects against items of a Set and keys of a Map that were chosen to collide.
 *
 * V8 puts each key into one of many chains, by a hash, and compares it with all others of its
 * chain. It hashes numbers, bigints and, before Node 20.20.2 and 22.22.2, text such as `'65536'`
 * without a secret. So a peer can choose keys that all share one chain: 40,000 of them, in 320 KB,
 * block a process for seconds. This class calculates the same hashes and takes every comparison
 * from the message's budget before V8 makes it.
 */
export class Collisions {
  readonly #reader: ByteReader;
  readonly #hashes: Int32Array;
  /** How many keys each chain has. V8 doubles their number when there are two keys for each. */
  #chains: Int32Array = new Int32Array(FEW_KEYS);
  #size = 0;

  constructor(reader: ByteReader, count: number) {
    this.#reader = reader;
    this.#hashes = new Int32Array(count);
  }

  /**
   * Call it with every key before it is added. @throws MalformedBytesError when too many collide
   */
  check(key: unknown): void {
    checkKey(key);
    if (this.#size === this.#chains.length * 2) this.#grow();
    const hash = hashOf(key);
    this.#hashes[this.#size++] = hash;
    if (hash === SECRET) return;
    const chain = hash & (this.#chains.length - 1);
    const comparisons = this.#chains[chain] as number;
    this.#chains[chain] = comparisons + 1;
    if (comparisons > FREE_COMPARISONS) this.#reader.take(comparisons * COMPARISON_BYTES);
  }

  #grow(): void {
    const chains = new Int32Array(this.#chains.length * 2);
    for (let i = 0; i < this.#size; i++) {
      const hash = this.#hashes[i] as number;
      if (hash !== SECRET) (chains[hash & (chains.length - 1)] as number)++;
    }
    this.#chains = chains;
  }
}

/**
 * Watches over the keys of a Set or Map with `count` entries. A few cannot collide much with each
 * other.
 */
export function watchCollisions(reader: ByteReader, count: number): Pick<Collisions, 'check'> | undefined {
  if (count === 0) return undefined;
  return count <= FEW_KEYS ? LENGTH_ONLY : new Collisions(reader, count);
}

const LENGTH_ONLY = { check: checkKey };

/**
 * Call it before a received value is used as a key of any kind. @throws MalformedBytesError for a
 * text that is too long
 */
export function checkKey(key: unknown): void {
  if (typeof key === 'string' && key.length > MAX_KEY_LENGTH) throw keyTooLong(key.length);
}

/** The error for a key above {@link MAX_KEY_LENGTH}. */
export function keyTooLong(length: number): MalformedBytesError {
  return new MalformedBytesError(
    `a key or set item has length ${length}, the limit is ${MAX_KEY_LENGTH}: send long texts as values or in a list`,
  );
}

/**
 * V8 hashes longer text by its length alone, in a table of the whole process. So such keys collide
 * with those of earlier messages, which no budget sees.
 */
export const MAX_KEY_LENGTH = 16_383;

/** A power of two, as the number of chains always is. */
const FEW_KEYS = 32;

/** Chains of ordinary keys have one or two. */
const FREE_COMPARISONS = 4;

/** Charged for each comparison in a longer chain: the budget allows 4 million. */
const COMPARISON_BYTES = 16;

/** Stands for the hash of a key that V8 hashes with a secret: text, and objects. */
const SECRET = -1;

/** The hash that V8 gives a key: 30 bits. The same from Node 20 to 26. */
function hashOf(key: unknown): number {
  switch (typeof key) {
    case 'number':
      if ((key | 0) === key) return hashInteger(key);
      FLOAT[0] = key;
      return hashLong(WORDS[LOW] as number, WORDS[1 - LOW] as number);
    case 'bigint':
      // Only the lowest 64 bits count, without the sign.
      LONG[0] = key < 0n ? -BigInt.asIntN(64, key) : key;
      return hashLong(WORDS[LOW] as number, WORDS[1 - LOW] as number);
    case 'string':
      return hashIndex(key);
    default:
      return SECRET;
  }
}

/** V8's `ComputeUnseededHash`. */
function hashInteger(key: number): number {
  let hash = (~key + (key << 15)) | 0;
  hash ^= hash >>> 12;
  hash = Math.imul(hash, 5);
  hash ^= hash >>> 4;
  hash = Math.imul(hash, 2057);
  return (hash ^ (hash >>> 16)) & 0x3fff_ffff;
}

/** V8's `ComputeLongHash`, with 64 bits in two words. */
function hashLong(lowWord: number, highWord: number): number {
  // Each product has fewer than 53 bits, so it is exact. First ~key + (key << 18).
  let product = (lowWord >>> 0) * 0x3_ffff - 1;
  let low = product | 0;
  let high = (Math.imul(highWord, 0x3_ffff) + Math.floor(product / 2 ** 32)) | 0;
  low ^= (low >>> 31) | (high << 1);
  high ^= high >>> 31;
  product = (low >>> 0) * 21;
  low = product | 0;
  high = (Math.imul(high, 21) + Math.floor(product / 2 ** 32)) | 0;
  low ^= (low >>> 11) | (high << 21);
  high ^= high >>> 11;
  product = (low >>> 0) * 65;
  low = product | 0;
  high = (Math.imul(high, 65) + Math.floor(product / 2 ** 32)) | 0;
  return (low ^ ((low >>> 22) | (high << 10))) & 0x3fff_ffff;
}

/**
 * Text that could be the index of an array has its length and the low bits of its value for a hash.
 */
function hashIndex(key: string): number {
  const { length } = key;
  if (length === 0 || length > MAX_INDEX_DIGITS || (length > 1 && key.charCodeAt(0) === ZERO)) return SECRET;
  let value = 0;
  for (let i = 0; i < length; i++) {
    const digit = key.charCodeAt(i) - ZERO;
    if (digit < 0 || digit > 9) return SECRET;
    value = value * 10 + digit;
  }
  return value > MAX_INDEX ? SECRET : (value & 0xff_ffff) | (length << 24);
}

const ZERO = 48;
const MAX_INDEX = 2 ** 32 - 2;
const MAX_INDEX_DIGITS = 10;

/** A float, a bigint and two words in the same memory. */
const FLOAT = new Float64Array(1);
const LONG = new BigInt64Array(FLOAT.buffer);
const WORDS = new Int32Array(FLOAT.buffer);
