import { AsyncResource } from 'node:async_hooks';
import { expectInteger, expectNames, expectNumber, invalidArgument } from '../../base/errors/expect.ts';
import { explain } from '../../base/errors/explain.ts';
import type { Clock, Logger, ScheduledTask } from '../../base/interfaces/environment.ts';
import { Queue } from '../../base/util/lists.ts';
import type { MembershipEvent } from '../../gossip/swim/effects.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { settleQuietly } from '../../rpc/streams/iteration.ts';
import { type ClusterEvent, isAboutPresence, netEvents } from './net-events.ts';

/** How a listener gets events. */
export interface SubscribeOptions {
  /**
   * Milliseconds for which changes are collected before the listener gets their net result. Several
   * changes of a node become one event, or no event if the node ends in its previous state. At most
   * 60,000; 0 delivers each change at once. A higher value means fewer events during churn, but
   * they arrive later. Default: `tuning.eventCoalesceMs` of the cluster.
   */
  readonly coalesceMs?: number;
}

/** How an iterator gets events. */
export interface EventsOptions extends SubscribeOptions {
  /**
   * How many unread events are buffered, at about 500 bytes each. A higher value tolerates a slower
   * reader. Default 1000.
   */
  readonly capacity?: number;
}

/** All known nodes, and the version of the member list from which they were read. */
interface NodeSnapshot {
  readonly nodes: readonly NodeInfo[];
  readonly version: number;
}

/** Delivers membership events to listeners and to async iterators. */
export class EventHub {
  readonly #runtime: Pick<Runtime, 'clock' | 'logger'>;
  readonly #takeSnapshot: () => NodeSnapshot;
  readonly #coalesceMs: number;
  readonly #listeners = new Set<Subscription>();
  readonly #iterators = new Set<EventIterator>();
  #eventVersion = 0;
  #hasEndedIterators = false;
  #isClosed = false;

  /** `coalesceMs` is the default for subscriptions that do not set their own value. */
  constructor(runtime: Pick<Runtime, 'clock' | 'logger'>, snapshot: () => NodeSnapshot, coalesceMs = 0) {
    this.#runtime = runtime;
    this.#takeSnapshot = snapshot;
    this.#coalesceMs = coalesceMs;
  }

  subscribe(listener: (event: ClusterEvent) => void, options: SubscribeOptions = {}): () => void {
    if (typeof listener !== 'function') throw invalidArgument('listener', 'a function that takes an event', listener);
    expectNames('', options, { coalesceMs: true });
    const { coalesceMs = this.#coalesceMs } = options;
    expectCoalesceMs('coalesceMs', coalesceMs);
    if (this.#isClosed) return () => {};
    const { clock, logger } = this.#runtime;
    const boundListener = AsyncResource.bind(listener);
    const deliverEvent = (event: ClusterEvent): void => {
      // An earlier listener of the same event may have unsubscribed this listener.
      if (this.#listeners.has(subscription)) callListener(logger, event.kind, () => boundListener(event));
    };
    const coalescingWindow =
      coalesceMs > 0 ? new EventWindow({ clock, forMs: coalesceMs, deliver: deliverEvent }) : undefined;
    const subscription: Subscription = {
      deliver: coalescingWindow ? (event) => coalescingWindow.add(event) : deliverEvent,
      window: coalescingWindow,
    };
    this.#listeners.add(subscription);
    return () => {
      this.#listeners.delete(subscription);
      coalescingWindow?.clear();
    };
  }

  /**
   * Returns an iterator over a snapshot and all later events. A reader that falls `capacity` events
   * behind loses them and gets `eventsDropped` with a new snapshot.
   * @throws RpcError `INVALID_ARGUMENT`
   */
  events(options: EventsOptions = {}): AsyncIterableIterator<ClusterEvent> {
    expectNames('', options, { capacity: true, coalesceMs: true });
    const { capacity = 1_000, coalesceMs = this.#coalesceMs } = options;
    expectInteger('capacity', capacity, 1);
    if (capacity > MAX_QUEUE_CAPACITY)
      throw invalidArgument(
        'capacity',
        `at most ${MAX_QUEUE_CAPACITY}, to limit the memory for a stuck reader`,
        capacity,
      );
    expectCoalesceMs('coalesceMs', coalesceMs);
    const onClose = (): void => void this.#iterators.delete(iterator);
    const iterator = new EventIterator({
      clock: this.#runtime.clock,
      capacity,
      coalesceMs,
      snapshot: this.#takeSnapshot,
      onClose,
    });
    if (this.#hasEndedIterators) iterator.close();
    else this.#iterators.add(iterator);
    return iterator;
  }

  /**
   * Delivers an event. `version` is the version of the member list after the event. Omit it for
   * events that do not change the member list.
   */
  emit(event: MembershipEvent, version: number = this.#eventVersion): void {
    this.#eventVersion = Math.max(this.#eventVersion, version);
    const versionedEvent: ClusterEvent = { ...event, version: this.#eventVersion };
    for (const iterator of this.#iterators) iterator.push(versionedEvent);
    for (const { deliver } of [...this.#listeners]) deliver(versionedEvent);
  }

  /**
   * Ends all current and future iterators, so that handlers reading them do not hold up a closing
   * server.
   */
  endIterators(): void {
    this.#hasEndedIterators = true;
    for (const iterator of [...this.#iterators]) iterator.close();
  }

  /**
   * Delivers the events that are still being collected, ends every iterator and drops all
   * listeners.
   */
  close(): void {
    this.#isClosed = true;
    this.endIterators();
    for (const { window } of [...this.#listeners]) window?.flush();
    this.#listeners.clear();
  }
}

/**
 * Validates the time for which events are collected.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectCoalesceMs(name: string, value: unknown): asserts value is number {
  expectNumber(name, value, 0);
  if (value > MAX_COALESCE_MS)
    throw invalidArgument(name, `at most ${MAX_COALESCE_MS}, so that no change is held back for long`, value);
}

/**
 * Calls a listener of the application. An exception is only logged, so that it cannot disturb the
 * other listeners or the membership protocol.
 */
export function callListener(logger: Logger, event: string, listener: () => unknown): void {
  settleQuietly(listener, (error) => logger.error('a membership listener threw', { event, error: explain(error) }));
}

interface Subscription {
  readonly deliver: (event: ClusterEvent) => void;
  readonly window: EventWindow | undefined;
}

const MAX_COALESCE_MS = 60_000;
const MAX_QUEUE_CAPACITY = 1_000_000;

interface EventIteratorOptions {
  readonly clock: Clock;
  readonly capacity: number;
  readonly coalesceMs: number;
  readonly snapshot: () => NodeSnapshot;
  readonly onClose: () => void;
}

/**
 * The events of one reader: first a snapshot of all nodes, and then the changes. If the reader
 * falls too far behind, a new snapshot replaces its unread events.
 */
class EventIterator implements AsyncIterableIterator<ClusterEvent> {
  readonly #options: EventIteratorOptions;
  readonly #eventQueue = new Queue<ClusterEvent>();
  readonly #coalescingWindow: EventWindow | undefined;
  #firstEvent: ClusterEvent | undefined;
  /** The version of the last snapshot that the reader got. */
  #knownVersion: number;
  #droppedCount = 0;
  readonly #waitingReaders: ((result: IteratorResult<ClusterEvent>) => void)[] = [];
  #isClosed = false;

  constructor(options: EventIteratorOptions) {
    this.#options = options;
    const { clock, coalesceMs: forMs } = options;
    if (forMs > 0)
      this.#coalescingWindow = new EventWindow({ clock, forMs, deliver: (event) => this.#offerEvent(event) });
    this.#firstEvent = { kind: 'snapshot', ...options.snapshot() };
    this.#knownVersion = this.#firstEvent.version;
  }

  /**
   * Adds an event, unless the reader's last snapshot already includes the change. That can happen
   * because the member list is updated before its events are delivered.
   */
  push(event: ClusterEvent): void {
    const isKnownVersion = event.version <= this.#knownVersion;
    if (isKnownVersion && isAboutPresence(event)) return;
    const adjustedEvent = isKnownVersion ? { ...event, version: this.#knownVersion } : event;
    if (this.#coalescingWindow) this.#coalescingWindow.add(adjustedEvent);
    else this.#offerEvent(adjustedEvent);
  }

  next(): Promise<IteratorResult<ClusterEvent>> {
    const event = this.#takeDroppedEvent() ?? this.#takeFirstEvent() ?? this.#eventQueue.shift();
    if (event) return Promise.resolve({ value: event, done: false });
    if (this.#isClosed) return Promise.resolve({ value: undefined, done: true });
    return new Promise((resolve) => this.#waitingReaders.push(resolve));
  }

  return(): Promise<IteratorResult<ClusterEvent>> {
    this.#coalescingWindow?.clear();
    this.#eventQueue.clear();
    this.#firstEvent = undefined;
    this.#droppedCount = 0;
    this.close();
    return Promise.resolve({ value: undefined, done: true });
  }

  /** Accepts no more events. Events that are already queued can still be read. */
  close(): void {
    if (this.#isClosed) return;
    this.#coalescingWindow?.flush();
    this.#isClosed = true;
    this.#options.onClose();
    for (const resolve of this.#waitingReaders.splice(0)) resolve({ value: undefined, done: true });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #offerEvent(event: ClusterEvent): void {
    const waitingReader = this.#waitingReaders.shift();
    if (waitingReader) return waitingReader({ value: event, done: false });
    if (this.#droppedCount === 0 && this.#eventQueue.length < this.#options.capacity)
      return this.#eventQueue.push(event);
    // The reader will get a new snapshot. Drop the queued events too, because they are older than
    // that snapshot and must not be delivered after it.
    this.#droppedCount += 1 + this.#eventQueue.length;
    this.#eventQueue.clear();
    this.#firstEvent = undefined;
  }

  #takeFirstEvent(): ClusterEvent | undefined {
    const firstEvent = this.#firstEvent;
    this.#firstEvent = undefined;
    return firstEvent;
  }

  #takeDroppedEvent(): ClusterEvent | undefined {
    if (this.#droppedCount === 0) return undefined;
    // Drop the events that are being coalesced too, because the snapshot includes their changes.
    const droppedCount = this.#droppedCount + (this.#coalescingWindow?.clear() ?? 0);
    this.#droppedCount = 0;
    const { nodes, version } = this.#options.snapshot();
    this.#knownVersion = version;
    return { kind: 'eventsDropped', count: droppedCount, nodes, version };
  }
}

interface EventWindowOptions {
  readonly clock: Clock;
  readonly forMs: number;
  readonly deliver: (event: ClusterEvent) => void;
}

/**
 * Coalesces the events of one subscriber: collects events for `forMs` after the first event, and
 * then delivers their net result.
 */
class EventWindow {
  readonly #options: EventWindowOptions;
  #collectedEvents: ClusterEvent[] = [];
  #flushTimer: ScheduledTask | undefined;

  constructor(options: EventWindowOptions) {
    this.#options = options;
  }

  add(event: ClusterEvent): void {
    const { clock, forMs } = this.#options;
    this.#collectedEvents.push(event);
    if (this.#collectedEvents.length >= MAX_COLLECTED_EVENTS) this.flush();
    else this.#flushTimer ??= clock.schedule(forMs, () => this.flush(), { unref: true });
  }

  flush(): void {
    const collectedEvents = this.#collectedEvents;
    this.clear();
    for (const event of netEvents(collectedEvents)) this.#options.deliver(event);
  }

  clear(): number {
    const clearedCount = this.#collectedEvents.length;
    this.#flushTimer?.cancel();
    this.#flushTimer = undefined;
    this.#collectedEvents = [];
    return clearedCount;
  }
}

/**
 * Collected events are delivered early when they reach this number, which takes a few megabytes.
 */
const MAX_COLLECTED_EVENTS = 10_000;
