import { performance } from 'node:perf_hooks';
import type { TLSSocket } from 'node:tls';
import type { Lane, LaneHandler, MemoryLender } from '../../base/interfaces/transport.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { Queue } from '../../base/util/lists.ts';

/**
 * The only lane of a TLS connection. Each write is a call into the TLS library, which costs more
 * than copying a few kilobytes, so callers should combine small writes.
 */
export class TlsLane implements Lane {
  readonly #socket: TLSSocket;
  readonly #now: () => number;
  #handler: LaneHandler | undefined;
  /**
   * The writes that have not been passed to the socket yet. A write with a `lender` is a large one
   * whose memory is borrowed until the socket has written it.
   *
   * Node.js copies all writes that are pending in a socket into one buffer. To avoid copying a
   * large write, it waits here until the socket is idle. All later writes wait behind it to keep
   * the order.
   */
  readonly #waitingWrites = new Queue<{ readonly bytes: Uint8Array; readonly lender: MemoryLender | undefined }>();
  /**
   * Small writes that are waiting to be sent, joined into one buffer. They are sent after the
   * writes in `#waitingWrites`. If the peer stops reading, 150,000 small writes can pile up.
   * Without joining, Node.js would later run all their callbacks at once.
   */
  #joinedSmallWrites: ByteWriter | undefined;
  #waitingBytes = 0;
  /**
   * How many writes the socket has not finished. If the oldest of them uses borrowed memory,
   * `#lender` is the owner of that memory, and is notified when the write has finished.
   */
  #unfinishedWrites = 0;
  #lender: MemoryLender | undefined;
  /** Whether `write` has returned false, so that the handler is waiting for `onDrain`. */
  #isFull = false;
  #fullSinceMs = 0;
  #bufferLimitBytes = SLOW_LIMIT_BYTES;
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
   * Writes bytes to the socket. Returns false once {@link SLOW_LIMIT_BYTES} are buffered. If the
   * last full buffer drained quickly, the limit is {@link FAST_LIMIT_BYTES} instead.
   */
  write(bytes: Uint8Array, lender?: MemoryLender): boolean {
    if (this.#isClosed) return false;
    if (this.#waitingBytes === 0 && this.#canSend(lender)) this.#send(bytes, lender);
    else this.#queueWrite(bytes, lender);
    if (this.#waitingBytes + this.#socket.writableLength < this.#bufferLimitBytes) return true;
    if (!this.#isFull) this.#fullSinceMs = this.#now();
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
    this.#queueJoinedWrites();
    for (let nextWrite = this.#waitingWrites.shift(); nextWrite; nextWrite = this.#waitingWrites.shift())
      this.#socket.write(nextWrite.bytes);
    this.stop();
    const endSocket = (): void => void this.#socket.end(last);
    // Node.js may join waiting writes into one record, so `last` is written when nothing else is
    // waiting.
    if (this.#socket.writableLength === 0) endSocket();
    else this.#socket.write(EMPTY_BYTES, endSocket);
  }

  /** The connection has ended: nothing is sent or reported any more. */
  stop(): void {
    this.#isClosed = true;
    this.#waitingWrites.clear();
    this.#joinedSmallWrites = undefined;
  }

  #queueWrite(bytes: Uint8Array, lender: MemoryLender | undefined): void {
    this.#waitingBytes += bytes.length;
    if (lender === undefined && bytes.length < SMALL_WRITE_BYTES) {
      this.#joinedSmallWrites ??= new ByteWriter(bytes.length);
      this.#joinedSmallWrites.writeRaw(bytes);
    } else {
      this.#queueJoinedWrites();
      this.#waitingWrites.push({ bytes, lender });
    }
  }

  #queueJoinedWrites(): void {
    if (this.#joinedSmallWrites) this.#waitingWrites.push({ bytes: this.#joinedSmallWrites.view(), lender: undefined });
    this.#joinedSmallWrites = undefined;
  }

  #canSend(lender: MemoryLender | undefined): boolean {
    return this.#unfinishedWrites < (lender === undefined ? MAX_UNFINISHED_WRITES : 1);
  }

  #send(bytes: Uint8Array, lender: MemoryLender | undefined): void {
    this.#lender ??= lender;
    this.#unfinishedWrites++;
    this.#socket.write(bytes, this.#onWritten);
  }

  readonly #onWritten = (error?: Error | null): void => {
    if (error || this.#isClosed) return;
    this.#unfinishedWrites--;
    this.#lender?.onWritten();
    this.#lender = undefined;
    this.#queueJoinedWrites();
    for (
      let nextWrite = this.#waitingWrites.peek();
      nextWrite && this.#canSend(nextWrite.lender);
      nextWrite = this.#waitingWrites.peek()
    ) {
      this.#waitingWrites.shift();
      this.#waitingBytes -= nextWrite.bytes.length;
      this.#send(nextWrite.bytes, nextWrite.lender);
    }
    if (this.#unfinishedWrites === 0 && this.#isFull) this.#drain();
  };

  #drain(): void {
    this.#isFull = false;
    this.#bufferLimitBytes = this.#now() - this.#fullSinceMs < FAST_DRAIN_MS ? FAST_LIMIT_BYTES : SLOW_LIMIT_BYTES;
    this.#handler?.onDrain();
  }
}

const EMPTY_BYTES = new Uint8Array(0);

/**
 * The most writes that may be unfinished in the socket. Only a peer that reads too slowly causes
 * this many.
 */
const MAX_UNFINISHED_WRITES = 256;
const SMALL_WRITE_BYTES = 1_024;

/**
 * The send buffer's limit at first, and on slow links. It is small because pings and small calls
 * have to wait behind the buffered bytes.
 */
const SLOW_LIMIT_BYTES = 256 * 1024;

/**
 * The send buffer's limit on fast links. With a quarter of this value, large messages need more
 * writes and cost 10 to 20 % more CPU time.
 */
export const FAST_LIMIT_BYTES: number = 1024 * 1024;

/** If a full buffer is sent within this time, the link counts as fast. */
const FAST_DRAIN_MS = 20;
