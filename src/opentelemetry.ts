/**
 * Traces and metrics for OpenTelemetry. Needs `@opentelemetry/api`, which comes with every
 * OpenTelemetry SDK.
 *
 * @packageDocumentation
 */

export { type MetricProducer, rpcNetMetrics } from './observability/opentelemetry/rpcnet-metrics.ts';
export { type TracingOptions, traceRpcNet } from './observability/opentelemetry/trace-rpcnet.ts';
