import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { AnySignal } from '../../base/util/abort.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { FairQueue, type QueueItem } from '../routing/fair-queue.ts';
import type { Wait } from '../routing/learned-limit.ts';
import { type EntryHost, QueueEntry, type QueueKey, type WaitingCall, type WaitLimit } from './queue-entry.ts';

/**
 * The queues of calls that are waiting for a worker, with load shedding when too many are waiting.
 * Whenever a worker has a free slot, the next call is sent there. Calls wait at the caller rather
 * than at the workers, so that each call goes to whichever worker is free first.
 *
 * Not every change causes an event: an ejection, for example, simply expires. So the first call of
 * each queue is also tried periodically, and a missed event only delays that call.
 */
export class WaitingCalls implements EntryHost {
  readonly clock: Clock;
  readonly #maxWaitingCalls: number;
  readonly #queues = new Map<QueueKey, CallQueue>();
  /**
   * The same queues, indexed by the only worker that their calls can go to. When a slot becomes
   * free, the queues for other workers can then be skipped.
   */
  readonly #queuesByWorker = new Map<string | undefined, Set<CallQueue>>();
  /**
   * All queues, including empty ones, which are kept because they remember the wait limit that they
   * learned during an overload.
   */
  readonly #allQueues = new WeakMap<QueueKey, FairQueue<QueueEntry>>();
  /** One function for each call that is pausing between two attempts. Calling it ends the pause. */
  readonly #pauseResolvers = new Set<() => void>();
  #waitingCount = 0;
  #serveCounter = 0;
  #isClosed = false;
  #recheckTimer: ScheduledTask | undefined;
  /**
   * Whether the workers have changed since the last periodic check, so that some waiting calls may
   * now belong in a different queue.
   */
  #haveWorkersChanged = false;
  /**
   * The moving average of the time between two dequeued calls, used to compute `retryAfterMs` for
   * calls that are shed.
   */
  #meanServeIntervalMs = 100;
  #lastServedAt = 0;

  constructor(clock: Clock, limit: number) {
    this.clock = clock;
    this.#maxWaitingCalls = limit;
  }

  get size(): number {
    return this.#waitingCount;
  }

  /**
   * Whether a new call must go through {@link wait} instead of taking a free worker directly. That
   * is the case if other calls are waiting for the same workers, or if the client is closed.
   */
  mustQueue(call: Pick<WaitingCall<unknown>, 'queueKey'>): boolean {
    return this.#isClosed || (this.#waitingCount > 0 && this.#queues.has(call.queueKey()));
  }

  /**
   * Queues a call until it can start, and resolves with the result of its `begin`. Resolves with
   * undefined if the time runs out or the signal aborts.
   * @throws RpcError `RESOURCE_EXHAUSTED` if the call is shed, `CANCELLED` if the client is closed,
   * or any error that `begin` or `extensionMs` throws.
   */
  wait<T>(call: WaitingCall<T>, limit: WaitLimit): Promise<T | undefined> {
    if (this.#isClosed) return Promise.reject(closedError());
    const key = call.queueKey();
    const entry = new QueueEntry(call, limit, this);
    if (call.isFollowUp && this.#waitingCount < this.#maxWaitingCalls)
      entry.isRequeued ||= this.#queues.get(key)?.calls.isOverloadedFor(call) === true;
    const queue = this.#addEntry(entry, key);
    // Shed a call if too many are waiting. A requeued call was admitted before, so it causes no
    // shedding. If the new call is already aborted or out of time, shed that call rather than
    // displace another.
    if (this.#waitingCount > this.#maxWaitingCalls && !call.isRequeued)
      this.#shedEntry(limit.signal?.aborted || limit.ms <= 0 ? entry : this.#leastImportantEntry(queue, call));
    this.#scheduleRecheck();
    return entry.outcome;
  }

  /**
   * Records that a call timed out or was cancelled after it had spent much of its time in the queue
   * with this key.
   */
  recordLoss(key: QueueKey, call: QueueItem & Wait): void {
    this.#allQueues.get(key)?.recordLoss(call, this.clock.now());
  }

  /**
   * Waits between two attempts of a call, until `ms` have passed or the signal aborts.
   * @throws RpcError `CANCELLED` if the client is closed.
   */
  async pause(ms: number, signal: AnySignal | undefined): Promise<void> {
    if (this.#isClosed) throw closedError();
    const whenClosed = new Deferred<void>();
    this.#pauseResolvers.add(whenClosed.resolve);
    await waitFor(whenClosed.promise, { clock: this.clock, ms, signal });
    this.#pauseResolvers.delete(whenClosed.resolve);
    if (this.#isClosed) throw closedError();
  }

  /** Tries the waiting calls again after workers have joined, left or changed their tags. */
  workersChanged(): void {
    this.#haveWorkersChanged = this.#waitingCount > 0;
    this.dispatch();
  }

  /**
   * Starts as many waiting calls as the workers can take, in order of priority across all queues.
   * Pass `nodeId` if only that worker has gained capacity.
   */
  dispatch(nodeId?: string): void {
    if (this.#waitingCount === 0) return;
    const queues =
      nodeId === undefined
        ? [...this.#queues.values()]
        : [...(this.#queuesByWorker.get(undefined) ?? []), ...(this.#queuesByWorker.get(nodeId) ?? [])];
    const queuesToServe = new Set(queues.sort((one, other) => one.lastServed - other.lastServed));
    for (let priority: number | undefined = Number.POSITIVE_INFINITY; priority !== undefined; )
      priority = this.#dispatchAtPriority(priority, queuesToServe);
  }

  /**
   * Serves the queues whose first call has at least this priority, round-robin. Returns the highest
   * priority below it that is waiting, if any.
   */
  #dispatchAtPriority(priority: number, queuesToServe: Set<CallQueue>): number | undefined {
    let nextLowerPriority: number | undefined;
    for (const queue of queuesToServe) {
      const queuePriority = queue.calls.priority;
      if (queuePriority === undefined) continue;
      if (queuePriority < priority) nextLowerPriority = Math.max(nextLowerPriority ?? queuePriority, queuePriority);
      else this.#dispatchFrom(queue, queuesToServe);
    }
    return nextLowerPriority;
  }

  #dispatchFrom(queue: CallQueue, queuesToServe: Set<CallQueue>): void {
    const now = this.clock.now();
    const firstEntry = queue.calls.peek(now) as QueueEntry;
    const mayWait =
      firstEntry.overtakenCount < (firstEntry.call.maxOvertakes ?? 0) &&
      firstEntry.call.isAffinityTargetFull?.() === true;
    const overtakingEntry = mayWait
      ? queue.calls.findOvertaker(firstEntry, ({ call }) => !call.isAffinityTargetFull?.(), MAX_LOOK_AHEAD_CALLS)
      : undefined;
    const entry = overtakingEntry?.tryBegin() ? overtakingEntry : firstEntry;
    queuesToServe.delete(queue);
    if (entry !== firstEntry) firstEntry.overtakenCount++;
    if (entry !== firstEntry || firstEntry.tryBegin()) {
      this.#removeEntry(entry, 'take');
      this.#recordServed(now);
    } else {
      const newQueue = this.#moveToCurrentQueue(firstEntry);
      if (newQueue === undefined) return;
      queuesToServe.add(newQueue);
    }
    // Move this queue to the end of the round-robin, so that the other queues are served before it
    // is served again.
    queue.lastServed = ++this.#serveCounter;
    queuesToServe.add(queue);
  }

  /**
   * Moves a call to another queue if the set of workers that it waits for has changed. Returns the
   * new queue, or undefined if the call stays.
   */
  #moveToCurrentQueue(entry: QueueEntry): CallQueue | undefined {
    const key = entry.call.queueKey();
    if (key === entry.key || entry.key === undefined) return undefined;
    this.remove(entry);
    return this.#addEntry(entry, key);
  }

  #addEntry(entry: QueueEntry, key: QueueKey): CallQueue {
    let queue = this.#queues.get(key);
    if (queue === undefined) {
      queue = { key, calls: this.#allQueues.get(key) ?? new FairQueue(), lastServed: ++this.#serveCounter };
      this.#allQueues.set(key, queue.calls);
      this.#queues.set(key, queue);
      this.#queuesByWorker.set(key.nodeId, (this.#queuesByWorker.get(key.nodeId) ?? new Set<CallQueue>()).add(queue));
    }
    queue.calls.add(entry);
    entry.key = key;
    this.#waitingCount++;
    return queue;
  }

  remove(entry: QueueEntry): void {
    this.#removeEntry(entry, 'remove');
  }

  #removeEntry(entry: QueueEntry, how: 'take' | 'remove'): void {
    const queue = entry.key && this.#queues.get(entry.key);
    if (queue === undefined) return;
    const { key, calls } = queue;
    calls[how](entry);
    entry.key = undefined;
    this.#waitingCount--;
    if (calls.size > 0) return;
    this.#queues.delete(key);
    const workerQueues = this.#queuesByWorker.get(key.nodeId);
    if (workerQueues?.delete(queue) && workerQueues.size === 0) this.#queuesByWorker.delete(key.nodeId);
  }

  get #allEntries(): QueueEntry[] {
    return [...this.#queues.values()].flatMap(({ calls }) => calls.toArray());
  }

  #scheduleRecheck(): void {
    if (this.#recheckTimer !== undefined || this.#waitingCount === 0 || this.#isClosed) return;
    const recheck = (): void => {
      this.#recheckTimer = undefined;
      this.#scheduleRecheck();
      if (this.#haveWorkersChanged) for (const entry of this.#allEntries) this.#moveToCurrentQueue(entry);
      this.#haveWorkersChanged = false;
      this.dispatch();
    };
    this.#recheckTimer = this.clock.schedule(RECHECK_INTERVAL_MS, recheck, { unref: true });
  }

  /** Fails all waiting calls, and all calls that try to wait later, with `CANCELLED`. */
  close(): void {
    this.#isClosed = true;
    this.#recheckTimer?.cancel();
    for (const endPause of this.#pauseResolvers) endPause();
    for (const entry of this.#allEntries) {
      this.remove(entry);
      entry.end({ error: closedError() });
    }
  }

  #recordServed(now: number): void {
    this.#meanServeIntervalMs +=
      0.1 * (Math.min(now - this.#lastServedAt, MAX_RETRY_AFTER_MS) - this.#meanServeIntervalMs);
    this.#lastServedAt = now;
  }

  /**
   * Selects the call to shed after `addedCall` has joined `ownQueue`. The selection narrows step by
   * step:
   * 1. the service with the most waiting calls
   * 2. the lowest priority of that service
   * 3. the longest queue with that priority
   * 4. the tenant with the most calls there
   * 5. that tenant's newest call
   *
   * In a tie, the queue and tenant of `addedCall` lose. A call with a higher priority than
   * `addedCall` is shed only if it has no worker to wait for.
   */
  #leastImportantEntry(ownQueue: CallQueue, addedCall: QueueItem): QueueEntry {
    const backlogByService = new Map<string, number>();
    for (const { key, calls } of this.#queues.values())
      backlogByService.set(key.service, (backlogByService.get(key.service) ?? 0) + calls.size);
    const backlogOf = ({ key }: CallQueue): number => backlogByService.get(key.service) ?? 0;
    let queueToShed = ownQueue;
    for (const queue of this.#queues.values()) {
      const { lowestPriority, size } = queue.calls;
      if (lowestPriority === undefined) continue;
      if (lowestPriority > addedCall.priority && queue.calls.leastImportant(addedCall.tenant)?.call.wait?.hasBusyWorker)
        continue;
      const shedOrder =
        backlogOf(queue) - backlogOf(queueToShed) ||
        (queueToShed.calls.lowestPriority as number) - lowestPriority ||
        size - queueToShed.calls.size;
      if (shedOrder > 0) queueToShed = queue;
    }
    return queueToShed.calls.leastImportant(addedCall.tenant) as QueueEntry;
  }

  #shedEntry(entry: QueueEntry): void {
    this.remove(entry);
    const retryAfterMs = Math.round(
      Math.min(Math.max(this.#waitingCount * this.#meanServeIntervalMs, MIN_RETRY_AFTER_MS), MAX_RETRY_AFTER_MS),
    );
    const message = `All workers are busy and ${this.#waitingCount} calls wait already, which is the limit (maxWaitingCalls). Retry in ${retryAfterMs} ms`;
    entry.end({ error: new RpcError('RESOURCE_EXHAUSTED', message, { notTaken: true, retryAfterMs }) });
  }
}

interface CallQueue {
  readonly key: QueueKey;
  readonly calls: FairQueue<QueueEntry>;
  /**
   * A sequence number that records when the queue was last served. The queue with the lowest number
   * is next in the round-robin.
   */
  lastServed: number;
}

function closedError(): RpcError {
  return new RpcError('CANCELLED', 'The cluster client is closed');
}

const MAX_LOOK_AHEAD_CALLS = 256;
const RECHECK_INTERVAL_MS = 100;
const MIN_RETRY_AFTER_MS = 100;
const MAX_RETRY_AFTER_MS = 30_000;
