import type { TLSSocket } from 'node:tls';

/**
 * Spreads a flood of tiny TLS records over turns of the event loop. Node.js reads up to 2 MiB of a socket in one turn, which can be 90,000 records.
 *
 * It has no public way to stop that: even a paused socket is read until it holds up to 65,536 records of one byte.
 */
export class ReadPacer {
  readonly #socket: SocketInternals;
  #records = 0;
  #isStopped = false;

  constructor(socket: TLSSocket) {
    this.#socket = socket as SocketInternals;
    // Records that arrive during a pause are not counted, but each has at least a byte.
    if (this.#socket._readableState) this.#socket._readableState.highWaterMark = MAX_RECORDS;
  }

  /** Call it for each `data` event. Records that were already read, up to 64 KiB, still arrive in this turn. */
  countRecord(bytes: number): void {
    if (bytes >= LARGE_RECORD_BYTES || ++this.#records < MAX_RECORDS) return;
    this.#records = 0;
    this.#socket._handle?.readStop?.();
    setImmediate(this.#readOn);
  }

  /** Reads nothing more. */
  stop(): void {
    this.#isStopped = true;
    this.#socket._handle?.readStop?.();
  }

  readonly #readOn = (): void => {
    const handle = this.#socket._handle;
    if (handle?.reading && !this.#isStopped) handle.readStart?.();
  };
}

interface SocketInternals {
  readonly _readableState?: { highWaterMark: number };
  /** `reading` says whether Node.js wants input. The two methods do not change it. */
  readonly _handle?: { readonly reading?: boolean; readStop?(): void; readStart?(): void } | null;
}

/** Only a few hundred of these fit into a turn. */
const LARGE_RECORD_BYTES = 8_192;
/** Up to 32 empty records, which Node.js does not report, can come before each. */
const MAX_RECORDS = 128;
