import type { OnReadOpts } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { nextTick } from '../next-tick.ts';

/**
 * Reads a client's socket into a single reused buffer. With a new buffer for each read, large
 * messages would keep the garbage collector busy. Node.js offers this feature (`onread`) only for
 * sockets that connect, and not for those that a server accepts.
 */
export class TlsInput {
  #onBytes: ((bytes: Buffer) => void) | undefined;
  /**
   * Copies of the bytes that arrived before `listen` was called. The socket is paused meanwhile.
   */
  #bufferedInput: Buffer[] = [];
  #isStopped = false;

  /** For the option `onread` of `tls.connect`. */
  readonly onread: OnReadOpts = {
    buffer: Buffer.allocUnsafeSlow(READ_BUFFER_BYTES),
    callback: (count, buffer) => this.#onRead(buffer as Buffer, count),
  };

  /**
   * Passes all bytes to `onBytes` from the next tick on, including those that arrived earlier. The
   * bytes are overwritten after `onBytes` returns.
   */
  listen(socket: TLSSocket, onBytes: (bytes: Buffer) => void): void {
    nextTick(() => {
      for (const bytes of this.#bufferedInput) onBytes(bytes);
      this.#bufferedInput = [];
      this.#onBytes = onBytes;
      socket.resume();
    });
  }

  /** Drops all further input. */
  stop(): void {
    this.#isStopped = true;
    this.#bufferedInput = [];
  }

  #onRead(buffer: Buffer, count: number): boolean {
    if (this.#isStopped) return true;
    const bytes = buffer.subarray(0, count);
    if (this.#onBytes === undefined) this.#bufferedInput.push(Buffer.from(bytes));
    else this.#onBytes(bytes);
    return this.#onBytes !== undefined;
  }
}

/** The size of the largest TLS record, and the most that Node.js reads at once. */
const READ_BUFFER_BYTES = 16_384;
