import { expectText, invalidArgument } from '../../base/errors/expect.ts';
import { parseAddress } from '../../base/util/address.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { type NodeState, STATE_RANK, stateFromRank } from './node-info.ts';

/**
 * The fields that datagrams and internal calls share, with their limits. Readers accept only what a
 * correct node could have written.
 *
 * @throws MalformedBytesError from every reader.
 */
export function readNodeId(reader: ByteReader): string {
  const nodeId = reader.readString();
  // Measured after decoding, because bytes that are not UTF-8 grow when they are passed on.
  const bytes = Buffer.byteLength(nodeId);
  if (bytes === 0 || bytes > MAX_NODE_ID_BYTES) throw new MalformedBytesError(`a node id of ${bytes} bytes`);
  return nodeId;
}

export function readEpoch(reader: ByteReader): number {
  const epoch = reader.readVarint();
  if (epoch > MAX_EPOCH) throw new MalformedBytesError(`an epoch of ${epoch} leaves no room above it`);
  return epoch;
}

export function readAddress(reader: ByteReader): string {
  const address = reader.readString();
  if (!isAddress(address)) throw new MalformedBytesError('an address is not host:port');
  return address;
}

/** Like {@link readAddress}, but may be empty if the sender does not know the address. */
export function readOptionalAddress(reader: ByteReader): string {
  const address = reader.readString();
  if (address !== '' && !isAddress(address)) throw new MalformedBytesError('an address is not host:port');
  return address;
}

export function readState(reader: ByteReader): NodeState {
  const rank = reader.readUint8();
  const state = stateFromRank(rank);
  if (state === undefined) throw new MalformedBytesError(`an unknown node state, ${rank}`);
  return state;
}

export function writeState(writer: ByteWriter, state: NodeState): void {
  writer.writeUint8(STATE_RANK[state]);
}

/** Fills in the two bytes at `lengthAt`: the length of what was written after them. */
export function writeLength(writer: ByteWriter, lengthAt: number): void {
  const end = writer.position;
  writer.position = lengthAt;
  writer.writeUint16(end - lengthAt - 2);
  writer.position = end;
}

/** Throws unless `nodeId` can be a node's name. @throws RpcError `INVALID_ARGUMENT`. */
export function expectNodeId(nodeId: unknown): asserts nodeId is string {
  expectText('nodeId', nodeId);
  if (nodeId.isWellFormed() && Buffer.byteLength(nodeId) <= MAX_NODE_ID_BYTES) return;
  throw invalidArgument('nodeId', `at most ${MAX_NODE_ID_BYTES} bytes of UTF-8`, nodeId);
}

/**
 * Throws unless `address` is a `host:port` that can be announced. @throws RpcError
 * `INVALID_ARGUMENT`.
 */
export function expectAddress(name: string, address: unknown): asserts address is string {
  expectText(name, address);
  if (isAddress(address)) return;
  throw invalidArgument(name, `host:port of at most ${MAX_ADDRESS_BYTES} bytes, with a port above 0`, address);
}

function isAddress(address: string): boolean {
  return Buffer.byteLength(address) <= MAX_ADDRESS_BYTES && (parseAddress(address)?.port ?? 0) > 0;
}

/** Bytes of a node id in UTF-8. */
export const MAX_NODE_ID_BYTES = 128;

/**
 * Bytes of a `host:port`. Chosen so that a node's whole record fits one datagram with every other
 * field at its limit.
 */
export const MAX_ADDRESS_BYTES = 160;

/** Higher epochs are not believed, because a node must be able to go above any epoch that is. */
export const MAX_EPOCH: number = Number.MAX_SAFE_INTEGER - 0xffff_ffff;

/** Incarnations are unsigned 32-bit numbers. */
export const MAX_INCARNATION = 0xffff_ffff;
