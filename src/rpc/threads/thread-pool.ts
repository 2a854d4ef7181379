import { explain } from '../../base/errors/explain.ts';
import { createRelayRefusal, RpcError } from '../../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { systemClock, systemRandom } from '../../base/system/system-clock.ts';
import { onAbort } from '../../base/util/abort.ts';
import { type BackoffSettings, backoffMs, waitFor } from '../../base/util/wait.ts';
import type { CallLimit } from '../engine/call-limit.ts';
import type { MethodOwner } from '../services/service.ts';
import { MIN_EXIT_WAIT_MS, ServiceThread, type ThreadRequest } from './service-thread.ts';
import type { ServiceSource } from './thread-link.ts';

export interface ThreadPoolOptions {
  readonly threads: number;
  readonly replaceStuckAfterMs: number;
  /** The entry point of each thread. */
  readonly main: URL;
  readonly source: ServiceSource;
}

/**
 * The pool of worker threads of one service. It restarts threads that exit, and sends each call to
 * the ready thread with the fewest calls.
 *
 * While no thread is ready, calls wait. If the module fails to load during that time, calls are
 * refused instead, until a thread is ready again.
 *
 * If a thread exits or is found blocked, the calls that it has not started return to the pool and
 * are assigned again. The pool always uses the real clock, even if the server has a fake one.
 */
export class ThreadPool {
  readonly #options: ThreadPoolOptions;
  readonly #server: Pick<MethodOwner, 'runtime' | 'settings'>;
  readonly #onChange: () => void;
  readonly #threads = new Set<ServiceThread>();
  readonly #restartTimers = new Set<ScheduledTask>();
  /** One callback for each call that waits for a thread. The callback makes the call try again. */
  readonly #waitingCalls = new Set<() => void>();
  /**
   * While this is set, a call for which no thread is ready fails with this error instead of
   * waiting.
   */
  #failure: RpcError | undefined;
  #isClosed = false;

  /** `onChange` is called whenever {@link notReadyReason} may have changed. */
  constructor(options: ThreadPoolOptions, server: Pick<MethodOwner, 'runtime' | 'settings'>, onChange: () => void) {
    this.#options = options;
    this.#server = server;
    this.#onChange = onChange;
    for (let threadsToStart = options.threads; threadsToStart > 0; threadsToStart--) this.#startThread(0);
  }

  /** The reason why the service is not ready, or undefined if it is ready. */
  get notReadyReason(): 'loading' | 'failing to load' | 'stuck' | undefined {
    const threads = [...this.#threads];
    if (this.#chooseThread() === undefined) {
      if (threads.some(({ stuckCalls }) => stuckCalls.length > 0)) return 'stuck';
      return this.#failure === undefined || this.#isClosed ? 'loading' : 'failing to load';
    }
    // A handler that awaits forever does not block its thread, but it still counts against the
    // service's concurrency limit. If such handlers use up the whole limit, no new call can run, so
    // the service is stuck.
    const stuckSlotsByLimit = new Map<CallLimit, number>();
    for (const { limit } of threads.flatMap(({ stuckCalls }) => stuckCalls))
      if (limit) stuckSlotsByLimit.set(limit, (stuckSlotsByLimit.get(limit) ?? 0) + 1);
    return [...stuckSlotsByLimit].some(([limit, slots]) => slots >= limit.capacity) ? 'stuck' : undefined;
  }

  /**
   * Forwards a call to a thread. Returns the response or the stream of responses, or a promise of
   * either.
   * @throws RpcError
   */
  call(request: ThreadRequest): unknown {
    const retryCall = (): unknown => this.call(request);
    const thread = this.#chooseThread();
    if (thread !== undefined) return thread.call(request, retryCall);
    if (this.#failure !== undefined) throw this.#failure;
    return this.#waitForChange(request.context.signal).then(retryCall);
  }

  /**
   * Waits up to `graceMs` for the calls and their handlers, and then ends the threads. The `exit`
   * listeners of an idle thread get what is left of `exitMs`, but at least 1 s and at most 30 s. A
   * thread that is still loading or running a handler may be blocked, so it gets only 1 s.
   */
  async close(graceMs: number, exitMs: number = graceMs): Promise<void> {
    const clock = systemClock;
    const exitDeadlineAt = clock.now() + exitMs;
    const graceEndsAt = clock.now() + graceMs;
    const isBusy = (): boolean => this.#waitingCalls.size > 0 || [...this.#threads].some(({ load }) => load > 0);
    while (isBusy() && clock.now() < graceEndsAt) await waitFor(undefined, { clock, ms: IDLE_CHECK_MS });
    this.#isClosed = true;
    this.#failure = createRelayRefusal('The server is closing', { retryAfterMs: RESTART_BACKOFF.firstMs });
    for (const restartTimer of this.#restartTimers) restartTimer.cancel();
    const remainingExitMs = Math.max(MIN_EXIT_WAIT_MS, Math.min(exitDeadlineAt - clock.now(), MAX_EXIT_MS));
    const threadsEnded = Promise.all(
      [...this.#threads].map((thread) =>
        thread.end(thread.isReady && thread.load === 0 ? remainingExitMs : MIN_EXIT_WAIT_MS),
      ),
    );
    this.#notifyChange();
    await threadsEnded;
  }

  #chooseThread(): ServiceThread | undefined {
    let bestThread: ServiceThread | undefined;
    for (const thread of this.#threads)
      if (thread.isReady && (bestThread === undefined || thread.load < bestThread.load)) bestThread = thread;
    return bestThread;
  }

  #waitForChange(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    return new Promise((resolve, reject) => {
      const retryCall = (): void => {
        removeAbortListener();
        resolve();
      };
      const removeAbortListener = onAbort(signal, () => {
        this.#waitingCalls.delete(retryCall);
        reject(signal.reason);
      });
      this.#waitingCalls.add(retryCall);
    });
  }

  /**
   * Starts a thread. `failures` is the number of consecutive threads that have failed before this
   * one.
   */
  #startThread(failures: number): void {
    const { main, source, replaceStuckAfterMs } = this.#options;
    const { runtime, settings } = this.#server;
    let readyAt: number | undefined;
    const thread: ServiceThread = new ServiceThread(
      { main, source, replaceStuckAfterMs, maxMetadataBytes: settings.maxMetadataBytes, logger: runtime.logger },
      {
        onReady: () => {
          readyAt = systemClock.now();
          this.#failure = undefined;
          this.#notifyChange();
        },
        onChange: () => this.#notifyChange(),
        onEnded: (reason) => {
          this.#threads.delete(thread);
          const hasLoaded = readyAt !== undefined;
          const hasServed =
            thread.hasResponded || (readyAt !== undefined && systemClock.now() - readyAt >= STABLE_UPTIME_MS);
          if (this.#isClosed) this.#logFailedExit(reason);
          else if (thread.isReplaced) this.#startAfter(0, { failures: 0, hasLoaded });
          else this.#restartThread(reason, { failures: hasServed ? 1 : failures + 1, hasLoaded });
          this.#notifyChange();
        },
      },
    );
    this.#threads.add(thread);
  }

  /**
   * Logs an error that a thread threw during shutdown, for example from an `exit` listener. If the
   * thread exited without throwing, `reason` is a string that describes the exit, and nothing is
   * logged.
   */
  #logFailedExit(reason: unknown): void {
    if (typeof reason === 'string') return;
    const logFields = { service: this.#options.source.name, error: explain(reason) };
    this.#server.runtime.logger.error('the thread of a service failed while it was closing', logFields);
  }

  #restartThread(reason: unknown, { failures, hasLoaded }: RestartState): void {
    const { name, url } = this.#options.source;
    const restartDelayMs = Math.round(backoffMs(failures, RESTART_BACKOFF, systemRandom));
    const message = hasLoaded ? 'the thread of a service crashed' : 'the module of a threaded service failed to load';
    this.#server.runtime.logger.error(message, {
      service: name,
      module: url,
      restartMs: restartDelayMs,
      error: explain(reason),
    });
    if (!hasLoaded && this.#chooseThread() === undefined)
      this.#failure = createRelayRefusal(`The module of ${name} failed to load; the server's log says why`, {
        retryAfterMs: restartDelayMs,
      });
    this.#startAfter(restartDelayMs, { failures, hasLoaded });
  }

  #startAfter(restartMs: number, { failures, hasLoaded }: RestartState): void {
    const startReplacement = (): void => {
      this.#restartTimers.delete(restartTimer);
      try {
        this.#startThread(failures);
      } catch (error) {
        // The system has no resources for another thread.
        this.#restartThread(RpcError.from(error), { failures: failures + 1, hasLoaded: false });
        this.#notifyChange();
      }
    };
    const restartTimer = systemClock.schedule(restartMs, startReplacement, { unref: !hasLoaded });
    this.#restartTimers.add(restartTimer);
  }

  #notifyChange(): void {
    this.#onChange();
    for (const retryCall of this.#waitingCalls) retryCall();
    this.#waitingCalls.clear();
  }
}

interface RestartState {
  /** How many threads in a row have failed. */
  readonly failures: number;
  /** Whether the thread that failed last had loaded the module. */
  readonly hasLoaded: boolean;
}

/**
 * If a thread was ready for this long, or has responded to a call, its crash does not count as a
 * failed start, and the restart backoff is reset.
 */
const STABLE_UPTIME_MS = 1_000;
const RESTART_BACKOFF: BackoffSettings = { firstMs: 100, factor: 2, maxMs: 30_000, jitter: 0.2 };
const IDLE_CHECK_MS = 20;
/**
 * The maximum time for a thread's `exit` listeners. It is needed because the grace period is
 * infinite when a service is replaced by a new registration.
 */
const MAX_EXIT_MS = 30_000;
