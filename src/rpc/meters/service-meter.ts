import type { Clock } from '../../base/interfaces/environment.ts';
import { Durations, entryOf } from './call-meter.ts';
import type { ModelUsage } from './model-usage.ts';
import { addDemand, type Demand, OutsideDemand } from './outside-demand.ts';

/**
 * What one node knows of how full its services are: as their server, and as a caller that waits for
 * their workers.
 *
 * A row is keyed by a plain name. The server and the cluster clients of the node use the names of
 * services. Anything else that has slots or a queue gets a row in the metrics, on the page and in
 * `rpcnet cluster stat` by counting in {@link of}, or by adding to {@link slots}.
 */
export class ServiceMeters {
  readonly byName: Map<string, ServiceMeter> = new Map();
  /**
   * Each returns slots that this node offers, besides those of its registered services. Called only
   * when figures are read.
   */
  readonly slots: Set<() => readonly Slots[]> = new Set();
  /**
   * Each returns the calls that a cluster client has at workers. Called only when figures are read.
   */
  readonly callers: Set<() => readonly CallsAtWorker[]> = new Set();
  /** Each returns the workers that a cluster client avoids. Called only when figures are read. */
  readonly avoided: Set<() => readonly AvoidedWorkers[]> = new Set();
  /**
   * By service: returns the calls that wait at this node until it may serve their keys. Called only
   * when figures are read. They are no part of {@link demand}, where their callers count them as
   * running.
   */
  readonly keyWaits: Map<string, () => WaitingFigures> = new Map();
  /**
   * The model servers that this node calls without a sidecar, by name. Their slots count in its
   * metrics, but not in its own report.
   */
  readonly directServers: Map<string, { readonly tags: Readonly<Record<string, string>>; slots(): readonly Slots[] }> =
    new Map();
  /**
   * Whether this node routes requests to model servers. Its metrics then have the state of each
   * server.
   */
  isModelGateway = false;
  readonly outside: OutsideDemand;
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.outside = new OutsideDemand(clock);
  }

  /**
   * The calls of each row that wait for a worker or run at one, those of outside callers included.
   * The library's own are left out.
   */
  demand(): readonly Demand[] {
    const rows = new Map<string, Demand>();
    const add = (row: Demand): void => {
      const known = rows.get(row.name) ?? { name: row.name, waiting: 0, running: 0, longestWaitMs: 0 };
      rows.set(row.name, addDemand(known, row));
    };
    for (const [name, meter] of this.byName)
      add({ name, waiting: meter.waiting, running: 0, longestWaitMs: Math.round(meter.longestWaitMs) });
    for (const read of this.callers)
      for (const { name, count } of read()) add({ name, waiting: 0, running: count, longestWaitMs: 0 });
    for (const read of this.avoided)
      for (const row of read()) add({ ...row, waiting: 0, running: 0, longestWaitMs: 0 });
    for (const row of this.outside.totals()) add(row);
    return [...rows.values()].filter(({ name }) => !name.startsWith('rpcnet.'));
  }

  of(name: string): ServiceMeter {
    return this.byName.get(name) ?? entryOf(this.byName, name, () => new ServiceMeter(this.#clock));
  }
}

/** How many calls wait, and how long the oldest of them has waited. */
export type WaitingFigures = Pick<Demand, 'waiting' | 'longestWaitMs'>;

/** How many calls of a row run at this node, and how many may. */
export interface Slots {
  readonly name: string;
  readonly used: number;
  /** Infinity without a limit. */
  readonly capacity: number;
}

/** The calls of a row that one caller has in flight at one worker. */
export interface CallsAtWorker {
  readonly name: string;
  /** Absent for a row that shows calls which the row of their service has too. */
  readonly nodeId?: string;
  readonly count: number;
}

/** The workers that one caller avoids with a method of a service. */
export type AvoidedWorkers = Required<Pick<Demand, 'name' | 'avoided'>>;

/** The queue and the streams of one row. */
export class ServiceMeter {
  /**
   * Stream items that handlers have sent. For a model: the tokens that this gateway has passed on.
   */
  items = 0;
  /** Only at a gateway, in the rows `model:NAME` and `path:PATH`. */
  usage: ModelUsage | undefined;
  /** From the arrival of a request. */
  readonly serverFirstItems: FirstItems;
  /** From the start of a call, so with its waiting and all attempts. */
  readonly clientFirstItems: FirstItems;
  /** The waits that have ended. */
  readonly waits: Durations = new Durations();
  readonly #waiting = new Set<{ readonly since: number }>();
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.serverFirstItems = new FirstItems(clock);
    this.clientFirstItems = new FirstItems(clock);
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** How long the oldest waiting call has been without a worker; 0 if none waits. */
  get longestWaitMs(): number {
    const now = this.#clock.now();
    let oldest = now;
    for (const { since } of this.#waiting) oldest = Math.min(oldest, since);
    return now - oldest;
  }

  /**
   * A call enters the queue. It has been without a worker `since` then, by default now. Returns
   * what to call once when it leaves.
   */
  beginWait(since?: number): () => void {
    const enteredAt = this.#clock.now();
    const wait = { since: since ?? enteredAt };
    this.#waiting.add(wait);
    return () => {
      this.#waiting.delete(wait);
      this.waits.note(this.#clock.now() - enteredAt);
    };
  }
}

/**
 * Times to the first item of streams. The latest are kept as they are, because long streams begin
 * too seldom for a rate over seconds.
 */
export class FirstItems {
  readonly all: Durations = new Durations();
  readonly #latest: { readonly at: number; readonly ms: number }[] = [];
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The first item of a stream that began at `startedAt` is there. */
  note(startedAt: number): void {
    const at = this.#clock.now();
    this.#latest[this.all.count % MAX_RECENT] = { at, ms: at - startedAt };
    this.all.note(at - startedAt);
  }

  /**
   * The times to the first item of the last {@link MAX_RECENT} streams, without those older than
   * five minutes, in no order.
   */
  recentMs(): readonly number[] {
    const now = this.#clock.now();
    return this.#latest.filter(({ at }) => now - at <= RECENT_MS).map(({ ms }) => ms);
  }
}

export const MAX_RECENT = 100;
const RECENT_MS = 300_000;
