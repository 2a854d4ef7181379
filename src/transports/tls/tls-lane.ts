import type { TLSSocket } from 'node:tls';
import type { Lane, LaneHandler, MemoryLender } from '../../ports/transport.ts';
import { Queue } from '../../util/lists.ts';

/** The only lane of a TLS connection. Each write is a call into TLS, which costs more than copying a few kilobytes, so callers collect what belongs together. */
export class TlsLane implements Lane {
  readonly #socket: TLSSocket;
  readonly #now: () => number;
  #handler: LaneHandler | undefined;
  /** The socket sends their memory without a copy. In the order of the writes. */
  readonly #lenders = new Queue<MemoryLender>();
  /** `write` returned false, so `onDrain` is due. */
  #isFull = false;
  #fullSince = 0;
  #limitBytes = SLOW_LIMIT_BYTES;
  #isClosed = false;

  /** `now` returns monotonic milliseconds. */
  constructor(socket: TLSSocket, now: () => number = () => performance.now()) {
    this.#socket = socket;
    this.#now = now;
    socket.on('drain', () => this.#drain());
  }

  setHandler(handler: LaneHandler): void {
    this.#handler = handler;
  }

  /** Returns false when {@link SLOW_LIMIT_BYTES} are waiting in the socket, or {@link FAST_LIMIT_BYTES} if the last full buffer was sent quickly. */
  write(bytes: Uint8Array, lender?: MemoryLender): boolean {
    if (this.#isClosed) return false;
    if (lender) this.#lenders.push(lender);
    this.#socket.write(bytes, lender && this.#onWritten);
    if (this.#socket.writableLength < this.#limitBytes) return true;
    if (!this.#isFull) this.#fullSince = this.#now();
    this.#isFull = true;
    return false;
  }

  pause(): void {
    if (!this.#isClosed) this.#socket.pause();
  }

  resume(): void {
    if (!this.#isClosed) this.#socket.resume();
  }

  /** Passes received bytes to the handler. If `isBorrowed`, they are overwritten after the call. */
  receive(bytes: Uint8Array, isBorrowed: boolean): void {
    const handler = this.#handler;
    if (!isBorrowed) handler?.onData(bytes);
    else if (handler?.onBorrowedData) handler.onBorrowedData(bytes);
    else handler?.onData(Buffer.from(bytes));
  }

  /** Sends what is waiting, then `last` in a TLS record of its own, and ends the sending side of the socket. */
  end(last: Uint8Array): void {
    this.stop();
    const end = (): void => void this.#socket.end(last);
    // Node.js may join waiting writes into one record, so `last` is written when nothing else is waiting.
    if (this.#socket.writableLength === 0) end();
    else this.#socket.write(NOTHING, end);
  }

  /** The connection has ended: nothing is sent or reported any more. */
  stop(): void {
    this.#isClosed = true;
  }

  readonly #onWritten = (error?: Error | null): void => {
    const lender = this.#lenders.shift();
    if (!error) lender?.onWritten();
  };

  #drain(): void {
    if (!this.#isFull || this.#isClosed) return;
    this.#isFull = false;
    this.#limitBytes = this.#now() - this.#fullSince < QUICK_MS ? FAST_LIMIT_BYTES : SLOW_LIMIT_BYTES;
    this.#handler?.onDrain();
  }
}

const NOTHING = new Uint8Array(0);

/** How much may wait at first, and on slow links. Pings and small calls queue behind it. */
const SLOW_LIMIT_BYTES = 256 * 1024;

/** How much may wait on fast links. With a quarter of it, large messages cost 10 to 20 % more CPU time, because they need more writes. */
export const FAST_LIMIT_BYTES: number = 1024 * 1024;

/** If a full buffer is sent within this time, the link counts as fast. */
const QUICK_MS = 20;
