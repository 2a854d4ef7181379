import { isReason, type Reason } from '../../base/errors/reasons.ts';
import type { Clock } from '../../base/interfaces/environment.ts';

/** The number of calls of one service that callers have waiting for a worker or running at one. */
export interface Demand {
  readonly name: string;
  readonly waiting: number;
  readonly running: number;
  readonly longestWaitMs: number;
  /** The node ids of the workers that the callers have ejected. Absent if there are none. */
  readonly avoided?: readonly string[];
  readonly avoidedFor?: AvoidedFor;
}

/** The reason for each entry of a list `avoided`, at the same index, or null if it is unknown. */
export type AvoidedFor = readonly (Reason | null)[];

/** Reads the reasons that a peer reports. A reason of a later version counts as unknown. */
export function readAvoidedFor(json: unknown, avoidedCount: number): AvoidedFor {
  return (Array.isArray(json) ? json.slice(0, avoidedCount) : []).map((reason) => (isReason(reason) ? reason : null));
}

/**
 * Collects the demand that outside callers (clients that are not cluster members) report to this
 * node. The node includes that demand in its own metrics, because an outside caller is often a
 * script that Prometheus does not scrape.
 */
export class OutsideDemand {
  readonly #clock: Clock;
  readonly #demandReports = new Map<object, { readonly demand: readonly Demand[]; readonly atMs: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get callerCount(): number {
    return this.#demandReports.size;
  }

  add(caller: object): void {
    this.#demandReports.set(caller, { demand: [], atMs: 0 });
  }

  /** Replaces a caller's report. Does nothing if the caller has already been deleted. */
  report(caller: object, demand: readonly Demand[]): void {
    if (this.#demandReports.has(caller)) this.#demandReports.set(caller, { demand, atMs: this.#clock.now() });
  }

  delete(caller: object): void {
    this.#demandReports.delete(caller);
  }

  /**
   * Returns the total demand for each service. The calls of a caller that has stopped reporting
   * count as 0. If there are too many services, those with calls are kept in preference to idle
   * ones.
   */
  totals(): readonly Demand[] {
    const now = this.#clock.now();
    const demandRows = [...this.#demandReports.values()].flatMap(({ demand, atMs }) =>
      now - atMs > REPORT_EXPIRY_MS ? demand.map(({ name }) => emptyDemand(name)) : demand,
    );
    const demandByService = new Map<string, Demand>();
    for (const row of [...demandRows.filter(hasCalls), ...demandRows.filter((each) => !hasCalls(each))])
      if (demandByService.size < MAX_SERVICES || demandByService.has(row.name))
        demandByService.set(row.name, addDemand(demandByService.get(row.name) ?? emptyDemand(row.name), row));
    return [...demandByService.values()];
  }
}

/** Returns the combined demand of two reports for the same service. */
export function addDemand(a: Demand, b: Demand): Demand {
  const longestWaitMs = Math.max(a.longestWaitMs, b.longestWaitMs);
  const reasonsByWorker = new Map<string, Reason | null>();
  for (const { avoided = [], avoidedFor } of [a, b])
    for (const [index, nodeId] of avoided.entries())
      reasonsByWorker.set(nodeId, reasonsByWorker.get(nodeId) ?? avoidedFor?.[index] ?? null);
  const avoided = [...reasonsByWorker.keys()].slice(0, MAX_EJECTED_WORKERS);
  const avoidedFor = [...reasonsByWorker.values()].slice(0, MAX_EJECTED_WORKERS);
  return {
    name: a.name,
    waiting: a.waiting + b.waiting,
    running: a.running + b.running,
    longestWaitMs,
    ...(avoided.length > 0 && { avoided, avoidedFor }),
  };
}

function emptyDemand(name: string): Demand {
  return { name, waiting: 0, running: 0, longestWaitMs: 0 };
}

function hasCalls({ waiting, running }: Demand): boolean {
  return waiting + running > 0;
}

/** The maximum number of ejected workers that one {@link Demand} lists. */
export const MAX_EJECTED_WORKERS = 100;
const REPORT_EXPIRY_MS = 5_000;
/**
 * Limits the number of services, because callers choose the service names, and each name adds a
 * time series to several metrics.
 */
const MAX_SERVICES = 256;
