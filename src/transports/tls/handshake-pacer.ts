import type { Socket } from 'node:net';
import { handleOf } from './read-pacer.ts';

/**
 * Spreads handshakes over turns of the event loop. Node.js does all whose input has arrived in one turn, and a stranger can make thousands arrive together.
 *
 * So only a few sockets in a handshake are read at a time. While there are more, they take turns, and so do their addresses. A limit on their number would instead
 * let a few silent sockets keep out all clients behind the same proxy. For the same reason, sockets that have taken over a second count as another address.
 */
export class HandshakePacer {
  readonly #reading = new Set<Handshake>();
  /** By group, in the order of their turns. No set is empty. */
  readonly #waiting = new Map<object, Set<Handshake>>();
  /** The group for the slow ones of each address. */
  readonly #slow = new WeakMap<object, object>();
  #isDue = false;

  /** A socket was accepted from what `address` stands for. Returns what to call when its handshake is over or it has closed; that is idempotent. */
  add(socket: Socket, address: object): () => void {
    const handshake = { socket, group: address };
    const timer = setTimeout(() => this.#markSlow(handshake), SLOW_MS).unref();
    if (this.#waiting.size === 0 && this.#reading.size < MAX_READING) this.#reading.add(handshake);
    // TLS begins to read in the next tick.
    else process.nextTick(() => socket.destroyed || this.#park(handshake));
    return () => {
      clearTimeout(timer);
      this.#reading.delete(handshake);
      this.#unpark(handshake);
    };
  }

  #markSlow(handshake: Handshake): void {
    const isParked = !this.#reading.has(handshake);
    this.#unpark(handshake);
    const address = handshake.group;
    handshake.group = this.#slow.get(address) ?? {};
    this.#slow.set(address, handshake.group);
    if (isParked) this.#park(handshake);
  }

  #park(handshake: Handshake): void {
    handleOf(handshake.socket)?.readStop?.();
    this.#waiting.set(handshake.group, (this.#waiting.get(handshake.group) ?? new Set()).add(handshake));
    if (!this.#isDue) this.#rotateSoon();
  }

  #unpark(handshake: Handshake): void {
    const { socket, group } = handshake;
    const others = this.#waiting.get(group);
    if (!others?.delete(handshake)) return;
    // The rest of its group comes after the other groups.
    this.#waiting.delete(group);
    if (others.size > 0) this.#waiting.set(group, others);
    if (!socket.destroyed) handleOf(socket)?.readStart?.();
  }

  readonly #rotate = (): void => {
    if (this.#waiting.size > 0) {
      for (const handshake of this.#reading) this.#park(handshake);
      this.#reading.clear();
    }
    for (const group of this.#waiting.values()) {
      if (this.#reading.size === MAX_READING) break;
      const [next] = group as Iterable<Handshake> as [Handshake];
      this.#unpark(next);
      this.#reading.add(next);
    }
    this.#isDue = this.#waiting.size > 0;
    if (this.#isDue) this.#rotateSoon();
  };

  /** The timer keeps silent sockets from taking a whole core, and input is read before each immediate. */
  #rotateSoon(): void {
    this.#isDue = true;
    setTimeout(() => setImmediate(this.#rotate), 1).unref();
  }
}

interface Handshake {
  readonly socket: Socket;
  /** Stands for its address, or for the slow ones there. */
  group: object;
}

const SLOW_MS = 1_000;

/** With a key of 2,048 bits of RSA, so many handshakes take about 6 ms. */
const MAX_READING = 8;
