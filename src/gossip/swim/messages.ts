import { assertNever } from '../../base/util/assert-never.ts';
import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import type { DropReason } from './effects.ts';
import type { NodeState, Version } from './node-info.ts';
import { readServiceLoads, type ServiceLoads, writeServiceLoads } from './service-loads.ts';
import { type AnnouncedTags, readAnnouncedTags, writeAnnouncedTags } from './tags.ts';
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
 * A decoded gossip datagram, which consists of a header and up to {@link MAX_PARTS} parts.
 * ```
 * version 1 byte | node id (length, UTF-8) | epoch varint | load varint | parts until the end
 * part: type 1 byte | length 2 bytes | body
 * ```
 * At most one part of a datagram may be a `ping` or a `pingRequest`, so that one datagram cannot
 * trigger many acks. Parts of unknown types are skipped.
 */
export interface Datagram {
  readonly header: DatagramHeader;
  readonly parts: readonly Part[];
  /** The reason for each part that was skipped while decoding, in order. */
  readonly dropped: readonly DropReason[];
}

/**
 * Identifies the sender of a datagram. The datagram was authenticated before it reached the engine.
 */
export interface DatagramHeader {
  readonly nodeId: string;
  readonly epoch: number;
  readonly load: number;
}

export type Part =
  | PingPart
  | ResponsePart<'ack'>
  | ResponsePart<'nack'>
  | PingRequestPart
  | NewsPart
  | YouArePart
  | DuplicateNodePart;

/** A membership update: a part of a datagram that nodes pass on to each other by gossip. */
export type NewsPart = AlivePart | AccusingPart<'suspect'> | AccusingPart<'failed'> | LeftPart;

interface Target {
  readonly sequence: number;
  readonly targetId: string;
  readonly targetEpoch: number;
}

/**
 * Checks whether a node is alive. The receiver responds with an ack if the target's id and epoch
 * are its own.
 */
export interface PingPart extends Target {
  readonly kind: 'ping';
  /** A checksum of the sender's view: see `ViewCheck`. */
  readonly viewChecksum?: number | undefined;
  readonly serviceLoads?: ServiceLoads;
}

/**
 * The response to a ping or a ping request. An `ack` confirms that the target is alive, and comes
 * from the target or is forwarded by a relay. A `nack` means that the relay has pinged the target
 * without a response so far, which shows the requester that its own network works.
 */
interface ResponsePart<Kind extends 'ack' | 'nack'> {
  readonly kind: Kind;
  readonly sequence: number;
  /** The per-service loads of the datagram's sender, which for a forwarded ack is the relay. */
  readonly serviceLoads?: ServiceLoads;
}

/**
 * Asks the receiver to act as a relay, and to ping the target on the sender's behalf. The relay
 * looks up the target's address in its own member table.
 */
export interface PingRequestPart extends Target {
  readonly kind: 'pingRequest';
  /** How long the sender waits for an ack. The relay sends a nack after 80 % of this time. */
  readonly timeoutMs: number;
}

/**
 * An announcement, which says that a node is alive with these addresses and tags. Only the node
 * itself creates a new version; other nodes pass it on.
 */
export interface AlivePart extends Version, AnnouncedTags {
  readonly kind: 'alive';
  readonly nodeId: string;
  readonly address: string;
  readonly gossipAddress: string;
}

/**
 * An accusation by the node `from`. `suspect` means that `from` could not reach the accused node,
 * and `failed` means that its suspicion expired without a refutation.
 */
interface AccusingPart<Kind extends 'suspect' | 'failed'> extends Version {
  readonly kind: Kind;
  readonly nodeId: string;
  readonly from: string;
}

/** The leave message, which says that a node has left the cluster gracefully. */
interface LeftPart extends Version {
  readonly kind: 'left';
  readonly nodeId: string;
}

/**
 * Tells the receiver which state the sender has stored for it, so that the receiver can refute it.
 */
export interface YouArePart extends Version {
  readonly kind: 'youAre';
  /**
   * The id of the intended receiver. All members share the gossip key, so without this field an
   * attacker could replay the datagram to another member, which would apply the claim to itself.
   */
  readonly nodeId: string;
  readonly state: NodeState;
  readonly address: string;
  readonly gossipAddress: string;
}

/**
 * Tells the receiver that a process at `address` tried to join with the receiver's node id, and was
 * refused.
 */
interface DuplicateNodePart {
  readonly kind: 'rival';
  readonly nodeId: string;
  readonly address: string;
}

/** Writes the protocol version and the header of a datagram. */
export function writeHeader(writer: ByteWriter, header: DatagramHeader): void {
  writer.writeUint8(GOSSIP_VERSION);
  writer.writeString(header.nodeId);
  writer.writeVarint(header.epoch);
  writer.writeVarint(header.load);
}

/** Writes one part of a datagram: its type, its length and its body. */
export function writePart(writer: ByteWriter, part: Part): void {
  writer.writeUint8(PART_KINDS.indexOf(part.kind));
  const lengthOffset = writer.position;
  writer.writeUint16(0);
  writeBody(writer, part);
  writeLength(writer, lengthOffset);
}

/**
 * Decodes a datagram. If the header is invalid, returns the reason for dropping the datagram
 * instead. Malformed bytes never cause an exception.
 */
export function readDatagram(bytes: Uint8Array): Datagram | DropReason {
  const reader = new ByteReader(bytes);
  try {
    if (reader.readUint8() !== GOSSIP_VERSION) return 'version';
    const header = { nodeId: readNodeId(reader), epoch: readEpoch(reader), load: reader.readVarint() };
    return readParts(reader, header);
  } catch (error) {
    if (error instanceof MalformedBytesError) return 'malformed';
    throw error;
  }
}

function readParts(reader: ByteReader, header: DatagramHeader): Datagram {
  const parts: Part[] = [];
  const dropReasons: DropReason[] = [];
  let hasPing = false;
  let hasYouAre = false;
  for (let partCount = 0; reader.remaining > 0; partCount++) {
    const part = partCount === MAX_PARTS ? 'tooManyParts' : readPart(reader);
    if (part === 'tooManyParts' || part === 'truncated') {
      dropReasons.push(part === 'truncated' ? 'malformedPart' : part);
      break;
    }
    if (typeof part === 'string') {
      dropReasons.push(part);
      continue;
    }
    const isPing = part.kind === 'ping' || part.kind === 'pingRequest';
    const isYouAre = part.kind === 'youAre';
    if (isPing && hasPing) dropReasons.push('secondPing');
    else if (isYouAre && hasYouAre) dropReasons.push('secondYouAre');
    else parts.push(part);
    hasPing ||= isPing;
    hasYouAre ||= isYouAre;
  }
  return { header, parts, dropped: dropReasons };
}

function readPart(reader: ByteReader): Part | DropReason | 'truncated' {
  if (reader.remaining < 3) return 'truncated';
  const kind = PART_KINDS[reader.readUint8()];
  const partBytes = reader.readUint16();
  if (partBytes > reader.remaining) return 'truncated';
  const outerEnd = reader.end;
  const partEnd = reader.position + partBytes;
  reader.end = partEnd;
  try {
    return kind === undefined ? 'unknownPart' : readBody(reader, kind);
  } catch (error) {
    if (error instanceof MalformedBytesError) return 'malformedPart';
    throw error;
  } finally {
    reader.end = outerEnd;
    reader.position = partEnd;
  }
}

function writeBody(writer: ByteWriter, part: Part): void {
  switch (part.kind) {
    case 'ping':
      writeTarget(writer, part);
      writeServiceLoads(writer, part.serviceLoads);
      if (part.viewChecksum === undefined) return;
      writer.writeUint8(CHECKSUM_MARK);
      return writer.writeUint32(part.viewChecksum);
    case 'ack':
    case 'nack':
      writer.writeUint32(part.sequence);
      return writeServiceLoads(writer, part.serviceLoads);
    case 'pingRequest':
      writeTarget(writer, part);
      return writer.writeVarint(part.timeoutMs);
    case 'alive':
      writeVersion(writer, part);
      writer.writeString(part.address);
      writer.writeString(part.gossipAddress);
      return writeAnnouncedTags(writer, part);
    case 'suspect':
    case 'failed':
      writeVersion(writer, part);
      return writer.writeString(part.from);
    case 'left':
      return writeVersion(writer, part);
    case 'youAre':
      writeVersion(writer, part);
      writeState(writer, part.state);
      writer.writeString(part.address);
      return writer.writeString(part.gossipAddress);
    case 'rival':
      writer.writeString(part.nodeId);
      return writer.writeString(part.address);
    default:
      assertNever(part, 'part');
  }
}

function readBody(reader: ByteReader, kind: Part['kind']): Part {
  switch (kind) {
    case 'ping':
      return { kind, ...readTarget(reader), ...readPingExtras(reader) };
    case 'ack':
    case 'nack':
      return { kind, sequence: reader.readUint32(), ...readServiceLoads(reader) };
    case 'pingRequest':
      return { kind, ...readTarget(reader), timeoutMs: reader.readVarint() };
    case 'alive':
      return {
        kind,
        ...readVersion(reader),
        address: readAddress(reader),
        gossipAddress: readAddress(reader),
        ...readAnnouncedTags(reader),
      };
    case 'suspect':
    case 'failed':
      return { kind, ...readVersion(reader), from: readNodeId(reader) };
    case 'left':
      return { kind, ...readVersion(reader) };
    case 'youAre':
      return {
        kind,
        ...readVersion(reader),
        state: readState(reader),
        address: readOptionalAddress(reader),
        gossipAddress: readOptionalAddress(reader),
      };
    case 'rival':
      return { kind, nodeId: readNodeId(reader), address: readAddress(reader) };
    default:
      return assertNever(kind, 'part kind');
  }
}

/** Reads the optional loads of a ping, and the optional checksum that follows them. */
function readPingExtras(reader: ByteReader): Pick<PingPart, 'serviceLoads' | 'viewChecksum'> {
  return readViewChecksum(reader) ?? { ...readServiceLoads(reader), ...readViewChecksum(reader) };
}

function readViewChecksum(reader: ByteReader): Pick<PingPart, 'viewChecksum'> | undefined {
  if (reader.remaining < 5) return undefined;
  if (reader.readUint8() === CHECKSUM_MARK) return { viewChecksum: reader.readUint32() };
  reader.position -= 1;
  return undefined;
}

/** Precedes the checksum in a ping. No count of loads, which can stand there too, is this high. */
const CHECKSUM_MARK = 0xff;

function writeTarget(writer: ByteWriter, part: Target): void {
  writer.writeUint32(part.sequence);
  writer.writeString(part.targetId);
  writer.writeVarint(part.targetEpoch);
}

function readTarget(reader: ByteReader): Target {
  return { sequence: reader.readUint32(), targetId: readNodeId(reader), targetEpoch: readEpoch(reader) };
}

/** The kinds of parts. The index of a kind is its type number on the wire. */
const PART_KINDS: readonly (Part['kind'] | undefined)[] = [
  undefined,
  'ping',
  'ack',
  'pingRequest',
  'nack',
  'alive',
  'suspect',
  'failed',
  'left',
  'youAre',
  'rival',
];

/** The version of the gossip protocol, which is the first byte of every datagram. */
export const GOSSIP_VERSION = 1;

/** The maximum number of parts that are read from one datagram. */
export const MAX_PARTS = 64;
