import type { CallReport, OutsideReport, ProcessReport } from '../../cluster/admin/admin-protocol.ts';
import { type OutgoingRate, outgoingRatesBetween, type ServedCalls, servedBetween } from './call-rates.ts';
import { type NodeService, servicesBetween } from './service-rates.ts';

/** What a node did between two of its reports. */
export interface NodeActivity {
  readonly served: readonly ServedCalls[];
  readonly made: readonly OutgoingRate[];
  readonly services: readonly NodeService[];
  readonly outside?: OutsideReport | undefined;
  readonly process: ProcessOverview;
}

/** Statistics of the process in which a node runs. */
export interface ProcessOverview extends Omit<ProcessReport, 'busyMs'> {
  /** The share of the time in which the event loop was busy, from 0 to 1. */
  readonly busyShare: number;
}

/** Computes a node's activity from the difference between two of its reports. */
export function activityBetween(first: CallReport, last: CallReport): NodeActivity {
  const elapsedMs = last.atMs - first.atMs;
  const outgoingRates = outgoingRatesBetween(first, last);
  const { busyMs, ...process } = last.process;
  const busyShare = elapsedMs === 0 ? 0 : Math.min(1, (busyMs - first.process.busyMs) / elapsedMs);
  return {
    served: servedBetween(first, last),
    made: outgoingRates,
    services: servicesBetween(first, last),
    outside: last.outside,
    process: { ...process, busyShare },
  };
}
