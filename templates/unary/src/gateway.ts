import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { greetingMethods } from './generated/greeting/index.ts';
import { maxBufferedBytes, ownAddress, seed, settings } from './settings.ts';

const node = await joinCluster({ ...settings, listen: settings.listen ?? ownAddress(seed) });
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = new HttpGateway(node, { maxBufferedBytes }).route('/greet', greetingMethods.greet);
// At Ctrl+C, requests are finished first.
node.server.onClose(() => gateway.close());
const host = process.env.HTTP_HOST || '127.0.0.1';
const address = await gateway.listen(`${host.includes(':') ? `[${host}]` : host}:${process.env.PORT ?? 8080}`);
console.log(`The gateway is ready. Try: curl 'http://${address}/greet?name=Ada'`);
// For PM2's --wait-ready.
process.send?.('ready');
