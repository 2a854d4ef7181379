import { performance } from 'node:perf_hooks';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { systemClock } from '../../base/system/system-clock.ts';
import type { MethodRegistration } from '../service.ts';
import type { ThrottledLog } from '../throttled-log.ts';
import type { HandlerContext } from './handler-context.ts';

/**
 * Logs which method has blocked the event loop of the process for more than a second.
 *
 * While handlers run, a timer ticks. When a handler returns, yields or ends and the tick is a
 * second overdue, its method is named. When the timer or a new call notices first, all methods with
 * running handlers are. Reading the clock would slow small calls down, so each method does it only
 * {@link CHECKS_PER_TICK} times between ticks.
 */
export class LoopWatch {
  /** Those that were called since the last tick, or have handlers that run. */
  readonly #active = new Set<WatchedMethod>();
  #timer: ScheduledTask | undefined;
  /** When the event loop was last seen running, and how long it had been idle until then. */
  #seenAt = 0;
  #idleMs = 0;

  /** Returns the registration with a handler that is watched. */
  watch(registration: MethodRegistration, log: ThrottledLog): MethodRegistration {
    const method: WatchedMethod = { name: registration.method.name, log, checksLeft: CHECKS_PER_TICK, running: 0 };
    const { handle } = registration;
    const watched = (input: never, context: HandlerContext): unknown => {
      if (method.checksLeft <= 0) return handle(input, context);
      this.#begin(method, context);
      try {
        return handle(input, context);
      } finally {
        this.#check(method);
      }
    };
    return { ...registration, handle: watched } as MethodRegistration;
  }

  #begin(method: WatchedMethod, context: HandlerContext): void {
    if (this.#timer === undefined) this.#startTimer();
    else this.#check(undefined);
    this.#active.add(method);
    method.checksLeft--;
    method.running++;
    context.call.onItem = () => {
      if (method.checksLeft-- > 0) this.#check(method);
    };
    context.whenOver(() => {
      this.#check(method);
      method.running--;
    });
  }

  #startTimer(): void {
    this.#noteRunning();
    this.#timer = systemClock.schedule(TICK_MS, () => this.#tick(), { unref: true });
  }

  #tick(): void {
    this.#check(undefined);
    for (const method of this.#active) {
      method.checksLeft = CHECKS_PER_TICK;
      if (method.running === 0) this.#active.delete(method);
    }
    this.#timer = undefined;
    if (this.#active.size > 0) this.#startTimer();
  }

  /** `last` is the method whose handler has just run, if that is known. */
  #check(last: WatchedMethod | undefined): void {
    const elapsedMs = performance.now() - this.#seenAt;
    if (elapsedMs <= BLOCKED_MS) return;
    const idleBeforeMs = this.#idleMs;
    this.#noteRunning();
    // A process that is suspended while it waits for input is idle.
    const blockedMs = elapsedMs - (this.#idleMs - idleBeforeMs);
    if (blockedMs > BLOCKED_MS) this.#report(last, Math.round(blockedMs));
  }

  #noteRunning(): void {
    this.#seenAt = performance.now();
    this.#idleMs = performance.eventLoopUtilization().idle;
  }

  #report(last: WatchedMethod | undefined, blockedMs: number): void {
    const others = [...this.#active].filter(
      (method) => method !== last && (method.running > 0 || method.checksLeft <= 0),
    );
    const names = others.map(({ name }) => name).join(', ') || undefined;
    const method = last?.name ?? names ?? '';
    (last ?? others[0])?.log.note('warn', BLOCKED, {
      key: method,
      fields: () => ({ method, blockedMs, ...(last && names ? { alsoRunning: names } : {}) }),
    });
  }
}

interface WatchedMethod {
  readonly name: string;
  readonly log: ThrottledLog;
  checksLeft: number;
  /** How many of its calls are watched and have not ended. */
  running: number;
}

const BLOCKED =
  'the event loop was blocked while a handler ran: run a service that computes in a thread, with threaded()';
const BLOCKED_MS = 1_000;
const TICK_MS = 250;
const CHECKS_PER_TICK = 64;
