import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Codec } from '../../codecs/layout/method.ts';
import { isActive, type NodeState } from './node-info.ts';
import {
  type AnnouncedTags,
  HASH_BYTES,
  MAX_ENCODED_TAG_BYTES,
  readAnnouncedTags,
  writeAnnouncedTags,
} from './tags.ts';
import {
  readAddress,
  readEpoch,
  readNodeId,
  readOptionalAddress,
  readState,
  readVersion,
  writeLength,
  writeState,
  writeVersion,
} from './wire-fields.ts';

/**
 * This file defines the membership messages that nodes exchange as internal calls over the reliable
 * transport: joins, syncs of membership views, and fetches of large tags. The datagrams are defined
 * in `messages.ts`.
 *
 * Records and digest entries start with their length, and newer versions may append fields to any
 * message. Readers skip the fields that they do not know.
 */

/** The version and state that a node has stored for one member. */
export interface MemberVersion {
  readonly nodeId: string;
  readonly epoch: number;
  readonly incarnation: number;
  readonly state: NodeState;
}

/** One member's entry in a digest, which is the summary of a view that a sync request carries. */
export interface DigestEntry extends MemberVersion {
  /** A checksum of the member's addresses and tags. */
  readonly checksum: number;
}

/**
 * The full record of a member, as one node sends it to another. The addresses are empty if the
 * sender has only heard that the member failed or left.
 */
export interface MemberRecord extends MemberVersion, AnnouncedTags {
  readonly address: string;
  readonly gossipAddress: string;
}

/** The request that a joining node sends to a seed. */
export interface JoinRequest {
  readonly clusterName: string;
  /** The inclusive range of protocol versions that the joining node supports. */
  readonly minVersion: number;
  readonly maxVersion: number;
  readonly self: MemberRecord;
}

export const joinRequestCodec: Codec<JoinRequest> = {
  encode(value, writer) {
    writer.writeString(value.clusterName);
    writer.writeVarint(value.minVersion);
    writer.writeVarint(value.maxVersion);
    writeRecord(writer, value.self);
  },
  decode(reader) {
    return {
      clusterName: reader.readString(),
      minVersion: reader.readVarint(),
      maxVersion: reader.readVarint(),
      self: readSenderRecord(reader),
    };
  },
};

/** A seed's reply to a join request. */
export type JoinReply =
  | {
      readonly kind: 'accepted';
      readonly version: number;
      /** The seed's own record. */
      readonly sender: MemberRecord;
      /**
       * Defined if the joining node may have to change its epoch. There are two cases:
       * - Usually, the cluster has already seen this epoch for the node id. The joining node must
       *   move to a higher one, unless it has announced this epoch itself.
       * - If the joining node's epoch was too far in the future, this is a lower epoch to restart
       *   from.
       */
      readonly epochFloor: number | undefined;
      /** The members that the seed knows, or a sample of them in a large cluster. */
      readonly members: readonly MemberRecord[];
      /** True if `members` is incomplete. The joining node then fetches the rest with a sync. */
      readonly hasMore: boolean;
      /**
       * The seed's current time in milliseconds since 1970, from which the joining node can tell
       * that its own clock is behind.
       */
      readonly presentEpoch: number;
      /** For how much longer a cluster that the seed had before a restart may still find it. */
      readonly seedSearchMs?: number;
    }
  | {
      readonly kind: 'refused';
      readonly reason: JoinRefusal;
      readonly message: string;
      /** If the reason is `nameConflict`, the address of the node that already uses the node id. */
      readonly ownerAddress?: string;
    };

/**
 * The reason why a seed refuses a join.
 *
 * - `clusterName`: the joining node has a different cluster name.
 * - `protocolVersion`: the two nodes have no protocol version in common.
 * - `nameConflict`: another live node has the same node id.
 * - `leaving`: the seed is leaving the cluster.
 * - `self`: the joining node has sent the request to itself.
 * - `full`: the cluster already has `maxMembers` members.
 */
export type JoinRefusal = 'clusterName' | 'protocolVersion' | 'nameConflict' | 'leaving' | 'self' | 'full';

const JOIN_REFUSALS: readonly JoinRefusal[] = [
  'clusterName',
  'protocolVersion',
  'nameConflict',
  'leaving',
  'self',
  'full',
];

export const joinReplyCodec: Codec<JoinReply> = {
  encode(value, writer) {
    if (value.kind === 'refused') {
      writer.writeUint8(1 + JOIN_REFUSALS.indexOf(value.reason));
      writer.writeString(value.message);
      writer.writeString(value.ownerAddress ?? '');
      return;
    }
    writer.writeUint8(0);
    writer.writeVarint(value.version);
    writeRecord(writer, value.sender);
    writer.writeVarint(value.epochFloor === undefined ? 0 : value.epochFloor + 1);
    writeList(writer, value.members, writeRecord);
    writer.writeUint8(value.hasMore ? 1 : 0);
    writer.writeVarint(value.presentEpoch);
    if (value.seedSearchMs) writer.writeVarint(value.seedSearchMs);
  },
  decode(reader) {
    const replyKind = reader.readUint8();
    if (replyKind === 0) return readAcceptedReply(reader);
    const refusalReason = JOIN_REFUSALS[replyKind - 1];
    if (refusalReason === undefined) throw new MalformedBytesError(`an unknown reason for a refusal, ${replyKind}`);
    const message = reader.readString();
    const ownerAddress = readOptionalAddress(reader);
    return { kind: 'refused', reason: refusalReason, message, ...(ownerAddress === '' ? {} : { ownerAddress }) };
  },
};

function readAcceptedReply(reader: ByteReader): JoinReply {
  const version = reader.readVarint();
  const sender = readSenderRecord(reader);
  const encodedEpochFloor = reader.readVarint();
  const members = readRecords(reader);
  const hasMore = reader.readUint8() === 1;
  const presentEpoch = readEpoch(reader);
  return {
    kind: 'accepted',
    version,
    sender,
    epochFloor: encodedEpochFloor === 0 ? undefined : encodedEpochFloor - 1,
    members,
    hasMore,
    presentEpoch,
    ...(reader.remaining === 0 ? {} : { seedSearchMs: reader.readVarint() }),
  };
}

/**
 * A request in a sync, which is an exchange of membership views. The first request carries a digest
 * of the sender's view. An optional second request carries the records that the peer asked for.
 */
export interface SyncRequest {
  readonly clusterName: string;
  readonly sender: MemberRecord;
  /**
   * The members are divided into `pages` groups by the hash of their id, and this sync covers the
   * group with the index `page`. A view of up to 4096 members has a single page.
   */
  readonly page: number;
  readonly pages: number;
  /**
   * The version and state of each member on the page. Undefined in the second request of a sync.
   */
  readonly digest: readonly DigestEntry[] | undefined;
  readonly records: readonly MemberRecord[];
}

export const syncRequestCodec: Codec<SyncRequest> = {
  encode(value, writer) {
    writer.writeString(value.clusterName);
    writeRecord(writer, value.sender);
    writer.writeVarint(value.page);
    writer.writeVarint(value.pages);
    writer.writeUint8(value.digest === undefined ? 0 : 1);
    if (value.digest !== undefined) writeList(writer, value.digest, writeDigestEntry);
    writeList(writer, value.records, writeRecord);
  },
  decode(reader) {
    const clusterName = reader.readString();
    const sender = readSenderRecord(reader);
    const pageNumber = reader.readVarint();
    const pageCount = reader.readVarint();
    if (pageNumber >= pageCount) throw new MalformedBytesError(`page ${pageNumber} of ${pageCount}`);
    const digest = reader.readUint8() === 0 ? undefined : readList(reader, MAX_DIGEST_ENTRIES, readDigestEntry);
    return { clusterName, sender, page: pageNumber, pages: pageCount, digest, records: readRecords(reader) };
  },
};

/**
 * The reply to a sync request. It contains the records that the requester lacks or has in an older
 * version, and the ids of the members whose records the responder wants in return.
 */
export interface SyncReply {
  readonly sender: MemberRecord;
  readonly records: readonly MemberRecord[];
  readonly wanted: readonly string[];
  /** True if some records did not fit into the reply, so that the requester should sync again. */
  readonly hasMore: boolean;
}

export const syncReplyCodec: Codec<SyncReply> = {
  encode(value, writer) {
    writeRecord(writer, value.sender);
    writeList(writer, value.records, writeRecord);
    writeList(writer, value.wanted, (to, nodeId) => to.writeString(nodeId));
    writer.writeUint8(value.hasMore ? 1 : 0);
  },
  decode(reader) {
    return {
      sender: readSenderRecord(reader),
      records: readRecords(reader),
      wanted: readList(reader, MAX_DIGEST_ENTRIES, readNodeId),
      hasMore: reader.readUint8() === 1,
    };
  },
};

/**
 * A request for the tags of some nodes, which were too large to be included in their announcements.
 */
export interface TagsRequest {
  readonly clusterName: string;
  readonly wanted: readonly { readonly nodeId: string; readonly hash: string }[];
}

export const tagsRequestCodec: Codec<TagsRequest> = {
  encode(value, writer) {
    writer.writeString(value.clusterName);
    writeList(writer, value.wanted, (to, { nodeId, hash }) => {
      to.writeString(nodeId);
      to.writeRaw(Buffer.from(hash, 'hex'));
    });
  },
  decode(reader) {
    const clusterName = reader.readString();
    const requestedTags = readList(reader, MAX_TAGS_ASKED, () => {
      return { nodeId: readNodeId(reader), hash: reader.readRawView(HASH_BYTES).toString('hex') };
    });
    return { clusterName, wanted: requestedTags };
  },
};

/** The requested tags that the responder has, in the encoding of `encodeTags`. */
export interface TagsReply {
  readonly found: readonly { readonly nodeId: string; readonly encoded: Uint8Array }[];
}

export const tagsReplyCodec: Codec<TagsReply> = {
  encode(value, writer) {
    writeList(writer, value.found, (to, { nodeId, encoded }) => {
      to.writeString(nodeId);
      to.writeBytes(encoded);
    });
  },
  decode(reader) {
    return {
      found: readList(reader, MAX_TAGS_ASKED, () => ({ nodeId: readNodeId(reader), encoded: readEncodedTags(reader) })),
    };
  },
};

/** Reads encoded tags into a copy, because a view would keep the whole message in memory. */
function readEncodedTags(reader: ByteReader): Uint8Array {
  const tagBytes = reader.readBytesView();
  if (tagBytes.length > MAX_ENCODED_TAG_BYTES) throw new MalformedBytesError(`tags take ${tagBytes.length} bytes`);
  return Uint8Array.from(tagBytes);
}

/** Returns an upper bound for the encoded size of a record, in bytes. */
export function recordBytes(record: MemberRecord): number {
  let byteCount = RECORD_FIXED_BYTES + 3 * (record.nodeId.length + record.address.length + record.gossipAddress.length);
  for (const [key, value] of Object.entries(record.tags)) byteCount += 4 + 3 * (key.length + value.length);
  return record.tagsReference === undefined ? byteCount : byteCount + HASH_BYTES + 4;
}

function writeRecord(writer: ByteWriter, record: MemberRecord): void {
  writeLengthPrefixed(writer, () => {
    writeDigestBody(writer, record);
    writer.writeString(record.address);
    writer.writeString(record.gossipAddress);
    writeAnnouncedTags(writer, record);
  });
}

/**
 * Reads a list of member records, and limits their total size. The engine applies all records of a
 * message synchronously, so an unlimited list could block the event loop.
 */
function readRecords(reader: ByteReader): MemberRecord[] {
  let totalBytes = 0;
  return readList(reader, MAX_RECORDS_BYTES / RECORD_FIXED_BYTES, () => {
    const startOffset = reader.position;
    const record = readRecord(reader);
    // Count the bytes actually read if they exceed the record's size. Duplicate tags and unknown
    // extensions take time to parse, but do not appear in the decoded record.
    totalBytes += Math.max(recordBytes(record), reader.position - startOffset);
    if (totalBytes > MAX_RECORDS_BYTES)
      throw new MalformedBytesError(`records take more than ${MAX_RECORDS_BYTES} bytes`);
    return record;
  });
}

function readRecord(reader: ByteReader): MemberRecord {
  return readLengthPrefixed(reader, () => {
    const digestEntry = readDigestBody(reader);
    const readMemberAddress = isActive(digestEntry.state) ? readAddress : readOptionalAddress;
    return {
      ...digestEntry,
      address: readMemberAddress(reader),
      gossipAddress: readMemberAddress(reader),
      ...readAnnouncedTags(reader),
    };
  });
}

/** Reads the sender's own record, which must include its addresses. */
function readSenderRecord(reader: ByteReader): MemberRecord {
  const record = readRecord(reader);
  if (record.address === '' || record.gossipAddress === '')
    throw new MalformedBytesError('a sender without an address');
  return record;
}

function writeDigestEntry(writer: ByteWriter, entry: DigestEntry): void {
  writeLengthPrefixed(writer, () => {
    writeDigestBody(writer, entry);
    writer.writeUint32(entry.checksum);
  });
}

function readDigestEntry(reader: ByteReader): DigestEntry {
  return readLengthPrefixed(reader, () => {
    const digestEntry = readDigestBody(reader);
    return { ...digestEntry, checksum: reader.readUint32() };
  });
}

function writeDigestBody(writer: ByteWriter, entry: MemberVersion): void {
  writeVersion(writer, entry);
  writeState(writer, entry.state);
}

function readDigestBody(reader: ByteReader): MemberVersion {
  return { ...readVersion(reader), state: readState(reader) };
}

function writeLengthPrefixed(writer: ByteWriter, write: () => void): void {
  const lengthOffset = writer.position;
  writer.writeUint16(0);
  write();
  writeLength(writer, lengthOffset);
}

function readLengthPrefixed<T>(reader: ByteReader, read: () => T): T {
  const byteLength = reader.readUint16();
  const outerEnd = reader.end;
  const endOffset = reader.skip(byteLength) + byteLength;
  reader.position = endOffset - byteLength;
  reader.end = endOffset;
  try {
    return read();
  } finally {
    reader.end = outerEnd;
    reader.position = endOffset;
  }
}

function writeList<T>(writer: ByteWriter, items: readonly T[], write: (writer: ByteWriter, item: T) => void): void {
  writer.writeVarint(items.length);
  for (const item of items) write(writer, item);
}

function readList<T>(reader: ByteReader, maxItems: number, read: (reader: ByteReader) => T): T[] {
  const itemCount = reader.readCount();
  if (itemCount > maxItems) throw new MalformedBytesError(`a list of ${itemCount} items is too long`);
  return Array.from({ length: itemCount }, () => read(reader));
}

/** The maximum total size of the records in one message, as {@link recordBytes} counts it. */
export const MAX_RECORDS_BYTES: number = 256 * 1024;

/**
 * The maximum number of entries in a digest, and therefore of the ids that a sync reply can ask
 * for. It is larger than the average page, because hashing fills the pages unevenly.
 */
export const MAX_DIGEST_ENTRIES = 5_000;

/** The maximum number of nodes in one request for tags, and in its reply. */
export const MAX_TAGS_ASKED = 64;

/** The maximum encoded size of a record, not counting the contents of its strings. */
const RECORD_FIXED_BYTES = 24;

/** How long a node waits for a seed's reply once the two are connected. */
export const SEED_REPLY_TIMEOUT_MS = 20_000;

/**
 * The result of a `sendReliablePing` effect: the identity of the node that responded, or a failure.
 */
export type ReliablePingResult =
  | { readonly kind: 'answered'; readonly nodeId: string; readonly epoch: number; readonly incarnation: number }
  | { readonly kind: 'failed' };
