import type { Channel } from '../rpc/channel.ts';
import { endTurnWith, JobQueue, StepQuota, type TurnClock, type Turns } from '../util/turns.ts';
import { EVENTS_PER_TURN } from './event-stream.ts';
import type { BodyGroup } from './unfinished-bodies.ts';

/**
 * The requests of one HTTP/2 connection. A client may send thousands at once and read no answer. So they start in turns, and wait while much is unread.
 *
 * Their number is not limited: a proxy sends the long calls and streams of all its clients over one connection.
 */
export class SharedConnection {
  /** What handles their calls. */
  readonly channel: Channel;
  /** Those that are still arriving. */
  readonly bodies: BodyGroup;
  /** For parsing and converting requests: a client can end hundreds of them with one packet. */
  readonly smallJobs: JobQueue;
  readonly largeJobs: JobQueue;
  /** Its own, so that the events of other clients do not wait behind its streams. */
  readonly eventSteps: StepQuota;
  readonly #clock: TurnClock;
  /** What starts each request, by its response, oldest first. */
  readonly #waiting = new Map<object, () => void>();
  /** By response. */
  readonly #unread = new Map<object, number>();
  #unreadBytes = 0;
  /** The size of each request's body and its values, by response. Its call keeps several times that. */
  readonly #kept = new Map<object, number>();
  #keptBytes = 0;
  #startedInTurn = 0;

  /** `bodyBytes` limits its unfinished bodies, and its complete ones too. */
  constructor(channel: Channel, turns: Turns, bodyBytes: number) {
    this.channel = channel;
    this.bodies = { limitBytes: bodyBytes, bytes: 0, requests: new Set() };
    this.smallJobs = new JobQueue(turns);
    this.largeJobs = new JobQueue(turns);
    this.eventSteps = new StepQuota(turns.clock, EVENTS_PER_TURN);
    this.#clock = turns.clock;
  }

  /** Calls `start` now or later, unless the response is removed first. */
  add(response: object, start: () => void): void {
    this.#unread.set(response, 0);
    this.#waiting.set(response, start);
    this.#startNext();
  }

  /** Notes how much of a response the client has yet to read. False when there is no room for it: calls that had started cannot be made to wait. */
  hold(response: object, bytes: number): boolean {
    const before = this.#unread.get(response);
    if (before === undefined || (bytes > 0 && this.#unreadBytes > MAX_UNREAD_BYTES)) return false;
    this.#unread.set(response, bytes);
    this.#unreadBytes += bytes - before;
    if (bytes < before) this.#startNext();
    return true;
  }

  /** Adds to what a complete body counts, until its response is removed. False when there is no room for it. */
  keep(response: object, bytes: number): boolean {
    if (!this.#unread.has(response) || this.#keptBytes + bytes > this.bodies.limitBytes) return false;
    this.#keptBytes += bytes;
    this.#kept.set(response, (this.#kept.get(response) ?? 0) + bytes);
    return true;
  }

  /** The response was read, or its client has left. */
  remove(response: object): void {
    this.#waiting.delete(response);
    this.#keptBytes -= this.#kept.get(response) ?? 0;
    this.#kept.delete(response);
    this.hold(response, 0);
    this.#unread.delete(response);
  }

  #startNext(): void {
    for (const [response, start] of this.#waiting) {
      if (this.#startedInTurn === STARTS_PER_TURN || this.#unreadBytes > WAIT_ABOVE_BYTES) return;
      if (this.#startedInTurn++ === 0) endTurnWith(this.#clock, this.#nextTurn, () => this.#waiting.size > 0);
      this.#waiting.delete(response);
      start();
    }
  }

  readonly #nextTurn = (): void => {
    this.#startedInTurn = 0;
    this.#startNext();
  };
}

const STARTS_PER_TURN = 16;

/** Node.js itself refuses new requests above 10 MB (`maxSessionMemory`), but not those that came before. */
const WAIT_ABOVE_BYTES = 16 * 1024 * 1024;

const MAX_UNREAD_BYTES = 48 * 1024 * 1024;
