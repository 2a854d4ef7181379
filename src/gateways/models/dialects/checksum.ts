import zlib from 'node:zlib';
import { crc32 as portableCrc32 } from '../../../base/util/hash-text.ts';

/** Computes the CRC-32 of a prompt. Node.js 22.0 and 22.1 lack the faster function of `node:zlib`. */
export const crc32: (data: string | Uint8Array, before?: number) => number =
  zlib.crc32 ?? ((data, before) => portableCrc32(typeof data === 'string' ? Buffer.from(data) : data, before));
