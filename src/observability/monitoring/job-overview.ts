import type { JobReport } from '../../cluster/admin/job-report.ts';
import { addQueues } from '../../rpc/meters/job-stats.ts';
import { groupBy, sumOf } from './call-rates.ts';
import type { NodeActivity } from './node-activity.ts';

/**
 * Combines what the nodes report of each method's jobs, and sorts the result by method. A method
 * that only the nodes outside of `current` report keeps its row, but its queue is unknown.
 */
export function jobOverviews(all: readonly NodeActivity[], current: readonly NodeActivity[]): readonly JobReport[] {
  const allReports = reportsByMethod(all);
  const currentReports = reportsByMethod(current);
  return [...allReports]
    .map(([method, reports]) => ({
      method,
      failedSubmissions: sumOf(reports, ({ failedSubmissions }) => failedSubmissions),
      ...stateOf(currentReports.get(method) ?? []),
    }))
    .sort((a, b) => a.method.localeCompare(b.method, 'en'));
}

function reportsByMethod(activities: readonly NodeActivity[]): ReadonlyMap<string, readonly JobReport[]> {
  const reports = activities.flatMap(({ jobs = [] }) => jobs);
  return groupBy(reports, ({ method }) => method);
}

/** Both parts are present if Redis works for the node that surveys it, but not for another node. */
function stateOf(reports: readonly JobReport[]): Pick<JobReport, 'outage' | 'queue'> {
  const [outage] = reports.flatMap((report) => report.outage ?? []).sort();
  const queues = reports.flatMap((report) => report.queue ?? []);
  return {
    ...(outage !== undefined && { outage }),
    ...(queues.length > 0 && { queue: queues.reduce(addQueues) }),
  };
}
