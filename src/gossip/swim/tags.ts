import { expectRecord, invalidArgument } from '../../base/errors/expect.ts';
import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Tags } from './node-info.ts';

/**
 * Replaces the tags in an announcement if they are larger than {@link MAX_INLINE_TAG_BYTES}. A node
 * that receives the reference fetches the tags over the reliable transport (`tag-exchange.ts`), and
 * verifies them against the hash.
 */
export interface TagsReference {
  /** The size of the tags in bytes, as {@link encodeTags} writes them. */
  readonly bytes: number;
  readonly hash: string;
}

/**
 * A function that returns the first 16 bytes of the SHA-256 hash of encoded tags, as 32 hexadecimal
 * digits. It is injected, because the code in this folder may not import `node:crypto`.
 */
export type TagHash = (encoded: Uint8Array) => string;

/** The tags as they appear in a node's announcement: either inline, or as a reference. */
export interface AnnouncedTags {
  readonly tags: Tags;
  /** Present if the tags are too large to be sent inline. `tags` is then empty. */
  readonly tagsReference?: TagsReference;
}

/** The tags that are stored for a node, together with the reference in its latest announcement. */
export interface HeldTags {
  readonly tags: Tags;
  /** The hash of `tags`, if they are too large for an announcement. */
  readonly tagsHash: string | undefined;
  /** The reference in the node's latest announcement, or undefined if its tags were sent inline. */
  readonly tagsReference: TagsReference | undefined;
}

/**
 * Whether the stored tags are the latest ones that the node has announced. Returns false while
 * those still have to be fetched.
 */
export function hasCurrentTags(held: HeldTags): boolean {
  return held.tagsReference === undefined || held.tagsReference.hash === held.tagsHash;
}

/**
 * Whether two references have the same hash and size, or are both undefined. The size is compared
 * too, because a forged reference may combine the right hash with a wrong size.
 */
export function isSameReference(a: TagsReference | undefined, b: TagsReference | undefined): boolean {
  return a?.hash === b?.hash && a?.bytes === b?.bytes;
}

/**
 * Returns a node's tags in the form in which they are sent to other nodes: inline or as a
 * reference.
 */
export function announcedTags({ tags, tagsReference }: HeldTags): AnnouncedTags {
  return tagsReference === undefined ? { tags } : { tags: NO_TAGS, tagsReference };
}

/**
 * Copies the local node's tags, and computes a reference to them if they are too large to be sent
 * inline.
 */
export function ownTags(tags: Tags, hash: TagHash): HeldTags {
  const copiedTags = { ...tags };
  if (tagBytes(copiedTags) <= MAX_INLINE_TAG_BYTES)
    return { tags: copiedTags, tagsHash: undefined, tagsReference: undefined };
  const encodedTags = encodeTags(copiedTags);
  const tagsReference = { bytes: encodedTags.length, hash: hash(encodedTags) };
  return { tags: copiedTags, tagsHash: tagsReference.hash, tagsReference };
}

/** Whether two sets of tags contain the same key-value pairs, in any order. */
export function hasSameTags(a: Tags, b: Tags): boolean {
  if (a === b) return true;
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => Object.hasOwn(b, key) && a[key] === b[key]);
}

/**
 * Checks that the tags are pairs of strings within {@link MAX_TAGS} and {@link MAX_TAG_BYTES}.
 * @throws RpcError `INVALID_ARGUMENT` naming the invalid tag or the excessive size.
 */
export function expectTags(tags: unknown): asserts tags is Tags {
  expectRecord('tags', tags);
  for (const [key, value] of Object.entries(tags)) {
    if (key.length === 0) throw invalidArgument('tags', 'pairs whose keys are not empty', key);
    if (typeof value !== 'string') throw invalidArgument(`tags.${key}`, 'a string', value);
    // A lone surrogate does not survive UTF-8 encoding. Other nodes would store a different string,
    // and the local node would keep refuting their version of its tags forever.
    if (!key.isWellFormed() || !value.isWellFormed())
      throw invalidArgument(`tags.${key}`, 'text without half an emoji (a lone surrogate)', value);
  }
  const tagCount = Object.keys(tags).length;
  if (tagCount > MAX_TAGS)
    throw invalidArgument('tags', `at most ${MAX_TAGS} pairs, because every node of the cluster keeps them`, tagCount);
  const totalBytes = tagBytes(tags as Tags);
  if (totalBytes > MAX_TAG_BYTES) {
    throw invalidArgument(
      'tags',
      `at most ${MAX_TAG_BYTES} bytes in all, because every node of the cluster keeps them`,
      `${totalBytes} bytes`,
    );
  }
}

/**
 * Returns the size of the tags on the wire. Each key and value is UTF-8, with a length prefix of
 * one or two bytes.
 */
export function tagBytes(tags: Tags): number {
  let totalBytes = 0;
  for (const [key, value] of Object.entries(tags)) totalBytes += textBytes(key) + textBytes(value);
  return totalBytes;
}

/**
 * Estimates the maximum memory that the tags take, in bytes. The size is doubled, because V8 uses
 * two bytes for every character of a string that has any character outside Latin-1.
 */
export function tagMemory(tags: Tags): number {
  return 2 * tagBytes(tags) + TAG_OVERHEAD_BYTES * Object.keys(tags).length;
}

/** The memory overhead of one tag in bytes: two string headers and an entry in a hash table. */
const TAG_OVERHEAD_BYTES = 128;

function textBytes(text: string): number {
  const byteLength = Buffer.byteLength(text);
  return byteLength + (byteLength < 128 ? 1 : 2);
}

/**
 * Writes the tags of an announcement, which are its last field. Extensions may follow, each with a
 * type, the length of its body as a varint, and the body. Readers skip unknown ones.
 */
export function writeAnnouncedTags(writer: ByteWriter, { tags, tagsReference }: AnnouncedTags): void {
  writeTags(writer, tags);
  if (tagsReference === undefined) return;
  writer.writeUint8(TAGS_REFERENCE_TYPE);
  writer.writeVarint(2 + HASH_BYTES);
  writer.writeUint16(tagsReference.bytes);
  writer.writeRaw(Buffer.from(tagsReference.hash, 'hex'));
}

/**
 * Reads the tags of an announcement, and any extensions up to the end of the announcement.
 * @throws MalformedBytesError if the bytes are invalid.
 */
export function readAnnouncedTags(reader: ByteReader): AnnouncedTags {
  const tags = readTags(reader, MAX_INLINE_TAG_BYTES);
  let tagsReference: TagsReference | undefined;
  while (reader.remaining > 0) {
    const extensionType = reader.readUint8();
    const extensionBody = reader.readBytesView();
    if (extensionType === TAGS_REFERENCE_TYPE) tagsReference = readReference(extensionBody);
  }
  return tagsReference === undefined ? { tags } : { tags: NO_TAGS, tagsReference };
}

function readReference(body: Buffer): TagsReference {
  if (body.length < 2 + HASH_BYTES) throw new MalformedBytesError('a reference to tags is too short');
  const tagsByteLength = body.readUInt16LE(0);
  if (tagsByteLength <= MAX_INLINE_TAG_BYTES || tagsByteLength > MAX_ENCODED_TAG_BYTES) {
    throw new MalformedBytesError(`a reference to ${tagsByteLength} bytes of tags`);
  }
  return { bytes: tagsByteLength, hash: body.toString('hex', 2, 2 + HASH_BYTES) };
}

/**
 * Encodes large tags in their canonical form, sorted by key. Nodes hash and transfer exactly these
 * bytes.
 */
export function encodeTags(tags: Tags): Uint8Array {
  const writer = new ByteWriter();
  writeTags(writer, Object.fromEntries(Object.entries(tags).sort(([a], [b]) => (a < b ? -1 : 1))));
  return writer.take();
}

/** Decodes the output of {@link encodeTags}. Returns undefined for any other bytes. */
export function decodeTags(encoded: Uint8Array): Tags | undefined {
  try {
    const tags = readTags(new ByteReader(encoded), MAX_TAG_BYTES);
    // Accept only the canonical encoding. The local node encodes the tags again when it serves them
    // to other nodes, and the result must match the announced hash.
    return Buffer.compare(encodeTags(tags), encoded) === 0 ? tags : undefined;
  } catch (error) {
    if (error instanceof MalformedBytesError) return undefined;
    throw error;
  }
}

function readTags(reader: ByteReader, maxBytes: number): Tags {
  const tagCount = reader.readCount(2);
  if (tagCount === 0) return NO_TAGS;
  if (tagCount > MAX_TAGS) throw new MalformedBytesError(`${tagCount} tags, at most ${MAX_TAGS} are allowed`);
  const tagEntries: [string, string][] = [];
  for (let i = 0; i < tagCount; i++) tagEntries.push([reader.readString(), reader.readString()]);
  const tags = Object.fromEntries(tagEntries);
  if (tagBytes(tags) > maxBytes) throw new MalformedBytesError(`tags take more than ${maxBytes} bytes`);
  return tags;
}

function writeTags(writer: ByteWriter, tags: Tags): void {
  const tagEntries = Object.entries(tags);
  writer.writeVarint(tagEntries.length);
  for (const [key, value] of tagEntries) {
    writer.writeString(key);
    writer.writeString(value);
  }
}

export const NO_TAGS: Tags = Object.freeze({});

/**
 * The maximum number of tags of a node. The count is limited in addition to the size, because each
 * tag costs far more memory and time than its few bytes on the wire suggest.
 */
export const MAX_TAGS = 256;

/** The maximum total size of a node's tags, as {@link tagBytes} counts it. */
export const MAX_TAG_BYTES: number = 16 * 1024;

/** The maximum size of tags that are sent inline in a node's announcements. */
export const MAX_INLINE_TAG_BYTES = 512;

/**
 * The maximum size of the output of {@link encodeTags}, which is the count followed by the pairs.
 */
export const MAX_ENCODED_TAG_BYTES: number = MAX_TAG_BYTES + 3;

/**
 * The size of a tag hash on the wire. In memory, a hash is a string of twice as many hexadecimal
 * digits.
 */
export const HASH_BYTES = 16;

const TAGS_REFERENCE_TYPE = 1;
