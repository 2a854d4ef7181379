import { joinCluster } from 'rpcnet/cluster';
import { routes } from './routes.ts';
import { ownAddress, seed, settings } from './settings.ts';

const node = await joinCluster({ ...settings, listen: settings.listen ?? ownAddress(seed) });
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = routes(node);
// At Ctrl+C, requests are finished first.
node.server.onClose(() => gateway.close());
const host = process.env.HTTP_HOST || '127.0.0.1';
const address = await gateway.listen(`${host.includes(':') ? `[${host}]` : host}:${process.env.PORT ?? 8080}`);
console.log(`The gateway is ready. Try: curl -N 'http://${address}/complete?prompt=hello'`);
// For PM2's --wait-ready.
process.send?.('ready');
