import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';

/**
 * Bytes that a gateway holds for requests, limited by `maxBufferedBytes`. A request is identified
 * by the signal that aborts when its client disconnects. It is *pending* while its body is
 * buffered, and *active* from being decoded until its call ends.
 *
 * - While all requests together reach the limit, large bodies are not read any further. The oldest
 *   one is, so that one always completes.
 * - While the active requests alone reach the limit, no request is decoded.
 */
export class RequestMemory {
  readonly #limitBytes: number;
  readonly #clock: Clock;
  /** Oldest first. */
  readonly #pending = new Map<AbortSignal, number>();
  readonly #active = new Map<AbortSignal, number>();
  #pendingBytes = 0;
  #activeBytes = 0;
  readonly #waitingToRead: Waiters = new Map();
  readonly #waitingToDecode: Waiters = new Map();

  constructor(limitBytes: number, clock: Clock) {
    this.#limitBytes = limitBytes;
    this.#clock = clock;
  }

  /**
   * Counts a chunk of a body, and resolves when the next one may be read. @throws RpcError when the
   * wait ends in vain
   */
  async addPending(request: AbortSignal, bytes: number): Promise<void> {
    const bodyBytes = (this.#pending.get(request) ?? 0) + bytes;
    this.#pending.set(request, bodyBytes);
    this.#pendingBytes += bytes;
    if (bodyBytes > UNPAUSED_BYTES && this.#isFull && this.#oldest !== request)
      await this.#wait(this.#waitingToRead, request);
  }

  /**
   * Waits for capacity, then calls `decode` and counts the request as active until {@link release}.
   * Both happen in one synchronous step, because a small body can take megabytes once it is
   * decoded.
   * @throws RpcError when the wait ends in vain, or what `decode` throws
   */
  async activate<T extends { readonly memoryBytes: number }>(request: AbortSignal, decode: () => T): Promise<T> {
    try {
      while (this.#activeBytes >= this.#limitBytes) await this.#wait(this.#waitingToDecode, request);
      if (request.aborted) throw disconnectedError();
      const decoded = decode();
      this.#active.set(request, decoded.memoryBytes);
      this.#activeBytes += decoded.memoryBytes;
      return decoded;
    } finally {
      this.#pendingBytes -= take(this.#pending, request);
      this.#wake();
    }
  }

  /** The request was refused, or its call has ended. Idempotent. */
  release(request: AbortSignal): void {
    this.#pendingBytes -= take(this.#pending, request);
    this.#activeBytes -= take(this.#active, request);
    this.#wake();
  }

  get #isFull(): boolean {
    return this.#pendingBytes + this.#activeBytes >= this.#limitBytes;
  }

  get #oldest(): AbortSignal | undefined {
    return this.#pending.keys().next().value;
  }

  /** Wakes only one request to be decoded. That one wakes the next. */
  #wake(): void {
    if (this.#activeBytes < this.#limitBytes) wake(this.#waitingToDecode, this.#waitingToDecode.keys().next().value);
    if (this.#isFull) wake(this.#waitingToRead, this.#oldest);
    else for (const request of this.#waitingToRead.keys()) wake(this.#waitingToRead, request);
  }

  async #wait(waiters: Waiters, request: AbortSignal): Promise<void> {
    const woken = new Deferred<void>();
    waiters.set(request, woken);
    const outcome = await waitFor(woken.promise, { clock: this.#clock, ms: STALL_TIMEOUT_MS, signal: request });
    waiters.delete(request);
    if (outcome === 'done') return;
    if (outcome === 'aborted') throw disconnectedError();
    const message = `The request waited ${STALL_TIMEOUT_MS} ms while others filled the gateway's memory for requests (${this.#limitBytes} bytes): try again`;
    throw new RpcError('RESOURCE_EXHAUSTED', message, { retryAfterMs: 1_000 });
  }
}

type Waiters = Map<AbortSignal, Deferred<void>>;

function wake(waiters: Waiters, request: AbortSignal | undefined): void {
  if (request === undefined) return;
  waiters.get(request)?.resolve();
  waiters.delete(request);
}

/** Removes a request and returns its bytes. */
function take(counts: Map<AbortSignal, number>, request: AbortSignal): number {
  const bytes = counts.get(request) ?? 0;
  counts.delete(request);
  return bytes;
}

/** Ends the work for a client that is gone. */
export function disconnectedError(): RpcError {
  return new RpcError('CANCELLED', 'The client disconnected before its request was decoded');
}

/**
 * How long a request waits for memory, and how long the gateway waits for the next chunk of a body.
 */
export const STALL_TIMEOUT_MS = 60_000;

/**
 * Node.js buffers about this much of a paused request anyway. So stalled uploads never hold up
 * small requests.
 */
const UNPAUSED_BYTES = 65_536;
