import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { reportReady } from './deployment.ts';
import { greetingMethods } from './generated/greeting/index.ts';
import { gatewaySettings, httpAddress, maxBufferedBytes } from './settings.ts';

const node = await joinCluster(gatewaySettings);
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = new HttpGateway(node, { maxBufferedBytes });
gateway.route('/greet', greetingMethods.greet);

// At a shutdown, the gateway finishes its running requests first.
node.server.onClose(() => gateway.close());
const address = await gateway.listen(httpAddress);
await reportReady(node, `The gateway is ready. Try: curl 'http://${address}/greet?name=Ada'`);
