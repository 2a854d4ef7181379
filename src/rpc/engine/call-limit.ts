import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { onAbort } from '../../base/util/abort.ts';
import { Deferred } from '../../base/util/wait.ts';
import { type Metadata, metadataText, NO_METADATA } from '../wire/metadata.ts';
import { PRIORITY_KEY } from '../wire/payloads.ts';
import type { AdaptiveLimit } from './adaptive-limit.ts';

/**
 * A concurrency limit for all calls of a server, or for those of one service. A client whose call
 * was refused can queue for a slot. The queue is ordered by priority, and then by arrival.
 */
export class CallLimit {
  /** How many calls are being served, not counting the methods that are always accepted. */
  inFlight = 0;
  /** How many of the calls in flight are streams. Counted only for the limit of a service. */
  streams = 0;
  #maxCalls: number | AdaptiveLimit;
  /**
   * The clients that were refused and are waiting for a slot, in the order in which they get one.
   */
  readonly #waitingClients: WaitingClient[] = [];
  readonly #reservedClients = new Set<WaitingClient>();
  /**
   * A waiting client gets a slot while running calls plus reserved slots are below the limit times
   * this factor.
   *
   * The factor is normally 1. A high-priority call may exceed an adaptive limit, for example by a
   * factor of 1.5. The factor of the most recently admitted call then applies to waiting clients
   * too. Otherwise one high-priority client could keep the count above the limit and starve them.
   */
  #reservationFactor = 1;

  readonly #clock: Clock;
  /** Runs while an adaptive limit is reached and no call ends. */
  #stuckTimer: ScheduledTask | undefined;

  constructor(max: number | AdaptiveLimit, clock: Clock) {
    this.#maxCalls = max;
    this.#clock = clock;
  }

  /** Changes the limit. Calls in flight continue, and count against the new limit. */
  resize(max: number | AdaptiveLimit): void {
    this.#maxCalls = max;
    this.#reservationFactor = 1;
    this.#stuckTimer?.cancel();
    this.#stuckTimer = undefined;
    this.#reserveFreeSlots();
  }

  /** Whether clients wait for a slot. */
  get hasWaiting(): boolean {
    return this.#waitingClients.length > 0;
  }

  /** The limit if it is a fixed number, or undefined if it is adaptive. */
  get fixedMax(): number | undefined {
    return typeof this.#maxCalls === 'number' ? this.#maxCalls : undefined;
  }

  /** The current limit as a whole number, for reports to operators. */
  get capacity(): number {
    return Math.ceil(this.#currentMaxCalls);
  }

  /** Whether a call must be refused. */
  get isFull(): boolean {
    return this.inFlight >= this.#currentMaxCalls;
  }

  get #currentMaxCalls(): number {
    return typeof this.#maxCalls === 'number' ? this.#maxCalls : this.#maxCalls.max;
  }

  /**
   * Returns whether a new call from `peer` must be refused. Slots that are reserved for other
   * clients count as occupied. With an adaptive limit, the call's priority raises or lowers the
   * limit that applies to it, by up to a half.
   */
  isFullFor(peer: object, metadata: Metadata = NO_METADATA): boolean {
    let { inFlight } = this;
    if (this.#reservedClients.size > 0)
      for (const client of this.#reservedClients) if (client.peer !== peer) inFlight++;
    if (typeof this.#maxCalls === 'number') return inFlight >= this.#maxCalls;
    const limitFactor = 1 + PRIORITY_HEADROOM * importanceOf(metadata);
    if (inFlight < this.#maxCalls.max * limitFactor) {
      this.#reservationFactor = Math.max(1, limitFactor);
      return false;
    }
    this.#maxCalls.recordLimitReached();
    this.#watchForStuck();
    return true;
  }

  /** Whether a slot is reserved for this client. */
  hasReserved(peer: object): boolean {
    return this.#reservedClients.size > 0 && this.#reservationOf(peer) !== undefined;
  }

  /** Ends a reservation of `peer`, because a call from that client has been admitted or refused. */
  endReservation(peer: object): void {
    this.#reservationOf(peer)?.leave();
  }

  #reservationOf(peer: object): WaitingClient | undefined {
    for (const client of this.#reservedClients) if (client.peer === peer) return client;
    return undefined;
  }

  #watchForStuck(): void {
    const [maxCalls, clock] = [this.#maxCalls, this.#clock];
    if (typeof maxCalls === 'number') return;
    const addSlot = (): void => {
      this.#stuckTimer = undefined;
      maxCalls.addSlot(clock.now(), this.streams);
      this.#reserveFreeSlots();
    };
    this.#stuckTimer ??= clock.schedule(maxCalls.stuckMs, addSlot, { unref: true });
  }

  /**
   * Called when a call is about to end. If the call has a higher priority than every waiting
   * client, its slot is briefly reserved for the client that made it. That client may have another
   * urgent call, which it can send only after it has received the response. The reservation lasts
   * for a quarter of the call's `durationMs`, and 100 ms at most.
   */
  keepIfUrgent(call: { readonly peer: object; readonly metadata: Metadata }, durationMs: number): void {
    const [nextWaitingClient] = this.#waitingClients;
    if (nextWaitingClient === undefined || priorityOf(call.metadata) <= nextWaitingClient.priority) return;
    const releaseReservation = (): void => {
      expiryTimer.cancel();
      this.#reservedClients.delete(client);
      this.#reserveFreeSlots();
    };
    const client: WaitingClient = {
      peer: call.peer,
      priority: 0,
      reservation: new Deferred(),
      leave: releaseReservation,
    };
    const expiryTimer = this.#clock.schedule(Math.min(durationMs / 4, MAX_URGENT_RESERVATION_MS), releaseReservation, {
      unref: true,
    });
    this.#reservedClients.add(client);
  }

  /**
   * Frees the slot of a call that has ended. If `endedAt` is given, an adaptive limit also records
   * the call's duration. Times are monotonic milliseconds.
   */
  callEnded(startedAt = 0, endedAt?: number, isAbandoned = false): void {
    this.inFlight--;
    if (typeof this.#maxCalls !== 'number') {
      this.#stuckTimer?.cancel();
      this.#stuckTimer = undefined;
      this.#maxCalls.recordSlotFreed(startedAt);
      if (endedAt !== undefined) this.#maxCalls.recordDuration(startedAt, endedAt, isAbandoned);
    }
    if (this.hasWaiting) this.#reserveFreeSlots();
  }

  /**
   * Queues a client for a slot, and yields once when a slot has been reserved for it. The
   * reservation lasts until the client's call arrives, the client stops iterating, or one of the
   * signals aborts. Without reservations, a client whose call has just ended would always win the
   * free slot with its next call, and the waiting clients would starve.
   */
  async *waitForSlot({ peer, signals, priority = 0 }: SlotRequest): AsyncGenerator<undefined, undefined> {
    if (signals.some(({ aborted }) => aborted)) return undefined;
    const hasLeft = new Deferred<void>();
    // Each abort signal calls this function directly. The `finally` block below also calls it, but
    // that block may not run in time: the generator stays suspended at `yield` for as long as the
    // client grants no flow-control credit.
    const leaveQueue = (): void => {
      hasLeft.resolve();
      const index = this.#waitingClients.indexOf(client);
      if (index >= 0) this.#waitingClients.splice(index, 1);
      this.#reservedClients.delete(client);
      this.#reserveFreeSlots();
    };
    const client: WaitingClient = { peer, priority, reservation: new Deferred(), leave: leaveQueue };
    const removeListeners = signals.map((signal) => onAbort(signal, leaveQueue));
    this.#waitingClients.splice(
      this.#waitingClients.findLastIndex((other) => other.priority >= priority) + 1,
      0,
      client,
    );
    this.#reserveFreeSlots();
    try {
      await Promise.race([client.reservation.promise, hasLeft.promise]);
      if (this.#reservedClients.has(client)) yield undefined;
      await hasLeft.promise;
      return undefined;
    } finally {
      for (const removeListener of removeListeners) removeListener();
      leaveQueue();
    }
  }

  #reserveFreeSlots(): void {
    while (this.hasWaiting) {
      if (this.inFlight + this.#reservedClients.size >= this.#currentMaxCalls * this.#reservationFactor)
        return this.#watchForStuck();
      const client = this.#waitingClients.shift() as WaitingClient;
      this.#reservedClients.add(client);
      client.reservation.resolve();
    }
  }
}

interface SlotRequest {
  readonly peer: object;
  readonly signals: readonly AbortSignal[];
  /** The priority of the most urgent call that is waiting at the client. */
  readonly priority?: number;
}

interface WaitingClient {
  /** Identifies the client's connection. */
  readonly peer: object;
  readonly priority: number;
  readonly reservation: Deferred<void>;
  readonly leave: () => void;
}

/** Returns the priority in a call's metadata, or 0 if the call has none. */
export function priorityOf(metadata: Metadata): number {
  return (metadata !== NO_METADATA && Number(metadataText(metadata, PRIORITY_KEY))) || 0;
}

/** Maps a call's priority to a number between -1 and 1. Returns 0 for a call without a priority. */
function importanceOf(metadata: Metadata): number {
  const priority = priorityOf(metadata);
  return Number.isFinite(priority) ? priority / (1 + Math.abs(priority)) : 0;
}

const MAX_URGENT_RESERVATION_MS = 100;

/**
 * The fraction by which an adaptive limit is raised for calls of the highest priority, and lowered
 * for calls of the lowest.
 */
const PRIORITY_HEADROOM = 0.5;
