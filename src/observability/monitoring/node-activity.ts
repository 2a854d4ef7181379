import type { CallReport, OutsideReport, ProcessReport } from '../../cluster/admin/admin-protocol.ts';
import type { JobReport } from '../../cluster/admin/job-report.ts';
import { type OutgoingRate, outgoingRatesBetween, type ServedCalls, servedBetween } from './call-rates.ts';
import type { EndedEarlyCalls } from './early-calls.ts';
import { type NodeService, servicesBetween } from './service-rates.ts';

/** What a node did between two of its reports. */
export interface NodeActivity {
  /** The time between the reports. 0 if the node has sent only one, so its rates are unknown. */
  readonly seconds: number;
  /** For how long no call that the node serves has ended. */
  readonly idleSeconds: number;
  /**
   * Whether the reports are too old to show. Old reports still tell which of the calls at other
   * nodes came from this node.
   */
  readonly isOutdated?: boolean;
  /** Whether parts of the reports were dropped to fit the size budget. */
  readonly isTruncated?: boolean;
  readonly served: readonly ServedCalls[];
  readonly made: readonly OutgoingRate[];
  /** Set for a node that has joined or restarted while the page was open. */
  readonly earlyCalls?: readonly EndedEarlyCalls[] | undefined;
  readonly services: readonly NodeService[];
  readonly outside?: OutsideReport | undefined;
  readonly jobs?: readonly JobReport[] | undefined;
  readonly process: ProcessOverview;
}

/** Statistics of the process in which a node runs. */
export interface ProcessOverview extends Omit<ProcessReport, 'busyMs'> {
  /** The share of the time in which the event loop was busy, from 0 to 1. Absent if unknown. */
  readonly busyShare?: number;
}

/** Computes a node's activity from the difference between two of its reports. */
export function activityBetween(first: CallReport, last: CallReport): NodeActivity {
  const elapsedMs = last.atMs - first.atMs;
  const served = servedBetween(first, last);
  const { busyMs, ...process } = last.process;
  const busyShare = Math.min(1, (busyMs - first.process.busyMs) / elapsedMs);
  return {
    seconds: elapsedMs / 1_000,
    idleSeconds: served.some(({ count }) => count > 0) ? 0 : elapsedMs / 1_000,
    served,
    made: outgoingRatesBetween(first, last),
    services: servicesBetween(first, last),
    outside: last.outside,
    jobs: last.jobs,
    process: { ...process, ...(elapsedMs > 0 && { busyShare }) },
  };
}
