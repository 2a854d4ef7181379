// Written for 93f88b32 (0.11.0) and frozen: it must compile and run with later versions.
import assert from 'node:assert/strict';
import { batched, createDevelopmentCertificates, type Interceptor, RpcError } from 'rpcnet';
import { type HttpClientError, httpClient } from 'rpcnet/browser';
import { createPool, joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { ShopClient, shopMethods, shopService } from './generated/shop/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { ...node, ca: ca.cert }, listen: '127.0.0.1:0', profile: 'local' } as const;
const front = await joinCluster(common);
const service = shopService({
  price: batched({ maxItems: 8, maxWaitMs: 1 }, (products: readonly string[]) =>
    products.map((name) => (name === 'cake' ? new RpcError('UNAVAILABLE', 'The bakery is closed') : 100 * name.length)),
  ),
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
const users: unknown[] = [];
const recordUser: Interceptor = (next) => (call) => {
  if (call.metadata.user !== undefined) users.push(call.metadata.user);
  return next(call);
};
const worker = await joinCluster({
  ...common,
  seeds,
  tags: { role: 'worker' },
  services: [service],
  server: { interceptors: [recordUser] },
});

// A script calls the workers without joining their cluster.
const pool = createPool({ identity: common.identity, seeds });
const options = { metadata: { user: 'ada' }, tenant: 'acme', priority: 1, timeoutMs: 30_000 };
assert.equal(await pool.client(ShopClient).price('tea', options), 300);
assert.deepEqual(users, ['ada']);
await pool.close();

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
