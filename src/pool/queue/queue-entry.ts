import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import type { Linked, LinkedList } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import type { QueueItem } from '../routing/fair-queue.ts';

/**
 * Identifies a queue, and so the set of workers that its calls wait for. Keys are compared by
 * object identity.
 */
export interface QueueKey {
  readonly service: string;
  /** The only worker that the queue's calls can go to. Undefined if there may be several. */
  readonly nodeId: string | undefined;
}

/** A call that no worker can take right now. */
export interface WaitingCall<T> extends Omit<QueueItem, 'share'> {
  /**
   * Whether this call comes from a handler that has already had an earlier call served from a
   * queue. Under overload, such a call goes first, so that the work of the earlier call is not
   * wasted.
   */
  readonly isFollowUp?: boolean;
  /**
   * For a call with an affinity, returns whether the worker that has its cache is full. While that
   * is so, up to `maxOvertakes` other calls whose workers are free may overtake this call.
   */
  readonly isAffinityTargetFull?: (() => boolean) | undefined;
  readonly maxOvertakes?: number;
  /**
   * `hasBusyWorker` is true if a worker could take the call once it has a free slot. While it is
   * false, the call may be shed in favor of another service's call, even one with a lower priority.
   */
  readonly wait?: Pick<QueueItem, 'share'> & { readonly hasBusyWorker: boolean };
  /** Returns the key of the queue for the call, which can change while it waits. */
  queueKey(): QueueKey;
  /** Starts an attempt if a worker can take the call now, and otherwise returns undefined. */
  begin(): T | undefined;
}

/** The timeout and the signal that end a call's wait in a queue. */
export interface WaitLimit {
  readonly ms: number;
  /**
   * Called each time the timeout expires. If it returns more than 0, the call stays queued for that
   * many more milliseconds.
   */
  readonly extensionMs?: () => number;
  readonly signal: AnySignal | undefined;
}

/** The part of `WaitingCalls` that a {@link QueueEntry} uses. */
export interface EntryHost {
  readonly clock: Clock;
  /** Removes the entry from its queue. Does nothing if the entry is not in a queue. */
  remove(entry: QueueEntry): void;
}

/**
 * A call in a queue, with its timer and the promise for its outcome. A large batch creates an entry
 * for each of its calls, so this class saves memory by using few closures and no async function.
 */
export class QueueEntry<T = unknown> implements QueueItem, Linked<QueueEntry> {
  readonly call: WaitingCall<T>;
  isRequeued: boolean;
  /** The key of the queue that holds this entry. */
  key: QueueKey | undefined = undefined;
  /** How many calls have overtaken this one because the worker with its cache was full. */
  overtakenCount = 0;
  list: LinkedList<QueueEntry> | undefined = undefined;
  previous: QueueEntry | undefined = undefined;
  next: QueueEntry | undefined = undefined;
  readonly #waitOutcome = new Deferred<unknown>();
  readonly #host: EntryHost;
  readonly #extensionMs: WaitLimit['extensionMs'];
  readonly #removeAbortListener: (() => void) | undefined;
  #waitTimer: ScheduledTask | undefined;

  constructor(call: WaitingCall<T>, { ms, extensionMs, signal }: WaitLimit, host: EntryHost) {
    this.call = call;
    this.isRequeued = call.isRequeued;
    this.#host = host;
    this.#extensionMs = extensionMs;
    this.#scheduleTimeout(Math.max(ms, 0));
    if (signal?.aborted) this.end();
    else this.#removeAbortListener = signal && onAbort(signal, () => this.end());
  }

  get priority(): number {
    return this.call.priority;
  }

  get tenant(): string {
    return this.call.tenant;
  }

  get methodName(): string | undefined {
    return this.call.methodName;
  }

  get share(): QueueItem['share'] {
    return this.call.wait?.share;
  }

  get wasRefused(): boolean | undefined {
    return this.call.wasRefused;
  }

  get startedAt(): number {
    return this.call.startedAt;
  }

  /**
   * Resolves with the result of the call's `begin`, or with undefined if the wait timed out or was
   * aborted.
   */
  get outcome(): Promise<T | undefined> {
    return this.#waitOutcome.promise as Promise<T | undefined>;
  }

  /**
   * Tries to start the call. Returns false if no worker is available and the call has to keep
   * waiting.
   */
  tryBegin(): boolean {
    try {
      const result = this.call.begin();
      if (result === undefined) return false;
      this.#waitOutcome.resolve(result);
    } catch (error) {
      // `begin` runs the application's filters and strategies, which may throw.
      this.#waitOutcome.reject(error);
    }
    this.#stopWaiting();
    return true;
  }

  /**
   * Ends the wait in a microtask, with the error of `failure` if there is one. An attempt may still
   * start before that microtask runs. The wait then resolves with that attempt instead, because the
   * attempt holds a slot that only the caller can release.
   */
  end(failure?: { readonly error: unknown }): void {
    void Promise.resolve().then(() => {
      this.#stopWaiting();
      this.#host.remove(this);
      if (failure) this.#waitOutcome.reject(failure.error);
      else this.#waitOutcome.resolve(undefined);
    });
  }

  #scheduleTimeout(ms: number): void {
    this.#waitTimer = this.#host.clock.schedule(ms, () => {
      try {
        const extraWaitMs = this.#extensionMs?.() ?? 0;
        if (extraWaitMs > 0) this.#scheduleTimeout(extraWaitMs);
        else this.end();
      } catch (error) {
        this.end({ error });
      }
    });
  }

  #stopWaiting(): void {
    this.#waitTimer?.cancel();
    this.#removeAbortListener?.();
  }
}
