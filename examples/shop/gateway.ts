/** Serves the orders over HTTP. It is also the seed, through which the services join. */
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { ordersMethods } from './generated/orders/index.ts';

const { CERT_DIR = 'certs', SEED = '127.0.0.1:4001', PORT = '8080' } = process.env;

const node = await joinCluster({
  identity: CERT_DIR,
  nodeId: 'gateway',
  listen: SEED,
  tags: { role: 'gateway' },
  // While the orders restart, requests wait for them.
  workers: { waitForWorkerMs: 30_000 },
});
const gateway = new HttpGateway(node).route('/orders', ordersMethods.place);
node.server.onClose(() => gateway.close());
console.log(
  `the shop is at http://${await gateway.listen(`127.0.0.1:${PORT}`)}, and its seed at ${node.server.address}`,
);
