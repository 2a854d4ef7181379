import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type CallStatus, isFailure } from './call-meter.ts';

/** The record of a call that a server has handled. It never contains messages or metadata. */
export interface TappedCall {
  /** When the call ended, in milliseconds since 1970. */
  readonly atMs: number;
  readonly method: string;
  /** The address of the caller. */
  readonly from: string;
  readonly code: CallStatus;
  /** The duration of the call in milliseconds. */
  readonly ms: number;
}

/** Selects the recorded calls that {@link CallTap.read} returns. */
export interface TapQuery {
  /**
   * The value of `next` in the previous page, or -1 to start with the calls that end from now on.
   */
  readonly position: number;
  /** Only calls whose method name contains this text are returned. */
  readonly method: string;
  readonly failedOnly: boolean;
}

/** The calls that have been recorded since a reader's previous request. */
export interface TapPage {
  readonly calls: readonly TappedCall[];
  /** How many calls were left out because there were too many. */
  readonly skipped: number;
  readonly next: number;
}

/**
 * Keeps a log of a server's most recent calls, for as long as operators keep polling it. Each
 * reader tracks its own position in the log, so a slow reader costs the server nothing.
 */
export class CallTap {
  #tappedCalls: TappedCall[] = [];
  /** The position of `#tappedCalls[0]` in the sequence of all calls recorded so far. */
  #firstPosition = 0;
  #timer: ScheduledTask | undefined;

  get isOn(): boolean {
    return this.#timer !== undefined;
  }

  record(call: TappedCall): void {
    if (this.isOn && this.#tappedCalls.push(call) > 2 * CALLS_KEPT_AFTER_TRIM) this.#dropOldest(CALLS_KEPT_AFTER_TRIM);
  }

  read({ position, method, failedOnly }: TapQuery, clock: Clock): TapPage {
    this.#timer?.cancel();
    this.#timer = clock.schedule(RECORDING_MS, () => this.#turnOff(), { unref: true });
    const nextPosition = this.#firstPosition + this.#tappedCalls.length;
    const startIndex = (position >= 0 ? position : nextPosition) - this.#firstPosition;
    const matchingCalls = this.#tappedCalls
      .slice(Math.max(0, startIndex))
      .filter((call) => call.method.includes(method) && (!failedOnly || isFailure(call.code)));
    const pageCalls = matchingCalls.slice(-MAX_CALLS_PER_PAGE);
    return {
      calls: pageCalls,
      skipped: Math.max(0, -startIndex) + matchingCalls.length - pageCalls.length,
      next: nextPosition,
    };
  }

  #turnOff(): void {
    this.#timer = undefined;
    this.#dropOldest(this.#tappedCalls.length);
  }

  #dropOldest(count: number): void {
    this.#tappedCalls = this.#tappedCalls.slice(count);
    this.#firstPosition += count;
  }
}

/** How long the tap keeps recording after the last `read`. */
const RECORDING_MS = 30_000;
const CALLS_KEPT_AFTER_TRIM = 10_000;
const MAX_CALLS_PER_PAGE = 500;
