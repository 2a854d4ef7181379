import { joinCluster } from 'rpcnet/cluster';
import { greetingService } from './generated/greeting/index.ts';
import { greeter } from './greeter.ts';
import { settings } from './settings.ts';

const { nodeId } = settings;
await joinCluster({
  ...settings,
  tags: { role: 'worker' },
  services: [greetingService(greeter(nodeId))],
});
console.log(`${nodeId} is ready. To see what happens without it: kill -9 ${process.pid}`);
// For PM2's --wait-ready.
process.send?.('ready');
