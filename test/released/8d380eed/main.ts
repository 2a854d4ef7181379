// Written for 8d380eed (0.3.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, createPool, joinCluster } from 'rpcnet/cluster';
import { ShopClient, shopService } from './generated/shop/index.ts';

const CARTS = ['ada', 'bob', 'cy', 'di', 'ed', 'flo'];
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const workers: ClusterNode[] = [];
const seeds: string[] = [];
const owned = new Map<string, string[]>();

for (const nodeId of ['north', 'south']) {
  const carts = new Map<string, string[]>();
  const service = shopService({
    add(cart, item) {
      carts.set(cart, [...(carts.get(cart) ?? []), item]);
      return nodeId;
    },
    items: (cart) => carts.get(cart) ?? [],
    countCarts: () => carts.size,
  });
  const options = { identity, nodeId, listen: '127.0.0.1:0', seeds: [...seeds], tags: { role: 'worker' }, services: [service] };
  const worker = await joinCluster({ ...options, profile: 'local' });
  worker.workers.onOwnersChange('ShopService', (ownerOf) => {
    owned.set(nodeId, CARTS.filter((cart) => ownerOf(cart)?.nodeId === nodeId));
  });
  workers.push(worker);
  seeds.push(worker.server.address as string);
}

const pool = createPool({ identity, seeds });
const shop = pool.client(ShopClient);
const everyone = pool.workers.broadcast(ShopClient);
while ((await everyone.countCarts()).filter(({ ok }) => ok).length < 2) await sleep(20);

const owners: string[] = [];
for (const cart of CARTS) {
  const nodeId = await shop.add(cart, 'tea', { affinity: { ownerOf: cart } });
  assert.equal(await shop.add(cart, 'jam', { affinity: { ownerOf: cart } }), nodeId);
  assert.equal((await pool.workers.ownerOf('ShopService', cart))?.nodeId, nodeId);
  assert.deepEqual(await shop.items(cart, { nodeId }), ['tea', 'jam']);
  owners.push(nodeId);
}
// The hash of owners is the same in every version.
assert.equal(owners.join(' '), 'north north north south south north');
const counts = (await everyone.countCarts()).map((outcome) => (outcome.ok ? outcome.value : Number.NaN));
assert.equal(counts.reduce((sum, count) => sum + count), CARTS.length);

await workers[1]?.close();
while (owned.get('north')?.length !== CARTS.length) await sleep(20);
for (const cart of CARTS) assert.equal(await shop.add(cart, 'cake', { affinity: { ownerOf: cart } }), 'north');

await Promise.all([pool, ...workers].map((part) => part.close()));
console.log('done');
