/**
 * Runs `task` once when the signal aborts. Returns a function that calls it off.
 *
 * A program may give one signal, such as that of its shutdown, to every call it ever makes. So however many tasks wait, the signal has one listener (Node.js warns of a
 * leak above ten), and none when none waits. `AbortSignal.any` would leave up to 200 bytes at such a signal for each use (measured on Node 20 and 22).
 */
export function onAbort(signal: AbortSignal, task: () => void): () => void {
  const tasks = (signal as OwnSignal)[TASKS];
  if (tasks !== undefined) {
    const entry = (): void => task();
    tasks.add(entry);
    return () => void tasks.delete(entry);
  }
  let group = groups.get(signal);
  if (group === undefined) {
    group = new AbortGroup();
    groups.set(signal, group);
  }
  return group.add(signal, task);
}

/** An `AbortController` for one call. It runs the tasks of {@link onAbort} itself, which spares the call a listener and a weak entry. */
export class CallAbortController {
  readonly #controller = new AbortController();
  readonly #tasks = new Set<() => void>();
  readonly signal: AbortSignal = Object.assign(this.#controller.signal, { [TASKS]: this.#tasks });

  abort(reason?: unknown): void {
    if (this.signal.aborted) return;
    this.#controller.abort(reason);
    const tasks = [...this.#tasks];
    this.#tasks.clear();
    for (const task of tasks) task();
  }
}

const TASKS: unique symbol = Symbol('tasks');
type OwnSignal = AbortSignal & { readonly [TASKS]?: Set<() => void> };

/** Aborts the controller when the signal aborts, with its reason. Returns a function that separates them. */
export function followSignal(controller: AbortController, signal: AbortSignal): () => void {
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
