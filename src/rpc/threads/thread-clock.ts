/**
 * The clock on which deadlines pass from the server's thread to a worker thread.
 *
 * This clock has the scale of `process.hrtime`. The two threads can run
 * different versions, because a bundled server takes the thread's code from the installed package.
 */
import { performance } from 'node:perf_hooks';

/** Returns the current time of the link in milliseconds. Call this on the server's thread. */
export function linkNow(): number {
  return performance.now() + HRTIME_OFFSET_MS;
}

/** What a worker thread needs to know to convert times of {@link linkNow} to its own clock. */
export interface ServerClock {
  /** How far {@link linkNow} is ahead of `performance.now()` on the server's thread. */
  readonly offsetMs: number;
  /** The `performance.timeOrigin` of the server's thread. */
  readonly timeOrigin: number;
  /** The value of {@link linkNow} when the worker thread was created. */
  readonly threadCreatedAt: number;
}

/** Describes the clock of the server's thread, for a worker thread that is about to be created. */
export function describeServerClock(): ServerClock {
  return { offsetMs: HRTIME_OFFSET_MS, timeOrigin: performance.timeOrigin, threadCreatedAt: linkNow() };
}

/** Returns how far {@link linkNow} is ahead of `performance.now()` in this worker thread. */
export function clockOffsetMs(server: ServerClock): number {
  // In Node.js, all threads share a clock. In Bun, a thread's clock counts from the thread's start.
  // The difference of the time origins would be an unsafe correction: both are wall-clock times, so
  // a step of the wall clock could make every deadline appear to have passed.
  return performance.timeOrigin > server.timeOrigin ? server.threadCreatedAt : server.offsetMs;
}

/**
 * A pause between the two readings, or fake timers, make this value wrong. Both threads therefore
 * use the value of the server's thread, so that its error cancels out.
 */
const HRTIME_OFFSET_MS = Number(process.hrtime.bigint()) / 1e6 - performance.now();
