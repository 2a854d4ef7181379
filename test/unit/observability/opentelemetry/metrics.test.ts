import assert from 'node:assert/strict';
import { it } from 'node:test';
import {
  AggregationTemporality,
  DataPointType,
  InMemoryMetricExporter,
  MeterProvider,
  PeriodicExportingMetricReader,
} from '@opentelemetry/sdk-metrics';
import { HttpGateway } from '../../../../src/http.ts';
import { Server } from '../../../../src/node/server.ts';
import { rpcNetMetrics } from '../../../../src/opentelemetry.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../../src/testing.ts';

it('the metrics of calls reach an exporter of OpenTelemetry', async () => {
  const exporter = new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE);
  const reader = new PeriodicExportingMetricReader({ exporter, metricProducers: [rpcNetMetrics()] });
  const provider = new MeterProvider({ readers: [reader] });
  const network = new TestNetwork({ latencyMs: 1 });
  const runtime = network.host('server');
  const server = new Server({ cert: 'cert', key: 'key', runtime });
  server.registerRaw('T.echo', (request) => request);
  await network.run(server.listen('server:1'));
  // Its hidden servers must not become the ones that are reported.
  new HttpGateway({ name: 'Local', methods: [] }, { runtime });
  const client = new Client('server:1', { runtime, metrics: true });
  for (let i = 0; i < 3; i++) await network.run(client.callRaw('T.echo', Buffer.from('a')));
  await assert.rejects(network.run(client.callRaw('T.none', Buffer.from('a'))));
  await provider.forceFlush();
  await provider.shutdown();

  const [scope] = exporter.getMetrics().at(-1)?.scopeMetrics ?? [];
  const metricOf = (name: string) => scope?.metrics.find(({ descriptor }) => descriptor.name === name);
  const durations = metricOf('rpc.client.call.duration');
  assert.ok(durations?.dataPointType === DataPointType.HISTOGRAM);
  const [ok, failed] = durations.dataPoints.map(({ value }) => value);
  assert.deepEqual([ok?.count, failed?.count], [3, 1]);
  assert.equal(ok?.buckets.counts.length, ok!.buckets.boundaries.length + 1);
  assert.equal(
    ok?.buckets.counts.reduce((sum, count) => sum + count, 0),
    3,
  );
  const refused = metricOf('rpcnet.server.refused_calls');
  assert.ok(refused?.dataPointType === DataPointType.SUM && refused.isMonotonic);
  assert.deepEqual(
    refused.dataPoints.filter(({ value }) => value > 0).map(({ attributes, value }) => ({ ...attributes, value })),
    [{ reason: 'unknownMethod', value: 1 }],
  );
  assert.equal(metricOf('rpcnet.server.active_calls')?.dataPointType, DataPointType.GAUGE);
});
