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
  writeLength,
  writeState,
} from './wire-fields.ts';

/**
 * A gossip datagram: a header and up to {@link MAX_PARTS} parts.
 * ```
 * version 1 byte | node id (length, UTF-8) | epoch varint | load varint | parts until the end
 * part: type 1 byte | length 2 bytes | body
 * ```
 * At most one part asks for an answer (`ping` or `pingRequest`), so a datagram never causes more
 * than one reply. Parts of unknown types are skipped.
 */
export interface Datagram {
  readonly header: DatagramHeader;
  readonly parts: readonly Part[];
  /** Why input was not used, in order. */
  readonly dropped: readonly DropReason[];
}

/** The sender. The shell has authenticated it. */
export interface DatagramHeader {
  readonly nodeId: string;
  readonly epoch: number;
  /** Calls in flight on the sender's server. */
  readonly load: number;
}

export type Part =
  | PingPart
  | AnswerPart<'ack'>
  | AnswerPart<'nack'>
  | PingRequestPart
  | NewsPart
  | YouArePart
  | RivalPart;

/** The parts that are passed on from node to node. */
export type NewsPart = AlivePart | AccusingPart<'suspect'> | AccusingPart<'failed'> | LeftPart;

interface Target {
  readonly sequence: number;
  readonly targetId: string;
  readonly targetEpoch: number;
}

/** Are you there? A node answers with an ack if id and epoch are its own. */
export interface PingPart extends Target {
  readonly kind: 'ping';
  readonly serviceLoads?: ServiceLoads;
}

/**
 * `ack`: yes, from the target or passed on by a relay. `nack`: the relay asked and got no answer
 * yet, so the asker's own network works.
 */
interface AnswerPart<Kind extends 'ack' | 'nack'> {
  readonly kind: Kind;
  readonly sequence: number;
  /** Those of the datagram's sender, also if that is a relay. */
  readonly serviceLoads?: ServiceLoads;
}

/** Please ping that node for me. The relay looks up its address. */
export interface PingRequestPart extends Target {
  readonly kind: 'pingRequest';
  /** How long the sender waits. The relay sends a nack after 80 % of it. */
  readonly timeoutMs: number;
}

/** A node is there, with this address and these tags. Only the node itself makes a new one. */
export interface AlivePart extends Version, AnnouncedTags {
  readonly kind: 'alive';
  readonly nodeId: string;
  readonly address: string;
  readonly gossipAddress: string;
}

/** `suspect`: `from` could not reach the node. `failed`: the suspicion of `from` ran out. */
interface AccusingPart<Kind extends 'suspect' | 'failed'> extends Version {
  readonly kind: Kind;
  readonly nodeId: string;
  readonly from: string;
}

/** The node said goodbye. */
interface LeftPart extends Version {
  readonly kind: 'left';
  readonly nodeId: string;
}

/** How the sender sees the receiver, so that the receiver can refute it. */
export interface YouArePart extends Version {
  readonly kind: 'youAre';
  /**
   * The receiver. All members can decrypt a datagram, so an outsider could replay it to another
   * one.
   */
  readonly nodeId: string;
  readonly state: NodeState;
  readonly address: string;
  readonly gossipAddress: string;
}

/** A process at this address wanted the receiver's name and was refused. */
interface RivalPart {
  readonly kind: 'rival';
  readonly nodeId: string;
  readonly address: string;
}

/** Appends version and header. */
export function writeHeader(writer: ByteWriter, header: DatagramHeader): void {
  writer.writeUint8(GOSSIP_VERSION);
  writer.writeString(header.nodeId);
  writer.writeVarint(header.epoch);
  writer.writeVarint(header.load);
}

/** Appends one part. */
export function writePart(writer: ByteWriter, part: Part): void {
  writer.writeUint8(PART_KINDS.indexOf(part.kind));
  const lengthAt = writer.position;
  writer.writeUint16(0);
  writeBody(writer, part);
  writeLength(writer, lengthAt);
}

/**
 * Reads a datagram, or returns the reason if not even its header makes sense. Never throws,
 * whatever the bytes.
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
  const dropped: DropReason[] = [];
  let hasPing = false;
  let hasYouAre = false;
  for (let count = 0; reader.remaining > 0; count++) {
    const part = count === MAX_PARTS ? 'tooManyParts' : readPart(reader);
    if (part === 'tooManyParts' || part === 'truncated') {
      dropped.push(part === 'truncated' ? 'malformedPart' : part);
      break;
    }
    if (typeof part === 'string') {
      dropped.push(part);
      continue;
    }
    const isPing = part.kind === 'ping' || part.kind === 'pingRequest';
    const isYouAre = part.kind === 'youAre';
    if (isPing && hasPing) dropped.push('secondPing');
    else if (isYouAre && hasYouAre) dropped.push('secondYouAre');
    else parts.push(part);
    hasPing ||= isPing;
    hasYouAre ||= isYouAre;
  }
  return { header, parts, dropped };
}

function readPart(reader: ByteReader): Part | DropReason | 'truncated' {
  if (reader.remaining < 3) return 'truncated';
  const kind = PART_KINDS[reader.readUint8()];
  const length = reader.readUint16();
  if (length > reader.remaining) return 'truncated';
  const outerEnd = reader.end;
  const end = reader.position + length;
  reader.end = end;
  try {
    return kind === undefined ? 'unknownPart' : readBody(reader, kind);
  } catch (error) {
    if (error instanceof MalformedBytesError) return 'malformedPart';
    throw error;
  } finally {
    reader.end = outerEnd;
    reader.position = end;
  }
}

function writeBody(writer: ByteWriter, part: Part): void {
  switch (part.kind) {
    case 'ping':
      writeTarget(writer, part);
      return writeServiceLoads(writer, part.serviceLoads);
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
      return { kind, ...readTarget(reader), ...readServiceLoads(reader) };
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

function writeTarget(writer: ByteWriter, part: Target): void {
  writer.writeUint32(part.sequence);
  writer.writeString(part.targetId);
  writer.writeVarint(part.targetEpoch);
}

function readTarget(reader: ByteReader): Target {
  return { sequence: reader.readUint32(), targetId: readNodeId(reader), targetEpoch: readEpoch(reader) };
}

function writeVersion(writer: ByteWriter, part: Version & { readonly nodeId: string }): void {
  writer.writeString(part.nodeId);
  writer.writeVarint(part.epoch);
  writer.writeUint32(part.incarnation);
}

function readVersion(reader: ByteReader): Version & { readonly nodeId: string } {
  return { nodeId: readNodeId(reader), epoch: readEpoch(reader), incarnation: reader.readUint32() };
}

/** The index of each kind is its type on the wire. */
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

/** The first byte of every datagram. */
export const GOSSIP_VERSION = 1;

/** The most parts that are read of one datagram. */
export const MAX_PARTS = 64;
