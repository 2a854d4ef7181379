import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { type AnySignal, onAbort } from '../../base/util/abort.ts';
import type { Linked, LinkedList } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import type { Waiting } from './routing/fair-queue.ts';

/** Stands for the workers that a call waits for. Calls with the same object share a queue. */
export interface QueueKey {
  readonly service: string;
  /** The one worker that its calls can go to. Undefined if there may be several. */
  readonly nodeId: string | undefined;
}

/** A call that no worker can take right now. */
export interface WaitingCall<T> extends Waiting {
  /**
   * An earlier call of its handler has had a turn. Under overload it goes first, or that turn would
   * be wasted.
   */
  readonly isFollowUp?: boolean;
  /**
   * With an affinity: whether the worker with its cache is full. It then lets up to `maxPassed`
   * calls go first whose workers are free.
   */
  readonly isHomeFull?: (() => boolean) | undefined;
  readonly maxPassed?: number;
  /**
   * Tells whether the call has a worker. Only then does its priority keep it from being shed for
   * another service.
   */
  readonly wait?: { readonly hasBusyWorker: boolean };
  /** Returns the key of the queue for the call, which can change while it waits. */
  pool(): QueueKey;
  /** Begins an attempt if a worker can take the call now. */
  begin(): T | undefined;
}

/** What ends the wait of a call. */
export interface WaitLimit {
  readonly ms: number;
  /** Asked whenever the time is up. Above 0, the call stays queued for that much longer. */
  readonly moreMs?: () => number;
  readonly signal: AnySignal | undefined;
}

/** What an entry needs of the queues. */
export interface EntryHost {
  readonly clock: Clock;
  /** Does nothing if the entry is in no queue. */
  remove(entry: QueueEntry): void;
}

/**
 * A call in a queue, with its timer and its outcome. A batch has one for each call, so it keeps few
 * closures and no async function.
 */
export class QueueEntry<T = unknown> implements Waiting, Linked<QueueEntry> {
  readonly call: WaitingCall<T>;
  isBack: boolean;
  /** The key of the queue that holds this entry. */
  key: QueueKey | undefined = undefined;
  /** How many calls have overtaken it because its home was full. */
  passed = 0;
  list: LinkedList<QueueEntry> | undefined = undefined;
  previous: QueueEntry | undefined = undefined;
  next: QueueEntry | undefined = undefined;
  readonly #outcome = new Deferred<unknown>();
  readonly #host: EntryHost;
  readonly #moreMs: WaitLimit['moreMs'];
  readonly #leaveSignal: (() => void) | undefined;
  #timer: ScheduledTask | undefined;

  constructor(call: WaitingCall<T>, { ms, moreMs, signal }: WaitLimit, host: EntryHost) {
    this.call = call;
    this.isBack = call.isBack;
    this.#host = host;
    this.#moreMs = moreMs;
    this.#schedule(Math.max(ms, 0));
    if (signal?.aborted) this.end();
    else this.#leaveSignal = signal && onAbort(signal, () => this.end());
  }

  get priority(): number {
    return this.call.priority;
  }

  get tenant(): string {
    return this.call.tenant;
  }

  get startedAt(): number {
    return this.call.startedAt;
  }

  /** What `begin` has returned, or undefined if the wait was in vain. */
  get outcome(): Promise<T | undefined> {
    return this.#outcome.promise as Promise<T | undefined>;
  }

  /** Returns false if the call has to go on waiting. */
  tryBegin(): boolean {
    try {
      const result = this.call.begin();
      if (result === undefined) return false;
      this.#outcome.resolve(result);
    } catch (error) {
      // Filters and strategies are the application's code.
      this.#outcome.reject(error);
    }
    this.#stop();
    return true;
  }

  /**
   * Ends the wait in a microtask. An attempt that begins before then is the outcome, because only
   * the caller can give its slot back.
   */
  end(failure?: { readonly error: unknown }): void {
    void Promise.resolve().then(() => {
      this.#stop();
      this.#host.remove(this);
      if (failure) this.#outcome.reject(failure.error);
      else this.#outcome.resolve(undefined);
    });
  }

  #schedule(ms: number): void {
    this.#timer = this.#host.clock.schedule(ms, () => {
      try {
        const nextMs = this.#moreMs?.() ?? 0;
        if (nextMs > 0) this.#schedule(nextMs);
        else this.end();
      } catch (error) {
        this.end({ error });
      }
    });
  }

  #stop(): void {
    this.#timer?.cancel();
    this.#leaveSignal?.();
  }
}
