import { type DeadlineEntry, type DeadlineTimer, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { Frame } from '../wire/frame.ts';
import { InboundMessages } from './inbound.ts';
import type { FrameLane } from './lane.ts';
import { OutboundMessages } from './outbound.ts';
import type { SendScheduler } from './send-scheduler.ts';
import { InboundWhole, type UnfinishedMessages } from './unfinished-messages.ts';

/** An entry of a {@link CallTable}. */
export interface TableEntry<T> {
  readonly id: number;
  /** The next entry in the same bucket; set by the table. */
  nextInTable: T | undefined;
}

/**
 * The calls in flight of one connection, by id: a hash table whose chains run through the calls
 * themselves, so that adding and removing allocate nothing and take constant time. Fibonacci
 * hashing (Knuth, The Art of Computer Programming, volume 3, section 6.4) spreads the ids:
 * consecutive ones, which clients use, never share a bucket.
 *
 * A `Map` would do, but when entries come and go all the time it rehashes into a new table again
 * and again, and old tables that were promoted keep finished calls alive until a full collection.
 * Measured at 256 calls in flight: a third of the client's time.
 */
export class CallTable<T extends TableEntry<T>> {
  #places: (T | undefined)[] = emptyPlaces(MIN_PLACES);
  #shift = shiftFor(MIN_PLACES);
  #size = 0;
  readonly #factor: number;

  /**
   * When a peer chooses the ids, it must not know the seed: it could choose ids that all share one
   * bucket.
   */
  constructor(seed = 0) {
    this.#factor = GOLDEN ^ (seed << 1);
  }

  get size(): number {
    return this.#size;
  }

  get(id: number): T | undefined {
    let entry = this.#places[Math.imul(id, this.#factor) >>> this.#shift];
    while (entry !== undefined && entry.id !== id) entry = entry.nextInTable;
    return entry;
  }

  has(id: number): boolean {
    return this.get(id) !== undefined;
  }

  /** Adds a call whose id is not in the table. */
  add(entry: T): void {
    if (this.#size === this.#places.length) this.#resize(this.#size * 2);
    this.#place(entry);
    this.#size++;
  }

  /** Removes the call with this id, if there is one. */
  delete(id: number): void {
    const places = this.#places;
    const place = Math.imul(id, this.#factor) >>> this.#shift;
    let before: T | undefined;
    let entry = places[place];
    while (entry !== undefined && entry.id !== id) {
      before = entry;
      entry = entry.nextInTable;
    }
    if (entry === undefined) return;
    if (before === undefined) places[place] = entry.nextInTable;
    else before.nextInTable = entry.nextInTable;
    entry.nextInTable = undefined;
    this.#size--;
    if (this.#size === 0 && places.length > LARGE_PLACES) this.#resize(MIN_PLACES);
  }

  /** The calls as they are now, in no particular order. */
  values(): T[] {
    const entries: T[] = [];
    for (const first of this.#places)
      for (let entry = first; entry !== undefined; entry = entry.nextInTable) entries.push(entry);
    return entries;
  }

  clear(): void {
    for (const entry of this.values()) entry.nextInTable = undefined;
    this.#size = 0;
    this.#resize(MIN_PLACES);
  }

  #place(entry: T): void {
    const place = Math.imul(entry.id, this.#factor) >>> this.#shift;
    entry.nextInTable = this.#places[place];
    this.#places[place] = entry;
  }

  #resize(places: number): void {
    const entries = this.#size === 0 ? [] : this.values();
    this.#places = emptyPlaces(places);
    this.#shift = shiftFor(places);
    for (const entry of entries) this.#place(entry);
  }
}

function emptyPlaces<T>(count: number): (T | undefined)[] {
  return new Array<T | undefined>(count).fill(undefined);
}

/** The hash's upper bits are its best. */
function shiftFor(places: number): number {
  return Math.clz32(places) + 1;
}

/** 2^32 divided by the golden ratio. */
const GOLDEN = 0x9e37_79b1;

/** Powers of two. */
const MIN_PLACES = 64;
const LARGE_PLACES = 4_096;

/**
 * Ends the calls of one connection at their deadlines.
 *
 * Nearly every call ends long before its deadline, so a deadline must cost next to nothing. Only
 * calls whose deadline is near wait in the heap of the process. A sweep over the connection's calls
 * finds the others before they are due, about every quarter of a second at most.
 */
export class CallDeadlines implements DeadlineEntry {
  /** The time of the next sweep. */
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly #timer: DeadlineTimer;
  readonly #calls: { values(): readonly Call[] };

  /** `calls` are the calls in flight. */
  constructor(timer: DeadlineTimer, calls: { values(): readonly Call[] }) {
    this.#timer = timer;
    this.#calls = calls;
  }

  /** A call begins, `remainingMs` before its `deadlineAt`. */
  begin(call: Call, remainingMs: number): void {
    if (remainingMs < NEAR_MS) this.#timer.add(call);
    else if (call.deadlineAt - AHEAD_MS < this.deadlineAt) this.#sweepAt(call.deadlineAt - AHEAD_MS);
  }

  /** The call has ended. */
  end(call: Call): void {
    this.#timer.remove(call);
  }

  /** The connection has ended, and every call with it. */
  stop(): void {
    this.#timer.remove(this);
    this.deadlineAt = Number.POSITIVE_INFINITY;
  }

  /**
   * Sweeps: the timer takes over calls whose deadline is near, and the next sweep finds the others.
   */
  onDeadline(now: number): void {
    let earliest = Number.POSITIVE_INFINITY;
    for (const call of this.#calls.values()) {
      if (call.heapIndex !== NOT_IN_HEAP) continue;
      if (call.deadlineAt - now < NEAR_MS) this.#timer.add(call);
      else if (call.deadlineAt < earliest) earliest = call.deadlineAt;
    }
    this.deadlineAt = Number.POSITIVE_INFINITY;
    if (earliest !== Number.POSITIVE_INFINITY) this.#sweepAt(earliest - AHEAD_MS);
  }

  #sweepAt(at: number): void {
    this.deadlineAt = at;
    this.#timer.add(this);
  }
}

/** A call with less time than this waits in the timer's heap. */
const NEAR_MS = 512;

/**
 * How long before the first deadline the sweep runs. Half of {@link NEAR_MS}, so that a late timer
 * does no harm.
 */
const AHEAD_MS = 256;

/**
 * What client and server keep of a call. What a small unary call does not need is made only when it
 * is needed, but all fields exist from the start, so that all calls have one shape.
 */
export abstract class Call implements DeadlineEntry {
  /** Unique among the calls of the connection that have not ended. */
  id = 0;
  /**
   * Carries the frames of the call, unless its {@link outbound} has moved; set when the call
   * starts.
   */
  lane: FrameLane | undefined = undefined;
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex = -1;
  nextInTable: this | undefined = undefined;
  /** Sends messages that need credit. */
  outbound: OutboundMessages | undefined = undefined;
  /** Receives the messages of a stream. */
  inbound: InboundMessages | undefined = undefined;
  /** Receives a request or response of several frames. */
  whole: InboundWhole | undefined = undefined;
  /** Ended on this side: nothing may be sent, and what arrives is dropped. */
  isEnded = false;

  /** The lane for a frame that must follow the messages that this side has sent. */
  get sendLane(): FrameLane {
    return this.outbound?.lane ?? (this.lane as FrameLane);
  }

  abstract onDeadline(now: number): void;

  /** After `sendMessage` returned false: the next message may be sent. */
  onWritable(): void {}

  /**
   * Prepares a call that is not unary for its streams, seen from this side. It counts as load of
   * its lane until it ends.
   */
  openStreams(connection: CallChannels, streams: { readonly out: boolean; readonly in: boolean }): void {
    const lane = this.lane as FrameLane;
    if (streams.out) this.outbound = new OutboundMessages(connection.sending, lane, this.id, () => this.onWritable());
    if (streams.in) {
      this.inbound = new InboundMessages(connection.unfinished, lane, this.id);
      // The method may have been registered after the connection was opened.
      connection.prepareForStreams();
    }
    lane.load++;
  }

  /**
   * Sends the rest of a REQUEST or RESPONSE that was begun at `start` and does not fit one frame.
   * All of it takes the bulk lane, if there is one.
   */
  sendInParts(connection: CallChannels, start: number): void {
    const lane = this.lane as FrameLane;
    this.outbound = new OutboundMessages(connection.sending, lane.bulkLane, this.id);
    this.outbound.sendInParts(lane, start);
  }

  /**
   * Takes the first frame of a request or response whose message, from `start` on, is incomplete or
   * too large.
   */
  receiveFirst(connection: CallChannels, frame: Frame, start: number): 'complete' | 'partial' | 'tooLarge' {
    this.whole = new InboundWhole(connection.unfinished, this.lane as FrameLane, this.id);
    return this.whole.takeFirst(frame, start);
  }

  /**
   * Takes a MESSAGE frame. After `complete`, the message is in {@link whole}; `unexpected` means
   * that the call takes none.
   */
  receive(frame: Frame): 'ok' | 'partial' | 'complete' | 'overdrawn' | 'tooLarge' | 'unexpected' {
    if (this.inbound) return this.inbound.receive(frame);
    return this.whole ? this.whole.takeNext(frame) : 'unexpected';
  }
}

/** The parts of a connection that messages go through. */
export interface CallChannels {
  readonly sending: SendScheduler;
  readonly unfinished: UnfinishedMessages;
  prepareForStreams(): void;
}
