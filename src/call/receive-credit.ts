import type { Clock } from '../ports/environment.ts';
import type { CallSettings } from './call-settings.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * What the calls of a connection share to receive messages: this side's limits, and the credit of the peer for all calls together. Bytes that were consumed
 * or dropped are granted again in batches of a quarter, so that a small message does not cost a CREDIT frame.
 */
export class ReceiveCredit {
  readonly settings: CallSettings;
  /** Counts what is unread. */
  readonly memory: MemoryAccount;
  readonly #clock: Clock;
  readonly #grant: (bytes: number) => void;
  #windowBytes: number;
  /** Consumed and not granted again yet. */
  #owedBytes = 0;
  #isWithheld = false;
  #unread: Compactable[] = [];
  readonly #compact = (): void => {
    const unread = this.#unread;
    this.#unread = [];
    for (const messages of unread) messages.compact();
  };

  constructor({ settings, memory, clock, grant }: ReceiveCreditOptions) {
    this.settings = settings;
    this.memory = memory;
    this.#clock = clock;
    this.#grant = grant;
    this.#windowBytes = settings.connectionCreditBytes;
  }

  /** What the peer may send once it knows of everything that was consumed: the whole window when nothing is unread. */
  get availableBytes(): number {
    return this.#windowBytes + this.#owedBytes;
  }

  /** Whether the peer gets no more credit for now, because what it has sent still waits. */
  get isWithheld(): boolean {
    return this.#isWithheld;
  }

  set isWithheld(isWithheld: boolean) {
    this.#isWithheld = isWithheld;
    this.giveBack(0);
  }

  /** The peer sent a MESSAGE. False when it had not enough credit. */
  take(charge: number): boolean {
    this.#windowBytes -= charge;
    this.memory.add(charge);
    return this.#windowBytes >= 0;
  }

  /** Received bytes were consumed or dropped. */
  giveBack(charge: number): void {
    this.#owedBytes += charge;
    this.memory.add(-charge);
    if (this.#owedBytes * 4 < this.settings.connectionCreditBytes || this.#isWithheld) return;
    const bytes = this.#owedBytes;
    this.#windowBytes += bytes;
    this.#owedBytes = 0;
    this.#grant(bytes);
  }

  /** Compacts unread messages when this turn of the event loop ends. Call it once a turn for each stream. */
  compactLater(messages: Compactable): void {
    if (this.#unread.push(messages) === 1) this.#clock.afterInput(this.#compact);
  }
}

export interface ReceiveCreditOptions {
  readonly settings: CallSettings;
  readonly memory: MemoryAccount;
  readonly clock: Clock;
  /** Tells the peer that it may send so many more bytes. */
  readonly grant: (bytes: number) => void;
}

/** Unread messages that can be copied out of the input they came in. */
export interface Compactable {
  compact(): void;
}
