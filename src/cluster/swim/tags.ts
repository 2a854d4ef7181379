import { invalidArgument } from '../../base/errors/expect.ts';
import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Tags } from './node-info.ts';

/**
 * Stands in an announcement for tags of more than {@link MAX_INLINE_TAG_BYTES}. The nodes that hear
 * it fetch the tags over the reliable transport (`tag-exchange.ts`), and the hash tells whether
 * they got the right ones.
 */
export interface TagsReference {
  /** Size of the tags as {@link encodeTags} writes them. */
  readonly bytes: number;
  readonly hash: string;
}

/**
 * The first 16 bytes of the SHA-256 hash, as 32 hexadecimal digits. Passed in, because this folder
 * is pure.
 */
export type TagHash = (encoded: Uint8Array) => string;

/** What an announcement says of a node's tags. */
export interface AnnouncedTags {
  readonly tags: Tags;
  /** Given instead of tags that are too large. */
  readonly tagsReference?: TagsReference;
}

/** The tags on record of a node, and how it announced its latest ones. */
export interface HeldTags {
  readonly tags: Tags;
  /** The hash of `tags`, if they are too large for an announcement. */
  readonly tagsHash: string | undefined;
  /** What the latest announcement has instead of tags. */
  readonly tagsReference: TagsReference | undefined;
}

/** False while the tags that a node announced are still to be fetched. */
export function hasCurrentTags(held: HeldTags): boolean {
  return held.tagsReference === undefined || held.tagsReference.hash === held.tagsHash;
}

/**
 * True if both are missing, or agree in hash and size. A forged reference may have the right hash
 * and a wrong size.
 */
export function isSameReference(a: TagsReference | undefined, b: TagsReference | undefined): boolean {
  return a?.hash === b?.hash && a?.bytes === b?.bytes;
}

/** What to tell others of a node's tags. */
export function announcedTags({ tags, tagsReference }: HeldTags): AnnouncedTags {
  return tagsReference === undefined ? { tags } : { tags: NO_TAGS, tagsReference };
}

/** This node's own tags, ready to be announced. */
export function ownTags(tags: Tags, hash: TagHash): HeldTags {
  const copy = { ...tags };
  if (tagBytes(copy) <= MAX_INLINE_TAG_BYTES) return { tags: copy, tagsHash: undefined, tagsReference: undefined };
  const encoded = encodeTags(copy);
  const tagsReference = { bytes: encoded.length, hash: hash(encoded) };
  return { tags: copy, tagsHash: tagsReference.hash, tagsReference };
}

/** True if both have the same pairs, in any order. */
export function hasSameTags(a: Tags, b: Tags): boolean {
  if (a === b) return true;
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => Object.hasOwn(b, key) && a[key] === b[key]);
}

/**
 * Throws unless the tags are text pairs within {@link MAX_TAGS} and {@link MAX_TAG_BYTES}. @throws
 * RpcError `INVALID_ARGUMENT` naming the tag or the size.
 */
export function expectTags(tags: unknown): asserts tags is Tags {
  if (typeof tags !== 'object' || tags === null || Array.isArray(tags))
    throw invalidArgument('tags', 'an object of text pairs', tags);
  for (const [key, value] of Object.entries(tags)) {
    if (key.length === 0) throw invalidArgument('tags', 'pairs whose keys are not empty', key);
    if (typeof value !== 'string') throw invalidArgument(`tags.${key}`, 'a string', value);
    // Other nodes would get another text, and this one would refute it for ever.
    if (!key.isWellFormed() || !value.isWellFormed())
      throw invalidArgument(`tags.${key}`, 'text without half an emoji (a lone surrogate)', value);
  }
  const count = Object.keys(tags).length;
  if (count > MAX_TAGS)
    throw invalidArgument('tags', `at most ${MAX_TAGS} pairs, because every node of the cluster keeps them`, count);
  const bytes = tagBytes(tags as Tags);
  if (bytes > MAX_TAG_BYTES) {
    throw invalidArgument(
      'tags',
      `at most ${MAX_TAG_BYTES} bytes in all, because every node of the cluster keeps them`,
      `${bytes} bytes`,
    );
  }
}

/**
 * The size of the pairs on the wire: keys and values in UTF-8, each with one or two length bytes.
 */
export function tagBytes(tags: Tags): number {
  let total = 0;
  for (const [key, value] of Object.entries(tags)) total += textBytes(key) + textBytes(value);
  return total;
}

/**
 * About the most memory that tags take, in bytes. One letter outside Latin-1 makes a text take two
 * bytes for each.
 */
export function tagMemory(tags: Tags): number {
  return 2 * tagBytes(tags) + MEMORY_OF_A_TAG * Object.keys(tags).length;
}

/** The headers of two strings, and a place in a hash table. */
const MEMORY_OF_A_TAG = 128;

function textBytes(text: string): number {
  const bytes = Buffer.byteLength(text);
  return bytes + (bytes < 128 ? 1 : 2);
}

/**
 * Writes the tags of an announcement, which are its last field. Extensions may follow, each with a
 * type, the length of its body as a varint, and the body. Readers skip unknown ones.
 */
export function writeAnnouncedTags(writer: ByteWriter, { tags, tagsReference }: AnnouncedTags): void {
  writeTags(writer, tags);
  if (tagsReference === undefined) return;
  writer.writeUint8(TAGS_REFERENCE);
  writer.writeVarint(2 + HASH_BYTES);
  writer.writeUint16(tagsReference.bytes);
  writer.writeRaw(Buffer.from(tagsReference.hash, 'hex'));
}

/** Reads until the end of the announcement. @throws MalformedBytesError. */
export function readAnnouncedTags(reader: ByteReader): AnnouncedTags {
  const tags = readTags(reader, MAX_INLINE_TAG_BYTES);
  let tagsReference: TagsReference | undefined;
  while (reader.remaining > 0) {
    const type = reader.readUint8();
    const body = reader.readBytesView();
    if (type === TAGS_REFERENCE) tagsReference = readReference(body);
  }
  return tagsReference === undefined ? { tags } : { tags: NO_TAGS, tagsReference };
}

function readReference(body: Buffer): TagsReference {
  if (body.length < 2 + HASH_BYTES) throw new MalformedBytesError('a reference to tags is too short');
  const bytes = body.readUInt16LE(0);
  if (bytes <= MAX_INLINE_TAG_BYTES || bytes > MAX_ENCODED_TAG_BYTES) {
    throw new MalformedBytesError(`a reference to ${bytes} bytes of tags`);
  }
  return { bytes, hash: body.toString('hex', 2, 2 + HASH_BYTES) };
}

/**
 * The one way to write large tags, in the order of their keys: this is what nodes hash and fetch.
 */
export function encodeTags(tags: Tags): Uint8Array {
  const writer = new ByteWriter();
  writeTags(writer, Object.fromEntries(Object.entries(tags).sort(([a], [b]) => (a < b ? -1 : 1))));
  return writer.take();
}

/** Reads what {@link encodeTags} wrote. Undefined for any other bytes. */
export function decodeTags(encoded: Uint8Array): Tags | undefined {
  try {
    const tags = readTags(new ByteReader(encoded), MAX_TAG_BYTES);
    // Otherwise this node could not pass on what it accepted.
    return Buffer.compare(encodeTags(tags), encoded) === 0 ? tags : undefined;
  } catch (error) {
    if (error instanceof MalformedBytesError) return undefined;
    throw error;
  }
}

function readTags(reader: ByteReader, maxBytes: number): Tags {
  const count = reader.readCount(2);
  if (count === 0) return NO_TAGS;
  if (count > MAX_TAGS) throw new MalformedBytesError(`${count} tags, at most ${MAX_TAGS} are allowed`);
  const pairs: [string, string][] = [];
  for (let i = 0; i < count; i++) pairs.push([reader.readString(), reader.readString()]);
  const tags = Object.fromEntries(pairs);
  if (tagBytes(tags) > maxBytes) throw new MalformedBytesError(`tags take more than ${maxBytes} bytes`);
  return tags;
}

function writeTags(writer: ByteWriter, tags: Tags): void {
  const pairs = Object.entries(tags);
  writer.writeVarint(pairs.length);
  for (const [key, value] of pairs) {
    writer.writeString(key);
    writer.writeString(value);
  }
}

export const NO_TAGS: Tags = Object.freeze({});

/** The most tags of a node. A tag takes far more memory and time than its few bytes on the wire. */
export const MAX_TAGS = 256;

/** The largest tags of a node, as {@link tagBytes} counts them. */
export const MAX_TAG_BYTES: number = 16 * 1024;

/** The largest tags that travel in every announcement of their node. */
export const MAX_INLINE_TAG_BYTES = 512;

/** The largest result of {@link encodeTags}: the count, then the pairs. */
export const MAX_ENCODED_TAG_BYTES: number = MAX_TAG_BYTES + 3;

/** Size of a hash on the wire. In memory it is twice as many hexadecimal digits. */
export const HASH_BYTES = 16;

/** The type of the only extension so far. */
const TAGS_REFERENCE = 1;
