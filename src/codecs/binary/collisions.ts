import { type ByteReader, LOW, MalformedBytesError } from '../../base/util/byte-reader.ts';

/**
 * Protects against hash flooding: Set items or Map keys that a peer has chosen so that their hashes
 * collide.
 *
 * V8 puts each key into a bucket (a chain) according to its hash, and compares the key with all
 * others in that chain. It uses no secret seed to hash numbers, bigints and, before Node 20.20.2
 * and 22.22.2, numeric strings such as `'65536'`. A peer can therefore choose keys that all land in
 * one chain: 40,000 such keys, in 320 KB, block a process for seconds. This class computes the same
 * hashes as V8, and charges the comparisons to the message's decode budget before V8 performs them.
 */
export class Collisions {
  readonly #reader: ByteReader;
  readonly #keyHashes: Int32Array;
  /**
   * The number of keys in each chain. Like V8, this class doubles the number of chains when there
   * are two keys per chain on average.
   */
  #chainLengths: Int32Array = new Int32Array(MAX_UNCHECKED_KEYS);
  #keyCount = 0;

  constructor(reader: ByteReader, count: number) {
    this.#reader = reader;
    this.#keyHashes = new Int32Array(count);
  }

  /**
   * Call this with each key before adding the key to the Set or Map.
   * @throws MalformedBytesError when too many keys collide
   */
  check(key: unknown): void {
    checkKey(key);
    if (this.#keyCount === this.#chainLengths.length * 2) this.#growChainTable();
    const hash = hashOf(key);
    this.#keyHashes[this.#keyCount++] = hash;
    if (hash === SEEDED_HASH) return;
    const chainIndex = hash & (this.#chainLengths.length - 1);
    const comparisons = this.#chainLengths[chainIndex] as number;
    this.#chainLengths[chainIndex] = comparisons + 1;
    if (comparisons > FREE_COMPARISONS) this.#reader.take(comparisons * BYTES_PER_COMPARISON);
  }

  #growChainTable(): void {
    const chainLengths = new Int32Array(this.#chainLengths.length * 2);
    for (let i = 0; i < this.#keyCount; i++) {
      const hash = this.#keyHashes[i] as number;
      if (hash !== SEEDED_HASH) (chainLengths[hash & (chainLengths.length - 1)] as number)++;
    }
    this.#chainLengths = chainLengths;
  }
}

/**
 * Returns a hash-flooding check for the keys of a received Set or Map with `count` entries. For a
 * small collection, only the length of each key is checked, because a few keys cannot cause many
 * collisions.
 */
export function watchCollisions(reader: ByteReader, count: number): Pick<Collisions, 'check'> | undefined {
  if (count === 0) return undefined;
  return count <= MAX_UNCHECKED_KEYS ? LENGTH_ONLY_CHECK : new Collisions(reader, count);
}

const LENGTH_ONLY_CHECK = { check: checkKey };

/**
 * Checks the length of a received value before it is used as a property name, Map key or Set item.
 * @throws MalformedBytesError for a string that is too long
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
 * The longest string that is accepted as a key. V8 hashes longer strings by their length alone, and
 * stores them in a process-wide table. Such keys would collide with the keys of earlier messages,
 * which the decode budget of a single message cannot detect.
 */
export const MAX_KEY_LENGTH = 16_383;

/**
 * Collections with at most this many keys are not checked for collisions. This is also the initial
 * number of chains, so it must be a power of two.
 */
const MAX_UNCHECKED_KEYS = 32;

/**
 * The number of comparisons per key that is not charged. With ordinary keys, a chain has only one
 * or two entries.
 */
const FREE_COMPARISONS = 4;

/**
 * What each comparison in a long chain is charged to the decode budget. The budget of 64 MiB then
 * allows 4 million comparisons.
 */
const BYTES_PER_COMPARISON = 16;

/**
 * The placeholder hash for keys whose hashes a peer cannot predict: ordinary strings, which V8
 * hashes with a secret seed, and objects.
 */
const SEEDED_HASH = -1;

/** Computes the 30-bit hash that V8 gives a key. The algorithm is the same from Node 20 to 26. */
function hashOf(key: unknown): number {
  switch (typeof key) {
    case 'number':
      if ((key | 0) === key) return hashInteger(key);
      FLOAT_SCRATCH[0] = key;
      return hashLong(SCRATCH_WORDS[LOW] as number, SCRATCH_WORDS[1 - LOW] as number);
    case 'bigint':
      // V8 hashes only the lowest 64 bits of a bigint's absolute value.
      INT64_SCRATCH[0] = key < 0n ? -BigInt.asIntN(64, key) : key;
      return hashLong(SCRATCH_WORDS[LOW] as number, SCRATCH_WORDS[1 - LOW] as number);
    case 'string':
      return hashIndex(key);
    default:
      return SEEDED_HASH;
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

/** V8's `ComputeLongHash`, with the 64-bit key split into two 32-bit words. */
function hashLong(lowWord: number, highWord: number): number {
  // Each product has fewer than 53 bits, so floating-point arithmetic is exact. The first step
  // computes ~key + (key << 18).
  let product = (lowWord >>> 0) * 0x3_ffff - 1;
  let lowBits = product | 0;
  let highBits = (Math.imul(highWord, 0x3_ffff) + Math.floor(product / 2 ** 32)) | 0;
  lowBits ^= (lowBits >>> 31) | (highBits << 1);
  highBits ^= highBits >>> 31;
  product = (lowBits >>> 0) * 21;
  lowBits = product | 0;
  highBits = (Math.imul(highBits, 21) + Math.floor(product / 2 ** 32)) | 0;
  lowBits ^= (lowBits >>> 11) | (highBits << 21);
  highBits ^= highBits >>> 11;
  product = (lowBits >>> 0) * 65;
  lowBits = product | 0;
  highBits = (Math.imul(highBits, 65) + Math.floor(product / 2 ** 32)) | 0;
  return (lowBits ^ ((lowBits >>> 22) | (highBits << 10))) & 0x3fff_ffff;
}

/**
 * Computes V8's hash of a string that is a valid array index: the string's length combined with the
 * low 24 bits of its numeric value. Returns `SEEDED_HASH` for any other string.
 */
function hashIndex(key: string): number {
  const { length } = key;
  if (length === 0 || length > MAX_INDEX_DIGITS || (length > 1 && key.charCodeAt(0) === CHAR_CODE_ZERO))
    return SEEDED_HASH;
  let value = 0;
  for (let i = 0; i < length; i++) {
    const digit = key.charCodeAt(i) - CHAR_CODE_ZERO;
    if (digit < 0 || digit > 9) return SEEDED_HASH;
    value = value * 10 + digit;
  }
  return value > MAX_ARRAY_INDEX ? SEEDED_HASH : (value & 0xff_ffff) | (length << 24);
}

const CHAR_CODE_ZERO = 48;
const MAX_ARRAY_INDEX = 2 ** 32 - 2;
const MAX_INDEX_DIGITS = 10;

/**
 * Scratch memory for splitting a float or a bigint into two 32-bit words. All three arrays view the
 * same 8 bytes.
 */
const FLOAT_SCRATCH = new Float64Array(1);
const INT64_SCRATCH = new BigInt64Array(FLOAT_SCRATCH.buffer);
const SCRATCH_WORDS = new Int32Array(FLOAT_SCRATCH.buffer);
