// Written for 6833784e (0.8.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { createDevelopmentCertificates, RpcError } from 'rpcnet';
import { type HttpClientError, httpClient } from 'rpcnet/browser';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { ShopClient, shopMethods, shopService } from './generated/shop/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { ...node, ca: ca.cert }, listen: '127.0.0.1:0', profile: 'local' } as const;
const front = await joinCluster(common);
const service = shopService({
  price(product) {
    if (product === 'cake') throw new RpcError('UNAVAILABLE', 'The bakery is closed');
    return 100 * product.length;
  },
  async *orders(from) {
    for (let order = from; order < 3; order++) {
      yield order;
      // The first run fails after an item, so that the stream has to resume.
      if (from === 0) throw new RpcError('UNAVAILABLE', 'The till restarts');
    }
  },
  async addPhoto(_product, file) {
    let size = 0;
    for await (const chunk of file) size += chunk.length;
    return size;
  },
});
const seeds = [front.server.address as string];
const worker = await joinCluster({ ...common, seeds, tags: { role: 'worker' }, services: [service] });

// Each further attempt has a reason.
const failure = RpcError.from(await front.client(ShopClient).price('cake').catch((error: unknown) => error));
assert.equal(failure.attempts[1]?.reason, 'retryable_error');

const gateway = new HttpGateway(front).routes('/api', shopMethods, { price: true, orders: true, addPhoto: true });
const methods: string[] = [];
const api = httpClient<typeof shopMethods>(`http://${await gateway.listen('127.0.0.1:0')}/api`, {
  uploadMethod: 'POST',
  fetch(url, init) {
    methods.push(String(init?.method));
    return fetch(url, init);
  },
});

assert.equal(await api.call('addPhoto', { product: 'tea' }, { file: new Blob(['photo']) }), 5);
assert.equal(methods.at(-1), 'POST');

await assert.rejects(api.call('price', { product: '' }), (error: HttpClientError) => error.issues?.length === 1);

// The page resumes the stream with a plain route.
const orders: number[] = [];
const resumedAfter: string[] = [];
const request = { from: 0 };
const stream = api.stream('orders', request, {
  resume: (_, last) => ({ from: last + 1 }),
  onResume: ({ code }) => void resumedAfter.push(code),
  resumeTimeoutMs: 30_000,
});
for await (const order of stream) orders.push(order);
assert.deepEqual([orders, resumedAfter], [[0, 1, 2], ['UNAVAILABLE']]);

await Promise.all([gateway, worker, front].map((part) => part.close()));
console.log('done');
