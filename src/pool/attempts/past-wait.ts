import type { AnySignal } from '../../base/util/abort.ts';
import { type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import { tenantOf } from '../../rpc/calls/channel.ts';
import type { QueueKey } from '../queue/queue-entry.ts';
import type { WaitingCalls } from '../queue/waiting-calls.ts';
import type { QueueItem } from '../routing/fair-queue.ts';
import type { Wait } from '../routing/learned-limit.ts';
import type { SearchingCall } from './worker-search.ts';

/**
 * Remembers the queue wait of a call that has left its queue. If the caller later gives up on the
 * call, this object tells the queue, which learns that the wait was too long. The object holds no
 * reference to the request, so that the request can be garbage-collected.
 */
export class PastWait {
  readonly #waitingCalls: WaitingCalls;
  readonly #queueKey: QueueKey;
  readonly #signal: AnySignal | undefined;
  readonly #deadlineAt: number;
  /**
   * If the caller gives up before this time, the wait in the queue is blamed. After this time, the
   * wait makes up less than a quarter of the call's age, and is no longer blamed.
   */
  readonly #waitIsBlamedUntil: number;
  /**
   * The wait to report. Undefined once the end of the call has been recorded, so that it is
   * reported at most once.
   */
  #queueItem: (QueueItem & Wait) | undefined;

  /**
   * `firstWait` is the queue wait to report. It belongs to this call, or to an earlier call of the
   * same handler.
   */
  constructor(
    waiting: WaitingCalls,
    key: QueueKey,
    { call, firstWait }: { readonly call: SearchingCall; readonly firstWait: Wait },
  ) {
    const { priority = 0 } = call.options;
    this.#waitingCalls = waiting;
    this.#queueKey = key;
    this.#signal = call.signal;
    this.#deadlineAt = call.deadlineAt;
    this.#waitIsBlamedUntil =
      firstWait.startedAt + 4 * Math.max(firstWait.waitedMs, waiting.clock.now() - call.startedAt);
    this.#queueItem = { priority, tenant: tenantOf(call.options), isRequeued: false, ...firstWait };
  }

  /**
   * Records that the call has ended early, and reports a loss to the queue if the caller gave up
   * and the wait is to blame. Idempotent.
   */
  recordEnd(): void {
    const now = this.#waitingCalls.clock.now();
    // Allow 1 ms of tolerance. The worker receives the timeout in whole milliseconds, so it can
    // time out slightly before the deadline.
    const hasGivenUp = this.#signal?.aborted || now >= this.#deadlineAt - 1;
    if (this.#queueItem && hasGivenUp && now < this.#waitIsBlamedUntil)
      this.#waitingCalls.recordLoss(this.#queueKey, this.#queueItem);
    this.#queueItem = undefined;
  }

  /**
   * A call can succeed so late that the handler that made it runs out of time afterwards. The
   * handler's signal then aborts at about the call's deadline. This method detects that abort, and
   * reports it to the queue like a caller that has given up.
   *
   * It checks the signal shortly before and after the deadline, because a finished call must not
   * leave a listener on the signal.
   */
  watchHandler(deadlines: DeadlineTimer): void {
    const signal = this.#signal;
    if (!signal || !this.#queueItem || this.#deadlineAt >= this.#waitIsBlamedUntil) return;
    const marginMs = (this.#deadlineAt - this.#queueItem.startedAt) / 20;
    const scheduleAt = (deadlineAt: number, onDeadline: () => void): void =>
      deadlines.add({ deadlineAt, heapIndex: NOT_IN_HEAP, onDeadline });
    scheduleAt(this.#deadlineAt - marginMs, () => {
      if (!signal.aborted) scheduleAt(this.#deadlineAt + marginMs, () => signal.aborted && this.recordEnd());
    });
  }
}
