import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';

/** What a {@link StuckWatch} needs of its thread. */
export interface WatchedThread {
  /** Whether a handler runs whose caller has left, and none whose caller still waits. */
  isAbandoned(): boolean;
  /** Asks for a sign of life of the event loop, which comes back as {@link StuckWatch.notePong}. */
  ping(): void;
  /**
   * Called at every check while the thread is stuck. `isBlocked`: its event loop does not run
   * either.
   */
  onStuck(state: { readonly silentMs: number; readonly isBlocked: boolean }): void;
  /** A thread that was stuck has answered, or has begun another call. */
  onRecovered(): void;
}

/**
 * Notices a thread that is stuck: its callers have all left, and it has answered no call for
 * `stuckMs` since.
 *
 * States: idle (until a caller leaves), checking (until {@link stop}). While it checks, the thread
 * is either well or stuck.
 */
export class StuckWatch {
  readonly #thread: WatchedThread;
  readonly #clock: Clock;
  readonly #stuckMs: number;
  #timer: ScheduledTask | undefined;
  /** The last answer, or the last caller that left a running handler. */
  #silentSince = 0;
  #unansweredPingAt: number | undefined;
  #isStuck = false;

  constructor(thread: WatchedThread, { clock, stuckMs }: { readonly clock: Clock; readonly stuckMs: number }) {
    this.#thread = thread;
    this.#clock = clock;
    this.#stuckMs = stuckMs;
  }

  /** A caller has left. If its call had not begun, that does not make the silence any shorter. */
  noteCallerLeft(hasBegun: boolean): void {
    if (hasBegun || this.#timer === undefined) this.#silentSince = this.#clock.now();
    if (this.#timer !== undefined) return;
    this.#ping();
    this.#schedule();
  }

  /** The thread has sent something for a call, or a handler has ended. */
  noteAnswer(): void {
    if (this.#timer === undefined) return;
    this.#silentSince = this.#clock.now();
    this.#recover();
  }

  notePong(): void {
    this.#unansweredPingAt = undefined;
  }

  /** No cancelled call is left, or the thread has ended. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#recover();
  }

  #schedule(): void {
    // If this thread was blocked itself, answers may be waiting in the port.
    const check = (): void => this.#clock.afterInput(() => this.#timer === timer && this.#check());
    const timer = this.#clock.schedule(Math.min(CHECK_MS, this.#stuckMs), check, { unref: true });
    this.#timer = timer;
  }

  #check(): void {
    const now = this.#clock.now();
    const silentMs = now - this.#silentSince;
    const isBlocked = now - (this.#unansweredPingAt ?? now) >= this.#stuckMs;
    this.#ping();
    this.#schedule();
    if (silentMs < this.#stuckMs || !this.#thread.isAbandoned()) return this.#recover();
    this.#isStuck = true;
    this.#thread.onStuck({ silentMs, isBlocked });
  }

  #ping(): void {
    if (this.#unansweredPingAt !== undefined) return;
    this.#unansweredPingAt = this.#clock.now();
    this.#thread.ping();
  }

  #recover(): void {
    if (!this.#isStuck) return;
    this.#isStuck = false;
    this.#thread.onRecovered();
  }
}

const CHECK_MS = 250;
