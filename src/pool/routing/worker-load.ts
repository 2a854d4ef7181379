import type { ServiceLoads } from '../../gossip/swim/service-loads.ts';
import type { LiveWorker } from './worker.ts';

/**
 * The calls of one service at a worker. `own` counts the calls in flight from this process, and
 * `others` the calls from other clients as of the worker's last report.
 */
export interface ServiceShare {
  own: number;
  others: number;
}

/**
 * Estimates the load of one node. The node's reports include the calls from this process, so those
 * are subtracted to get the calls from other clients.
 */
export class WorkerLoad {
  readonly nodeId: string;
  /**
   * The worker whose `callsInFlight` and `cost` are kept up to date; `undefined` while the node is
   * not a worker.
   */
  worker: LiveWorker | undefined;
  /** The number of calls in flight from this process. */
  own = 0;
  /**
   * How many of the `own` calls were sent before the worker restarted. These calls occupy no slot
   * at the new process.
   */
  ownBeforeRestart = 0;
  restarts = 0;
  #epoch: number | undefined;
  /**
   * How often this process has recently chosen the worker without calling it, for example on behalf
   * of another program. Each such "assignment" counts as a call for a while: see `WorkerLoads`.
   */
  assigned = 0;
  reported = 0;
  /**
   * The calls from other clients in the worker's last report, minus `assigned`. When this process
   * chooses the worker for another client, that client's call also appears in the report. The
   * subtraction avoids counting the call twice.
   */
  unexplained = 0;
  #otherClientsCalls = 0;
  /** The highest value of `own` since the last report. */
  #peakOwn = 0;
  /**
   * Whether the last report may consist only of calls from this process. A report can arrive after
   * the responses to the calls that the report counts. The pool would then attribute its own ended
   * calls to other clients, and would move an `affinity` key away from an idle worker.
   */
  #mayReportOnlyOwn = false;
  #reportedAtMs: number | undefined;
  #reportWeight = OTHER_CLIENTS_WEIGHT;
  /**
   * An estimate that gradually replaces the calls from other clients as the report gets old. It is
   * a fraction of the average over all workers.
   */
  #estimatedOtherLoad = 0;
  #isFull = false;
  #serviceLoads: ServiceLoads | undefined;
  /** The calls of each service that this process uses, by the hash of the service's name. */
  readonly #sharesByService = new Map<number, ServiceShare>();
  readonly #unknownServiceShare: ServiceShare = { own: 0, others: 0 };
  readonly #onFullChange: (isFull: boolean) => void;

  constructor(nodeId: string, onFullChange: (isFull: boolean) => void) {
    this.nodeId = nodeId;
    this.#onFullChange = onFullChange;
  }

  recordEpoch(epoch: number): void {
    if (epoch !== (this.#epoch ?? epoch)) {
      this.restarts++;
      this.ownBeforeRestart = this.own;
    }
    this.#epoch = epoch;
  }

  /**
   * Returns the counters for the service with this hash. Without a service, returns the counters
   * for calls that the application tracks itself with `acquire`, which count towards every service.
   */
  shareOf(service: number | undefined): ServiceShare {
    if (service === undefined) return this.#unknownServiceShare;
    let serviceShare = this.#sharesByService.get(service);
    if (serviceShare === undefined) {
      serviceShare = { own: 0, others: this.#reportedCallsFor(service) };
      this.#sharesByService.set(service, serviceShare);
    }
    return serviceShare;
  }

  /**
   * Estimates the worker's calls in flight for the service with this name hash. Calls whose service
   * is unknown count towards every service.
   */
  callsOf(service: number): number {
    const serviceShare = this.shareOf(service);
    const otherClientsCalls = this.#mayBeIdle ? 0 : this.#otherClientsCallsOf(serviceShare);
    return serviceShare.own + this.#unknownServiceShare.own + otherClientsCalls;
  }

  /** Like {@link callsOf}, but estimates the service's part of the worker's `cost`, in calls. */
  costOf(service: number): number {
    const serviceShare = this.shareOf(service);
    const serviceFraction =
      this.#otherClientsCalls === 0 ? 0 : this.#otherClientsCallsOf(serviceShare) / this.#otherClientsCalls;
    return roundToHalf(
      serviceFraction * (this.#reportWeight * this.unexplained + this.#estimatedOtherLoad) +
        serviceShare.own +
        this.#unknownServiceShare.own +
        this.assigned,
    );
  }

  /**
   * Returns the calls of a service from other clients. If the worker does not report loads by
   * service, all of its calls are assumed to belong to this service.
   */
  #otherClientsCallsOf({ others }: ServiceShare): number {
    return this.#serviceLoads === undefined ? this.#otherClientsCalls : Math.min(others, this.#otherClientsCalls);
  }

  get #mayBeIdle(): boolean {
    return this.own === 0 && this.#mayReportOnlyOwn;
  }

  #reportedCallsFor(service: number): number {
    return this.#serviceLoads?.find(({ hash }) => hash === service)?.load ?? 0;
  }

  addOwn(change: 1 | -1, share: ServiceShare): void {
    share.own += change;
    this.own += change;
    this.#peakOwn = Math.max(this.#peakOwn, this.own);
    this.update();
  }

  addAssigned(change: 1 | -1): void {
    this.assigned += change;
    this.update();
  }

  /**
   * Applies a load report from the worker, unless the report is no newer than the previous one.
   * `atMs` is undefined if the source does not provide the arrival times of reports.
   */
  report(load: number, atMs: number | undefined, serviceLoads: ServiceLoads | undefined): void {
    if (atMs === undefined ? load === this.reported : this.#reportedAtMs !== undefined && atMs <= this.#reportedAtMs)
      return;
    if (serviceLoads !== this.#serviceLoads) {
      this.#serviceLoads = serviceLoads;
      for (const [serviceHash, serviceShare] of this.#sharesByService)
        serviceShare.others = Math.max(0, this.#reportedCallsFor(serviceHash) - serviceShare.own);
    }
    this.reported = load;
    this.#reportedAtMs = atMs;
    this.#mayReportOnlyOwn = load <= this.#peakOwn;
    this.#peakOwn = this.own;
    this.#otherClientsCalls = Math.max(0, load - this.own);
    this.unexplained = Math.max(0, this.#otherClientsCalls - this.assigned);
    this.#reportWeight = OTHER_CLIENTS_WEIGHT;
    this.#estimatedOtherLoad = 0;
    this.update();
  }

  /** Drops the last report, because the node has restarted. */
  forgetReport(): void {
    this.reported = 0;
    this.#reportedAtMs = undefined;
    this.#otherClientsCalls = 0;
    this.unexplained = 0;
  }

  /**
   * Reduces the weight of a report that is older than {@link REPORT_FRESH_MS}, and makes up the
   * difference with the average load of all workers.
   */
  age(now: number, averageOthers: number): void {
    const ageMs = this.#reportedAtMs === undefined ? Number.POSITIVE_INFINITY : now - this.#reportedAtMs;
    this.#reportWeight =
      ageMs <= REPORT_FRESH_MS ? OTHER_CLIENTS_WEIGHT : OTHER_CLIENTS_WEIGHT * 2 ** (1 - ageMs / REPORT_FRESH_MS);
    this.#estimatedOtherLoad = (OTHER_CLIENTS_WEIGHT - this.#reportWeight) * averageOthers;
    this.update();
  }

  /**
   * Recomputes the worker's `callsInFlight` and `cost`. The load is rounded to half calls, so that
   * nearly equal workers tie and one of them is chosen at random. If the worker has a capacity, its
   * cost is the share of that capacity in use.
   */
  update(): void {
    const { worker } = this;
    const isFull = worker !== undefined && this.own - this.ownBeforeRestart >= worker.capacity;
    if (worker) {
      const cost = roundToHalf(
        this.#reportWeight * this.unexplained + this.#estimatedOtherLoad + this.own + this.assigned,
      );
      worker.callsInFlight = this.#mayBeIdle ? 0 : this.#otherClientsCalls + this.own;
      worker.cost = worker.capacity === Number.POSITIVE_INFINITY ? cost : cost / worker.capacity;
    }
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    this.#onFullChange(isFull);
  }
}

function roundToHalf(calls: number): number {
  return Math.round(2 * calls) / 2;
}

/**
 * The weight of a call from another client, relative to a call from this process. All clients learn
 * at the same moment that a worker is idle. If they took the report at face value, they would all
 * call that worker and overload it.
 */
const OTHER_CLIENTS_WEIGHT = 0.5;
/**
 * How long a report keeps its full weight. This is longer than it takes to poll 256 workers in
 * turn.
 */
const REPORT_FRESH_MS = 6_000;
