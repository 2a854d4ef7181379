// What a process knows of the jobs of one method. These statistics travel in a service's `Demand`,
// so a node has those of its outside callers too.

export interface JobStats {
  /** The full name of the method. */
  readonly method: string;
  readonly status: JobStatsStatus;
  /** With the status `down`: what is wrong, with the address of Redis but never its password. */
  readonly outage?: string;
  readonly counts: JobCounts;
  /** Only the process that surveys the queue has this, and only while its survey is fresh. */
  readonly queue?: JobQueueStats;
}

/**
 * - `down`: Redis does not respond, or refuses commands.
 * - `up`: Redis has answered the latest survey.
 * - `unknown`: the first survey has no result yet, or an outside caller has stopped reporting.
 * - `closed`: the process no longer watches the queue, and only its counts remain.
 */
export type JobStatsStatus = (typeof JOB_STATS_STATUSES)[number];

/** If two sources have the same method, the status that comes first in this list counts. */
export const JOB_STATS_STATUSES = ['down', 'up', 'unknown', 'closed'] as const;

/**
 * The submissions that have failed through a fault, and the jobs that this process has ended. Only
 * one process ends a job, so the counts of all processes can be added.
 */
export type JobCounts = Record<(typeof JOB_COUNT_NAMES)[number], number>;

export const JOB_COUNT_NAMES = ['failedSubmissions', 'succeeded', 'failed', 'cancelled'] as const;
export const JOB_OUTCOMES = ['succeeded', 'failed', 'cancelled'] as const;

/** All jobs of a method, as Redis has them. An open job is in one of the first three numbers. */
export interface JobQueueStats {
  /** The jobs that wait for a worker, or that their tenant's cap holds back. */
  readonly waiting: number;
  /** The jobs that pause before their next run. */
  readonly paused: number;
  readonly running: number;
  /** The time since the first job of the queue was submitted. */
  readonly longestWaitMs: number;
  /** The jobs that have ended, and for which `onEnd` has not resolved yet. */
  readonly unreportedEnds: number;
  readonly succeededLastHour: number;
  readonly failedLastHour: number;
  readonly cancelledLastHour: number;
}

export const JOB_QUEUE_FIELDS: readonly (keyof JobQueueStats)[] = [
  'waiting',
  'paused',
  'running',
  'longestWaitMs',
  'unreportedEnds',
  'succeededLastHour',
  'failedLastHour',
  'cancelledLastHour',
];

/** The most characters of {@link JobStats.outage}. */
export const MAX_OUTAGE_LENGTH = 200;

export function emptyJobCounts(): JobCounts {
  return { failedSubmissions: 0, succeeded: 0, failed: 0, cancelled: 0 };
}

/** Returns an object with the number that `read` returns for each name. */
export function numbersOf<T extends string>(names: readonly T[], read: (name: T) => number): Record<T, number> {
  return Object.fromEntries(names.map((name) => [name, read(name)])) as Record<T, number>;
}

/** Combines the statistics of several sources, so that each method appears once. */
export function mergeJobStats(all: readonly JobStats[]): readonly JobStats[] {
  const statsByMethod = new Map<string, JobStats>();
  for (const stats of all) {
    const earlier = statsByMethod.get(stats.method);
    statsByMethod.set(stats.method, earlier ? addJobStats(earlier, stats) : stats);
  }
  return [...statsByMethod.values()];
}

function addJobStats(a: JobStats, b: JobStats): JobStats {
  const isFirstDecisive = JOB_STATS_STATUSES.indexOf(a.status) <= JOB_STATS_STATUSES.indexOf(b.status);
  const queue = a.queue && b.queue ? addQueues(a.queue, b.queue) : (a.queue ?? b.queue);
  return {
    ...(isFirstDecisive ? a : b),
    counts: numbersOf(JOB_COUNT_NAMES, (name) => a.counts[name] + b.counts[name]),
    ...(queue && { queue }),
  };
}

/** A method has two queues if its jobs use two prefixes, or two servers. */
export function addQueues(a: JobQueueStats, b: JobQueueStats): JobQueueStats {
  const sums = numbersOf(JOB_QUEUE_FIELDS, (name) => a[name] + b[name]);
  return { ...sums, longestWaitMs: Math.max(a.longestWaitMs, b.longestWaitMs) };
}
