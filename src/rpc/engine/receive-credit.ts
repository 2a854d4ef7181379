import type { Clock } from '../../base/interfaces/environment.ts';
import { type Frame, FrameFlag, FULL_FRAME_CHARGE } from '../wire/frame.ts';
import type { CallSettings } from './call-settings.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * What the calls of a connection share to receive messages: this side's limits, and the credit of
 * the peer for all calls together. Bytes that were consumed or dropped are granted again in batches
 * of a quarter, so that a small message does not cost a CREDIT frame.
 *
 * Unread messages can hold all of the credit. Then readers that wait pull their messages one by
 * one, so that a stalled stream holds up no other call.
 */
export class ReceiveCredit {
  readonly settings: CallSettings;
  /** Counts what is unread. */
  readonly memory: MemoryAccount;
  readonly #clock: Clock;
  readonly #owner: CreditOwner;
  #windowBytes: number;
  /**
   * Consumed and not granted again yet. It can be below 0, because pulled messages borrow from it
   * until they are consumed, and because the window shrinks when a stream repays its loan.
   */
  #owedBytes = 0;
  #isPullDue = false;
  #unread: Compactable[] = [];
  readonly #compact = (): void => {
    const unread = this.#unread;
    this.#unread = [];
    for (const messages of unread) messages.compact();
  };

  constructor({ settings, memory, clock, owner }: ReceiveCreditOptions) {
    this.settings = settings;
    this.memory = memory;
    this.#clock = clock;
    this.#owner = owner;
    this.#windowBytes = settings.connectionCreditBytes;
  }

  /**
   * What the peer may send once it knows of everything that was consumed: the whole window when
   * nothing is unread, and below 0 when pulled messages exceed it. What streams have borrowed is
   * left out, because they repay it.
   */
  get availableBytes(): number {
    return this.#windowBytes + this.#owedBytes - this.memory.lentBytes;
  }

  /** Whether the peer cannot send a full frame unless it is pulled. */
  get isUsedUp(): boolean {
    return this.#windowBytes < FULL_FRAME_CHARGE;
  }

  /** Grants what was withheld, if memory allows it now. */
  resume(): void {
    this.giveBack(0);
    this.#pullLater();
  }

  /**
   * Whether messages have to be pulled, because what is unread leaves too little credit for a
   * frame.
   */
  get isExhausted(): boolean {
    return this.isUsedUp && !this.memory.withholdsCredit();
  }

  /**
   * What may follow a pulled message, so that small ones do not take a round trip each. It may stay
   * unread, so it shrinks with the number of calls and with what is borrowed.
   */
  get bonusBytes(): number {
    const { connectionCreditBytes } = this.settings;
    const leftBytes = Math.max(0, MAX_BORROWED * connectionCreditBytes + Math.min(0, this.#owedBytes));
    return Math.floor(leftBytes / 4 / Math.max(FEW_CALLS, this.#owner.countCalls()));
  }

  /** The peer sent a MESSAGE. False when it had not enough credit. */
  take({ charge, flags }: Frame): boolean {
    this.memory.addInput(charge);
    if ((flags & FrameFlag.PULLED) !== 0) {
      this.#owedBytes -= charge;
      return true;
    }
    const wasExhausted = this.isExhausted;
    this.#windowBytes -= charge;
    if (!wasExhausted) this.#pullLater();
    return this.#windowBytes >= 0;
  }

  /** By the end of this event-loop iteration, fast readers have freed their credit again. */
  #pullLater(): void {
    if (!this.isExhausted || this.#isPullDue) return;
    this.#isPullDue = true;
    this.#clock.afterInput(() => {
      this.#isPullDue = false;
      if (this.isExhausted) this.#owner.onExhausted();
    });
  }

  get now(): number {
    return this.#clock.now();
  }

  get roundTripMs(): number | undefined {
    return this.#owner.roundTripMs;
  }

  /**
   * Lends a stream up to `bytes` for a larger window, and returns how much. All streams together
   * can borrow `connectionCreditBytes`. The connection's window grows by the same amount, so a
   * stream that grows and then stalls takes no more credit from other calls than one that has not
   * grown.
   */
  lend(bytes: number): number {
    const leftBytes = Math.min(
      this.settings.connectionCreditBytes - this.memory.lentBytes,
      this.memory.budget.lendableBytes,
    );
    const lentBytes = Math.max(0, Math.min(bytes, leftBytes));
    this.#addLoan(lentBytes);
    return lentBytes;
  }

  /** Shrinks the connection's window again, by granting that much less in the future. */
  repay(bytes: number): void {
    this.#addLoan(-bytes);
  }

  #addLoan(bytes: number): void {
    this.memory.addLoan(bytes);
    this.#owedBytes += bytes;
    this.giveBack(0);
  }

  /** Received bytes were consumed or dropped. */
  giveBack(charge: number): void {
    this.#owedBytes += charge;
    this.memory.addInput(-charge);
    if (this.#owedBytes * 4 < this.settings.connectionCreditBytes || this.memory.withholdsCredit()) return;
    const bytes = this.#owedBytes;
    this.#windowBytes += bytes;
    this.#owedBytes = 0;
    this.#owner.grant(bytes);
  }

  /**
   * Compacts unread messages when this event-loop iteration ends. Call it once an iteration for
   * each stream.
   */
  compactLater(messages: Compactable): void {
    if (this.#unread.push(messages) === 1) this.#clock.afterInput(this.#compact);
  }
}

/** How much pulled messages may borrow, as a multiple of the connection's credit. */
const MAX_BORROWED = 4;

/** Fewer calls get no larger bonus: 64 KiB with the defaults. */
const FEW_CALLS = 64;

export interface ReceiveCreditOptions {
  readonly settings: CallSettings;
  readonly memory: MemoryAccount;
  readonly clock: Clock;
  readonly owner: CreditOwner;
}

/** The connection that the credit belongs to. */
export interface CreditOwner {
  /** The shortest round trip that was measured, if any. */
  readonly roundTripMs: number | undefined;
  /** Tells the peer that it may send so many more bytes. */
  grant(bytes: number): void;
  countCalls(): number;
  /** Calls that wait for a message have to pull it. */
  onExhausted(): void;
}

/** Unread messages that can be copied out of the input they came in. */
export interface Compactable {
  compact(): void;
}
