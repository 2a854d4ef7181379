import { joinCluster } from 'rpcnet/cluster';
import { greetingService } from './generated/greeting/index.ts';
import { greeter } from './greeter.ts';
import { settings } from './settings.ts';

const { nodeId } = settings;
await joinCluster({
  ...settings,
  tags: { role: 'worker' },
  // Above the capacity, calls wait at their callers. Set it to what one process can handle at once.
  services: [{ ...greetingService(greeter(nodeId)), capacity: 64 }],
});
console.log(`${nodeId} is ready. To see what happens without it: kill -9 ${process.pid}`);
// For PM2's --wait-ready.
process.send?.('ready');
