import type { Socket } from 'node:net';

/**
 * Spreads handshakes over turns of the event loop. Node.js does all whose input has arrived in one turn, and a stranger can make thousands arrive together.
 *
 * So only a few sockets in a handshake are read at a time. While there are more, they take turns, and so do their addresses. A limit on their number would instead
 * let a few silent sockets keep out all clients behind the same proxy.
 */
export class HandshakePacer {
  /** With what stands for the address of each. */
  readonly #reading = new Map<Socket, object>();
  /** By address, in the order of their turns. No set is empty. */
  readonly #waiting = new Map<object, Set<Socket>>();
  #isDue = false;

  /** A socket was accepted. Returns what to call when its handshake is over or it has closed; that is idempotent. */
  add(socket: Socket, address: object): () => void {
    if (this.#waiting.size === 0 && this.#reading.size < MAX_READING) this.#reading.set(socket, address);
    // TLS begins to read in the next tick.
    else process.nextTick(() => socket.destroyed || this.#park(socket, address));
    return () => {
      this.#reading.delete(socket);
      this.#unpark(socket, address);
    };
  }

  #park(socket: Socket, address: object): void {
    handleOf(socket)?.readStop?.();
    this.#waiting.set(address, (this.#waiting.get(address) ?? new Set()).add(socket));
    this.#rotateSoon();
  }

  #rotateSoon(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    // The timer keeps silent sockets from taking a whole core, and input is read before each immediate.
    setTimeout(() => setImmediate(this.#rotate), 1).unref();
  }

  #unpark(socket: Socket, address: object): void {
    const sockets = this.#waiting.get(address);
    if (!sockets?.delete(socket)) return;
    if (sockets.size === 0) this.#waiting.delete(address);
    if (!socket.destroyed) handleOf(socket)?.readStart?.();
  }

  readonly #rotate = (): void => {
    this.#isDue = false;
    if (this.#waiting.size === 0) return;
    for (const [socket, address] of this.#reading) this.#park(socket, address);
    this.#reading.clear();
    for (const [address, sockets] of this.#waiting) {
      if (this.#reading.size === MAX_READING) break;
      const [socket] = sockets as Iterable<Socket> as [Socket];
      this.#unpark(socket, address);
      this.#reading.set(socket, address);
      // Its next socket comes after those of the other addresses.
      if (this.#waiting.delete(address)) this.#waiting.set(address, sockets);
    }
    if (this.#waiting.size > 0) this.#rotateSoon();
  };
}

/** As in `read-pacer.ts`: a socket under TLS cannot be paused in another way. */
function handleOf(socket: Socket): { readStop?(): void; readStart?(): void } | null | undefined {
  return (socket as { readonly _handle?: object | null })._handle;
}

/** With a key of 2,048 bits of RSA, so many handshakes take about 6 ms. */
const MAX_READING = 8;
