// The metrics of the jobs of a node and of its outside callers. Each can be summed over all nodes.
import type { ServiceReading } from '../../cluster/admin/service-readings.ts';
import { OUTCOME_ROWS } from '../../rpc/meters/call-outcomes.ts';
import { JOB_OUTCOMES, type JobStats } from '../../rpc/meters/job-stats.ts';
import { type Metric, type MetricValue, singleValue } from './metric.ts';

interface JobMetric extends Metric {
  read(sources: { readonly services: readonly ServiceReading[] }): readonly MetricValue[];
}

export const JOB_METRICS: readonly JobMetric[] = [
  {
    name: 'rpcnet.service.jobs_unknown',
    kind: 'gauge',
    unit: '1',
    description: '1 while this node cannot tell how many jobs of the service wait, and so reports no demand.',
    read: ({ services }) =>
      services
        .filter(({ demand }) => demand?.jobs !== undefined || demand?.hasUnknownJobs)
        .map(({ name, demand }) => ({ attributes: { 'rpc.service': name }, value: demand?.hasUnknownJobs ? 1 : 0 })),
  },
  {
    name: 'rpcnet.jobs.redis_up',
    kind: 'gauge',
    unit: '1',
    description: '1 while the Redis of the jobs works, and 0 while it does not respond or refuses commands.',
    read: byMethod(({ status }) => (status === 'up' || status === 'down' ? singleValue(Number(status === 'up')) : [])),
  },
  {
    name: 'rpcnet.jobs.open',
    kind: 'gauge',
    unit: '{job}',
    description: 'Jobs that have not ended. One node reports them.',
    read: byMethod(({ queue }) =>
      queue ? OPEN_STATES.map((state) => ({ attributes: { state }, value: queue[state] })) : [],
    ),
  },
  {
    name: 'rpcnet.jobs.ended',
    kind: 'counter',
    unit: '{job}',
    description: 'Jobs that this node or its outside callers have ended.',
    read: byMethod(({ counts }) =>
      JOB_OUTCOMES.map((outcome) => ({ attributes: { outcome }, value: counts[outcome] })),
    ),
  },
  {
    name: 'rpcnet.jobs.unreported_ends',
    kind: 'gauge',
    unit: '{job}',
    description: 'Jobs that have ended, and for which onEnd has not resolved yet. One node reports them.',
    read: byMethod(({ queue }) => (queue ? singleValue(queue.unreportedEnds) : [])),
  },
  {
    name: 'rpcnet.jobs.failed_submissions',
    kind: 'counter',
    unit: '{submission}',
    description:
      "Submissions that have ended in a fault, such as one of Redis, the folder of the uploads or a route's function.",
    read: byMethod(({ counts }) => singleValue(counts.failedSubmissions)),
  },
  {
    name: 'rpcnet.jobs.operations',
    kind: 'counter',
    unit: '{operation}',
    description: 'Submissions and jobs that have ended at this node or its outside callers, by what their users got.',
    read: ({ services }) => services.flatMap(operationValuesOf),
  },
];

/** Returns no values unless the reading is a row of submissions or of jobs. */
function operationValuesOf({ name, demand }: ServiceReading): readonly MetricValue[] {
  const operation = OPERATIONS.find((each) => name.startsWith(OUTCOME_ROWS[each]));
  if (operation === undefined || demand?.outcomes === undefined) return [];
  const { ended, faults } = demand.outcomes;
  const attributes = { 'rpc.method': name.slice(OUTCOME_ROWS[operation].length), operation };
  return [
    { attributes, value: ended - faults },
    { attributes: { ...attributes, 'error.type': 'fault' }, value: faults },
  ];
}

const OPERATIONS = ['submission', 'job'] as const;

const OPEN_STATES = ['waiting', 'paused', 'running'] as const;

/** Returns a reader that calls `read` for each method with jobs, and labels the values with it. */
function byMethod(read: (stats: JobStats) => readonly MetricValue[]): JobMetric['read'] {
  const readLabelled = (stats: JobStats): readonly MetricValue[] =>
    read(stats).map(({ attributes, value }) => ({ attributes: { 'rpc.method': stats.method, ...attributes }, value }));
  return ({ services }) => services.flatMap(({ demand }) => demand?.jobs ?? []).flatMap(readLabelled);
}
