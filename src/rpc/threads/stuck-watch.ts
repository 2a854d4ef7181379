import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';

/** The thread that a {@link StuckWatch} monitors. */
export interface WatchedThread {
  /**
   * Returns whether the thread is running at least one handler, and all running handlers belong to
   * cancelled calls.
   */
  isAbandoned(): boolean;
  /**
   * Sends a ping to the thread's event loop. The response must be reported with
   * {@link StuckWatch.recordPong}.
   */
  ping(): void;
  /**
   * Called at every check while the thread is stuck. `isBlocked` is true if the thread does not
   * respond to pings either, which means that its event loop is blocked.
   */
  onStuck(state: { readonly silentMs: number; readonly isBlocked: boolean }): void;
  /** Called when a thread that was stuck has responded, or has started another call. */
  onRecovered(): void;
}

/**
 * A watchdog that detects a stuck thread. A thread is stuck if all calls that it is running have
 * been cancelled, and it has then sent no response for `stuckMs`.
 *
 * The watchdog is idle until a call is cancelled. It then checks the thread periodically until
 * {@link stop} is called.
 */
export class StuckWatch {
  readonly #thread: WatchedThread;
  readonly #clock: Clock;
  readonly #stuckAfterMs: number;
  #timer: ScheduledTask | undefined;
  /**
   * The time of the thread's last response, or of the last cancellation of a running call if that
   * was later.
   */
  #silentSince = 0;
  #pendingPingSentAt: number | undefined;
  #isStuck = false;

  constructor(thread: WatchedThread, { clock, stuckMs }: { readonly clock: Clock; readonly stuckMs: number }) {
    this.#thread = thread;
    this.#clock = clock;
    this.#stuckAfterMs = stuckMs;
  }

  /**
   * Records that a call was cancelled, and starts the periodic checks if they are not running yet.
   * The thread's silence is measured from the first cancellation. A later cancellation restarts
   * that measurement only if its call had already started (`hasBegun`).
   */
  recordCancellation(hasBegun: boolean): void {
    if (hasBegun || this.#timer === undefined) this.#silentSince = this.#clock.now();
    if (this.#timer !== undefined) return;
    this.#ping();
    this.#scheduleCheck();
  }

  /** Records that the thread has sent data for a call, or that one of its handlers has ended. */
  recordResponse(): void {
    if (this.#timer === undefined) return;
    this.#silentSince = this.#clock.now();
    this.#recover();
  }

  recordPong(): void {
    this.#pendingPingSentAt = undefined;
  }

  /** Stops the checks. Called when no cancelled call is left, or when the thread has ended. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#recover();
  }

  #scheduleCheck(): void {
    // The check runs after pending I/O. If the server's thread was blocked itself, responses of the
    // worker thread may still be waiting in the port.
    const runCheck = (): void => this.#clock.afterInput(() => this.#timer === timer && this.#checkForStuck());
    const timer = this.#clock.schedule(Math.min(CHECK_INTERVAL_MS, this.#stuckAfterMs), runCheck, { unref: true });
    this.#timer = timer;
  }

  #checkForStuck(): void {
    const now = this.#clock.now();
    const silentMs = now - this.#silentSince;
    const isBlocked = now - (this.#pendingPingSentAt ?? now) >= this.#stuckAfterMs;
    this.#ping();
    this.#scheduleCheck();
    if (silentMs < this.#stuckAfterMs || !this.#thread.isAbandoned()) return this.#recover();
    this.#isStuck = true;
    this.#thread.onStuck({ silentMs, isBlocked });
  }

  #ping(): void {
    if (this.#pendingPingSentAt !== undefined) return;
    this.#pendingPingSentAt = this.#clock.now();
    this.#thread.ping();
  }

  #recover(): void {
    if (!this.#isStuck) return;
    this.#isStuck = false;
    this.#thread.onRecovered();
  }
}

const CHECK_INTERVAL_MS = 250;
