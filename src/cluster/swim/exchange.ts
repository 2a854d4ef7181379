import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Codec } from '../../rpc/wire/method.ts';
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
  writeLength,
  writeState,
} from './wire-fields.ts';

/**
 * The messages that nodes exchange over the reliable transport, as internal calls: joins, exchanges
 * of views, and large tags. Datagrams are in `messages.ts`.
 *
 * Records and digest entries start with their length, and newer versions may append fields to any
 * message. Readers skip what they do not know.
 */

/** What one node has on record of one member. */
export interface MemberVersion {
  readonly nodeId: string;
  readonly epoch: number;
  readonly incarnation: number;
  readonly state: NodeState;
}

/** One line of a digest. */
export interface DigestEntry extends MemberVersion {
  /** Of its addresses and tags. Older nodes send none. */
  readonly checksum?: number;
}

/**
 * Everything that one node tells another about a third, or about itself. Addresses are empty if
 * only the end of the node was heard.
 */
export interface MemberRecord extends MemberVersion, AnnouncedTags {
  readonly address: string;
  readonly gossipAddress: string;
}

/** What a newcomer sends to a seed. */
export interface JoinRequest {
  readonly clusterName: string;
  /** The protocol versions that the newcomer speaks, both included. */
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
      self: readSelf(reader),
    };
  },
};

/** The seed's answer. */
export type JoinReply =
  | {
      readonly kind: 'accepted';
      readonly version: number;
      /** The seed itself. */
      readonly sender: MemberRecord;
      /**
       * Given if the cluster has seen this epoch under the newcomer's name. The newcomer must go
       * above it, unless that life is its own.
       */
      readonly epochFloor: number | undefined;
      /** Members that the seed knows. */
      readonly members: readonly MemberRecord[];
      /** True if there are more members. The newcomer asks for them with a sync. */
      readonly hasMore: boolean;
      /** The epoch of a life that begins now, by the seed's clock. */
      readonly presentEpoch: number;
    }
  | {
      readonly kind: 'refused';
      readonly reason: JoinRefusal;
      readonly message: string;
      /** For `nameConflict`: the address of the node that has the name. */
      readonly ownerAddress?: string;
    };

/**
 * Why a seed refuses: another cluster name, no common protocol version, a live node has the name,
 * the seed is leaving, the newcomer asked itself, or the cluster has `maxMembers` members.
 */
export type JoinRefusal = 'clusterName' | 'protocolVersion' | 'nameConflict' | 'leaving' | 'self' | 'full';

const REFUSALS: readonly JoinRefusal[] = ['clusterName', 'protocolVersion', 'nameConflict', 'leaving', 'self', 'full'];

export const joinReplyCodec: Codec<JoinReply> = {
  encode(value, writer) {
    if (value.kind === 'refused') {
      writer.writeUint8(1 + REFUSALS.indexOf(value.reason));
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
  },
  decode(reader) {
    const kind = reader.readUint8();
    if (kind === 0) return readAccepted(reader);
    const reason = REFUSALS[kind - 1];
    if (reason === undefined) throw new MalformedBytesError(`an unknown reason for a refusal, ${kind}`);
    const message = reader.readString();
    const ownerAddress = readOptionalAddress(reader);
    return { kind: 'refused', reason, message, ...(ownerAddress === '' ? {} : { ownerAddress }) };
  },
};

function readAccepted(reader: ByteReader): JoinReply {
  const version = reader.readVarint();
  const sender = readSelf(reader);
  const floor = reader.readVarint();
  const members = readRecords(reader);
  const hasMore = reader.readUint8() === 1;
  // Older seeds do not tell their time. It is no earlier than their start.
  const presentEpoch = reader.remaining === 0 ? sender.epoch : readEpoch(reader);
  return {
    kind: 'accepted',
    version,
    sender,
    epochFloor: floor === 0 ? undefined : floor - 1,
    members,
    hasMore,
    presentEpoch,
  };
}

/**
 * The first message of an exchange of views (with a digest), or the last (with the records that the
 * other side wanted).
 */
export interface SyncRequest {
  readonly clusterName: string;
  readonly sender: MemberRecord;
  /**
   * The exchange covers the members whose hash falls on `page` of `pages`. Up to 4096 members there
   * is one page.
   */
  readonly page: number;
  readonly pages: number;
  /** Undefined in the last message. */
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
    const sender = readSelf(reader);
    const page = reader.readVarint();
    const pages = reader.readVarint();
    if (page >= pages) throw new MalformedBytesError(`page ${page} of ${pages}`);
    const digest = reader.readUint8() === 0 ? undefined : readList(reader, MAX_DIGEST_ENTRIES, readDigestEntry);
    return { clusterName, sender, page, pages, digest, records: readRecords(reader) };
  },
};

/** The other side's answer: the records it has newer, and the ids it wants. */
export interface SyncReply {
  readonly sender: MemberRecord;
  readonly records: readonly MemberRecord[];
  readonly wanted: readonly string[];
  /** True if not all records fit: ask again. */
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
      sender: readSelf(reader),
      records: readRecords(reader),
      wanted: readList(reader, MAX_DIGEST_ENTRIES, readNodeId),
      hasMore: reader.readUint8() === 1,
    };
  },
};

/** Asks for tags that are too large for announcements. */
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
    const wanted = readList(reader, MAX_TAGS_ASKED, () => {
      return { nodeId: readNodeId(reader), hash: reader.readRawView(HASH_BYTES).toString('hex') };
    });
    return { clusterName, wanted };
  },
};

/** Those of them that the other side has, as `encodeTags` writes them. */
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

/** Copies the bytes, so that they do not keep the whole input in memory. */
function readEncodedTags(reader: ByteReader): Uint8Array {
  const view = reader.readBytesView();
  if (view.length > MAX_ENCODED_TAG_BYTES) throw new MalformedBytesError(`tags take ${view.length} bytes`);
  return Uint8Array.from(view);
}

/** The largest size that a record can have on the wire. */
export function recordBytes(record: MemberRecord): number {
  let bytes = RECORD_FIXED_BYTES + 3 * (record.nodeId.length + record.address.length + record.gossipAddress.length);
  for (const [key, value] of Object.entries(record.tags)) bytes += 4 + 3 * (key.length + value.length);
  return record.tagsReference === undefined ? bytes : bytes + HASH_BYTES + 4;
}

function writeRecord(writer: ByteWriter, record: MemberRecord): void {
  writeSized(writer, () => {
    writeDigestBody(writer, record);
    writer.writeString(record.address);
    writer.writeString(record.gossipAddress);
    writeAnnouncedTags(writer, record);
  });
}

/** Each record may change the view, and all are taken in without a pause. */
function readRecords(reader: ByteReader): MemberRecord[] {
  let bytes = 0;
  return readList(reader, MAX_RECORDS_BYTES / RECORD_FIXED_BYTES, () => {
    const start = reader.position;
    const record = readRecord(reader);
    // Repeated tags and unknown extensions take time to read, and are not in the record.
    bytes += Math.max(recordBytes(record), reader.position - start);
    if (bytes > MAX_RECORDS_BYTES) throw new MalformedBytesError(`records take more than ${MAX_RECORDS_BYTES} bytes`);
    return record;
  });
}

function readRecord(reader: ByteReader): MemberRecord {
  return readSized(reader, () => {
    const entry = readDigestBody(reader);
    const addressOf = isActive(entry.state) ? readAddress : readOptionalAddress;
    return { ...entry, address: addressOf(reader), gossipAddress: addressOf(reader), ...readAnnouncedTags(reader) };
  });
}

/** The sender's record of itself. */
function readSelf(reader: ByteReader): MemberRecord {
  const record = readRecord(reader);
  if (record.address === '' || record.gossipAddress === '')
    throw new MalformedBytesError('a sender without an address');
  return record;
}

function writeDigestEntry(writer: ByteWriter, entry: DigestEntry): void {
  writeSized(writer, () => {
    writeDigestBody(writer, entry);
    if (entry.checksum !== undefined) writer.writeUint32(entry.checksum);
  });
}

function readDigestEntry(reader: ByteReader): DigestEntry {
  return readSized(reader, () => {
    const entry = readDigestBody(reader);
    return reader.remaining < 4 ? entry : { ...entry, checksum: reader.readUint32() };
  });
}

function writeDigestBody(writer: ByteWriter, entry: MemberVersion): void {
  writer.writeString(entry.nodeId);
  writer.writeVarint(entry.epoch);
  writer.writeUint32(entry.incarnation);
  writeState(writer, entry.state);
}

function readDigestBody(reader: ByteReader): MemberVersion {
  return {
    nodeId: readNodeId(reader),
    epoch: readEpoch(reader),
    incarnation: reader.readUint32(),
    state: readState(reader),
  };
}

function writeSized(writer: ByteWriter, write: () => void): void {
  const lengthAt = writer.position;
  writer.writeUint16(0);
  write();
  writeLength(writer, lengthAt);
}

function readSized<T>(reader: ByteReader, read: () => T): T {
  const length = reader.readUint16();
  const outerEnd = reader.end;
  const end = reader.skip(length) + length;
  reader.position = end - length;
  reader.end = end;
  try {
    return read();
  } finally {
    reader.end = outerEnd;
    reader.position = end;
  }
}

function writeList<T>(writer: ByteWriter, items: readonly T[], write: (writer: ByteWriter, item: T) => void): void {
  writer.writeVarint(items.length);
  for (const item of items) write(writer, item);
}

function readList<T>(reader: ByteReader, maxItems: number, read: (reader: ByteReader) => T): T[] {
  const count = reader.readCount();
  if (count > maxItems) throw new MalformedBytesError(`a list of ${count} items is too long`);
  return Array.from({ length: count }, () => read(reader));
}

/** Of all records in one message, as {@link recordBytes} counts them. */
export const MAX_RECORDS_BYTES: number = 256 * 1024;

/**
 * In one digest, and so the most ids that its answer wants. Above the size of a page, because
 * hashes fill pages unevenly.
 */
export const MAX_DIGEST_ENTRIES = 5_000;

/** Nodes in one request for tags, and in its answer. */
export const MAX_TAGS_ASKED = 64;

/** What a record takes at most without its texts. */
const RECORD_FIXED_BYTES = 24;
