// A member of a cluster that queues calls with a large shared value until its event loop has been
// blocked for `blockMs`. It then prints how many calls it has made.
import { joinCluster } from '../../src/cluster.ts';
import { scenarioInput } from './child-scenario.ts';

const { options, blockMs } = scenarioInput();
const node = await joinCluster({ ...options, nodeId: 'caller' });
const request = Buffer.alloc(1_000_000);
await new Promise((resolve) => setTimeout(resolve, 500));
let calls = 0;
for (const end = performance.now() + blockMs; performance.now() < end; calls++)
  node.workers.callWorker('Model.run', request, undefined, { timeoutMs: 0 }).catch(() => undefined);
console.log(JSON.stringify({ calls }));
