/**
 * Encodes the load of each service, for a node that has several services. The loads are appended to
 * the body of a ping or an ack.
 */
import type { ByteReader } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { hashText } from '../../base/util/hash-text.ts';

/** The loads of a node's busiest services. A service that is not listed counts as idle. */
export type ServiceLoads = readonly { readonly hash: number; readonly load: number }[];

export const MAX_SERVICE_LOADS = 16;

/** Returns the 32-bit hash that identifies a service on the wire, in place of its name. */
export function serviceHash(service: string): number {
  return hashText(service) >>> 0;
}

export function writeServiceLoads(writer: ByteWriter, loads: ServiceLoads | undefined): void {
  if (loads === undefined) return;
  writer.writeUint8(loads.length);
  for (const { hash, load } of loads) {
    writer.writeUint32(hash);
    writer.writeVarint(load);
  }
}

/** Reads the optional per-service loads at the end of a ping or an ack. */
export function readServiceLoads(reader: ByteReader): { readonly serviceLoads?: ServiceLoads } {
  if (reader.remaining === 0) return {};
  try {
    const loadCount = Math.min(reader.readUint8(), MAX_SERVICE_LOADS);
    return {
      serviceLoads: Array.from({ length: loadCount }, () => ({ hash: reader.readUint32(), load: reader.readVarint() })),
    };
  } catch {
    // The loads are malformed. Ignore them, so that the ping or ack itself is still handled.
    return {};
  }
}
