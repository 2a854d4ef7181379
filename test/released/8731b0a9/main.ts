// Written for 8731b0a9 (0.4.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, joinCluster } from 'rpcnet/cluster';
import { ShopClient, shopService } from './generated/shop/index.ts';
import type { Product } from './shop.rpc.ts';

const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { cert: node.cert, key: node.key, ca: ca.cert }, listen: '127.0.0.1:0', profile: 'local' } as const;
const caller = await joinCluster(common);
const shop = caller.client(ShopClient);

/** This map stands in for a database. A worker saves a cart here when the cart gets a new owner. */
const savedCarts = new Map<string, Product[]>();

function startWorker(nodeId: string): Promise<ClusterNode> {
  const carts = new Map<string, Product[]>();
  function open(cart: string): Product[] {
    const products = carts.get(cart) ?? [...(savedCarts.get(cart) ?? [])];
    carts.set(cart, products);
    return products;
  }
  const service = shopService({
    add(cart, product) {
      open(cart).push(product);
      return nodeId;
    },
    async *list(cart, from) {
      yield* open(cart).slice(from);
    },
  });
  return joinCluster({
    ...common,
    nodeId,
    seeds: [caller.server.address as string],
    tags: { role: 'worker' },
    services: [service],
    setup({ workers }) {
      workers.onOwnersChange('ShopService', async (ownerOf, { isStale }) => {
        const movedCarts = [...carts].filter(([cart]) => ownerOf(cart)?.nodeId !== nodeId);
        for (const [cart] of movedCarts) carts.delete(cart);
        // The new owner must wait for this slow save before it serves the carts.
        await sleep(50);
        if (!isStale) for (const [cart, products] of movedCarts) savedCarts.set(cart, products);
      });
    },
  });
}

async function list(cart: string): Promise<Product[]> {
  const products: Product[] = [];
  for await (const product of shop.list(cart, 0)) products.push(product);
  return products;
}

const tea: Product = { name: 'tea', price: 3.5, addedAt: new Date(0) };
const cake: Product = { name: 'cake', price: 4, addedAt: new Date(1_000) };
const cartIds = Array.from({ length: 20 }, (_, index) => `cart-${index}`);

// The computed type has no supplier, so the caller does not send that column.
const first = await startWorker('worker-1');
const teaRow = { ...tea, supplier: 'secret' };
for (const cart of cartIds) assert.equal(await shop.add(cart, teaRow), 'worker-1');

// Every cart keeps its products when a second worker joins, and when the first worker leaves.
const second = await startWorker('worker-2');
for (const cart of cartIds) await shop.add(cart, cake);
await first.close();
for (const cart of cartIds) assert.deepEqual(await list(cart), [tea, cake]);
assert.equal(await shop.add('cart-0', tea), 'worker-2');

await Promise.all([caller, second].map((part) => part.close()));
console.log('done');
