import { expectInteger, expectNames } from '../base/errors/expect.ts';
import { RpcError } from '../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../base/util/allow-undefined.ts';
import { Deferred, waitFor } from '../base/util/wait.ts';
import type { ClusterMembership } from '../cluster/cluster-membership.ts';
import type { AdminPort } from '../observability/monitoring/admin-port.ts';
import type { Runtime } from '../rpc/runtime.ts';

/** How a server is closed. */
export interface CloseOptions {
  /**
   * How long calls in flight may go on, in milliseconds. Default 10,000; 0 ends them at once with
   * `UNAVAILABLE`.
   */
  readonly graceMs?: number;
}

/** What a node does when it serves no more calls, while it still follows its cluster. @internal */
export interface CloseSteps {
  /** Awaited first, until `graceMs` is over or the program itself closes the server. */
  readonly programDone?: Promise<void> | undefined;
  readonly afterCalls?: () => Promise<void>;
}

/** The parts of a server that its shutdown stops. @internal */
export interface StoppedParts {
  readonly cluster: ClusterMembership | undefined;
  /** Must not reject. */
  readonly admin: Promise<AdminPort | undefined> | undefined;
  /** Lets a process that replaces this one start while this server drains. */
  handOverPort(): void;
  /** Takes no more calls, gives those in flight `graceMs`, and frees the port. */
  drain(graceMs: number): Promise<void>;
  stopThreads(endsAt: number): Promise<void>;
  /** Called when only the admin port is left. */
  onClosed(): void;
}

/**
 * The order in which a server stops, and how long each step may take: see
 * `docs/internals/shutdown.md`. @internal
 */
export class ServerShutdown {
  readonly #runtime: Runtime;
  readonly #tasks: { readonly name: string; readonly run: () => unknown }[] = [];
  #programTaskCount = 0;
  /**
   * Ends the wait for `programDone`: resolved when the program calls `close()` itself, or `graceMs`
   * is over.
   */
  readonly #released = new Deferred<void>();
  readonly #windingDown = new AbortController();

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /** Aborts when only the program's own signal handler is left to finish. */
  get windingDown(): AbortSignal {
    return this.#windingDown.signal;
  }

  /**
   * Has `task` run first, while the server still serves. The library names its own tasks. The log
   * identifies a task of the program by its function's name, or else by its position among those.
   */
  addTask(task: () => unknown, libraryName?: string): void {
    if (libraryName === undefined) this.#programTaskCount++;
    this.#tasks.push({ name: libraryName ?? (task?.name || `number ${this.#programTaskCount}`), run: task });
  }

  /** The program has closed the server itself, so its signal handler is not awaited. */
  skipProgram(): void {
    this.#released.resolve();
  }

  /** To be called once. */
  async run(parts: StoppedParts, graceMs: number, { programDone, afterCalls }: CloseSteps): Promise<void> {
    const { clock } = this.#runtime;
    const endsAt = clock.now() + graceMs;
    // Keys go first: their listeners may need what the tasks close, and the goodbye would give them
    // away unsaved.
    const released = parts.cluster?.keys.release(graceMs);
    if (released !== undefined) await released;
    const leftMs = released === undefined ? graceMs : Math.max(endsAt - clock.now(), Math.min(graceMs, MIN_STEP_MS));
    parts.handOverPort();
    const running = new Set(this.#tasks);
    const ended = Promise.all([...running].map((task) => this.#runTask(task.run).then(() => running.delete(task))));
    const tasks = waitFor(ended, { clock, ms: leftMs });
    await Promise.all([this.#runTask(() => parts.cluster?.leaveAndWatch(programDone !== undefined)), tasks]);
    await parts.drain(leftMs);
    if (programDone !== undefined) await this.#waitForProgram(parts, programDone, endsAt);
    if (afterCalls) await afterCalls();
    await this.#runTask(() => parts.cluster?.close());
    await parts.stopThreads(endsAt);
    if (graceMs > 0) for (const { name } of running) this.#warnOfHanging(name, graceMs);
    parts.onClosed();
    await (await parts.admin)?.close();
  }

  /**
   * Waits for the program's own signal handler. The server must not keep the process alive
   * meanwhile, or a program that never calls `close()` would run until `endsAt`.
   */
  async #waitForProgram(parts: StoppedParts, programDone: Promise<void>, endsAt: number): Promise<void> {
    const { clock } = this.#runtime;
    this.#windingDown.abort();
    await parts.stopThreads(endsAt);
    (await parts.admin)?.unref();
    const timer = clock.schedule(Math.max(0, endsAt - clock.now()), () => this.#released.resolve(), { unref: true });
    await Promise.race([programDone, this.#released.promise]);
    timer.cancel();
  }

  #warnOfHanging(task: string, graceMs: number): void {
    this.#runtime.logger.warn(TASK_DID_NOT_END, { task, graceMs });
  }

  /** A task that fails must not keep the server open. */
  async #runTask(task: () => unknown): Promise<void> {
    try {
      await task();
    } catch (error) {
      this.#runtime.logger.error('a task at the close of a server failed', { error: RpcError.from(error).message });
    }
  }
}

/** @internal */
export const DEFAULT_GRACE_MS = 10_000;

/** An event stream never ends by itself, so a longer grace period would only prolong the close. */
const TASK_DID_NOT_END =
  'an onClose task did not end within graceMs, and has delayed the close. If the task closes an HttpGateway, open event streams keep it waiting: pass a shorter graceMs to gateway.close(). Otherwise make the task end sooner, or give the server more time';

/** What a later step gets if the keys have used up `graceMs`. */
const MIN_STEP_MS = 1_000;

/**
 * Checks close options. `path` is their prefix in error messages. @throws RpcError
 * `INVALID_ARGUMENT`
 */
export function expectCloseOptions(path: string, options: AllowUndefined<CloseOptions>): void {
  expectNames(path, options, { graceMs: true });
  if (options.graceMs !== undefined) expectInteger(path === '' ? 'graceMs' : `${path}.graceMs`, options.graceMs, 0);
}
