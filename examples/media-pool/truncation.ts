/** Finds a cut in the formats where ffmpeg can take the end of the file for the real one. */
import { openAsBlob } from 'node:fs';

/** Whether the file ends in the middle of its structure. `format` is ffmpeg's name for the container. */
export async function isTruncated(path: string, format: string): Promise<boolean> {
  const file = await openAsBlob(path);
  if (format.startsWith('mov,')) return endsInBox(file);
  if (format === 'avi' || format === 'wav') return endsInRiffChunk(file);
  if (format === 'ogg') return endsInOggPage(await toBuffer(file.slice(-MAX_OGG_PAGE_BYTES)));
  if (format === 'mpegts') return endsInTransportPacket(await toBuffer(file.slice(-MAX_PADDING_BYTES)));
  return false;
}

/** An MP4 is a row of boxes, each of which begins with its size and its type (ISO 14496-12, section 4.2). */
async function endsInBox(file: Blob): Promise<boolean> {
  for (let start = 0; start + 16 <= file.size; ) {
    const header = await toBuffer(file.slice(start, start + 16));
    const size = header.readUInt32BE(0) === 1 ? Number(header.readBigUInt64BE(8)) : header.readUInt32BE(0);
    // The size 0 means the rest of the file.
    if (size < 8) return false;
    start += size;
    // Some cameras append data that is no box.
    if (start > file.size) return ['mdat', 'moof', 'moov'].includes(header.toString('latin1', 4, 8));
  }
  return false;
}

/** A file is one chunk that begins with its size, or several if it is an AVI above 1 GiB. */
async function endsInRiffChunk(file: Blob): Promise<boolean> {
  let end = 0;
  while (end < file.size) {
    const header = await toBuffer(file.slice(end, end + 8));
    if (header.length < 8 || header.toString('latin1', 0, 4) !== 'RIFF') return false;
    const size = header.readUInt32LE(4);
    // A program that writes to a pipe does not know the size, and states 0, or about 2 or 4 GiB.
    if (size === 0 || size === 0xffff_ffff || Math.abs(size - 2 ** 31) < 8_192) return false;
    end += 8 + size;
  }
  // Some programs count the header's 8 bytes too.
  return end > file.size + 8;
}

/** A page has a header of 27 bytes, the sizes of its segments, and the segments (RFC 3533, section 6). */
function endsInOggPage(tail: Buffer): boolean {
  const start = tail.lastIndexOf('OggS\0');
  if (start === -1) return true;
  const count = tail[start + 26] ?? 0;
  const sizes = tail.subarray(start + 27, start + 27 + count);
  return start + 27 + count + sizes.reduce((sum, size) => sum + size, 0) > tail.length;
}

/** A packet has 188 bytes, and begins with 0x47. Some recorders put 4 bytes before each packet, or 16 after it. */
function endsInTransportPacket(tail: Buffer): boolean {
  // Some recorders fill their last block with zeros. More zeros are the rest of an unfinished download.
  const isPadded = tail.subarray(-16).every((byte) => byte === 0) && tail.some((byte) => byte !== 0);
  if (isPadded) return false;
  const endsWithPackets = (stride: number, lastBytes: number): boolean =>
    [0, 1, 2].every((index) => tail.at(-lastBytes - index * stride) === 0x47);
  return !(endsWithPackets(188, 188) || endsWithPackets(192, 188) || endsWithPackets(204, 204));
}

async function toBuffer(blob: Blob): Promise<Buffer> {
  return Buffer.from(await blob.arrayBuffer());
}

const MAX_OGG_PAGE_BYTES = 65_307;
const MAX_PADDING_BYTES = 65_536;
