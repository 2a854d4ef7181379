import type { TLSSocket } from 'node:tls';
import type { CloseInfo } from '../../base/interfaces/transport.ts';
import { cutCloseReason, MAX_REASON_BYTES } from '../checked-options.ts';

/**
 * Writes and recognizes the close record, which is the last thing that a side sends. It is needed
 * because TCP ends a connection without a code or a reason. The close record is a TLS record with a
 * 16-byte marker, the code (4 bytes, little endian) and the reason.
 *
 * Both sides derive the marker from the connection's keys (RFC 8446, 7.5), so application data is
 * never mistaken for a close record.
 */
export class CloseRecordCodec {
  readonly #closeMarker: Buffer;

  constructor(socket: Pick<TLSSocket, 'exportKeyingMaterial'>) {
    this.#closeMarker = socket.exportKeyingMaterial(MARKER_BYTES, 'EXPERIMENTAL rpcnet close', Buffer.alloc(0));
  }

  encode({ code, reason }: CloseInfo): Buffer {
    const recordBytes = Buffer.alloc(MARKER_BYTES + 4);
    this.#closeMarker.copy(recordBytes);
    recordBytes.writeUInt32LE(code, MARKER_BYTES);
    return Buffer.concat([recordBytes, Buffer.from(reason)]);
  }

  /**
   * Returns how many bytes of a chunk precede a close record, or the chunk's length if it contains
   * none. Bun joins several TLS records into one chunk, so a close record can follow other data.
   */
  dataLength(chunk: Buffer): number {
    if (this.#beginsWithRecord(chunk)) return 0;
    const markerOffset = chunk.indexOf(this.#closeMarker, Math.max(0, chunk.length - MAX_RECORD_BYTES));
    return markerOffset < 0 || markerOffset + MARKER_BYTES + 4 > chunk.length ? chunk.length : markerOffset;
  }

  /** Returns how the peer closed the connection, or `undefined` if the bytes are data. */
  decode(bytes: Buffer): CloseInfo | undefined {
    if (!this.#beginsWithRecord(bytes)) return undefined;
    const closeCode = bytes.readUInt32LE(MARKER_BYTES);
    const reason = cutCloseReason(bytes.toString('utf8', MARKER_BYTES + 4));
    return closeCode === CERTIFICATE_REFUSED
      ? { code: 0, reason, by: 'remote', isTlsRefusal: true }
      : { code: closeCode, reason, by: 'remote' };
  }

  #beginsWithRecord(bytes: Buffer): boolean {
    return (
      bytes[0] === this.#closeMarker[0] &&
      bytes.length >= MARKER_BYTES + 4 &&
      this.#closeMarker.equals(bytes.subarray(0, MARKER_BYTES))
    );
  }
}

const MARKER_BYTES = 16;
const MAX_RECORD_BYTES = MARKER_BYTES + 4 + MAX_REASON_BYTES;

/** The close code of a server that refuses the client's certificate. */
export const CERTIFICATE_REFUSED = 0xff_ff_ff_ff;
