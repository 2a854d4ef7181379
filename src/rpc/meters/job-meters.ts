import { entryOf } from './call-meter.ts';
import { emptyJobCounts, type JobCounts, type JobStats } from './job-stats.ts';
import { type Demand, emptyDemand } from './outside-demand.ts';

/** The statistics of all `Jobs` objects of one node or pool. */
export class JobMeters {
  /** One function for each open `Jobs`. They are called only when statistics are read. */
  readonly surveys: Set<() => JobSurvey> = new Set();
  readonly #countsByMethod = new Map<string, { readonly service: string; readonly counts: JobCounts }>();

  /** Returns the counters of a method. They outlast its `Jobs`, so that they never fall. */
  countsOf(service: string, method: string): JobCounts {
    return entryOf(this.#countsByMethod, method, () => ({ service, counts: emptyJobCounts() })).counts;
  }

  /** Returns rows for `addDemand`, of which several can have the same service. */
  demand(): readonly Demand[] {
    const rows: Demand[] = [];
    for (const [method, { service, counts }] of this.#countsByMethod)
      rows.push({ ...emptyDemand(service), jobs: [{ method, status: 'closed', counts: { ...counts } }] });
    for (const readSurvey of this.surveys) {
      const { service, demand, ...stats } = readSurvey();
      const jobs = [{ ...stats, counts: emptyJobCounts() }];
      rows.push({ ...emptyDemand(service), ...(demand ?? { hasUnknownJobs: true }), jobs });
    }
    return rows;
  }
}

/** What one `Jobs` currently knows of its queue. */
export interface JobSurvey extends Omit<JobStats, 'counts'> {
  readonly service: string;
  /** The jobs that this process adds to the service's demand. Absent while they are unknown. */
  readonly demand?: Pick<Demand, 'waiting' | 'longestWaitMs'>;
}
