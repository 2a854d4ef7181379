import { joinCluster } from 'rpcnet/cluster';
import { reportReady } from './deployment.ts';
import { routes } from './routes.ts';
import { gatewaySettings, httpAddress } from './settings.ts';

const node = await joinCluster(gatewaySettings);
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = routes(node);

// At a shutdown, the gateway finishes its running requests first.
node.server.onClose(() => gateway.close());
const address = await gateway.listen(httpAddress);
await reportReady(node, `The gateway is ready. Try: curl -N 'http://${address}/complete?prompt=hello'`);
