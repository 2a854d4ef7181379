import { createServer } from 'node:http';
import type { Socket } from 'node:net';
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
const host = process.env.HTTP_HOST || '127.0.0.1';
const url = `http://${host.includes(':') ? `[${host}]` : host}:${port}`;
// :: is every address. So is no host, which also works where IPv6 is turned off.
http.listen(port, host === '::' ? undefined : host, () => console.log(`The gateway is ready. Try: curl '${url}/greet?name=Ada'`));
const sockets = new Set<Socket>();
http.on('connection', (socket) => sockets.add(socket.once('close', () => sockets.delete(socket))));
// At Ctrl+C, requests are finished first.
node.server.onClose(() => {
  // A busy connection would go on bringing new requests.
  http.prependListener('request', (_, response) => response.setHeader('connection', 'close'));
  // Browsers open spare connections, and close() would wait for their first request.
  for (const socket of sockets) if (socket.bytesRead === 0) socket.destroy();
  return new Promise((done) => http.close(done));
});
