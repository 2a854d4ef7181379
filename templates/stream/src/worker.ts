import { joinCluster } from 'rpcnet/cluster';
import { inferenceService } from './generated/inference/index.ts';
import { model } from './model.ts';
import { settings } from './settings.ts';

const { nodeId } = settings;
await joinCluster({
  ...settings,
  tags: { role: 'worker' },
  services: [inferenceService(model(nodeId))],
});
console.log(`${nodeId} is ready. To see what happens without it: kill -9 ${process.pid}`);
// For PM2's --wait-ready.
process.send?.('ready');
