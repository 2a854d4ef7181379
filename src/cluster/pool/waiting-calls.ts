import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { AnySignal } from '../../base/util/abort.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { type EntryHost, QueueEntry, type QueueKey, type WaitingCall, type WaitLimit } from './queue-entry.ts';
import { FairQueue, type Waiting } from './routing/fair-queue.ts';
import type { Wait } from './routing/learned-limit.ts';

/**
 * Calls that wait for a worker. Whenever one has capacity, the next call goes there. Work waits
 * here and not at the workers, so that a call goes to whichever worker is free first.
 *
 * Not every change is an event: ejections, for example, just run out. So the first call of each
 * queue is also tried regularly, and a missed event only delays it.
 */
export class WaitingCalls implements EntryHost {
  readonly clock: Clock;
  readonly #limit: number;
  /** None is empty. */
  readonly #queues = new Map<QueueKey, CallQueue>();
  /**
   * The same queues by the `nodeId` of their keys, so that a free slot does not try those of other
   * workers.
   */
  readonly #byWorker = new Map<string | undefined, Set<CallQueue>>();
  /** Also the empty ones, which remember an overload. */
  readonly #known = new WeakMap<QueueKey, FairQueue<QueueEntry>>();
  /** Each ends the pause of a call between two attempts. */
  readonly #pauses = new Set<() => void>();
  #size = 0;
  #turns = 0;
  #isClosed = false;
  #recheck: ScheduledTask | undefined;
  /** Calls of one queue may no longer wait for the same workers. */
  #hasNewPools = false;
  /** Average time between two calls that were served, for hints when to retry. */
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
   * Whether a new call has to line up: others wait for the same workers, or the client is closed.
   */
  isAheadOf(call: Pick<WaitingCall<unknown>, 'pool'>): boolean {
    return this.#isClosed || (this.#size > 0 && this.#queues.has(call.pool()));
  }

  /**
   * Waits until the call has begun. Returns undefined when the time is up or the signal aborted.
   * @throws RpcError `RESOURCE_EXHAUSTED` when it is shed, `CANCELLED` when the client is closed;
   * or what `begin` or `moreMs` throws.
   */
  wait<T>(call: WaitingCall<T>, limit: WaitLimit): Promise<T | undefined> {
    if (this.#isClosed) return Promise.reject(closedError());
    const key = call.pool();
    const entry = new QueueEntry(call, limit, this);
    if (call.isFollowUp && this.#size < this.#limit)
      entry.isBack ||= this.#queues.get(key)?.calls.isOverloadedFor(call) === true;
    const queue = this.#add(entry, key);
    // A call that was accepted once is not shed, and one that is about to end must not cost another
    // its place.
    if (this.#size > this.#limit && !call.isBack)
      this.#shed(limit.signal?.aborted || limit.ms <= 0 ? entry : this.#leastImportant(queue, call));
    this.#scheduleRecheck();
    return entry.outcome;
  }

  /** A call has timed out or was cancelled, after it had spent much of its time in this queue. */
  recordLoss(key: QueueKey, call: Waiting & Wait): void {
    this.#known.get(key)?.recordLoss(call, this.clock.now());
  }

  /**
   * Waits between two attempts, until the time is up or the signal aborts. @throws RpcError
   * `CANCELLED` when the client is closed.
   */
  async pause(ms: number, signal: AnySignal | undefined): Promise<void> {
    if (this.#isClosed) throw closedError();
    const closed = new Deferred<void>();
    this.#pauses.add(closed.resolve);
    await waitFor(closed.promise, { clock: this.clock, ms, signal });
    this.#pauses.delete(closed.resolve);
    if (this.#isClosed) throw closedError();
  }

  /** Workers came, went or have other tags. */
  workersChanged(): void {
    this.#hasNewPools = this.#size > 0;
    this.dispatch();
  }

  /**
   * Workers have capacity, or only `nodeId` has: begins as many calls as they take, the highest
   * priority of all queues first.
   */
  dispatch(nodeId?: string): void {
    if (this.#size === 0) return;
    const queues =
      nodeId === undefined
        ? [...this.#queues.values()]
        : [...(this.#byWorker.get(undefined) ?? []), ...(this.#byWorker.get(nodeId) ?? [])];
    const due = new Set(queues.sort((one, other) => one.lastTurn - other.lastTurn));
    for (let priority: number | undefined = Number.POSITIVE_INFINITY; priority !== undefined; )
      priority = this.#dispatchAt(priority, due);
  }

  /**
   * Serves the queues whose first call has at least this priority, round-robin. Returns the next
   * lower priority that waits.
   */
  #dispatchAt(priority: number, due: Set<CallQueue>): number | undefined {
    let lower: number | undefined;
    for (const queue of due) {
      const own = queue.calls.priority;
      if (own === undefined) continue;
      if (own < priority) lower = Math.max(lower ?? own, own);
      else this.#dispatchFrom(queue, due);
    }
    return lower;
  }

  #dispatchFrom(queue: CallQueue, due: Set<CallQueue>): void {
    const now = this.clock.now();
    const first = queue.calls.peek(now) as QueueEntry;
    const mayWait = first.passed < (first.call.maxPassed ?? 0) && first.call.isHomeFull?.() === true;
    const other = mayWait ? queue.calls.findNext(({ call }) => !call.isHomeFull?.(), LOOK_AHEAD) : undefined;
    const entry = other?.tryBegin() ? other : first;
    due.delete(queue);
    if (entry !== first) first.passed++;
    if (entry !== first || first.tryBegin()) {
      this.#leave(entry, 'take');
      this.#noteServed(now);
    } else {
      const moved = this.#move(first);
      if (moved === undefined) return;
      due.add(moved);
    }
    // The other queues are next, and then this one again.
    queue.lastTurn = ++this.#turns;
    due.add(queue);
  }

  /** Moves a call that waits for other workers now than its queue does. Returns its new queue. */
  #move(entry: QueueEntry): CallQueue | undefined {
    const key = entry.call.pool();
    if (key === entry.key || entry.key === undefined) return undefined;
    this.remove(entry);
    return this.#add(entry, key);
  }

  #add(entry: QueueEntry, key: QueueKey): CallQueue {
    let queue = this.#queues.get(key);
    if (queue === undefined) {
      queue = { key, calls: this.#known.get(key) ?? new FairQueue(), lastTurn: ++this.#turns };
      this.#known.set(key, queue.calls);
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
      if (this.#hasNewPools) for (const entry of this.#entries) this.#move(entry);
      this.#hasNewPools = false;
      this.dispatch();
    };
    this.#recheck = this.clock.schedule(RECHECK_MS, recheck, { unref: true });
  }

  /** Ends the calls that wait, and all later ones. */
  close(): void {
    this.#isClosed = true;
    this.#recheck?.cancel();
    for (const end of this.#pauses) end();
    for (const entry of this.#entries) {
      this.remove(entry);
      entry.end({ error: closedError() });
    }
  }

  #noteServed(now: number): void {
    this.#intervalMs += 0.1 * (Math.min(now - this.#lastServedAt, MAX_RETRY_AFTER_MS) - this.#intervalMs);
    this.#lastServedAt = now;
  }

  /**
   * The call to shed: of the service with the most waiting calls, of its lowest priority, its
   * longest queue and its largest tenant, the newest. In a tie, it is the call that has just been
   * `added` to `own`. A higher priority than that is shed only if it has no worker.
   */
  #leastImportant(own: CallQueue, added: Waiting): QueueEntry {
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
  /** When the queue was last served, as a counter for the round-robin. */
  lastTurn: number;
}

function closedError(): RpcError {
  return new RpcError('CANCELLED', 'The cluster client is closed');
}

const LOOK_AHEAD = 256;
const RECHECK_MS = 100;
const MIN_RETRY_AFTER_MS = 100;
const MAX_RETRY_AFTER_MS = 30_000;
