import type { TLSSocket } from 'node:tls';
import type { CloseInfo } from '../../base/interfaces/transport.ts';
import { cutCloseReason, MAX_REASON_BYTES } from '../checked-options.ts';

/**
 * Writes and recognizes the close record: the last thing that a side sends, because TCP ends a
 * connection without a code or a reason. It is a TLS record with a mark of 16 bytes, the code (4
 * bytes, little endian) and the reason.
 *
 * Both sides derive the mark from the keys of the connection (RFC 8446, 7.5), so data can never
 * look like a close record.
 */
export class CloseRecordCodec {
  readonly #mark: Buffer;

  constructor(socket: Pick<TLSSocket, 'exportKeyingMaterial'>) {
    this.#mark = socket.exportKeyingMaterial(MARK_BYTES, 'EXPERIMENTAL rpcnet close', Buffer.alloc(0));
  }

  encode({ code, reason }: CloseInfo): Buffer {
    const bytes = Buffer.alloc(MARK_BYTES + 4);
    this.#mark.copy(bytes);
    bytes.writeUInt32LE(code, MARK_BYTES);
    return Buffer.concat([bytes, Buffer.from(reason)]);
  }

  /**
   * Returns how many bytes of a chunk come before a close record; all, if it has none. Bun joins
   * TLS records, so data can precede one.
   */
  dataLength(chunk: Buffer): number {
    if (this.#beginsWithRecord(chunk)) return 0;
    const start = chunk.indexOf(this.#mark, Math.max(0, chunk.length - MAX_RECORD_BYTES));
    return start < 0 || start + MARK_BYTES + 4 > chunk.length ? chunk.length : start;
  }

  /** Returns how the peer closed the connection, or `undefined` if the bytes are data. */
  decode(bytes: Buffer): CloseInfo | undefined {
    if (!this.#beginsWithRecord(bytes)) return undefined;
    const code = bytes.readUInt32LE(MARK_BYTES);
    const reason = cutCloseReason(bytes.toString('utf8', MARK_BYTES + 4));
    return code === CERTIFICATE_REFUSED
      ? { code: 0, reason, by: 'remote', isTlsRefusal: true }
      : { code, reason, by: 'remote' };
  }

  #beginsWithRecord(bytes: Buffer): boolean {
    return (
      bytes[0] === this.#mark[0] && bytes.length >= MARK_BYTES + 4 && this.#mark.equals(bytes.subarray(0, MARK_BYTES))
    );
  }
}

const MARK_BYTES = 16;
const MAX_RECORD_BYTES = MARK_BYTES + 4 + MAX_REASON_BYTES;

/** The close code of a server that refuses the client's certificate. */
export const CERTIFICATE_REFUSED = 0xff_ff_ff_ff;
