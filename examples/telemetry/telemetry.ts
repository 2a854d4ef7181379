import * as otlp from '@opentelemetry/exporter-metrics-otlp-proto';
import { PeriodicExportingMetricReader } from '@opentelemetry/sdk-metrics';
import { NodeSDK } from '@opentelemetry/sdk-node';
import { rpcNetMetrics, traceRpcNet } from 'rpcnet/opentelemetry';

const exporter = new otlp.OTLPMetricExporter();
const metricProducers = [rpcNetMetrics()];
const reader = new PeriodicExportingMetricReader({
  exporter,
  metricProducers,
});
const sdk = new NodeSDK({ metricReaders: [reader] });
sdk.start();
traceRpcNet();
process.once('beforeExit', () => sdk.shutdown().catch(console.error));
