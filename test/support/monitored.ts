// Turns on in a test's process what operators turn on in production: tracing, metrics, a debug log
// and an admin port for each node. scripts/run-tests.mjs imports this file for the group `monitored`.
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { rpcNetMetrics, traceRpcNet } from '../../src/opentelemetry.ts';

process.env.RPCNET_ADMIN = '127.0.0.1:0';
process.env.RPCNET_LOG = 'debug';
new NodeTracerProvider().register();
traceRpcNet();
const metrics = rpcNetMetrics();
setInterval(() => metrics.collect(), 1_000).unref();
