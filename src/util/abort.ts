/** What the library listens to. Applications get only an `AbortSignal`. */
export type AnySignal = AbortSignal | LazySignal;

/**
 * Runs `task` once when the signal aborts. Returns a function that calls it off.
 *
 * A program may give one signal, such as that of its shutdown, to every call it ever makes. So however many tasks wait, the signal has one listener (Node.js warns of a
 * leak above ten), and none when none waits. `AbortSignal.any` would leave up to 200 bytes at such a signal for each use (measured on Node 20 and 22).
 */
export function onAbort(signal: AnySignal, task: () => void): () => void {
  if (signal instanceof LazySignal) return signal.add(task);
  let group = groups.get(signal);
  if (group === undefined) {
    group = new AbortGroup();
    groups.set(signal, group);
  }
  return group.add(signal, task);
}

/**
 * The cancellation of one call. Its `AbortSignal` is created only when an application asks for it: on Node.js 20, that signal and one
 * listener cost more than a whole call.
 */
export class LazySignal {
  aborted = false;
  reason: unknown = undefined;
  #tasks: Set<() => void> | undefined;
  #controller: AbortController | undefined;
  readonly #createScope: (() => ListenerScope) | undefined;
  #scope: ListenerScope | undefined;

  /** `createScope` is called when the `AbortSignal` is first asked for. Its listeners run in that scope. */
  constructor(createScope?: () => ListenerScope) {
    this.#createScope = createScope;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      this.#scope = this.#createScope?.();
      if (this.aborted) this.#controller.abort(this.reason);
    }
    return this.#controller.signal;
  }

  /** As {@link onAbort}. */
  add(task: () => void): () => void {
    // Of its own, so that the same task can wait twice.
    const entry = (): void => task();
    this.#tasks ??= new Set();
    this.#tasks.add(entry);
    return () => void this.#tasks?.delete(entry);
  }

  abort(reason?: unknown): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    const tasks = this.#tasks;
    this.#tasks = undefined;
    if (this.#scope) this.#scope.runInAsyncScope(() => this.#controller?.abort(reason));
    else this.#controller?.abort(reason);
    if (tasks) for (const task of tasks) task();
  }
}

interface ListenerScope {
  runInAsyncScope(task: () => void): void;
}

/** Aborts the controller when the signal aborts, with its reason. Returns a function that separates them. */
export function followSignal(controller: Pick<AbortController, 'abort'>, signal: AnySignal): () => void {
  if (signal.aborted) controller.abort(signal.reason);
  return onAbort(signal, () => controller.abort(signal.reason));
}

/** Has no field for its signal: only a full garbage collection frees a key of a `WeakMap` that its own value refers to. */
class AbortGroup {
  readonly #tasks = new Set<() => void>();
  readonly #run = (): void => {
    const tasks = [...this.#tasks];
    this.#tasks.clear();
    for (const task of tasks) task();
  };

  add(signal: AbortSignal, task: () => void): () => void {
    if (this.#tasks.size === 0) signal.addEventListener('abort', this.#run, { once: true });
    // Of its own, so that the same task can wait twice.
    const entry = (): void => task();
    this.#tasks.add(entry);
    return () => {
      if (this.#tasks.delete(entry) && this.#tasks.size === 0) signal.removeEventListener('abort', this.#run);
    };
  }
}

/** By signal; weak, so that an entry goes with its signal. */
const groups = new WeakMap<AbortSignal, AbortGroup>();
