import type { ByteReader } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';

/** The keys of an object in a message. */
export interface KeyList {
  readonly keys: readonly string[];
  /** The bytes that one object with these keys is charged to the decode budget. */
  readonly recordMemory: number;
  /**
   * Whether one of the keys must be set with `setEntry` instead of a plain assignment: `__proto__`
   * or a small integer.
   */
  readonly hasSpecialKey: boolean;
}

/**
 * Caches the object key lists of recent messages. The next message usually has some of the same
 * lists, and comparing a list with the cache is much cheaper than encoding or decoding it. The
 * cache changes neither the results nor the charges to the decode budget. A list can only be in the
 * slot that its hash names, so lists whose hashes collide merely miss the cache.
 */
export class KeyListCache {
  readonly #writtenLists = new Array<WrittenList | undefined>(SLOTS).fill(undefined);
  readonly #readLists = new Array<ReadList | undefined>(SLOTS).fill(undefined);
  readonly #encodeKeys: (writer: ByteWriter, keys: readonly string[]) => void;
  readonly #decodeKeys: (reader: ByteReader) => KeyList;
  #missCount = 0;

  /** `encode` and `decode` are called for the key lists that are not in the cache. */
  constructor(encode: (writer: ByteWriter, keys: readonly string[]) => void, decode: (reader: ByteReader) => KeyList) {
    this.#encodeKeys = encode;
    this.#decodeKeys = decode;
  }

  write(writer: ByteWriter, keys: readonly string[]): void {
    const slot = slotOfKeys(keys);
    const cached = this.#writtenLists[slot];
    if (cached !== undefined && areSameKeys(cached.keys, keys)) return writer.writeRaw(cached.bytes);
    const { position } = writer;
    this.#encodeKeys(writer, keys);
    if (!this.#mayReplace(cached, keys, writer.position - position)) return;
    this.#writtenLists[slot] = { keys, bytes: new Uint8Array(writer.buffer.subarray(position, writer.position)) };
  }

  read(reader: ByteReader): KeyList {
    const slot = slotOfEncodedKeys(reader);
    const cached = this.#readLists[slot];
    if (cached !== undefined && beginsWith(reader, cached.bytes)) {
      reader.skip(cached.bytes.length);
      reader.take(cached.memory);
      reader.wideTextBytes += cached.wideBytes;
      cached.sample ??= sampleOf(cached.list);
      return cached.list;
    }
    const { position, memoryTaken, wideTextBytes } = reader;
    const list = this.#decodeKeys(reader);
    if (!this.#mayReplace(cached, list.keys, reader.position - position)) return list;
    this.#readLists[slot] = {
      list,
      bytes: new Uint8Array(reader.bytes.subarray(position, reader.position)),
      memory: reader.memoryTaken - memoryTaken,
      wideBytes: reader.wideTextBytes - wideTextBytes,
      sample: undefined,
    };
    return list;
  }

  /**
   * A used slot accepts only an occasional list, because copying keys that never repeat is slow.
   */
  #mayReplace(cached: object | undefined, keys: readonly string[], bytes: number): boolean {
    if (keys.length > MAX_LIST_KEYS || bytes > MAX_LIST_BYTES) return false;
    return cached === undefined || ++this.#missCount % MISSES_PER_EVICTION === 0;
  }
}

interface WrittenList {
  readonly keys: readonly string[];
  readonly bytes: Uint8Array;
}

interface ReadList {
  readonly list: KeyList;
  readonly bytes: Uint8Array;
  readonly memory: number;
  readonly wideBytes: number;
  /** See {@link sampleOf}. It is created when the list comes a second time. */
  sample: object | undefined;
}

/**
 * Returns an object with these keys. V8 turns an object into a hash table when about twenty keys
 * are assigned to it, unless their hidden classes exist already. The sample creates and keeps them,
 * which makes such objects several times cheaper to build and to read.
 */
function sampleOf({ keys, hasSpecialKey }: KeyList): object {
  return hasSpecialKey ? {} : Object.fromEntries(keys.map((key) => [key, null]));
}

/** Hashes the length and the last character of each key. */
function slotOfKeys(keys: readonly string[]): number {
  if (keys.length > MAX_LIST_KEYS) return 0;
  let hash = 0;
  for (let i = 0; i < keys.length; i++) {
    const key = keys[i] as string;
    hash = mix(hash, key.length, key === '' ? 0 : key.charCodeAt(key.length - 1));
  }
  return hash >>> (32 - SLOT_BITS);
}

/** Hashes a reader's next list. It assumes lengths of one byte, which is good enough for a hash. */
function slotOfEncodedKeys({ bytes, position, end }: ByteReader): number {
  const keyCount = position < end ? (bytes[position] as number) : 0;
  if (keyCount > MAX_LIST_KEYS) return 0;
  let hash = 0;
  for (let i = 0, at = position + 1; i < keyCount && at < end; i++, at++) {
    const length = bytes[at] as number;
    at += length;
    hash = mix(hash, length, at < end ? (bytes[at] as number) : 0);
  }
  return hash >>> (32 - SLOT_BITS);
}

function mix(hash: number, length: number, character: number): number {
  return Math.imul(hash ^ (hash >>> 15) ^ ((length << 8) + character), 0x9e37_79b1);
}

export function areSameKeys(one: readonly string[], other: readonly string[]): boolean {
  if (one.length !== other.length) return false;
  for (let i = 0; i < one.length; i++) if (one[i] !== other[i]) return false;
  return true;
}

function beginsWith({ bytes, position, end }: ByteReader, expected: Uint8Array): boolean {
  if (end - position < expected.length) return false;
  for (let i = 0; i < expected.length; i++) if (bytes[position + i] !== expected[i]) return false;
  return true;
}

/** These three limits bound the memory that peers can make the process retain. */
const SLOT_BITS = 9;
const MAX_LIST_KEYS = 127;
const MAX_LIST_BYTES = 2_048;
const SLOTS = 2 ** SLOT_BITS;
/** An odd number, so that reads and writes that alternate both get their turn. */
const MISSES_PER_EVICTION = 31;
