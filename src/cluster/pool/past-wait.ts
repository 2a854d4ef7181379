import type { AnySignal } from '../../base/util/abort.ts';
import { type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { QueueKey } from './queue-entry.ts';
import type { Waiting } from './routing/fair-queue.ts';
import type { Wait } from './routing/learned-limit.ts';
import type { WaitingCalls } from './waiting-calls.ts';
import type { SearchingCall } from './worker-search.ts';

/**
 * The wait of a call that has left its queue. Tells the queue if it turns out to have been too
 * long. It does not keep the request.
 */
export class PastWait {
  readonly #waiting: WaitingCalls;
  readonly #key: QueueKey;
  readonly #signal: AnySignal | undefined;
  readonly #deadlineAt: number;
  /** Until then, the wait is over a quarter of the call's time. */
  readonly #mattersUntil: number;
  /** Undefined once the queue has been told. */
  #item: (Waiting & Wait) | undefined;

  /** `first` is the wait of this call, or of an earlier call of the same handler. */
  constructor(
    waiting: WaitingCalls,
    key: QueueKey,
    { call, first }: { readonly call: SearchingCall; readonly first: Wait },
  ) {
    const { priority = 0, tenant = '' } = call.options;
    this.#waiting = waiting;
    this.#key = key;
    this.#signal = call.signal;
    this.#deadlineAt = call.deadlineAt;
    this.#mattersUntil = first.startedAt + 4 * Math.max(first.waitedMs, waiting.clock.now() - call.startedAt);
    this.#item = { priority, tenant, isBack: false, ...first };
  }

  /** The call has ended early. Idempotent. */
  noteEnd(): void {
    const now = this.#waiting.clock.now();
    // A worker gets the remaining time in whole milliseconds.
    const hasGivenUp = this.#signal?.aborted || now >= this.#deadlineAt - 1;
    if (this.#item && hasGivenUp && now < this.#mattersUntil) this.#waiting.recordLoss(this.#key, this.#item);
    this.#item = undefined;
  }

  /**
   * The call may succeed, and leave its handler too little time for the rest. Its signal then
   * aborts at about its deadline. This looks just before and after that, because no listener may
   * stay at the signal of a finished call.
   */
  watchHandler(deadlines: DeadlineTimer): void {
    const signal = this.#signal;
    if (!signal || !this.#item || this.#deadlineAt >= this.#mattersUntil) return;
    const marginMs = (this.#deadlineAt - this.#item.startedAt) / 20;
    const at = (deadlineAt: number, onDeadline: () => void): void =>
      deadlines.add({ deadlineAt, heapIndex: NOT_IN_HEAP, onDeadline });
    at(this.#deadlineAt - marginMs, () => {
      if (!signal.aborted) at(this.#deadlineAt + marginMs, () => signal.aborted && this.noteEnd());
    });
  }
}
