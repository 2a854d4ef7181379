import type { ByteReader } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';

/** The keys of an object in a message. */
export interface KeyList {
  readonly keys: readonly string[];
  /** What an object with these keys takes of the decode budget. */
  readonly recordMemory: number;
  /** Whether a plain assignment must not set one of them. */
  readonly isUnusual: boolean;
}

/**
 * The lists of keys in the last message of a codec, by their order in it. The next message usually
 * has the same, and comparing them costs a fraction of encoding or decoding them. Results and
 * limits are the same either way.
 */
export class KnownKeys {
  readonly #written: { readonly keys: readonly string[]; readonly bytes: Uint8Array }[] = [];
  readonly #read: {
    readonly list: KeyList;
    readonly bytes: Uint8Array;
    readonly memory: number;
    readonly wideBytes: number;
  }[] = [];
  readonly #encode: (writer: ByteWriter, keys: readonly string[]) => void;
  readonly #decode: (reader: ByteReader) => KeyList;

  /** The functions get the lists that are not known. */
  constructor(encode: (writer: ByteWriter, keys: readonly string[]) => void, decode: (reader: ByteReader) => KeyList) {
    this.#encode = encode;
    this.#decode = decode;
  }

  /** Writes the list at this place of a message. */
  write(writer: ByteWriter, place: number, keys: readonly string[]): void {
    const known = this.#written[place];
    if (known !== undefined && areSame(known.keys, keys)) return writer.writeRaw(known.bytes);
    const { position } = writer;
    this.#encode(writer, keys);
    if (isWorthKeeping(place, writer.position - position))
      this.#written[place] = { keys, bytes: new Uint8Array(writer.buffer.subarray(position, writer.position)) };
  }

  /** Reads the list at this place of a message. */
  read(reader: ByteReader, place: number): KeyList {
    const known = this.#read[place];
    if (known !== undefined && beginsWith(reader, known.bytes)) {
      reader.skip(known.bytes.length);
      reader.take(known.memory);
      reader.wideTextBytes += known.wideBytes;
      return known.list;
    }
    const { position, memoryTaken, wideTextBytes } = reader;
    const list = this.#decode(reader);
    if (!isWorthKeeping(place, reader.position - position)) return list;
    const bytes = new Uint8Array(reader.bytes.subarray(position, reader.position));
    this.#read[place] = {
      list,
      bytes,
      memory: reader.memoryTaken - memoryTaken,
      wideBytes: reader.wideTextBytes - wideTextBytes,
    };
    return list;
  }
}

export function areSame(one: readonly string[], other: readonly string[]): boolean {
  if (one.length !== other.length) return false;
  for (let i = 0; i < one.length; i++) if (one[i] !== other[i]) return false;
  return true;
}

function beginsWith({ bytes, position, end }: ByteReader, expected: Uint8Array): boolean {
  if (end - position < expected.length) return false;
  for (let i = 0; i < expected.length; i++) if (bytes[position + i] !== expected[i]) return false;
  return true;
}

/** Both limits bound what a peer can make a codec keep. */
function isWorthKeeping(place: number, bytes: number): boolean {
  return place < MAX_LISTS && bytes <= MAX_LIST_BYTES;
}

const MAX_LISTS = 8;
const MAX_LIST_BYTES = 256;
