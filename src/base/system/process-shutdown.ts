import { isCallOutcome, RpcError } from '../errors/rpc-error.ts';
import type { Clock } from '../interfaces/environment.ts';
import { Deferred } from '../util/wait.ts';
import { systemClock } from './system-clock.ts';

/**
 * Ends the process gracefully. While nothing is added, SIGTERM and SIGINT (Ctrl+C) do what they do
 * without this. States:
 *
 * - *running* until the first signal, which starts to close everything that was added.
 * - *waiting*, if the program listens for that signal too. It may end by itself, until it sends the
 *   signal again or until {@link OWN_SHUTDOWN_MS} after the close.
 * - *ending*: after the close, awaits the `beforeExit` listeners, which `process.exit()` would
 *   skip, and exits.
 *
 * Any other signal exits at once. A program that only calls gets the status of the signal in place
 * of 0, unless it ends by itself and has lost no call.
 */
export class ProcessShutdown {
  readonly #process: Target;
  readonly #clock: Clock;
  readonly #tasks = new Map<CloseTask, () => CallState>();
  readonly #goodbyes = new Set<() => void>();
  readonly #serving = { server: new Set<symbol>(), gateway: new Set<symbol>() };
  readonly #programDone = new Deferred<void>();
  #started: Shutdown | undefined;

  constructor(target: Target, clock: Clock) {
    this.#process = target;
    this.#clock = clock;
  }

  /** Has `close` run at a signal. Returns a function that takes it back. */
  add(close: CloseTask, calls: () => CallState = () => 'possible'): () => void {
    const isUnused = (): boolean => this.#tasks.size === 0 && this.#started === undefined;
    // In front, so that the listeners which the program has added with `once` are still there to be
    // counted.
    if (isUnused()) for (const signal of SIGNALS) this.#process.prependListener(signal, this.#onSignal);
    this.#tasks.set(close, calls);
    return () => {
      this.#tasks.delete(close);
      if (isUnused()) for (const signal of SIGNALS) this.#process.off(signal, this.#onSignal);
    };
  }

  /**
   * Notes that the program has a server with services, or a gateway, so a signal is its normal end.
   * Returns a function that takes it back.
   */
  noteServing(kind: 'server' | 'gateway'): () => void {
    const token = Symbol(kind);
    this.#serving[kind].add(token);
    return () => void this.#serving[kind].delete(token);
  }

  /**
   * Has `sayGoodbye` run synchronously when the process exits, unless a gateway is open: operators
   * must see that as a failure. Returns a function that takes it back.
   */
  addGoodbye(sayGoodbye: () => void): () => void {
    if (this.#goodbyes.size === 0) this.#process.prependListener('exit', this.#sayGoodbyes);
    this.#goodbyes.add(sayGoodbye);
    return () => {
      this.#goodbyes.delete(sayGoodbye);
      if (this.#goodbyes.size === 0) this.#process.off('exit', this.#sayGoodbyes);
    };
  }

  readonly #sayGoodbyes = (): void => {
    if (this.#serving.gateway.size === 0) for (const sayGoodbye of this.#goodbyes) sayGoodbye();
  };

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    const started = this.#started;
    const hasOwnListener = this.#process.listenerCount(signal) > 1 + countPassiveListeners(this.#process);
    if (started === undefined) return this.#begin(signal, hasOwnListener);
    const isLate = this.#clock.now() - started.at > SAME_SIGNAL_MS;
    const isEcho = started.expectsEcho && !isLate;
    started.expectsEcho = false;
    if (isEcho) return;
    // Vite, NestJS and others stop listening and send the signal again when their own shutdown is
    // over. Another library may still listen.
    const isSentAgain = (signal === started.signal && !hasOwnListener) || (signal === 'SIGTERM' && isLate);
    if (started.state === 'waiting' && isSentAgain) void this.#end(started);
    else if (isLate) this.#process.exit(statusOf(signal));
  };

  #begin(signal: NodeJS.Signals, hasOwnListener: boolean): void {
    const at = this.#clock.now();
    // Read first, because closing takes them back.
    const isServing = this.#serving.server.size + this.#serving.gateway.size > 0;
    const listensOnce = this.#process.rawListeners(signal).some((listener) => 'listener' in listener);
    const expectsEcho = listensOnce && this.#process.env.npm_execpath !== undefined;
    const tasks = [...this.#tasks];
    const closed = Promise.all(tasks.map(([close]) => close(hasOwnListener ? this.#programDone.promise : undefined)));
    const isInterrupted = (): boolean => !isServing && tasks.some(([, calls]) => calls() !== 'none');
    const started: Shutdown = { signal, at, isInterrupted, closed, expectsEcho, state: 'waiting' };
    this.#started = started;
    // A script whose calls are refused may reach its end, or its `process.exit(0)`, before the
    // close is over.
    this.#process.prependListener('exit', () => {
      if (started.state === 'ending' || tasks.some(([, calls]) => calls() === 'lost')) this.#setStatus(started);
    });
    void closed.then(() => this.#clock.schedule(OWN_SHUTDOWN_MS, () => this.#exit(started), { unref: true }));
    // One more iteration of the event loop delivers a signal that the program has sent as its last
    // act.
    if (hasOwnListener)
      this.#process.once('beforeExit', () => this.#clock.afterInput(() => this.#programDone.resolve()));
    else void this.#end(started);
  }

  async #end(started: Shutdown): Promise<void> {
    started.state = 'ending';
    started.at = this.#clock.now();
    this.#process.prependListener('uncaughtExceptionMonitor', this.#ignoreCancelledCall);
    this.#programDone.resolve();
    await started.closed;
    this.#setStatus(started);
    const listeners = this.#process.rawListeners('beforeExit');
    await Promise.allSettled(
      listeners.map(async (listener) => listener.call(this.#process, Number(this.#process.exitCode ?? 0))),
    );
    this.#exit(started);
  }

  /**
   * A closing node fails the calls that it refuses or cuts off with `CANCELLED`. A script that does
   * not catch that error has been interrupted, not crashed, so the shutdown goes on. Node.js calls
   * this monitor just before it looks for a handler, so other errors still end the process as
   * usual. So does every error of a program that would exit with 0, because a crash must not look
   * like success.
   */
  readonly #ignoreCancelledCall = (error: unknown): void => {
    const isCancelledCall = error instanceof RpcError && error.code === 'CANCELLED' && isCallOutcome(error);
    if (isCancelledCall && this.#started?.isInterrupted()) this.#process.once('uncaughtException', () => undefined);
  };

  #exit(started: Shutdown): void {
    this.#setStatus(started);
    this.#process.exit();
  }

  #setStatus({ signal, isInterrupted }: Shutdown): void {
    if (isInterrupted() && Number(this.#process.exitCode ?? 0) === 0) this.#process.exitCode = statusOf(signal);
  }
}

type Target = Pick<
  NodeJS.Process,
  'env' | 'prependListener' | 'once' | 'off' | 'exit' | 'exitCode' | 'listenerCount' | 'rawListeners'
>;

/**
 * Must not reject. Gets `programDone` if the program listens for the signal too: that resolves when
 * the program sends the signal again, or when nothing keeps the process alive.
 */
type CloseTask = (programDone: Promise<void> | undefined) => Promise<void>;

/**
 * The program's calls to workers: it has no client for them, it may make some, or the close has
 * refused or cancelled one.
 */
type CallState = 'none' | 'possible' | 'lost';

interface Shutdown {
  readonly signal: NodeJS.Signals;
  /** False if a signal is the normal end of the program, as of a worker or a seed. */
  readonly isInterrupted: () => boolean;
  readonly closed: Promise<unknown>;
  /**
   * npm repeats a signal to its process group. After a listener of `once`, that would look as if
   * the program had sent it again.
   */
  expectsEcho: boolean;
  state: 'waiting' | 'ending';
  /** When that state began. */
  at: number;
}

/**
 * The listeners of the package `signal-exit`, which execa and many others use, do nothing while
 * there is another one. Its versions 3 and 4 publish their number for each other. Stepping aside
 * for them instead would kill subprocesses that calls still need.
 */
function countPassiveListeners(target: Target): number {
  const emitters: ({ readonly count?: unknown } | undefined)[] = [
    Reflect.get(target, '__signal_exit_emitter__'),
    Reflect.get(globalThis, Symbol.for('signal-exit emitter')),
  ];
  return emitters.reduce((sum, emitter) => sum + (typeof emitter?.count === 'number' ? emitter.count : 0), 0);
}

/** What a shell reports for a process that the signal has killed. */
function statusOf(signal: NodeJS.Signals): number {
  return signal === 'SIGINT' ? 130 : 143;
}

const OWN_SHUTDOWN_MS = 30_000;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** The terminal sends Ctrl+C to all programs, and npm and others pass it on once more. */
const SAME_SIGNAL_MS = 500;

/** Raise the number when the public methods of the class change. */
const SHARED = Symbol.for('rpcnet.shutdown.1');
if (!(SHARED in globalThis))
  Reflect.defineProperty(globalThis, SHARED, { value: new ProcessShutdown(process, systemClock) });

/**
 * Shared by all copies of this package in a process, which would otherwise take each other's
 * listeners for the program's.
 */
export const systemShutdown: ProcessShutdown = Reflect.get(globalThis, SHARED);
