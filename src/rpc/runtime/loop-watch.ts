import { performance } from 'node:perf_hooks';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { systemClock } from '../../base/system/system-clock.ts';
import type { ThrottledLog } from './throttled-log.ts';

interface WatchableMethod {
  readonly method: { readonly name: string };
  handle(input: never, context: object): unknown;
}

/** The part of a `HandlerContext` that tells the watch when its handler makes progress or ends. */
interface WatchedContext {
  readonly call: { onItem: (() => void) | undefined };
  whenOver(task: () => void): void;
}

/**
 * Detects when a handler blocks the event loop for more than a second, and logs its method.
 *
 * A timer ticks while handlers are running. If a handler returns, yields an item or ends while the
 * tick is a second overdue, the log names that handler's method. If the timer or a new call notices
 * the delay first, the log names all methods that have running handlers.
 *
 * Reading the clock would slow down small calls, so each method is checked at most
 * {@link CHECKS_PER_TICK} times between two ticks.
 */
export class LoopWatch {
  /** The methods that were called since the last tick, or that have running handlers. */
  readonly #activeMethods = new Set<WatchedMethod>();
  #timer: ScheduledTask | undefined;
  /**
   * When the event loop was last seen running. `#idleMs` is the loop's total idle time at that
   * moment.
   */
  #seenRunningAt = 0;
  #idleMs = 0;

  /** Returns a registration whose handler is watched for blocking the event loop. */
  watch<T extends WatchableMethod>(registration: T, log: ThrottledLog): T {
    const method: WatchedMethod = { name: registration.method.name, log, checksLeft: CHECKS_PER_TICK, running: 0 };
    const { handle } = registration;
    const watchedHandler = (input: never, context: WatchedContext): unknown => {
      if (method.checksLeft <= 0) return handle(input, context);
      this.#beginWatching(method, context);
      try {
        return handle(input, context);
      } finally {
        this.#checkForBlocking(method);
      }
    };
    return { ...registration, handle: watchedHandler };
  }

  #beginWatching(method: WatchedMethod, context: WatchedContext): void {
    if (this.#timer === undefined) this.#startTimer();
    else this.#checkForBlocking(undefined);
    this.#activeMethods.add(method);
    method.checksLeft--;
    method.running++;
    context.call.onItem = () => {
      if (method.checksLeft-- > 0) this.#checkForBlocking(method);
    };
    context.whenOver(() => {
      this.#checkForBlocking(method);
      method.running--;
    });
  }

  #startTimer(): void {
    this.#recordLoopRunning();
    this.#timer = systemClock.schedule(TICK_MS, () => this.#tick(), { unref: true });
  }

  #tick(): void {
    this.#checkForBlocking(undefined);
    for (const method of this.#activeMethods) {
      method.checksLeft = CHECKS_PER_TICK;
      if (method.running === 0) this.#activeMethods.delete(method);
    }
    this.#timer = undefined;
    if (this.#activeMethods.size > 0) this.#startTimer();
  }

  /**
   * Logs a warning if the event loop was blocked since it was last seen running. `last` is the
   * method whose handler has just run, if that is known.
   */
  #checkForBlocking(last: WatchedMethod | undefined): void {
    const elapsedMs = performance.now() - this.#seenRunningAt;
    if (elapsedMs <= BLOCKED_LOOP_MS) return;
    const idleBeforeMs = this.#idleMs;
    this.#recordLoopRunning();
    // Idle time is subtracted, so that a process that was suspended while it waited for input does
    // not count as blocked.
    const blockedMs = elapsedMs - (this.#idleMs - idleBeforeMs);
    if (blockedMs > BLOCKED_LOOP_MS) this.#reportBlocking(last, Math.round(blockedMs));
  }

  #recordLoopRunning(): void {
    this.#seenRunningAt = performance.now();
    this.#idleMs = performance.eventLoopUtilization().idle;
  }

  #reportBlocking(last: WatchedMethod | undefined, blockedMs: number): void {
    const otherMethods = [...this.#activeMethods].filter(
      (method) => method !== last && (method.running > 0 || method.checksLeft <= 0),
    );
    const otherMethodNames = otherMethods.map(({ name }) => name).join(', ') || undefined;
    const blamedMethodName = last?.name ?? otherMethodNames ?? '';
    (last ?? otherMethods[0])?.log.note('warn', BLOCKED_MESSAGE, {
      key: blamedMethodName,
      fields: () => ({
        method: blamedMethodName,
        blockedMs,
        ...(last && otherMethodNames ? { alsoRunning: otherMethodNames } : {}),
      }),
    });
  }
}

interface WatchedMethod {
  readonly name: string;
  readonly log: ThrottledLog;
  checksLeft: number;
  /** How many watched calls of this method have not ended. */
  running: number;
}

const BLOCKED_MESSAGE =
  'the event loop was blocked while a handler ran: run a service that computes in a thread, with threaded()';
const BLOCKED_LOOP_MS = 1_000;
const TICK_MS = 250;
const CHECKS_PER_TICK = 64;
