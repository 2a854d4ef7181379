import * as otlp from '@opentelemetry/exporter-metrics-otlp-proto';
import { metrics, NodeSDK } from '@opentelemetry/sdk-node';
import { rpcNetMetrics, traceRpcNet } from 'rpcnet/opentelemetry';

const exporter = new otlp.OTLPMetricExporter();
const metricProducers = [rpcNetMetrics()];
const reader = new metrics.PeriodicExportingMetricReader({
  exporter,
  metricProducers,
});
const sdk = new NodeSDK({ metricReaders: [reader] });
sdk.start();
traceRpcNet();
process.once('beforeExit', () => sdk.shutdown().catch(console.error));
