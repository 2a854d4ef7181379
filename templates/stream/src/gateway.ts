import { createServer } from 'node:http';
import { hostname } from 'node:os';
import { joinCluster } from 'rpcnet/cluster';
import { routes } from './routes.js';

const seed = process.env.SEED ?? '127.0.0.1:4001';
const node = await joinCluster({ nodeId: process.argv[2] ?? hostname(), listen: process.env.LISTEN ?? seed, seeds: [seed] });
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const http = createServer(routes(node.workers.channel()).listener);
const port = Number(process.env.PORT ?? 8080);
http.listen(port, () => console.log(`The gateway is ready. Try: curl -N 'http://127.0.0.1:${port}/complete?prompt=hello'`));
// At Ctrl+C, requests are finished first.
node.server.onClose(() => {
  // A busy connection would go on bringing new requests.
  http.prependListener('request', (_, response) => response.setHeader('connection', 'close'));
  return new Promise((done) => http.close(done));
});
