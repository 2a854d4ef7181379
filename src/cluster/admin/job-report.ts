// The part of a node's report that describes its jobs, and those of its callers of `createPool`.

import { jsonList, jsonProperty } from '../../codecs/binary/json.ts';
import { JOB_QUEUE_FIELDS, type JobQueueStats, type JobStats } from '../../rpc/meters/job-stats.ts';
import { expectAtMost, isReportableName, readNameField, readNumberField, readNumberFields } from './report-fields.ts';

/** The jobs of one method. */
export interface JobReport {
  /** The full name of the method. It appears once in a report. */
  readonly method: string;
  /**
   * Set while the Redis of the jobs does not respond or refuses commands, as in `Redis at
   * 10.0.0.5:6379 cannot be reached (ECONNREFUSED)`. It never contains a password.
   */
  readonly outage?: string;
  /** The submissions that have failed through a fault, and not because of their request. */
  readonly failedSubmissions: number;
  /**
   * Only the node that surveys the queue reports it, and only while its survey is fresh. So a sum
   * over all nodes counts each job once, and the queue is unknown if no node reports it.
   */
  readonly queue?: JobQueueStats;
}

/** Returns the reports of the methods whose jobs are in use. */
export function toJobReports(all: readonly JobStats[]): readonly JobReport[] {
  return all
    .filter(({ method, status }) => status !== 'closed' && isReportableName(method))
    .slice(0, MAX_JOB_REPORTS)
    .map(({ method, outage, counts, queue }) => ({
      method,
      ...(outage !== undefined && { outage }),
      failedSubmissions: counts.failedSubmissions,
      ...(queue && { queue }),
    }));
}

/**
 * Validates the property `jobs` of another node's report.
 * @throws TypeError
 */
export function readJobReports(report: unknown): readonly JobReport[] {
  expectAtMost(report, 'jobs', MAX_JOB_REPORTS);
  const jobs = jsonList(report, 'jobs', readJobReport);
  if (new Set(jobs.map(({ method }) => method)).size < jobs.length) throw new TypeError('expected jobs, each once');
  return jobs;
}

function readJobReport(json: unknown): JobReport {
  const queue = jsonProperty(json, 'queue');
  return {
    method: readNameField(json, 'method'),
    ...(jsonProperty(json, 'outage') !== undefined && { outage: readNameField(json, 'outage') }),
    failedSubmissions: readNumberField(json, 'failedSubmissions'),
    ...(queue !== undefined && { queue: readNumberFields(queue, JOB_QUEUE_FIELDS) }),
  };
}

const MAX_JOB_REPORTS = 1_000;
