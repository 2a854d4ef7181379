// Written for 2dc8f708 and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createDevelopmentCertificates, threaded } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { exposeServer, serveModel, startGateway } from 'rpcnet/models';
import { ShopClient, shopService } from './generated/shop/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { cert: node.cert, key: node.key, ca: ca.cert }, profile: 'local' } as const;
const gateway = await startGateway({ ...common, http: '127.0.0.1:0', resume: true, models: ['own', 'exposed'] });
const joining = { ...common, seeds: [gateway.node.server.address as string] };

const service = threaded(shopService, new URL('./shop-thread.ts', import.meta.url), { threads: 1, capacity: 4, data: { shop: 'Ada' } });
const worker = await joinCluster({ ...joining, tags: { role: 'worker' }, services: [service] });
const shop = gateway.node.client(ShopClient);
const order = { count: 1, placedAt: new Date(0), payment: { kind: 'card', last4: '1234' } } as const;
const described = await Promise.all(['tea', 'cake'].map((item) => shop.describe({ ...order, item })));
assert.deepEqual(described, ['tea of 2 at Ada', 'cake of 2 at Ada']);
const counted: number[] = [];
for await (const number of shop.countTo(2)) counted.push(number);
assert.deepEqual(counted, [1, 2]);

const model = await serveModel({
  ...joining,
  name: 'own',
  async *generate({ messages }) {
    yield `${messages.length} message`;
  },
});
const server = createServer((request, response) => {
  const choices = [{ index: 0, message: { role: 'assistant', content: 'from a server' }, finish_reason: 'stop' }];
  const body = request.url === '/v1/models' ? { object: 'list', data: [{ id: 'exposed', object: 'model' }] } : { choices };
  request.resume().on('end', () => response.setHeader('content-type', 'application/json').end(JSON.stringify(body)));
});
await once(server.listen(0, '127.0.0.1'), 'listening');
const sidecar = await exposeServer(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, { ...joining, capacity: 2 });

async function ask(name: string): Promise<string | undefined> {
  const body = JSON.stringify({ model: name, messages: [{ role: 'user', content: 'Hi' }] });
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${gateway.url}/chat/completions`, { method: 'POST', headers, body });
  return ((await response.json()) as { choices: { message: { content: string } }[] }).choices[0]?.message.content;
}
assert.deepEqual([await ask('own'), await ask('exposed')], ['1 message', 'from a server']);

await Promise.all([gateway, worker, model, sidecar].map((part) => part.close()));
server.close().closeAllConnections();
console.log('done');
