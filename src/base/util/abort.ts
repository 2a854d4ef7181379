/** What the library listens to. Applications get only an `AbortSignal`. */
export type AnySignal = AbortSignal | LazySignal;

/**
 * Runs `task` once when the signal aborts. Returns a function that calls it off.
 *
 * A program may give one signal, such as that of its shutdown, to every call it ever makes. So
 * however many tasks wait, the signal has one listener (Node.js warns of a leak above ten), and
 * none when none waits. `AbortSignal.any` would leave up to 200 bytes at such a signal for each use
 * (measured on Node 20 and 22).
 */
export function onAbort(signal: AnySignal, task: () => void): () => void {
  if (signal instanceof LazySignal) return signal.add(task);
  const owner = (signal as OwnedSignal)[OWNER];
  if (owner !== undefined) return owner.add(task);
  let group = groups.get(signal);
  if (group === undefined) {
    group = new AbortGroup();
    groups.set(signal, group);
  }
  return group.add(signal, task);
}

/**
 * The cancellation of one call. Its `AbortSignal` is created only when an application asks for it:
 * on Node.js 20, that signal and one listener cost more than a whole call.
 *
 * It listens to its parent only while a task waits for it, or something {@link hold}s it. So each
 * layer of a call leaves the layer above when the call is over, and the caller's signal keeps
 * nothing of an abandoned stream.
 */
export class LazySignal {
  #isAborted = false;
  #reason: unknown = undefined;
  #tasks: Set<() => void> | undefined;
  #holds = 0;
  #controller: AbortController | undefined;
  #scope: ListenerScope | undefined;
  #parent: AnySignal | undefined;
  #leaveParent: (() => void) | undefined;
  readonly #hooks: LazySignalHooks | undefined;

  /**
   * The new signal also aborts when `parent` does. JavaScript programs may pass null for none, as
   * `fetch` allows.
   */
  constructor(parent?: AnySignal | null, hooks?: LazySignalHooks) {
    this.#parent = parent || undefined;
    this.#hooks = hooks;
  }

  get aborted(): boolean {
    return this.#isAborted || this.#parent?.aborted === true;
  }

  get reason(): unknown {
    return this.#isAborted ? this.#reason : this.#parent?.reason;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      this.#scope = this.#hooks?.createScope?.();
      if (this.#parent !== undefined) Object.defineProperty(this.#controller.signal, OWNER, { value: this });
      if (this.aborted) this.#controller.abort(this.reason);
    }
    return this.#controller.signal;
  }

  /** As {@link onAbort}. */
  add(task: () => void): () => void {
    // Each registration gets its own wrapper, so that the same task can wait twice.
    const entry = (): void => task();
    this.#tasks ??= new Set();
    this.#tasks.add(entry);
    // The caller may have asked the `AbortSignal`, which has missed the abort.
    if (this.#parent?.aborted) void Promise.resolve().then(() => this.abort());
    else this.#followParent();
    return () => {
      this.#tasks?.delete(entry);
      this.#leaveIfUnused();
    };
  }

  /**
   * Keeps the `AbortSignal` up to date until {@link release}, for code of the application that may
   * listen to it meanwhile.
   */
  hold(): void {
    this.#holds++;
    if (this.#parent?.aborted) this.abort();
    else this.#followParent();
  }

  release(): void {
    this.#holds--;
    this.#leaveIfUnused();
  }

  /** Stops following the parent for good. */
  detach(): void {
    if (this.#parent?.aborted) this.abort();
    this.#parent = undefined;
    this.#leave();
  }

  /** The reason of a parent that has aborted goes before `reason`. */
  abort(reason?: unknown): void {
    if (this.#isAborted) return;
    this.#reason = this.#parent?.aborted ? this.#parent.reason : reason;
    this.#isAborted = true;
    this.#parent = undefined;
    this.#leave();
    const tasks = this.#tasks;
    this.#tasks = undefined;
    this.#hooks?.onAborted?.();
    if (this.#scope) this.#scope.runInAsyncScope(() => this.#controller?.abort(this.#reason));
    else this.#controller?.abort(this.#reason);
    if (tasks) for (const task of tasks) task();
  }

  #followParent(): void {
    if (this.#parent !== undefined) this.#leaveParent ??= onAbort(this.#parent, () => this.abort());
  }

  #leaveIfUnused(): void {
    if (this.#leaveParent === undefined || this.#holds > 0 || this.#tasks?.size) return;
    if (this.#controller === undefined || !this.#hooks?.hasListeners?.(this.#controller.signal)) this.#leave();
  }

  #leave(): void {
    this.#leaveParent?.();
    this.#leaveParent = undefined;
  }
}

export interface LazySignalHooks {
  /**
   * Called when the `AbortSignal` is first asked for. Its listeners run in the scope that this
   * returns.
   */
  readonly createScope?: () => ListenerScope;
  /**
   * Whether the application listens to the `AbortSignal`, which is a reason to go on listening to
   * the parent.
   */
  readonly hasListeners?: (signal: AbortSignal) => boolean;
  /** Called before the tasks. Unlike those, it is no reason to listen to the parent. */
  readonly onAborted?: () => void;
}

/**
 * The library's listeners to an `AbortSignal` count at the {@link LazySignal} that has created it.
 */
const OWNER: unique symbol = Symbol('owner');
type OwnedSignal = AbortSignal & { readonly [OWNER]?: LazySignal };

interface ListenerScope {
  runInAsyncScope(task: () => void): void;
}

/**
 * Aborts the controller when the signal aborts, with its reason. Returns a function that separates
 * them.
 */
export function followSignal(controller: Pick<AbortController, 'abort'>, signal: AnySignal): () => void {
  if (signal.aborted) controller.abort(signal.reason);
  return onAbort(signal, () => controller.abort(signal.reason));
}

/**
 * Has no field for its signal: only a full garbage collection frees a key of a `WeakMap` that its
 * own value refers to.
 */
class AbortGroup {
  readonly #tasks = new Set<() => void>();
  readonly #run = (): void => {
    const tasks = [...this.#tasks];
    this.#tasks.clear();
    for (const task of tasks) task();
  };

  add(signal: AbortSignal, task: () => void): () => void {
    if (this.#tasks.size === 0) signal.addEventListener('abort', this.#run, { once: true });
    // Each registration gets its own wrapper, so that the same task can wait twice.
    const entry = (): void => task();
    this.#tasks.add(entry);
    return () => {
      if (this.#tasks.delete(entry) && this.#tasks.size === 0) signal.removeEventListener('abort', this.#run);
    };
  }
}

/** By signal; weak, so that an entry goes with its signal. */
const groups = new WeakMap<AbortSignal, AbortGroup>();
