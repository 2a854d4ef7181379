import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type CallStatus, isFailure } from './call-meter.ts';

/** A call that a server has served. It never has messages or metadata. */
export interface TappedCall {
  /** When it ended, in milliseconds since 1970. */
  readonly atMs: number;
  readonly method: string;
  /** The address of the caller. */
  readonly from: string;
  readonly code: CallStatus;
  /** How long it took. */
  readonly ms: number;
}

/** Which calls a reader wants. */
export interface TapQuery {
  /** `next` of the previous response; -1 to begin now. */
  readonly position: number;
  /** A part of the method's name. */
  readonly method: string;
  readonly failedOnly: boolean;
}

/** The calls since a reader last asked. */
export interface TapPage {
  readonly calls: readonly TappedCall[];
  /** How many calls were left out because there were too many. */
  readonly skipped: number;
  readonly next: number;
}

/**
 * Remembers the latest calls of a server for as long as operators keep asking for them. Readers
 * keep their own position, so a slow one costs nothing.
 */
export class CallTap {
  #calls: TappedCall[] = [];
  /** The position of the first of them. */
  #first = 0;
  #timer: ScheduledTask | undefined;

  get isOn(): boolean {
    return this.#timer !== undefined;
  }

  note(call: TappedCall): void {
    if (this.isOn && this.#calls.push(call) > 2 * KEPT_CALLS) this.#forget(KEPT_CALLS);
  }

  read({ position, method, failedOnly }: TapQuery, clock: Clock): TapPage {
    this.#timer?.cancel();
    this.#timer = clock.schedule(ON_MS, () => this.#turnOff(), { unref: true });
    const next = this.#first + this.#calls.length;
    const start = (position >= 0 ? position : next) - this.#first;
    const wanted = this.#calls
      .slice(Math.max(0, start))
      .filter((call) => call.method.includes(method) && (!failedOnly || isFailure(call.code)));
    const calls = wanted.slice(-PAGE_CALLS);
    return { calls, skipped: Math.max(0, -start) + wanted.length - calls.length, next };
  }

  #turnOff(): void {
    this.#timer = undefined;
    this.#forget(this.#calls.length);
  }

  #forget(count: number): void {
    this.#calls = this.#calls.slice(count);
    this.#first += count;
  }
}

/** How long calls are remembered after a question. */
const ON_MS = 30_000;
const KEPT_CALLS = 10_000;
const PAGE_CALLS = 500;
