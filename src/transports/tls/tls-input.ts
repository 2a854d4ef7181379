import type { OnReadOpts } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { nextTick } from '../next-tick.ts';

/**
 * Reads the socket of a client into one buffer that is used again and again. With a new buffer for
 * each read, large messages would keep the garbage collector busy. Node.js offers this (`onread`)
 * only for sockets that connect, not for those that a server accepts.
 */
export class TlsInput {
  #onBytes: ((bytes: Buffer) => void) | undefined;
  /** Copies of what arrived before `listen` was called. The socket is paused then. */
  #early: Buffer[] = [];
  #isStopped = false;

  /** For the option `onread` of `tls.connect`. */
  readonly onread: OnReadOpts = {
    buffer: Buffer.allocUnsafeSlow(READ_BYTES),
    callback: (count, buffer) => this.#onRead(buffer as Buffer, count),
  };

  /**
   * From the next tick on, passes all bytes to `onBytes`, including those that arrived earlier.
   * They are overwritten after each call.
   */
  listen(socket: TLSSocket, onBytes: (bytes: Buffer) => void): void {
    nextTick(() => {
      for (const bytes of this.#early) onBytes(bytes);
      this.#early = [];
      this.#onBytes = onBytes;
      socket.resume();
    });
  }

  /** Drops all further input. */
  stop(): void {
    this.#isStopped = true;
    this.#early = [];
  }

  #onRead(buffer: Buffer, count: number): boolean {
    if (this.#isStopped) return true;
    const bytes = buffer.subarray(0, count);
    if (this.#onBytes === undefined) this.#early.push(Buffer.from(bytes));
    else this.#onBytes(bytes);
    return this.#onBytes !== undefined;
  }
}

/** The size of the largest TLS record, and the most that Node.js reads at once. */
const READ_BYTES = 16_384;
