import type { AddressInfo } from 'node:net';
import { joinCluster } from 'rpcnet/cluster';
import { reportReady } from './deployment.ts';
import { createJobs } from './jobs.ts';
import { removeOldResults } from './results.ts';
import { routes } from './routes.ts';
import { gatewaySettings, httpAddress } from './settings.ts';
import { startWebServer } from './web-server.ts';

const node = await joinCluster(gatewaySettings);
const gateway = routes(createJobs(node));
const server = await startWebServer(gateway);
removeOldResults().catch(console.error);
setInterval(() => removeOldResults().catch(console.error), 600_000).unref();

// At a shutdown, the gateway finishes its running requests first.
node.server.onClose(async () => {
  server.close();
  await gateway.close();
});
const { port } = server.address() as AddressInfo;
await reportReady(node, `The gateway is ready. Open http://${httpAddress.replace(/\d+$/, String(port))}/`);
