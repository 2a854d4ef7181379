// Starts a gateway's HTTP server under a condition that rules out further acceptors, sends it a
// request, and prints the response, the number of listening descriptors and the log.
import cluster from 'node:cluster';
import { Drain } from '../../src/gateways/http/drain.ts';
import { resolveRuntime } from '../../src/rpc/runtime/runtime.ts';
import { scenarioInput } from './child-scenario.ts';
import { countDescriptors } from './listening-socket.ts';

const { engine, schedulingPolicy, hasRealFileLimit } = scenarioInput();
if (engine !== undefined) process.env.RPCNET_QUIC_ENGINE = engine;

if (schedulingPolicy !== undefined && cluster.isPrimary) {
  cluster.schedulingPolicy = cluster[schedulingPolicy];
  cluster.fork();
} else {
  const log = [];
  const record = (level) => (_message, fields) => log.push(`${level}: ${fields.reason}`);
  const logger = Object.fromEntries(['debug', 'info', 'warn', 'error'].map((level) => [level, record(level)]));
  const fileLimit = hasRealFileLimit ? {} : { readOpenFiles: () => ({ count: 0, limit: 1_000_000 }) };
  const drain = new Drain({ ...resolveRuntime({ logger }), ...fileLimit });
  const address = await drain.listen('127.0.0.1:0', (_request, response) => response.end('served'));
  const response = await (await fetch(`http://${address}`)).text();
  console.log(JSON.stringify({ response, descriptors: countDescriptors(address), log }));
  await drain.close();
  cluster.worker?.disconnect();
}
