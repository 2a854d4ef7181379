import { hostname } from 'node:os';
import { joinCluster } from 'rpcnet/cluster';
import { routes } from './routes.ts';

const seed = process.env.SEED ?? '127.0.0.1:4001';
const node = await joinCluster({ nodeId: process.argv[2] ?? hostname(), listen: process.env.LISTEN ?? seed, seeds: [seed] });
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = routes(node.workers.channel());
// At Ctrl+C, requests are finished first.
node.server.onClose(() => gateway.close());
const host = process.env.HTTP_HOST || '127.0.0.1';
const address = await gateway.listen(`${host.includes(':') ? `[${host}]` : host}:${process.env.PORT ?? 8080}`);
console.log(`The gateway is ready. Try: curl -N 'http://${address}/complete?prompt=hello'`);
