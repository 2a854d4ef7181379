// Written for a3cbbc6c (0.2.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, createPool, joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { ShopClient, shopMethods, shopService } from './generated/shop/index.ts';

const ITEMS = ['tea', 'cake', 'jam'];
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const workers = new Map<string, ClusterNode>();
const seeds: string[] = [];
let streaming = '';

for (const nodeId of ['north', 'south']) {
  const service = shopService({
    order: () => nodeId,
    async *items(from, { signal }) {
      streaming = nodeId;
      for (const item of ITEMS.slice(from)) {
        yield item;
        if (from === 0) await once(signal, 'abort');
      }
    },
  });
  const tags = { role: 'worker', branch: nodeId };
  const services = [{ ...service, capacity: 2 }];
  const worker = await joinCluster({ identity, nodeId, listen: '127.0.0.1:0', profile: 'local', seeds: [...seeds], tags, services });
  workers.set(nodeId, worker);
  seeds.push(worker.server.address as string);
}

const pool = createPool({ identity, seeds });
const shop = pool.client(ShopClient);
assert.equal(await pool.client(ShopClient, 'branch=south').order('tea'), 'south');
const takers = await Promise.all(Array.from({ length: 12 }, () => shop.order('tea', { tenant: 'batch', priority: 1 })));
assert.deepEqual(new Set(takers), new Set(workers.keys()));

const http = new HttpGateway(pool.workers.channel('branch=north')).route('/order', shopMethods.order);
const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"item":"jam"}' };
assert.equal(await (await fetch(`http://${await http.listen('127.0.0.1:0')}/order`, request)).json(), 'north');

const received: string[] = [];
for await (const item of shop.items(0, { resumeFrom: (_, items) => items.length }))
  if (received.push(item) === 1) await workers.get(streaming)?.close({ graceMs: 0 });
assert.deepEqual(received, ITEMS);

await Promise.all([http, pool, ...workers.values()].map((part) => part.close()));
console.log('done');
