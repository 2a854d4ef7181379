/**
 * The load of a node with several services, by service. It follows the body of a ping or ack, where
 * released nodes skip it silently.
 */
import type { ByteReader } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { hashText } from '../../base/util/hash-text.ts';

/** The busiest services of a node. One that is not listed counts as idle. */
export type ServiceLoads = readonly { readonly hash: number; readonly load: number }[];

export const MAX_SERVICE_LOADS = 16;

/** What stands for the name of a service. */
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

/** Reads the rest of a part. */
export function readServiceLoads(reader: ByteReader): { readonly serviceLoads?: ServiceLoads } {
  if (reader.remaining === 0) return {};
  try {
    const length = Math.min(reader.readUint8(), MAX_SERVICE_LOADS);
    return { serviceLoads: Array.from({ length }, () => ({ hash: reader.readUint32(), load: reader.readVarint() })) };
  } catch {
    // The ping or ack counts without them.
    return {};
  }
}
