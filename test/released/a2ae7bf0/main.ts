// Written for a2ae7bf0 (0.5.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { Client, createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, joinCluster } from 'rpcnet/cluster';
import { ShopClient, shopService } from './generated/shop/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const common = { identity, listen: '127.0.0.1:0', profile: 'local' } as const;
const caller = await joinCluster(common);
const shop = caller.client(ShopClient);

/** This map stands in for a database. A worker stores each product here before it responds. */
const storedCarts = new Map<string, string[]>();

function startWorker(nodeId: string): Promise<ClusterNode> {
  const updates = new EventEmitter();
  const service = shopService({
    add(cart, product) {
      storedCarts.set(cart, [...(storedCarts.get(cart) ?? []), product]);
      updates.emit(cart);
      return nodeId;
    },
    async *watch(cart, from, { signal }) {
      for (let next = from; ; ) {
        const product = storedCarts.get(cart)?.[next];
        if (product === undefined) await once(updates, cart, { signal });
        else {
          next++;
          yield product;
        }
      }
    },
    async *download(chunkCount) {
      for (let index = 0; index < chunkCount; index++) yield new Uint8Array(65_536).fill(index);
    },
  });
  const seeds = [caller.server.address as string];
  return joinCluster({ ...common, nodeId, seeds, tags: { role: 'worker' }, services: [service] });
}

async function expectCatalog(client: ShopClient): Promise<void> {
  let index = 0;
  for await (const chunk of client.download(100)) assert.deepEqual([chunk.length, chunk.at(-1)], [65_536, index++]);
  assert.equal(index, 100);
}

// A subscription follows its key to a new owner, and neither loses nor repeats a product.
const first = await startWorker('worker-1');
const products = shop.watch('cart', 0, { resume: ({ cart }, _last, count) => ({ cart, from: count }) });
const subscription = products[Symbol.asyncIterator]();
assert.equal(await shop.add('cart', 'tea'), 'worker-1');
assert.equal((await subscription.next()).value, 'tea');
const second = await startWorker('worker-2');
await first.close();
assert.equal(await shop.add('cart', 'cake'), 'worker-2');
assert.equal((await subscription.next()).value, 'cake');
await subscription.return?.();

// A large stream arrives whole with a window that grows, and with the fixed window of 0.4.0.
await expectCatalog(shop);
const fixedWindow = new Client(second.server.address as string, { ...identity, tuning: { callCreditBytes: 262_144 } });
await expectCatalog(new ShopClient(fixedWindow));

await Promise.all([fixedWindow, caller, second].map((part) => part.close()));
console.log('done');
