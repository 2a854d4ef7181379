import { hostname } from 'node:os';
import { joinCluster } from 'rpcnet/cluster';
import { inferenceService } from './generated/inference/index.ts';
import { model } from './model.ts';

const nodeId = process.argv[2] ?? hostname();
await joinCluster({
  nodeId,
  listen: process.env.LISTEN,
  seeds: [process.env.SEED ?? '127.0.0.1:4001'],
  tags: { role: 'worker' },
  services: [inferenceService(model(nodeId))],
});
console.log(`${nodeId} is ready. To see what happens without it: kill -9 ${process.pid}`);
