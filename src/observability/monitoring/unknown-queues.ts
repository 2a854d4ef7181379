import type { JobReport } from '../../cluster/admin/job-report.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import type { Overview } from './overview.ts';

/**
 * Marks the queues of jobs that no process reports. Their jobs still wait in Redis, so a backlog
 * must not turn into "Waiting 0" when the process that surveys it stops.
 */
export class UnknownQueues {
  /** The methods that had waiting or pausing jobs when their queue was last reported. */
  readonly #backlogMethods = new Set<string>();

  addTo(overview: Overview): Overview {
    for (const report of overview.jobs) this.#recordBacklog(report);
    const reportedMethods = new Set(overview.jobs.map(({ method }) => method));
    const unreportedJobs = [...this.#backlogMethods]
      .filter((method) => !reportedMethods.has(method))
      .map((method): JobReport => ({ method, failedSubmissions: 0 }));
    const jobs = [...overview.jobs, ...unreportedJobs];
    const unknownServices = new Set(jobs.flatMap(({ method, queue }) => (queue ? [] : [serviceOf(method)])));
    const services = overview.services.map((service) =>
      unknownServices.has(service.name) ? { ...service, isWaitingUnknown: true as const } : service,
    );
    return { ...overview, jobs, services };
  }

  #recordBacklog({ method, queue }: JobReport): void {
    if (queue === undefined) return;
    if (queue.waiting + queue.paused === 0) this.#backlogMethods.delete(method);
    else if (this.#backlogMethods.size < MAX_BACKLOG_METHODS) this.#backlogMethods.add(method);
  }
}

/** Limits the memory, because the nodes choose the names. */
const MAX_BACKLOG_METHODS = 1_000;
