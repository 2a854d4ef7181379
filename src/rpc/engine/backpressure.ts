import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * Backpressure of one connection at a server. A complete request waits, undecoded, while the server
 * is busy, while the client has yet to read responses that take an eighth of `maxBufferedBytes`, or
 * while the handlers of cancelled calls take its slot. It waits until the deadline of its call.
 */
export class Backpressure {
  readonly #memory: MemoryAccount;
  readonly #unsent: UnsentBytes;
  readonly #hasSlot: () => boolean;
  /** By call, in the order of arrival. */
  readonly #requests = new Map<object, PendingRequest>();
  #largeRequests = 0;

  /** `hasSlot` says whether the connection may run one more handler. */
  constructor(memory: MemoryAccount, unsent: UnsentBytes, hasSlot: () => boolean) {
    this.#memory = memory;
    this.#unsent = unsent;
    this.#hasSlot = hasSlot;
  }

  get pendingRequests(): number {
    return this.#requests.size;
  }

  /** Whether there is memory for the handler of a request that comes now. */
  hasCapacity(): boolean {
    return this.#requests.size === 0 && this.#hasMemory();
  }

  /** Calls `start` when the request's handler may start. */
  holdRequest(call: object, request: PendingRequest): void {
    this.#requests.set(call, request);
    if (request.bytes > MAX_FRAME_PAYLOAD_BYTES) this.#countLarge(1);
  }

  /** A call has ended, perhaps one that waits. */
  remove(call: object): void {
    this.#takeRequest(call);
  }

  /** Starts requests until they have to wait again or `mustYield` says so. */
  run(mustYield: () => boolean): void {
    for (const call of this.#requests.keys()) {
      if (!this.#hasMemory() || !this.#hasSlot() || mustYield()) return;
      this.#takeRequest(call)?.start();
    }
  }

  #hasMemory(): boolean {
    return !this.#memory.mustWait() && this.#unsent.unaryQueuedBytes <= this.#memory.budget.limitBytes / UNREAD_SHARE;
  }

  #takeRequest(call: object): PendingRequest | undefined {
    const request = this.#requests.get(call);
    this.#requests.delete(call);
    if (request !== undefined && request.bytes > MAX_FRAME_PAYLOAD_BYTES) this.#countLarge(-1);
    return request;
  }

  #countLarge(change: number): void {
    this.#largeRequests += change;
    this.#memory.hasLargePendingRequests = this.#largeRequests > 0;
    if (this.#largeRequests === 0) this.#memory.budget.wait(this.#memory);
  }
}

/** What the client has yet to read, in bytes. */
export interface UnsentBytes {
  /** Only of responses: a stream may pause for as long as its reader likes. */
  readonly unaryQueuedBytes: number;
}

export interface PendingRequest {
  readonly bytes: number;
  start(): void;
}

const UNREAD_SHARE = 8;
