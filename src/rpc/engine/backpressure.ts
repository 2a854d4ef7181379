import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * Backpressure for one connection at a server. A complete request is queued, still undecoded, while
 * any of the following holds:
 *
 * - The server's memory budget is busy (see `MemoryBudget`).
 * - The responses that wait to be sent to this client exceed an eighth of `maxBufferedBytes`.
 * - Handlers of cancelled calls are still running and occupy the slot that the request needs.
 *
 * A request stays in the queue until its call's deadline at the latest.
 */
export class Backpressure {
  readonly #memory: MemoryAccount;
  readonly #unsentBytes: UnsentBytes;
  readonly #hasSlot: () => boolean;
  /** The queued requests by call, in the order of arrival. */
  readonly #pendingByCall = new Map<object, PendingRequest>();
  #largeRequestCount = 0;

  /** `hasSlot` says whether the connection may run one more handler. */
  constructor(memory: MemoryAccount, unsent: UnsentBytes, hasSlot: () => boolean) {
    this.#memory = memory;
    this.#unsentBytes = unsent;
    this.#hasSlot = hasSlot;
  }

  get pendingRequests(): number {
    return this.#pendingByCall.size;
  }

  /** Whether a new request may start at once: no other request is queued, and there is memory. */
  hasCapacity(): boolean {
    return this.#pendingByCall.size === 0 && this.#hasMemory();
  }

  /** Queues a request. `request.start` is called when its handler may start. */
  holdRequest(call: object, request: PendingRequest): void {
    this.#pendingByCall.set(call, request);
    if (request.bytes > MAX_FRAME_PAYLOAD_BYTES) this.#countLargeRequests(1);
  }

  remove(call: object): void {
    this.#takeRequest(call);
  }

  /** Starts queued requests in order, until memory or slots run out or `mustYield` returns true. */
  run(mustYield: () => boolean): void {
    for (const call of this.#pendingByCall.keys()) {
      if (!this.#hasMemory() || !this.#hasSlot() || mustYield()) return;
      this.#takeRequest(call)?.start();
    }
  }

  #hasMemory(): boolean {
    return (
      !this.#memory.mustWait() &&
      this.#unsentBytes.unaryQueuedBytes <= this.#memory.budget.limitBytes / UNSENT_LIMIT_DIVISOR
    );
  }

  #takeRequest(call: object): PendingRequest | undefined {
    const request = this.#pendingByCall.get(call);
    this.#pendingByCall.delete(call);
    if (request !== undefined && request.bytes > MAX_FRAME_PAYLOAD_BYTES) this.#countLargeRequests(-1);
    return request;
  }

  #countLargeRequests(change: number): void {
    this.#largeRequestCount += change;
    this.#memory.hasLargePendingRequests = this.#largeRequestCount > 0;
    if (this.#largeRequestCount === 0) this.#memory.budget.wait(this.#memory);
  }
}

/** The output that waits to be sent to the client, in bytes. */
export interface UnsentBytes {
  /**
   * Counts single responses but not stream items, because a client may leave a stream unread for as
   * long as it likes.
   */
  readonly unaryQueuedBytes: number;
}

/** A complete request that waits for its handler to start. */
export interface PendingRequest {
  readonly bytes: number;
  start(): void;
}

/** The unsent responses of one connection may use `maxBufferedBytes` divided by this number. */
const UNSENT_LIMIT_DIVISOR = 8;
