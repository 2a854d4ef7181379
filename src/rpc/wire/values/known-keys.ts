import type { ByteReader } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';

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
 * Caches the object key lists of a codec's previous message, by their order of appearance. The next
 * message usually has the same lists, and comparing a list with the cache is much cheaper than
 * encoding or decoding it. The cache changes neither the results nor the charges to the decode
 * budget.
 */
export class KeyListCache {
  readonly #writtenLists: { readonly keys: readonly string[]; readonly bytes: Uint8Array }[] = [];
  readonly #readLists: {
    readonly list: KeyList;
    readonly bytes: Uint8Array;
    readonly memory: number;
    readonly wideBytes: number;
  }[] = [];
  readonly #encodeKeys: (writer: ByteWriter, keys: readonly string[]) => void;
  readonly #decodeKeys: (reader: ByteReader) => KeyList;

  /** `encode` and `decode` are called for the key lists that are not in the cache. */
  constructor(encode: (writer: ByteWriter, keys: readonly string[]) => void, decode: (reader: ByteReader) => KeyList) {
    this.#encodeKeys = encode;
    this.#decodeKeys = decode;
  }

  /** Encodes a key list. `listIndex` is the number of key lists that precede it in the message. */
  write(writer: ByteWriter, listIndex: number, keys: readonly string[]): void {
    const cachedList = this.#writtenLists[listIndex];
    if (cachedList !== undefined && areSameKeys(cachedList.keys, keys)) return writer.writeRaw(cachedList.bytes);
    const { position } = writer;
    this.#encodeKeys(writer, keys);
    if (isWorthKeeping(listIndex, writer.position - position))
      this.#writtenLists[listIndex] = {
        keys,
        bytes: new Uint8Array(writer.buffer.subarray(position, writer.position)),
      };
  }

  /** Decodes a key list. `listIndex` is the number of key lists that precede it in the message. */
  read(reader: ByteReader, listIndex: number): KeyList {
    const cachedList = this.#readLists[listIndex];
    if (cachedList !== undefined && beginsWith(reader, cachedList.bytes)) {
      reader.skip(cachedList.bytes.length);
      reader.take(cachedList.memory);
      reader.wideTextBytes += cachedList.wideBytes;
      return cachedList.list;
    }
    const { position, memoryTaken, wideTextBytes } = reader;
    const keyList = this.#decodeKeys(reader);
    if (!isWorthKeeping(listIndex, reader.position - position)) return keyList;
    const encodedKeys = new Uint8Array(reader.bytes.subarray(position, reader.position));
    this.#readLists[listIndex] = {
      list: keyList,
      bytes: encodedKeys,
      memory: reader.memoryTaken - memoryTaken,
      wideBytes: reader.wideTextBytes - wideTextBytes,
    };
    return keyList;
  }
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

/**
 * Whether a key list may be cached. The limits on number and size bound the memory that a peer can
 * make a codec retain.
 */
function isWorthKeeping(listIndex: number, bytes: number): boolean {
  return listIndex < MAX_CACHED_KEY_LISTS && bytes <= MAX_LIST_BYTES;
}

const MAX_CACHED_KEY_LISTS = 8;
const MAX_LIST_BYTES = 256;
