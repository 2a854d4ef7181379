import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * Backpressure of one connection at a server. Nothing that waits here is dropped, except at the deadline of its call.
 *
 * - A complete request waits, undecoded, while the server is busy, while the client has yet to read responses that take an eighth of `maxBufferedBytes`, or while
 *   the handlers of cancelled calls take its slot.
 * - A response or item is not encoded while the server is busy and the client has yet to read an earlier one.
 */
export class Backpressure {
  readonly #memory: MemoryAccount;
  readonly #unsent: UnsentBytes;
  readonly #hasSlot: () => boolean;
  /** By call, in the order of arrival. */
  readonly #requests = new Map<object, PendingRequest>();
  readonly #responses = new Map<object, () => void>();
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

  /** Whether a response or item that is ready now has to wait. */
  mustHoldResponse(): boolean {
    return this.#unsent.waitingBytes > 0 && this.#memory.mustWait();
  }

  /** Calls `send` when the response or item may be encoded. */
  holdResponse(call: object, send: () => void): void {
    this.#responses.set(call, send);
  }

  holdsResponseOf(call: object): boolean {
    return this.#responses.has(call);
  }

  /** Whether anything waits here. */
  get isHolding(): boolean {
    return this.#requests.size + this.#responses.size > 0;
  }

  /** A call has ended, perhaps one that waits. */
  remove(call: object): void {
    this.#responses.delete(call);
    this.#takeRequest(call);
  }

  /** Continues what waits, until it has to wait again or `mustYield` says so. Finished work goes first. */
  run(mustYield: () => boolean): void {
    for (const [call, send] of this.#responses) {
      if (this.mustHoldResponse() || mustYield()) return;
      this.#responses.delete(call);
      send();
    }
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
  /** Responses and items. */
  readonly waitingBytes: number;
  /** Responses alone: a stream may pause for as long as its reader likes. */
  readonly unaryQueuedBytes: number;
}

export interface PendingRequest {
  readonly bytes: number;
  start(): void;
}

const UNREAD_SHARE = 8;
