import type { AnySignal } from '../../base/util/abort.ts';
import { type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { QueueKey } from './queue-entry.ts';
import type { QueueItem } from './routing/fair-queue.ts';
import type { Wait } from './routing/learned-limit.ts';
import type { WaitingCalls } from './waiting-calls.ts';
import type { SearchingCall } from './worker-search.ts';

/**
 * Remembers how long a call waited after the call has left its queue. If the caller later gives up,
 * this object reports a loss to the queue, which learns that the wait was too long. It holds no
 * reference to the request, so that the request can be garbage-collected.
 */
export class PastWait {
  readonly #waiting: WaitingCalls;
  readonly #key: QueueKey;
  readonly #signal: AnySignal | undefined;
  readonly #deadlineAt: number;
  /**
   * The time until which the wait makes up more than a quarter of the call's age. If the caller
   * gives up later, the wait is not blamed.
   */
  readonly #waitIsBlamedUntil: number;
  /**
   * The wait to report. Undefined once the end of the call has been recorded, so that it is
   * reported at most once.
   */
  #item: (QueueItem & Wait) | undefined;

  /** `first` is the wait of this call, or of an earlier call of the same handler. */
  constructor(
    waiting: WaitingCalls,
    key: QueueKey,
    { call, firstWait }: { readonly call: SearchingCall; readonly firstWait: Wait },
  ) {
    const { priority = 0, tenant = '' } = call.options;
    this.#waiting = waiting;
    this.#key = key;
    this.#signal = call.signal;
    this.#deadlineAt = call.deadlineAt;
    this.#waitIsBlamedUntil =
      firstWait.startedAt + 4 * Math.max(firstWait.waitedMs, waiting.clock.now() - call.startedAt);
    this.#item = { priority, tenant, isRequeued: false, ...firstWait };
  }

  /**
   * Records that the call has ended early, and reports a loss to the queue if the caller gave up
   * and the wait is to blame. Idempotent.
   */
  recordEnd(): void {
    const now = this.#waiting.clock.now();
    // Allow 1 ms of tolerance. The worker receives the timeout in whole milliseconds, so it can
    // time out slightly before the deadline.
    const hasGivenUp = this.#signal?.aborted || now >= this.#deadlineAt - 1;
    if (this.#item && hasGivenUp && now < this.#waitIsBlamedUntil) this.#waiting.recordLoss(this.#key, this.#item);
    this.#item = undefined;
  }

  /**
   * Detects the case that the call succeeds, but leaves the handler that made it too little time
   * for its remaining work. The handler's signal then aborts at about the call's deadline. This
   * method checks the signal shortly before and after the deadline, because a finished call must
   * not leave a listener on the signal.
   */
  watchHandler(deadlines: DeadlineTimer): void {
    const signal = this.#signal;
    if (!signal || !this.#item || this.#deadlineAt >= this.#waitIsBlamedUntil) return;
    const marginMs = (this.#deadlineAt - this.#item.startedAt) / 20;
    const scheduleAt = (deadlineAt: number, onDeadline: () => void): void =>
      deadlines.add({ deadlineAt, heapIndex: NOT_IN_HEAP, onDeadline });
    scheduleAt(this.#deadlineAt - marginMs, () => {
      if (!signal.aborted) scheduleAt(this.#deadlineAt + marginMs, () => signal.aborted && this.recordEnd());
    });
  }
}
