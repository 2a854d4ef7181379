import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { onAbort } from '../../base/util/abort.ts';
import { Deferred } from '../../base/util/wait.ts';
import { type Metadata, metadataText, NO_METADATA } from '../wire/metadata.ts';
import { PRIORITY_KEY } from '../wire/payloads.ts';
import type { AdaptiveLimit } from './adaptive-limit.ts';

/**
 * Limits how many calls are served at once: all of a server, or those of a service. Clients that
 * were refused can wait for a slot: the highest priority first, and then in order.
 */
export class CallLimit {
  /** Calls being served right now, without those that are always taken. */
  inFlight = 0;
  /** How many of them are streams. Only counted for a service. */
  streams = 0;
  #max: number | AdaptiveLimit;
  /** Clients that were refused and wait for a slot, the next one first. */
  readonly #waiting: WaitingClient[] = [];
  /** Clients for which a slot is reserved. */
  readonly #reserved = new Set<WaitingClient>();
  /**
   * The threshold for reservations, as a multiple of the limit. It follows the last admitted call,
   * so that one high-priority client cannot starve the others.
   */
  #reservedShare = 1;

  readonly #clock: Clock;
  /** Runs while an adaptive limit is reached and no call ends. */
  #stuckTimer: ScheduledTask | undefined;

  constructor(max: number | AdaptiveLimit, clock: Clock) {
    this.#max = max;
    this.#clock = clock;
  }

  /** Calls in flight go on, and count against the new limit. */
  resize(max: number | AdaptiveLimit): void {
    this.#max = max;
    this.#reservedShare = 1;
    this.#stuckTimer?.cancel();
    this.#stuckTimer = undefined;
    this.#reserve();
  }

  /** Whether clients wait for a slot. */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /** The limit, if it does not change by itself. */
  get fixedMax(): number | undefined {
    return typeof this.#max === 'number' ? this.#max : undefined;
  }

  /** The limit right now, for operators. */
  get capacity(): number {
    return Math.ceil(this.#maxNow);
  }

  /** Whether a call must be refused. */
  get isFull(): boolean {
    return this.inFlight >= this.#maxNow;
  }

  get #maxNow(): number {
    return typeof this.#max === 'number' ? this.#max : this.#max.max;
  }

  /**
   * Whether a new call of this client must be refused. Slots that are reserved for others count as
   * taken. Important calls may exceed an adaptive limit a little.
   */
  isFullFor(peer: object, metadata: Metadata = NO_METADATA): boolean {
    let { inFlight } = this;
    if (this.#reserved.size > 0) for (const client of this.#reserved) if (client.peer !== peer) inFlight++;
    if (typeof this.#max === 'number') return inFlight >= this.#max;
    const share = 1 + RESERVED_SHARE * importanceOf(metadata);
    if (inFlight < this.#max.max * share) {
      this.#reservedShare = Math.max(1, share);
      return false;
    }
    this.#max.noteReached();
    this.#watchForStuck();
    return true;
  }

  /** Whether a slot is reserved for this client. */
  hasReserved(peer: object): boolean {
    return this.#reserved.size > 0 && this.#reservationOf(peer) !== undefined;
  }

  /** A call of this client was counted or refused, so its reservation is used up. */
  endReservation(peer: object): void {
    this.#reservationOf(peer)?.leave();
  }

  #reservationOf(peer: object): WaitingClient | undefined {
    for (const client of this.#reserved) if (client.peer === peer) return client;
    return undefined;
  }

  #watchForStuck(): void {
    const [max, clock] = [this.#max, this.#clock];
    if (typeof max === 'number') return;
    const addSlot = (): void => {
      this.#stuckTimer = undefined;
      max.addSlot(clock.now(), this.streams);
      this.#reserve();
    };
    this.#stuckTimer ??= clock.schedule(max.stuckMs, addSlot, { unref: true });
  }

  /**
   * A call is about to end after `ms` milliseconds. If it is more urgent than all that wait, its
   * client may have another such call, and can send it only after the response. So the slot is
   * reserved for that client, for a small part of the call's time.
   */
  keepIfUrgent(call: { readonly peer: object; readonly metadata: Metadata }, ms: number): void {
    const [next] = this.#waiting;
    if (next === undefined || priorityOf(call.metadata) <= next.priority) return;
    const leave = (): void => {
      timer.cancel();
      this.#reserved.delete(client);
      this.#reserve();
    };
    const client: WaitingClient = { peer: call.peer, priority: 0, reservation: new Deferred(), leave };
    const timer = this.#clock.schedule(Math.min(ms / 4, MAX_KEPT_FOR_URGENT_MS), leave, { unref: true });
    this.#reserved.add(client);
  }

  /**
   * A call has ended. An adaptive limit learns from its times, in monotonic milliseconds, if
   * `endedAt` is given.
   */
  callEnded(startedAt = 0, endedAt?: number, isAbandoned = false): void {
    this.inFlight--;
    if (typeof this.#max !== 'number') {
      this.#stuckTimer?.cancel();
      this.#stuckTimer = undefined;
      this.#max.noteGone(startedAt);
      if (endedAt !== undefined) this.#max.noteEnd(startedAt, endedAt, isAbandoned);
    }
    if (this.hasWaiting) this.#reserve();
  }

  /**
   * Yields when there is a slot for a call of this client, and reserves it until its call comes, it
   * leaves the stream or a signal aborts. Without that, a client whose call has just ended would
   * always be faster with its next one, and those that wait would starve.
   */
  async *waitForSlot({ peer, signals, priority = 0 }: SlotAsker): AsyncGenerator<undefined, undefined> {
    if (signals.some(({ aborted }) => aborted)) return undefined;
    const left = new Deferred<void>();
    // Not only at the end of the stream, which does not go on while its client gives no credit.
    const leave = (): void => {
      left.resolve();
      const index = this.#waiting.indexOf(client);
      if (index >= 0) this.#waiting.splice(index, 1);
      this.#reserved.delete(client);
      this.#reserve();
    };
    const client: WaitingClient = { peer, priority, reservation: new Deferred(), leave };
    const stops = signals.map((signal) => onAbort(signal, leave));
    this.#waiting.splice(this.#waiting.findLastIndex((other) => other.priority >= priority) + 1, 0, client);
    this.#reserve();
    try {
      await Promise.race([client.reservation.promise, left.promise]);
      if (this.#reserved.has(client)) yield undefined;
      await left.promise;
      return undefined;
    } finally {
      for (const stop of stops) stop();
      leave();
    }
  }

  #reserve(): void {
    while (this.hasWaiting) {
      if (this.inFlight + this.#reserved.size >= this.#maxNow * this.#reservedShare) return this.#watchForStuck();
      const client = this.#waiting.shift() as WaitingClient;
      this.#reserved.add(client);
      client.reservation.resolve();
    }
  }
}

interface SlotAsker {
  readonly peer: object;
  readonly signals: readonly AbortSignal[];
  /** Of the most urgent call that waits at the client. */
  readonly priority?: number;
}

interface WaitingClient {
  /** Stands for the connection. */
  readonly peer: object;
  readonly priority: number;
  readonly reservation: Deferred<void>;
  readonly leave: () => void;
}

/** 0 for a call without one. */
export function priorityOf(metadata: Metadata): number {
  return (metadata !== NO_METADATA && Number(metadataText(metadata, PRIORITY_KEY))) || 0;
}

/** Between -1 and 1; 0 for a call without a priority. */
function importanceOf(metadata: Metadata): number {
  const priority = priorityOf(metadata);
  return Number.isFinite(priority) ? priority / (1 + Math.abs(priority)) : 0;
}

const MAX_KEPT_FOR_URGENT_MS = 100;

/** So much more or less than the limit is for the most and for the least important calls. */
const RESERVED_SHARE = 0.5;
