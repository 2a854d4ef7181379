import type { Clock } from '../ports/environment.ts';
import { systemClock } from './system-clock.ts';

type Target = Pick<NodeJS.Process, 'prependListener' | 'off' | 'exit' | 'exitCode' | 'listenerCount' | 'rawListeners'>;

/**
 * Ends the process gracefully. At the first SIGTERM or SIGINT (Ctrl+C) it closes everything that was added, and at the next one it exits
 * at once. After closing:
 *
 * - A program with a listener of its own for the signal ends by itself.
 * - Any other has its `beforeExit` listeners awaited, which `process.exit()` would skip, and exits with `process.exitCode` or 0.
 *
 * Either gets {@link OWN_SHUTDOWN_MS} for that. While nothing is added, the signals do what they do without this.
 */
export class ProcessShutdown {
  readonly #process: Target;
  readonly #clock: Clock;
  readonly #tasks = new Set<() => Promise<void>>();
  #started: { readonly at: number; readonly closed: Promise<unknown>; readonly hasOwnListener: boolean } | undefined;

  constructor(target: Target, clock: Clock) {
    this.#process = target;
    this.#clock = clock;
  }

  /** Has `close` run when the process is to end. It must not reject. Returns a function that takes it back. */
  add(close: () => Promise<void>): () => void {
    // In front, so that the listeners which the program has added with `once` are still there to be counted.
    if (this.#tasks.size === 0) for (const signal of SIGNALS) this.#process.prependListener(signal, this.#onSignal);
    this.#tasks.add(close);
    return () => {
      this.#tasks.delete(close);
      const isUnused = this.#tasks.size === 0 && this.#started === undefined;
      if (isUnused) for (const signal of SIGNALS) this.#process.off(signal, this.#onSignal);
    };
  }

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    const now = this.#clock.now();
    const started = this.#started;
    if (started === undefined) return this.#begin(now, this.#process.listenerCount(signal) > 1);
    if (now - started.at <= SAME_SIGNAL_MS) return;
    // NestJS and others send the signal again when their own shutdown is over.
    if (signal === 'SIGTERM' && started.hasOwnListener) void started.closed.then(() => this.#exit());
    else this.#process.exit(signal === 'SIGINT' ? 130 : 143);
  };

  #begin(at: number, hasOwnListener: boolean): void {
    const closed = Promise.all([...this.#tasks].map((close) => close()));
    this.#started = { at, closed, hasOwnListener };
    void closed.then(() => {
      this.#clock.schedule(OWN_SHUTDOWN_MS, () => this.#process.exit(), { unref: true });
      return hasOwnListener ? undefined : this.#exit();
    });
  }

  async #exit(): Promise<void> {
    const listeners = this.#process.rawListeners('beforeExit');
    await Promise.allSettled(listeners.map(async (listener) => listener.call(this.#process, Number(this.#process.exitCode ?? 0))));
    this.#process.exit();
  }
}

const OWN_SHUTDOWN_MS = 30_000;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** The terminal sends Ctrl+C to all programs, and npm and others pass it on once more. */
const SAME_SIGNAL_MS = 500;

export const systemShutdown: ProcessShutdown = new ProcessShutdown(process, systemClock);
