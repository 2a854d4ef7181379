// Written for 874bb7f3 (0.7.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { createDevelopmentCertificates } from 'rpcnet';
import { httpClient } from 'rpcnet/browser';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { type ShopError, shopError, shopMethods, shopService } from './generated/shop/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { ...node, ca: ca.cert }, listen: '127.0.0.1:0', profile: 'local' } as const;
const front = await joinCluster(common);
const service = shopService({
  price(product) {
    if (product === 'cake') throw shopError({ kind: 'soldOut', product });
    return 100 * product.length;
  },
  async *orders(from, { signal }) {
    for (let order = from; order < 3; order++) {
      yield order;
      // The first run stops after an item, so that the stream has to resume.
      if (from === 0) await new Promise((resolve) => signal.addEventListener('abort', resolve));
    }
  },
  async addPhoto(_product, file) {
    let size = 0;
    for await (const chunk of file) size += chunk.length;
    return size;
  },
  async *catalog() {
    for (let index = 0; index < 3; index++) yield new Uint8Array(1_024);
  },
});
const seeds = [front.server.address as string];
const worker = await joinCluster({ ...common, seeds, tags: { role: 'worker' }, services: [service] });

const createGateway = () =>
  new HttpGateway(front).routes('/api', shopMethods, {
    price: true,
    addPhoto: true,
    orders: () => ({ resume: (_, last) => ({ from: last + 1 }) }),
    catalog: { download: { contentType: 'application/pdf' } },
  });
let gateway = createGateway();
const address = await gateway.listen('127.0.0.1:0');

const methods: string[] = [];
const api = httpClient<typeof shopMethods, ShopError>(`http://${address}/api`, {
  fetch(url, init) {
    methods.push(String(init?.method));
    return fetch(url, init);
  },
});
assert.equal(await api.call('price', { product: 'tea' }), 300);
await assert.rejects(
  api.call('price', { product: 'cake' }),
  (error) => api.isError(error) && error.details?.kind === 'soldOut',
);

// An upload uses PUT.
assert.equal(await api.call('addPhoto', { product: 'tea' }, { file: new Blob(['photo']) }), 5);
assert.equal(methods.at(-1), 'PUT');

let catalogBytes = 0;
for await (const chunk of api.stream('catalog')) catalogBytes += chunk.length;
assert.equal(catalogBytes, 3_072);

// The page continues at the next gateway, because the route passes `resume`.
const orders: number[] = [];
for await (const order of api.stream('orders', { from: 0 })) {
  if (orders.push(order) > 1) continue;
  await gateway.close({ graceMs: 0 });
  gateway = createGateway();
  await gateway.listen(address);
}
assert.deepEqual(orders, [0, 1, 2]);

await Promise.all([gateway, worker, front].map((part) => part.close()));
console.log('done');
