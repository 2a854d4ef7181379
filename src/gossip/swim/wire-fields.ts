import { expectText, invalidArgument } from '../../base/errors/expect.ts';
import { parseAddress } from '../../base/util/address.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { type NodeState, STATE_RANK, stateFromRank, type Version } from './node-info.ts';

/**
 * Reads a node id. This file encodes the fields that both datagrams and internal calls use, and
 * defines their limits. Its readers accept only values that a correct node could have written.
 *
 * @throws MalformedBytesError for an invalid value, as do all readers in this file.
 */
export function readNodeId(reader: ByteReader): string {
  const nodeId = reader.readString();
  // Measure the length after decoding. Invalid UTF-8 is decoded to replacement characters, which
  // take more bytes when the id is passed on to other nodes.
  const byteLength = Buffer.byteLength(nodeId);
  if (byteLength === 0 || byteLength > MAX_NODE_ID_BYTES)
    throw new MalformedBytesError(`a node id of ${byteLength} bytes`);
  return nodeId;
}

export function readEpoch(reader: ByteReader): number {
  const epoch = reader.readVarint();
  if (epoch > MAX_EPOCH) throw new MalformedBytesError(`an epoch of ${epoch} leaves no room above it`);
  return epoch;
}

/** Writes the node id, epoch and incarnation with which every statement about a member begins. */
export function writeVersion(writer: ByteWriter, part: Version & { readonly nodeId: string }): void {
  writer.writeString(part.nodeId);
  writer.writeVarint(part.epoch);
  writer.writeUint32(part.incarnation);
}

export function readVersion(reader: ByteReader): Version & { readonly nodeId: string } {
  return { nodeId: readNodeId(reader), epoch: readEpoch(reader), incarnation: reader.readUint32() };
}

export function readAddress(reader: ByteReader): string {
  const address = reader.readString();
  if (!isAddress(address)) throw new MalformedBytesError('an address is not host:port');
  return address;
}

/**
 * Reads an address like {@link readAddress}, but also accepts the empty string, which means that
 * the sender does not know the address.
 */
export function readOptionalAddress(reader: ByteReader): string {
  const address = reader.readString();
  if (address !== '' && !isAddress(address)) throw new MalformedBytesError('an address is not host:port');
  return address;
}

export function readState(reader: ByteReader): NodeState {
  const stateRank = reader.readUint8();
  const state = stateFromRank(stateRank);
  if (state === undefined) throw new MalformedBytesError(`an unknown node state, ${stateRank}`);
  return state;
}

export function writeState(writer: ByteWriter, state: NodeState): void {
  writer.writeUint8(STATE_RANK[state]);
}

/** Fills in the two-byte length prefix at `lengthAt` with the number of bytes written after it. */
export function writeLength(writer: ByteWriter, lengthAt: number): void {
  const endOffset = writer.position;
  writer.position = lengthAt;
  writer.writeUint16(endOffset - lengthAt - 2);
  writer.position = endOffset;
}

/**
 * Checks that `nodeId` is a valid node id.
 * @throws RpcError `INVALID_ARGUMENT` if it is not.
 */
export function expectNodeId(nodeId: unknown): asserts nodeId is string {
  expectText('nodeId', nodeId);
  if (nodeId.isWellFormed() && Buffer.byteLength(nodeId) <= MAX_NODE_ID_BYTES) return;
  throw invalidArgument('nodeId', `at most ${MAX_NODE_ID_BYTES} bytes of UTF-8`, nodeId);
}

/**
 * Checks that `address` is a `host:port` that can be announced to other nodes.
 * @throws RpcError `INVALID_ARGUMENT` if it is not.
 */
export function expectAddress(name: string, address: unknown): asserts address is string {
  expectText(name, address);
  if (isAddress(address)) return;
  throw invalidArgument(name, `host:port of at most ${MAX_ADDRESS_BYTES} bytes, with a port above 0`, address);
}

function isAddress(address: string): boolean {
  return Buffer.byteLength(address) <= MAX_ADDRESS_BYTES && (parseAddress(address)?.port ?? 0) > 0;
}

/** The maximum length of a node id, in bytes of UTF-8. */
export const MAX_NODE_ID_BYTES = 128;

/**
 * The maximum length of a `host:port` in bytes. The value is chosen so that a node's whole record
 * fits into one datagram even if every other field is at its limit.
 */
export const MAX_ADDRESS_BYTES = 160;

/**
 * The highest epoch that is accepted from the wire. It is well below the largest safe integer,
 * because a node must be able to exceed any accepted epoch in order to refute it.
 */
export const MAX_EPOCH: number = Number.MAX_SAFE_INTEGER - 0xffff_ffff;

/** Incarnations are unsigned 32-bit numbers. */
export const MAX_INCARNATION = 0xffff_ffff;
