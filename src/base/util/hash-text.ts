/**
 * Hashes a string to an unsigned 32-bit number. This is FNV-1a over the UTF-16 code units, followed
 * by the MurmurHash3 finalizer so that similar ids get very different hashes.
 */
export function hashText(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/**
 * Computes the same checksum as `crc32` of `node:zlib` (RFC 1952, section 8), for folders that may
 * not import Node.js modules. To checksum data in pieces, pass the result for the preceding bytes
 * as `before`.
 */
export function crc32(bytes: Uint8Array, before = 0): number {
  let crc = ~before;
  for (let offset = 0; offset < bytes.length; offset++)
    crc = (CRC_TABLE[(crc ^ (bytes[offset] as number)) & 0xff] as number) ^ (crc >>> 8);
  return ~crc >>> 0;
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xedb88320 ^ (crc >>> 1) : crc >>> 1;
  return crc;
});
