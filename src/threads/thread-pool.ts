import { explain } from '../errors/explain.ts';
import { peerError, RpcError } from '../errors/rpc-error.ts';
import type { ScheduledTask } from '../ports/environment.ts';
import type { HandlerContext } from '../rpc/handler-call.ts';
import type { Server } from '../rpc/server.ts';
import { systemClock, systemRandom } from '../system/system-clock.ts';
import { onAbort } from '../util/abort.ts';
import { type BackoffSettings, backoffMs, waitFor } from '../util/wait.ts';
import type { AnyMethod } from '../wire/method.ts';
import { ServiceThread } from './service-thread.ts';
import type { ServiceSource } from './thread-link.ts';

export interface PoolOptions {
  readonly threads: number;
  /** The file with which a thread starts. */
  readonly main: URL;
  readonly source: ServiceSource;
}

/**
 * The threads of one service. Restarts those that end, and gives each call to the ready thread with the fewest calls. While none is ready,
 * calls wait; if the module has failed to load since a thread was last ready, they fail.
 *
 * Threads run on real time, also under a server with a fake clock.
 */
export class ThreadPool {
  readonly #options: PoolOptions;
  readonly #server: Pick<Server, 'runtime' | 'settings'>;
  readonly #onChange: () => void;
  readonly #threads = new Set<ServiceThread>();
  readonly #restarts = new Set<ScheduledTask>();
  /** Each lets a waiting call try again. */
  readonly #waiting = new Set<() => void>();
  /** Why calls do not wait for a thread. */
  #failure: RpcError | undefined;
  #isClosed = false;

  /** `onChange` is called when {@link isReady} may have changed. */
  constructor(options: PoolOptions, server: Pick<Server, 'runtime' | 'settings'>, onChange: () => void) {
    this.#options = options;
    this.#server = server;
    this.#onChange = onChange;
    for (let left = options.threads; left > 0; left--) this.#start(0);
  }

  get isReady(): boolean {
    return this.#choose() !== undefined;
  }

  /** Returns what a handler of the method's kind does, or a promise of it. @throws RpcError */
  call(method: AnyMethod, request: unknown, context: HandlerContext): unknown {
    const thread = this.#choose();
    if (thread !== undefined) return thread.call(method, request, context);
    if (this.#failure !== undefined) throw this.#failure;
    return this.#waitForChange(context.signal).then(() => this.call(method, request, context));
  }

  /** Gives calls and their handlers `graceMs`, then ends the threads. */
  async close(graceMs: number): Promise<void> {
    const clock = systemClock;
    const endsAt = clock.now() + graceMs;
    const isBusy = (): boolean => this.#waiting.size > 0 || [...this.#threads].some(({ load }) => load > 0);
    while (isBusy() && clock.now() < endsAt) await waitFor(undefined, { clock, ms: IDLE_CHECK_MS });
    this.#isClosed = true;
    this.#failure = peerError('UNAVAILABLE', 'The server is closing');
    for (const restart of this.#restarts) restart.cancel();
    const ended = Promise.all([...this.#threads].map((thread) => thread.terminate()));
    // Native code cannot be interrupted.
    await waitFor(ended, { clock, ms: TERMINATE_MS });
  }

  #choose(): ServiceThread | undefined {
    let best: ServiceThread | undefined;
    for (const thread of this.#threads) if (thread.isReady && (best === undefined || thread.load < best.load)) best = thread;
    return best;
  }

  #waitForChange(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    return new Promise((resolve, reject) => {
      const wake = (): void => {
        leaveSignal();
        resolve();
      };
      const leaveSignal = onAbort(signal, () => {
        this.#waiting.delete(wake);
        reject(signal.reason);
      });
      this.#waiting.add(wake);
    });
  }

  /** `failures` is how many threads in a row have failed before this one. */
  #start(failures: number): void {
    const { main, source } = this.#options;
    const { runtime, settings } = this.#server;
    let readyAt: number | undefined;
    const thread: ServiceThread = new ServiceThread(
      { main, source, maxMetadataBytes: settings.maxMetadataBytes, logger: runtime.logger },
      {
        onReady: () => {
          readyAt = systemClock.now();
          this.#failure = undefined;
          this.#changed();
        },
        onEnded: (reason) => {
          this.#threads.delete(thread);
          const wasStable = readyAt !== undefined && systemClock.now() - readyAt >= RESTART_BACKOFF.maxMs;
          if (!this.#isClosed) this.#restart(reason, { failures: wasStable ? 1 : failures + 1, hasLoaded: readyAt !== undefined });
          this.#changed();
        },
      },
    );
    this.#threads.add(thread);
  }

  #restart(reason: unknown, { failures, hasLoaded }: { readonly failures: number; readonly hasLoaded: boolean }): void {
    const { name, url } = this.#options.source;
    const restartMs = Math.round(backoffMs(failures, RESTART_BACKOFF, systemRandom));
    const message = hasLoaded ? 'the thread of a service crashed' : 'the module of a threaded service failed to load';
    this.#server.runtime.logger.error(message, { service: name, module: url, restartMs, error: explain(reason) });
    if (!hasLoaded && !this.isReady)
      this.#failure = peerError('UNAVAILABLE', `The module of ${name} failed to load; the server's log says why`);
    const start = (): void => {
      this.#restarts.delete(restart);
      try {
        this.#start(failures);
      } catch (error) {
        // The system has no resources for another thread.
        this.#restart(RpcError.from(error), { failures: failures + 1, hasLoaded: false });
        this.#changed();
      }
    };
    const restart = systemClock.schedule(restartMs, start, { unref: !hasLoaded });
    this.#restarts.add(restart);
  }

  #changed(): void {
    this.#onChange();
    for (const wake of this.#waiting) wake();
    this.#waiting.clear();
  }
}

const RESTART_BACKOFF: BackoffSettings = { firstMs: 100, factor: 2, maxMs: 30_000, jitter: 0.2 };
const IDLE_CHECK_MS = 20;
const TERMINATE_MS = 1_000;
