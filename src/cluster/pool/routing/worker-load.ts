import type { ServiceLoads } from '../../swim/service-loads.ts';
import type { LiveWorker } from './worker.ts';

/**
 * The calls of one service at a worker: those from here in flight, and those of others at the last
 * report.
 */
export interface ServiceShare {
  own: number;
  others: number;
}

/** The load of one node. Its reports include the calls from here; the rest are calls of others. */
export class WorkerLoad {
  readonly nodeId: string;
  /**
   * The worker whose `callsInFlight` and `cost` are kept up to date; `undefined` while the node is
   * not a worker.
   */
  worker: LiveWorker | undefined;
  /** Calls from here in flight. */
  own = 0;
  /**
   * How many calls of `own` went to an earlier process of this name. Such calls take no slot at the
   * present process.
   */
  ownBeforeRestart = 0;
  restarts = 0;
  #epoch: number | undefined;
  /** How many assignments count. */
  assigned = 0;
  reported = 0;
  /** Calls of others at the last report, minus the assignments, which may be the same calls. */
  unexplained = 0;
  /** Calls of others at the last report. */
  #others = 0;
  #reportedAtMs: number | undefined;
  #weight = OTHERS_WEIGHT;
  /**
   * What replaces the calls of others while the report is old: a share of the average of all
   * workers.
   */
  #estimate = 0;
  #isFull = false;
  #serviceLoads: ServiceLoads | undefined;
  /** By the hashes of the services that this process calls. */
  readonly #shares = new Map<number, ServiceShare>();
  readonly #unnamed: ServiceShare = { own: 0, others: 0 };
  readonly #onFullChange: (isFull: boolean) => void;

  constructor(nodeId: string, onFullChange: (isFull: boolean) => void) {
    this.nodeId = nodeId;
    this.#onFullChange = onFullChange;
  }

  noteEpoch(epoch: number): void {
    if (epoch !== (this.#epoch ?? epoch)) {
      this.restarts++;
      this.ownBeforeRestart = this.own;
    }
    this.#epoch = epoch;
  }

  /**
   * Without a service, it is that of the calls that a program counts itself. They count for every
   * service.
   */
  shareOf(service: number | undefined): ServiceShare {
    if (service === undefined) return this.#unnamed;
    let share = this.#shares.get(service);
    if (share === undefined) {
      share = { own: 0, others: this.#reportedFor(service) };
      this.#shares.set(service, share);
    }
    return share;
  }

  /** The part of `callsInFlight` that may belong to a service. */
  callsOf(service: number): number {
    const share = this.shareOf(service);
    return share.own + this.#unnamed.own + this.#othersOf(share);
  }

  /** The part of `cost` that may belong to a service, in calls. */
  costOf(service: number): number {
    const share = this.shareOf(service);
    const part = this.#others === 0 ? 0 : this.#othersOf(share) / this.#others;
    return toHalves(
      part * (this.#weight * this.unexplained + this.#estimate) + share.own + this.#unnamed.own + this.assigned,
    );
  }

  /** A worker that reports no loads by service may have all its calls in this one. */
  #othersOf({ others }: ServiceShare): number {
    return this.#serviceLoads === undefined ? this.#others : Math.min(others, this.#others);
  }

  #reportedFor(service: number): number {
    return this.#serviceLoads?.find(({ hash }) => hash === service)?.load ?? 0;
  }

  addOwn(change: 1 | -1, share: ServiceShare): void {
    share.own += change;
    this.own += change;
    this.update();
  }

  addAssigned(change: 1 | -1): void {
    this.assigned += change;
    this.update();
  }

  /** An old report is ignored; `atMs` is undefined if the source does not say when reports came. */
  report(load: number, atMs: number | undefined, serviceLoads: ServiceLoads | undefined): void {
    if (atMs === undefined ? load === this.reported : this.#reportedAtMs !== undefined && atMs <= this.#reportedAtMs)
      return;
    if (serviceLoads !== this.#serviceLoads) {
      this.#serviceLoads = serviceLoads;
      for (const [service, share] of this.#shares) share.others = Math.max(0, this.#reportedFor(service) - share.own);
    }
    this.reported = load;
    this.#reportedAtMs = atMs;
    this.#others = Math.max(0, load - this.own);
    this.unexplained = Math.max(0, this.#others - this.assigned);
    this.#weight = OTHERS_WEIGHT;
    this.#estimate = 0;
    this.update();
  }

  /** Drops the last report, because the node has restarted. */
  forgetReport(): void {
    this.reported = 0;
    this.#reportedAtMs = undefined;
    this.#others = 0;
    this.unexplained = 0;
  }

  /**
   * The older a report is than {@link FRESH_MS}, the less it counts. The average of all workers
   * takes its place.
   */
  age(now: number, averageOthers: number): void {
    const ageMs = this.#reportedAtMs === undefined ? Number.POSITIVE_INFINITY : now - this.#reportedAtMs;
    this.#weight = ageMs <= FRESH_MS ? OTHERS_WEIGHT : OTHERS_WEIGHT * 2 ** (1 - ageMs / FRESH_MS);
    this.#estimate = (OTHERS_WEIGHT - this.#weight) * averageOthers;
    this.update();
  }

  /**
   * Updates the worker. `cost` is rounded to halves, so that nearly equal workers count as equal
   * and one of them is chosen at random. For a worker with a capacity, it is the share that is in
   * use.
   */
  update(): void {
    const { worker } = this;
    const isFull = worker !== undefined && this.own - this.ownBeforeRestart >= worker.capacity;
    if (worker) {
      const cost = toHalves(this.#weight * this.unexplained + this.#estimate + this.own + this.assigned);
      worker.callsInFlight = this.#others + this.own;
      worker.cost = worker.capacity === Number.POSITIVE_INFINITY ? cost : cost / worker.capacity;
    }
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    this.#onFullChange(isFull);
  }
}

function toHalves(calls: number): number {
  return Math.round(2 * calls) / 2;
}

/**
 * How much the calls of others count. All clients learn at the same moment that a worker is idle.
 * If they took the report at face value, they would all call that worker and overload it.
 */
const OTHERS_WEIGHT = 0.5;
/** How long a report counts in full. Asking 256 workers in turn takes less. */
const FRESH_MS = 6_000;
