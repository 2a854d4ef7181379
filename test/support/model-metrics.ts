import { metricsText } from '../../src/node/metrics-text.ts';
import { Server } from '../../src/node/server.ts';
import { JOB_QUEUE_FIELDS, numbersOf } from '../../src/rpc/meters/job-stats.ts';
import { ModelUsage } from '../../src/rpc/meters/model-usage.ts';
import { createSelfSigned } from './test-certificates.ts';
import { TestCluster } from './test-cluster.ts';

/** Returns the metrics that a plain test cluster lacks: those of models, jobs and a real certificate. */
export async function modelAndCertificateMetrics(): Promise<string> {
  const { server } = await new TestCluster().node('gpu', { tags: { 'model:m': '' } });
  const usage = new ModelUsage();
  server.serviceMeters.of('model:m').usage = usage;
  usage.recordRequest(500);
  usage.recordRun('gpu:8000', '500');
  usage.recordTokens('team', { input: 7, output: 1 });
  const queue = numbersOf(JOB_QUEUE_FIELDS, () => 1);
  server.serviceMeters.jobs.surveys.add(() => ({ service: 'Own', method: 'Own.job', status: 'up', queue }));
  server.serviceMeters.outcomesOf('job', 'Own.job').count('error INTERNAL');
  const { cert, key } = await createSelfSigned(['localhost']);
  return metricsText(server) + metricsText(new Server({ cert, key }));
}
