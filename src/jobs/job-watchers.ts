// Serves `watch`, `follow` and `result`. A watcher reads its job again whenever the script announces
// a change on the job's channel. Announcements are lost while Redis is unreachable, so the watcher
// of a running job also polls. Waiting jobs can be far more, and share the poll of `QueuePositions`.
import { EventEmitter } from 'node:events';
import type { Redis } from 'ioredis';
import { RpcError } from '../base/errors/rpc-error.ts';
import { Deferred, waitFor } from '../base/util/wait.ts';
import type { Caller } from './job-access.ts';
import type { JobEvent, JobStatus } from './job-methods.ts';
import type { JobSettings } from './job-options.ts';
import { isOpen, type StoredJob } from './job-record.ts';
import type { JobRedis } from './job-redis.ts';
import { type JobStore, unless } from './job-store.ts';
import { QueuePositions } from './queue-positions.ts';
import { disconnect } from './redis-connection.ts';
import { TIMEOUT_MS } from './redis-timeouts.ts';
import { decode, errorOf, toStatus } from './stored-call.ts';

export interface WatchOptions {
  readonly caller: Caller;
  /** The index of the first item to yield. `result` yields only the last item of a success. */
  readonly from: number | 'result';
  readonly signal: AbortSignal | undefined;
  /** 0 for none. */
  readonly timeoutMs: number;
}

/**
 * The states are open, draining (after {@link drain}) and closed. While draining, `result` still
 * reads a job that has ended, because a node's last requests may need it. Nothing waits any more.
 */
export class JobWatchers {
  readonly #settings: JobSettings;
  readonly #store: JobStore;
  readonly #positions: QueuePositions;
  readonly #subscriber: Redis;
  /** Emits the name of a job's channel when that job has changed. */
  readonly #changes = new EventEmitter().setMaxListeners(0);
  #state: 'open' | 'draining' | 'closed' = 'open';

  constructor(settings: JobSettings, store: JobStore, redis: JobRedis) {
    this.#settings = settings;
    this.#store = store;
    this.#positions = new QueuePositions(store);
    this.#subscriber = redis.openConnection({ lazyConnect: true });
    this.#subscriber.on('message', (channel) => this.#changes.emit(channel));
  }

  /** Yields a job's items as they arrive, and throws its error. */
  async *watch(id: string, options: WatchOptions): AsyncGenerator<never, void> {
    const { method } = this.#settings;
    for await (const { job, isLast } of this.#snapshots(id, options)) {
      for (const item of job.readItems) yield await this.#decodeItem(item);
      if (isLast && job.state !== 'succeeded') throw await errorOf(job, method);
    }
  }

  /** Yields a job's items and its changes of state and position. A final status follows all items. */
  async *follow(
    id: string,
    options: WatchOptions & { readonly from: number },
  ): AsyncGenerator<JobEvent<never, never, never>> {
    let nextIndex = options.from;
    let shown: JobStatus<never> | undefined;
    for await (const { job, isLast } of this.#snapshots(id, options)) {
      const status = toStatus<never>(job);
      if (isOpen(job) && isNews(status, shown)) {
        shown = status;
        yield { kind: 'status', status, nextIndex };
      }
      for (const item of job.readItems) {
        yield { kind: 'item', item: await this.#decodeItem(item), nextIndex: ++nextIndex };
      }
      if (!isLast) continue;
      yield { kind: 'status', status, nextIndex };
      if (job.state === 'failed') throw await errorOf(job, this.#settings.method);
    }
  }

  /** Ends the watchers with `UNAVAILABLE`, so that pages continue at another gateway. */
  drain(): void {
    if (this.#state === 'open') this.#state = 'draining';
    for (const channel of this.#changes.eventNames()) this.#changes.emit(channel);
  }

  close(): void {
    this.#state = 'closed';
    this.drain();
    this.#positions.close();
    disconnect(this.#subscriber);
  }

  /** Yields the job with its next items after each change, until it has ended and has no more items. */
  async *#snapshots(id: string, options: WatchOptions): AsyncGenerator<Snapshot> {
    const { clock } = this.#settings.host.runtime;
    const { caller, signal, timeoutMs } = options;
    const deadline = clock.now() + (timeoutMs || Number.POSITIVE_INFINITY);
    const wait: Wait = (event, maxMs) => waitFor(event, { clock, signal, ms: Math.min(maxMs, deadline - clock.now()) });
    let from = options.from;
    let change = new Deferred<void>();
    const unsubscribe = this.#subscribe(id, () => change.resolve());
    try {
      for (;;) {
        this.#expectWatching(options, deadline);
        // The promise exists before the read, so that a change during the read is not missed.
        change = new Deferred();
        // A watcher outlasts an outage of Redis.
        const job = await this.#awaitRead(unless('UNAVAILABLE', this.#read(id, caller, from)), options, deadline);
        if (job !== undefined) {
          if (from !== 'result') from += job.readItems.length;
          const hasMoreItems = from !== 'result' && from < job.items;
          const isLast = !isOpen(job) && !hasMoreItems;
          yield { job, isLast };
          if (isLast) return;
          if (hasMoreItems) continue;
        }
        if (this.#state !== 'open') throw closedError();
        if (job?.state === 'waiting') yield* this.#moves(job, change.promise, wait);
        else await wait(change.promise, job === undefined ? POLL_IN_OUTAGE_MS : POLL_MS);
      }
    } catch (error) {
      throw RpcError.from(error);
    } finally {
      unsubscribe();
    }
  }

  /** Yields a waiting job at each new position, without reading it, until it must be read again. */
  async *#moves(job: StoredJob, change: Promise<void>, wait: Wait): AsyncGenerator<Snapshot> {
    let position = job.position;
    let mustRead = false;
    let news = new Deferred<void>();
    const onNews = (newPosition?: number): void => {
      if (newPosition === undefined) mustRead = true;
      else position = newPosition;
      news.resolve();
    };
    void change.then(() => onNews());
    const untrack = this.#positions.track(job, onNews);
    try {
      while ((await wait(news.promise, Number.POSITIVE_INFINITY)) === 'done' && !mustRead) {
        news = new Deferred();
        yield { job: { ...job, position, readItems: [] }, isLast: false };
      }
    } finally {
      untrack();
    }
  }

  async #decodeItem(item: Buffer): Promise<never> {
    try {
      return (await decode(this.#settings.method.response, item)) as never;
    } catch (error) {
      throw RpcError.from(error);
    }
  }

  #expectWatching({ from, signal, timeoutMs }: WatchOptions, deadline: number): void {
    if (signal?.aborted)
      throw new RpcError('CANCELLED', 'The wait for the job was cancelled', { cause: signal.reason });
    if (this.#settings.host.runtime.clock.now() >= deadline) {
      throw new RpcError('DEADLINE_EXCEEDED', `The job has not ended within ${timeoutMs} ms`);
    }
    const mayRead = this.#state === 'open' || (this.#state === 'draining' && from === 'result');
    if (!mayRead) throw closedError();
  }

  /**
   * A read can wait behind large commands for longer than its caller allows. It is not cut off at
   * the deadline itself, because a short `timeoutMs` would then fail for a job that has ended.
   */
  async #awaitRead<T>(read: Promise<T>, options: WatchOptions, deadline: number): Promise<T> {
    const limits = { clock: this.#settings.host.runtime.clock, ms: TIMEOUT_MS, signal: options.signal };
    while ((await waitFor(read, limits)) !== 'done') this.#expectWatching(options, deadline);
    return read;
  }

  async #read(id: string, caller: Caller, from: number | 'result'): Promise<StoredJob> {
    const job = await this.#store.read(id, caller, from);
    await this.#store.expectDefinition(job.fingerprint);
    return job;
  }

  /** Calls `listener` after changes of the job, and returns the function that ends this. */
  #subscribe(id: string, listener: () => void): () => void {
    const channel = this.#store.keyOf(id);
    this.#changes.on(channel, listener);
    // The job may have changed before the subscription began. If it fails, the watcher only polls.
    this.#subscriber.subscribe(channel).then(listener, () => undefined);
    return () => {
      this.#changes.off(channel, listener);
      // This fails only if the connection is gone, and with it the subscription.
      if (this.#changes.listenerCount(channel) === 0) this.#subscriber.unsubscribe(channel).catch(() => undefined);
    };
  }
}

/** The number of items is no news, because the items have events of their own. */
function isNews(status: JobStatus<never>, shown: JobStatus<never> | undefined): boolean {
  if (status.state !== shown?.state) return true;
  return status.position !== shown.position || status.firstItemOfRun !== shown.firstItemOfRun;
}

interface Snapshot {
  readonly job: StoredJob;
  /** Whether the job has ended, and this snapshot has its last items. */
  readonly isLast: boolean;
}

/** Waits for an event, at most until the watcher's signal or deadline. */
type Wait = (event: Promise<void>, maxMs: number) => Promise<'done' | 'timeout' | 'aborted'>;

export function closedError(): RpcError {
  return new RpcError('UNAVAILABLE', 'These jobs have been closed in this process');
}

const POLL_MS = 2_000;
const POLL_IN_OUTAGE_MS = 500;
