import type { CallReport } from '../../cluster/admin/admin-protocol.ts';

/** A report that fits the size budget of the live page. */
export interface StoredReport extends CallReport {
  readonly size: number;
  /**
   * How much was removed to fit the size budget. 0: nothing. 1: the node's outgoing calls. 2: also
   * the calls that the node served, its services and its jobs.
   */
  readonly truncationLevel: number;
}

/** Removes parts of a report until its size is within `budget`. */
export function truncateToFit(report: CallReport, budget: number, truncationLevel = 0): StoredReport {
  const truncatedReport = {
    ...report,
    made: truncationLevel < 1 ? report.made : [],
    ...(truncationLevel < 2 ? {} : { methods: [], services: [], jobs: [] }),
  };
  const reportSize = reportSizeOf(truncatedReport);
  return reportSize <= budget || truncationLevel === 2
    ? { ...truncatedReport, size: reportSize, truncationLevel }
    : truncateToFit(report, budget, truncationLevel + 1);
}

/**
 * Estimates the cost of showing a report. The unit is one character of JSON, and processing time is
 * converted to the same unit.
 */
function reportSizeOf({ methods, made, services = [], jobs = [] }: CallReport): number {
  const methodsSize = methods.reduce(
    (sum, { name, durations, longDurations = [] }) =>
      sum + 500 + JSON.stringify(name).length + 10 * (durations.length + longDurations.length),
    0,
  );
  const servicesSize = services.reduce(
    (sum, { name, clientFirstItemsMs, serverFirstItemsMs, avoided = [], avoidedMethods = [] }) =>
      sum +
      200 +
      JSON.stringify(name + avoided.join() + avoidedMethods.join()).length +
      60 * avoided.length +
      10 * (clientFirstItemsMs.length + serverFirstItemsMs.length),
    0,
  );
  const jobsSize = jobs.reduce((sum, { method, outage = '' }) => sum + 500 + JSON.stringify(method + outage).length, 0);
  return made.reduce(
    (sum, { to, method }) => sum + 50 + JSON.stringify(to + method).length,
    methodsSize + servicesSize + jobsSize,
  );
}

/**
 * The size budget for the reports of all nodes. It is enough for about 40,000 methods, or 300,000
 * pairs of a method and a called node.
 */
export const MAX_TOTAL_REPORT_SIZE = 30_000_000;
