import { describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { readDocument } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

const [, QUERY] = /```promql\n([^`]+)```/.exec(readDocument('docs/how-to/autoscaling.md')) ?? [];
const NODES = 'rpcnet_cluster_nodes{node="a",state="alive"}';
const demand = (node: string): string => `rpcnet_service_demand{node="${node}",rpc_service="InferenceService"}`;
const unknown = (service: string): string => `rpcnet_service_jobs_unknown{node="a",rpc_service="${service}"}`;
const redisUp = (method: string): string => `rpcnet_jobs_redis_up{node="a",rpc_method="${method}"}`;
const OPEN_JOBS = 'rpcnet_jobs_open{node="b",rpc_method="InferenceService.generate",state="waiting"}';

describe("the manual's query for an autoscaler", () => {
  const cases: [title: string, series: Record<string, number>, workers: number[]][] = [
    ['adds up the demand', { [NODES]: 2, [demand('a')]: 5, [demand('b')]: 4, [unknown('InferenceService')]: 0 }, [3]],
    ['returns 0 for a service that no node has called', { [NODES]: 1, [unknown('Other')]: 1 }, [0]],
    [
      'returns nothing while the jobs are unknown',
      { [NODES]: 2, [demand('b')]: 0, [unknown('InferenceService')]: 1 },
      [],
    ],
    [
      'returns nothing while no process reports a queue of the service',
      { [NODES]: 1, [demand('a')]: 0, [redisUp('InferenceService.generate')]: 1 },
      [],
    ],
    [
      'counts the jobs that another node reports, whatever the queues of other services do',
      { [demand('b')]: 8, [OPEN_JOBS]: 8, [redisUp('InferenceService.generate')]: 1, [redisUp('Other.run')]: 1 },
      [2],
    ],
    ['returns nothing while no node is scraped', { up: 0 }, []],
  ];
  for (const [title, values, workers] of cases)
    it(title, needs('promtool'), () => {
      const input = Object.entries(values).map(([series, value]) => ({ series, values: `${value}` }));
      const check = { expr: QUERY, eval_time: '0m', exp_samples: workers.map((value) => ({ labels: '{}', value })) };
      const file = JSON.stringify({ tests: [{ interval: '1m', input_series: input, promql_expr_test: [check] }] });
      shell('promtool test rules cases.yml', generatorProject({ 'cases.yml': file }));
    });
});
