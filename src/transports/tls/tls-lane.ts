import { performance } from 'node:perf_hooks';
import type { TLSSocket } from 'node:tls';
import type { Lane, LaneHandler, MemoryLender } from '../../base/interfaces/transport.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { Queue } from '../../base/util/lists.ts';

/**
 * The only lane of a TLS connection. Each write is a call into TLS, which costs more than copying a
 * few kilobytes, so callers collect what belongs together.
 */
export class TlsLane implements Lane {
  readonly #socket: TLSSocket;
  readonly #now: () => number;
  #handler: LaneHandler | undefined;
  /**
   * Node.js copies all writes that wait in a socket into one. So lent ones, which are large, wait
   * here until it is idle, and with them all later ones.
   */
  readonly #waiting = new Queue<{ readonly bytes: Uint8Array; readonly lender: MemoryLender | undefined }>();
  /**
   * The small writes behind those that wait. A peer that does not read can cause 150,000, and
   * Node.js would settle them all at once.
   */
  #joined: ByteWriter | undefined;
  #waitingBytes = 0;
  /** How many writes the socket has not finished, and the lender of the oldest. */
  #writes = 0;
  #lender: MemoryLender | undefined;
  /** `write` returned false, so `onDrain` is due. */
  #isFull = false;
  #fullSince = 0;
  #limitBytes = SLOW_LIMIT_BYTES;
  #isClosed = false;

  /** `now` returns monotonic milliseconds. */
  constructor(socket: TLSSocket, now: () => number = () => performance.now()) {
    this.#socket = socket;
    this.#now = now;
  }

  setHandler(handler: LaneHandler): void {
    this.#handler = handler;
  }

  /**
   * Returns false when {@link SLOW_LIMIT_BYTES} are waiting, or {@link FAST_LIMIT_BYTES} if the
   * last full buffer was sent quickly.
   */
  write(bytes: Uint8Array, lender?: MemoryLender): boolean {
    if (this.#isClosed) return false;
    if (this.#waitingBytes === 0 && this.#canSend(lender)) this.#send(bytes, lender);
    else this.#wait(bytes, lender);
    if (this.#waitingBytes + this.#socket.writableLength < this.#limitBytes) return true;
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

  /**
   * Sends what is waiting, then `last` in a TLS record of its own, and ends the sending side of the
   * socket.
   */
  end(last: Uint8Array): void {
    this.#queueJoined();
    for (let next = this.#waiting.shift(); next; next = this.#waiting.shift()) this.#socket.write(next.bytes);
    this.stop();
    const end = (): void => void this.#socket.end(last);
    // Node.js may join waiting writes into one record, so `last` is written when nothing else is
    // waiting.
    if (this.#socket.writableLength === 0) end();
    else this.#socket.write(NOTHING, end);
  }

  /** The connection has ended: nothing is sent or reported any more. */
  stop(): void {
    this.#isClosed = true;
    this.#waiting.clear();
    this.#joined = undefined;
  }

  #wait(bytes: Uint8Array, lender: MemoryLender | undefined): void {
    this.#waitingBytes += bytes.length;
    if (lender === undefined && bytes.length < SMALL_WRITE_BYTES) {
      this.#joined ??= new ByteWriter(bytes.length);
      this.#joined.writeRaw(bytes);
    } else {
      this.#queueJoined();
      this.#waiting.push({ bytes, lender });
    }
  }

  #queueJoined(): void {
    if (this.#joined) this.#waiting.push({ bytes: this.#joined.view(), lender: undefined });
    this.#joined = undefined;
  }

  #canSend(lender: MemoryLender | undefined): boolean {
    return this.#writes < (lender === undefined ? MAX_WRITES : 1);
  }

  #send(bytes: Uint8Array, lender: MemoryLender | undefined): void {
    this.#lender ??= lender;
    this.#writes++;
    this.#socket.write(bytes, this.#onWritten);
  }

  readonly #onWritten = (error?: Error | null): void => {
    if (error || this.#isClosed) return;
    this.#writes--;
    this.#lender?.onWritten();
    this.#lender = undefined;
    this.#queueJoined();
    for (let next = this.#waiting.peek(); next && this.#canSend(next.lender); next = this.#waiting.peek()) {
      this.#waiting.shift();
      this.#waitingBytes -= next.bytes.length;
      this.#send(next.bytes, next.lender);
    }
    if (this.#writes === 0 && this.#isFull) this.#drain();
  };

  #drain(): void {
    this.#isFull = false;
    this.#limitBytes = this.#now() - this.#fullSince < QUICK_MS ? FAST_LIMIT_BYTES : SLOW_LIMIT_BYTES;
    this.#handler?.onDrain();
  }
}

const NOTHING = new Uint8Array(0);

/** Unfinished writes of a socket. Only a peer that is behind leaves so many. */
const MAX_WRITES = 256;
const SMALL_WRITE_BYTES = 1_024;

/** How much may wait at first, and on slow links. Pings and small calls queue behind it. */
const SLOW_LIMIT_BYTES = 256 * 1024;

/**
 * How much may wait on fast links. With a quarter of it, large messages cost 10 to 20 % more CPU
 * time, because they need more writes.
 */
export const FAST_LIMIT_BYTES: number = 1024 * 1024;

/** If a full buffer is sent within this time, the link counts as fast. */
const QUICK_MS = 20;
