// Written for 42d6c66c (0.6.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createDevelopmentCertificates, loadIdentity } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { shopMethods, shopService } from './generated/shop/index.ts';

// Nodes renew an identity that was read from files.
const { ca, node } = await createDevelopmentCertificates();
const folder = mkdtempSync(join(tmpdir(), 'shop-'));
for (const [name, text] of Object.entries({ cert: node.cert, key: node.key, ca: ca.cert }))
  writeFileSync(join(folder, name), text);
const [certPath, keyPath, caPath] = [join(folder, 'cert'), join(folder, 'key'), join(folder, 'ca')];
const identity = await loadIdentity({ certPath, keyPath, caPath });

const common = { identity, listen: '127.0.0.1:0', profile: 'local' } as const;
const front = await joinCluster(common);
const service = shopService({
  price: (product) => 100 * product.length,
  async *orders(from) {
    for (let order = from; order < 3; order++) yield order;
  },
  async *catalog() {
    for (let index = 0; index < 3; index++) yield new Uint8Array(1_024);
  },
});
const seeds = [front.server.address as string];
const worker = await joinCluster({ ...common, seeds, tags: { role: 'worker' }, services: [service] });
const gateway = new HttpGateway(front)
  .route('/price', shopMethods.price)
  .route('/orders', shopMethods.orders, () => ({ resume: (_, last) => ({ from: last + 1 }) }))
  .route('/catalog', shopMethods.catalog, { download: { contentType: 'application/pdf' } });
const url = `http://${await gateway.listen('127.0.0.1:0')}`;

// The gateway keeps an idle connection for longer than proxies do.
const price = await fetch(`${url}/price?product=tea`);
assert.deepEqual([await price.json(), price.headers.get('keep-alive')], [300, 'timeout=620']);

// A page that parses the events of a POST by hand finds nothing before each item.
const headers = { 'content-type': 'application/json', accept: 'text/event-stream' };
const posted = await (await fetch(`${url}/orders`, { method: 'POST', headers, body: '{"from":1}' })).text();
assert.deepEqual(posted.split('\n\n').slice(0, 2), ['data: 1', 'data: 2']);

// An EventSource continues after its last event.
const firstId = /^id: (.*)/m.exec(await (await fetch(`${url}/orders?from=0`)).text())?.[1] as string;
const rest = await (await fetch(`${url}/orders?from=0`, { headers: { 'last-event-id': firstId } })).text();
assert.deepEqual(rest.match(/^data: \d/gm), ['data: 1', 'data: 2']);

const catalog = await (await fetch(`${url}/catalog`)).blob();
assert.deepEqual([catalog.type, catalog.size], ['application/pdf', 3_072]);

await Promise.all([gateway, worker, front].map((part) => part.close()));
rmSync(folder, { recursive: true });
console.log('done');
