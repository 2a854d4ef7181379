import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';

/**
 * Limits the memory that a gateway holds for requests to `maxBufferedBytes`, by applying
 * backpressure. A request is identified by the signal that aborts when its client disconnects. A
 * request is *pending* while its body is being buffered, and *active* from when it is decoded until
 * its call ends.
 *
 * - While pending and active requests together reach the limit, reading of large bodies pauses. The
 *   oldest body is still read, so that at least one request can always complete.
 * - While the active requests alone reach the limit, no further request is decoded.
 */
export class RequestMemory {
  readonly #limitBytes: number;
  readonly #clock: Clock;
  /** The bytes that each pending request has buffered, with the oldest request first. */
  readonly #pendingRequests = new Map<AbortSignal, number>();
  readonly #activeRequests = new Map<AbortSignal, number>();
  #pendingBytes = 0;
  #activeBytes = 0;
  readonly #waitingToRead: Waiters = new Map();
  readonly #waitingToDecode: Waiters = new Map();

  constructor(limitBytes: number, clock: Clock) {
    this.#limitBytes = limitBytes;
    this.#clock = clock;
  }

  /**
   * Counts a chunk of a request's body, and resolves when the next chunk may be read.
   * @throws RpcError if the wait times out or the client disconnects
   */
  async addPending(request: AbortSignal, bytes: number): Promise<void> {
    const bodyBytes = (this.#pendingRequests.get(request) ?? 0) + bytes;
    this.#pendingRequests.set(request, bodyBytes);
    this.#pendingBytes += bytes;
    if (bodyBytes > UNPAUSED_BYTES && this.#isFull && this.#oldestRequest !== request)
      await this.#waitForMemory(this.#waitingToRead, request);
  }

  /**
   * Waits for free memory, then calls `decode` and counts the request as active until
   * {@link release}. Decoding and counting happen in one synchronous step, because a small body can
   * take megabytes once it is decoded.
   * @throws RpcError if the wait times out or the client disconnects, or whatever `decode` throws
   */
  async activate<T extends { readonly memoryBytes: number }>(request: AbortSignal, decode: () => T): Promise<T> {
    try {
      while (this.#activeBytes >= this.#limitBytes) await this.#waitForMemory(this.#waitingToDecode, request);
      if (request.aborted) throw disconnectedError();
      const decodedBody = decode();
      this.#activeRequests.set(request, decodedBody.memoryBytes);
      this.#activeBytes += decodedBody.memoryBytes;
      return decodedBody;
    } finally {
      this.#pendingBytes -= removeByteCount(this.#pendingRequests, request);
      this.#resumeWaiters();
    }
  }

  /** Frees the memory of a request that was refused or whose call has ended. Idempotent. */
  release(request: AbortSignal): void {
    this.#pendingBytes -= removeByteCount(this.#pendingRequests, request);
    this.#activeBytes -= removeByteCount(this.#activeRequests, request);
    this.#resumeWaiters();
  }

  get #isFull(): boolean {
    return this.#pendingBytes + this.#activeBytes >= this.#limitBytes;
  }

  get #oldestRequest(): AbortSignal | undefined {
    return this.#pendingRequests.keys().next().value;
  }

  /**
   * Resumes the waiting requests that can now continue. Of the requests that wait to be decoded,
   * only the first is resumed, and it resumes the next one after its own memory has been counted.
   */
  #resumeWaiters(): void {
    if (this.#activeBytes < this.#limitBytes)
      resumeWaiter(this.#waitingToDecode, this.#waitingToDecode.keys().next().value);
    if (this.#isFull) resumeWaiter(this.#waitingToRead, this.#oldestRequest);
    else for (const request of this.#waitingToRead.keys()) resumeWaiter(this.#waitingToRead, request);
  }

  async #waitForMemory(waiters: Waiters, request: AbortSignal): Promise<void> {
    const memoryAvailable = new Deferred<void>();
    waiters.set(request, memoryAvailable);
    const outcome = await waitFor(memoryAvailable.promise, {
      clock: this.#clock,
      ms: STALL_TIMEOUT_MS,
      signal: request,
    });
    waiters.delete(request);
    if (outcome === 'done') return;
    if (outcome === 'aborted') throw disconnectedError();
    const message = `The request waited ${STALL_TIMEOUT_MS} ms while others filled the gateway's memory for requests (${this.#limitBytes} bytes): try again`;
    throw new RpcError('RESOURCE_EXHAUSTED', message, { retryAfterMs: 1_000 });
  }
}

type Waiters = Map<AbortSignal, Deferred<void>>;

function resumeWaiter(waiters: Waiters, request: AbortSignal | undefined): void {
  if (request === undefined) return;
  waiters.get(request)?.resolve();
  waiters.delete(request);
}

/** Removes a request and returns its bytes. */
function removeByteCount(counts: Map<AbortSignal, number>, request: AbortSignal): number {
  const bytes = counts.get(request) ?? 0;
  counts.delete(request);
  return bytes;
}

/** Returns the error that ends a request whose client has disconnected. */
export function disconnectedError(): RpcError {
  return new RpcError('CANCELLED', 'The client disconnected before its request was decoded');
}

/**
 * How long a request waits for memory, and how long the gateway waits for the next chunk of a body.
 */
export const STALL_TIMEOUT_MS = 60_000;

/**
 * Bodies up to this size are never paused, so that stalled uploads cannot block small requests.
 * Node.js would buffer about this much of a paused request anyway.
 */
const UNPAUSED_BYTES = 65_536;
