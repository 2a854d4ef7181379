import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { AnySignal } from '../../base/util/abort.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { type EntryHost, QueueEntry, type QueueKey, type WaitingCall, type WaitLimit } from './queue-entry.ts';
import { FairQueue, type QueueItem } from './routing/fair-queue.ts';
import type { Wait } from './routing/learned-limit.ts';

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
  readonly #limit: number;
  /** The queues that currently have waiting calls. */
  readonly #queues = new Map<QueueKey, CallQueue>();
  /**
   * The same queues, indexed by the only worker that their calls can go to. When a slot becomes
   * free, the queues for other workers can then be skipped.
   */
  readonly #byWorker = new Map<string | undefined, Set<CallQueue>>();
  /**
   * All queues, including empty ones, which are kept because they remember the wait limit that they
   * learned during an overload.
   */
  readonly #allQueues = new WeakMap<QueueKey, FairQueue<QueueEntry>>();
  /** One function for each call that is pausing between two attempts. Calling it ends the pause. */
  readonly #pauseResolvers = new Set<() => void>();
  #size = 0;
  #serveCounter = 0;
  #isClosed = false;
  #recheck: ScheduledTask | undefined;
  /**
   * Whether the workers have changed since the last periodic check, so that some waiting calls may
   * now belong in a different queue.
   */
  #haveWorkersChanged = false;
  /**
   * The moving average of the time between two dequeued calls, used to compute `retryAfterMs` for
   * calls that are shed.
   */
  #intervalMs = 100;
  #lastServedAt = 0;

  constructor(clock: Clock, limit: number) {
    this.clock = clock;
    this.#limit = limit;
  }

  get size(): number {
    return this.#size;
  }

  /**
   * Whether a new call must go through {@link wait} instead of taking a free worker directly. That
   * is the case if other calls are waiting for the same workers, or if the client is closed.
   */
  mustQueue(call: Pick<WaitingCall<unknown>, 'queueKey'>): boolean {
    return this.#isClosed || (this.#size > 0 && this.#queues.has(call.queueKey()));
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
    if (call.isFollowUp && this.#size < this.#limit)
      entry.isRequeued ||= this.#queues.get(key)?.calls.isOverloadedFor(call) === true;
    const queue = this.#add(entry, key);
    // Shed a call if too many are waiting. A requeued call was admitted before, so it causes no
    // shedding. If the new call is already aborted or out of time, shed that call rather than
    // displace another.
    if (this.#size > this.#limit && !call.isRequeued)
      this.#shed(limit.signal?.aborted || limit.ms <= 0 ? entry : this.#leastImportant(queue, call));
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
    const closed = new Deferred<void>();
    this.#pauseResolvers.add(closed.resolve);
    await waitFor(closed.promise, { clock: this.clock, ms, signal });
    this.#pauseResolvers.delete(closed.resolve);
    if (this.#isClosed) throw closedError();
  }

  /** Tries the waiting calls again after workers have joined, left or changed their tags. */
  workersChanged(): void {
    this.#haveWorkersChanged = this.#size > 0;
    this.dispatch();
  }

  /**
   * Starts as many waiting calls as the workers can take, in order of priority across all queues.
   * Pass `nodeId` if only that worker has gained capacity.
   */
  dispatch(nodeId?: string): void {
    if (this.#size === 0) return;
    const queues =
      nodeId === undefined
        ? [...this.#queues.values()]
        : [...(this.#byWorker.get(undefined) ?? []), ...(this.#byWorker.get(nodeId) ?? [])];
    const queuesToServe = new Set(queues.sort((one, other) => one.lastServed - other.lastServed));
    for (let priority: number | undefined = Number.POSITIVE_INFINITY; priority !== undefined; )
      priority = this.#dispatchAt(priority, queuesToServe);
  }

  /**
   * Serves the queues whose first call has at least this priority, round-robin. Returns the highest
   * priority below it that is waiting, if any.
   */
  #dispatchAt(priority: number, queuesToServe: Set<CallQueue>): number | undefined {
    let lower: number | undefined;
    for (const queue of queuesToServe) {
      const own = queue.calls.priority;
      if (own === undefined) continue;
      if (own < priority) lower = Math.max(lower ?? own, own);
      else this.#dispatchFrom(queue, queuesToServe);
    }
    return lower;
  }

  #dispatchFrom(queue: CallQueue, queuesToServe: Set<CallQueue>): void {
    const now = this.clock.now();
    const first = queue.calls.peek(now) as QueueEntry;
    const mayWait =
      first.overtakenCount < (first.call.maxOvertakes ?? 0) && first.call.isAffinityTargetFull?.() === true;
    const other = mayWait ? queue.calls.findNext(({ call }) => !call.isAffinityTargetFull?.(), LOOK_AHEAD) : undefined;
    const entry = other?.tryBegin() ? other : first;
    queuesToServe.delete(queue);
    if (entry !== first) first.overtakenCount++;
    if (entry !== first || first.tryBegin()) {
      this.#leave(entry, 'take');
      this.#recordServed(now);
    } else {
      const moved = this.#move(first);
      if (moved === undefined) return;
      queuesToServe.add(moved);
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
  #move(entry: QueueEntry): CallQueue | undefined {
    const key = entry.call.queueKey();
    if (key === entry.key || entry.key === undefined) return undefined;
    this.remove(entry);
    return this.#add(entry, key);
  }

  #add(entry: QueueEntry, key: QueueKey): CallQueue {
    let queue = this.#queues.get(key);
    if (queue === undefined) {
      queue = { key, calls: this.#allQueues.get(key) ?? new FairQueue(), lastServed: ++this.#serveCounter };
      this.#allQueues.set(key, queue.calls);
      this.#queues.set(key, queue);
      this.#byWorker.set(key.nodeId, (this.#byWorker.get(key.nodeId) ?? new Set<CallQueue>()).add(queue));
    }
    queue.calls.add(entry);
    entry.key = key;
    this.#size++;
    return queue;
  }

  remove(entry: QueueEntry): void {
    this.#leave(entry, 'remove');
  }

  #leave(entry: QueueEntry, how: 'take' | 'remove'): void {
    const queue = entry.key && this.#queues.get(entry.key);
    if (queue === undefined) return;
    const { key, calls } = queue;
    calls[how](entry);
    entry.key = undefined;
    this.#size--;
    if (calls.size > 0) return;
    this.#queues.delete(key);
    const ofWorker = this.#byWorker.get(key.nodeId);
    if (ofWorker?.delete(queue) && ofWorker.size === 0) this.#byWorker.delete(key.nodeId);
  }

  get #entries(): QueueEntry[] {
    return [...this.#queues.values()].flatMap(({ calls }) => calls.toArray());
  }

  #scheduleRecheck(): void {
    if (this.#recheck !== undefined || this.#size === 0 || this.#isClosed) return;
    const recheck = (): void => {
      this.#recheck = undefined;
      this.#scheduleRecheck();
      if (this.#haveWorkersChanged) for (const entry of this.#entries) this.#move(entry);
      this.#haveWorkersChanged = false;
      this.dispatch();
    };
    this.#recheck = this.clock.schedule(RECHECK_MS, recheck, { unref: true });
  }

  /** Fails all waiting calls, and all calls that try to wait later, with `CANCELLED`. */
  close(): void {
    this.#isClosed = true;
    this.#recheck?.cancel();
    for (const end of this.#pauseResolvers) end();
    for (const entry of this.#entries) {
      this.remove(entry);
      entry.end({ error: closedError() });
    }
  }

  #recordServed(now: number): void {
    this.#intervalMs += 0.1 * (Math.min(now - this.#lastServedAt, MAX_RETRY_AFTER_MS) - this.#intervalMs);
    this.#lastServedAt = now;
  }

  /**
   * Selects the call to shed after the call `added` has joined the queue `own`. The selection
   * narrows step by step: the service with the most waiting calls, its lowest priority, the longest
   * queue, the largest tenant, and that tenant's newest call. Ties go against the added call. A
   * call with a higher priority than the added one is shed only if it has no worker to wait for.
   */
  #leastImportant(own: CallQueue, added: QueueItem): QueueEntry {
    const sizes = new Map<string, number>();
    for (const { key, calls } of this.#queues.values())
      sizes.set(key.service, (sizes.get(key.service) ?? 0) + calls.size);
    const backlog = ({ key }: CallQueue): number => sizes.get(key.service) ?? 0;
    let worst = own;
    for (const queue of this.#queues.values()) {
      const { lowestPriority, size } = queue.calls;
      if (lowestPriority === undefined) continue;
      if (lowestPriority > added.priority && queue.calls.leastImportant(added.tenant)?.call.wait?.hasBusyWorker)
        continue;
      const order =
        backlog(queue) - backlog(worst) ||
        (worst.calls.lowestPriority as number) - lowestPriority ||
        size - worst.calls.size;
      if (order > 0) worst = queue;
    }
    return worst.calls.leastImportant(added.tenant) as QueueEntry;
  }

  #shed(entry: QueueEntry): void {
    this.remove(entry);
    const retryAfterMs = Math.round(
      Math.min(Math.max(this.#size * this.#intervalMs, MIN_RETRY_AFTER_MS), MAX_RETRY_AFTER_MS),
    );
    const message = `All workers are busy and ${this.#size} calls wait already, which is the limit (maxWaitingCalls). Retry in ${retryAfterMs} ms`;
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

const LOOK_AHEAD = 256;
const RECHECK_MS = 100;
const MIN_RETRY_AFTER_MS = 100;
const MAX_RETRY_AFTER_MS = 30_000;
