import { createServer } from 'node:http';
import { hostname } from 'node:os';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { greetingMethods } from './generated/greeting/index.js';

const seed = process.env.SEED ?? '127.0.0.1:4001';
const node = await joinCluster({ nodeId: process.argv[2] ?? hostname(), listen: process.env.LISTEN ?? seed, seeds: [seed] });
node.cluster.subscribe((event) => {
  if ('node' in event) console.log(event.kind, event.node.nodeId);
});

const gateway = new HttpGateway(node.workers.channel()).route('/greet', greetingMethods.greet);
const http = createServer(gateway.listener);
const port = Number(process.env.PORT ?? 8080);
http.listen(port, () => console.log(`The gateway is ready. Try: curl 'http://127.0.0.1:${port}/greet?name=Ada'`));
// At Ctrl+C, requests are finished first.
node.server.onClose(() => {
  // A busy connection would go on bringing new requests.
  http.prependListener('request', (_, response) => response.setHeader('connection', 'close'));
  return new Promise((done) => http.close(done));
});
