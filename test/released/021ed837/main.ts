// Written for 021ed837 and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { type Channel, Client, createDevelopmentCertificates, HealthClient, type Interceptor, intercept, metadataText, RpcError, Server } from 'rpcnet';
import { metricsText } from 'rpcnet/admin';
import { type Candidate, ClusterClient, joinCluster, type Strategy, WorkerRegistry } from 'rpcnet/cluster';
import { TestNetwork } from 'rpcnet/testing';
import { ShopClient, type ShopHandler, shopService } from './generated/shop/index.ts';

const showToken: Interceptor = (next) => (call) => next({ ...call, metadata: { ...call.metadata, token: 'secret' } });
const checkToken: Interceptor = (next) => (call) => {
  if (metadataText(call.metadata, 'token') !== 'secret') throw new RpcError('UNAUTHENTICATED', 'no token');
  return next(call);
};

async function useShop(channel: Channel): Promise<void> {
  const shop = new ShopClient(channel);
  const order = { item: 'tea', count: 2, placedAt: new Date(0), payment: { kind: 'card', last4: '1234' } } as const;
  assert.equal(await shop.describe(order), '2 tea by card in 1970');
  assert.equal(await shop.total([1, 2, 3]), 6);
  const items: unknown[] = [];
  for await (const item of shop.countTo(2)) items.push(item);
  for await (const item of shop.shout(['a', 'b'])) items.push(item);
  assert.deepEqual(items, [1, 2, 'A', 'B']);
  assert.equal(await new HealthClient(channel).check(), 'SERVING');
}

const handler: ShopHandler = {
  describe: (order) => `${order.count} ${order.item} by ${order.payment.kind} in ${order.placedAt.getUTCFullYear()}`,
  async *countTo(last) {
    for (let i = 1; i <= last; i++) yield i;
  },
  async total(prices) {
    let sum = 0;
    for await (const price of prices) sum += price;
    return sum;
  },
  async *shout(words) {
    for await (const word of words) yield word.toUpperCase();
  },
};

const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const worker = await joinCluster({
  identity,
  nodeId: 'worker',
  profile: 'local',
  tags: { role: 'worker' },
  services: [{ ...shopService(handler), capacity: 4 }],
  server: { health: true, metrics: true, interceptors: [checkToken], tuning: { keepAliveMs: 10_000 } },
});
const server: Server = worker.server;
assert.ok(server instanceof Server && server.address !== undefined);

const client = await Client.connect(server.address, { ...identity, tuning: { maxLanes: 2 }, interceptors: [(next) => (call) => next(call), showToken] });
await useShop(client);
await client.close();
assert.match(metricsText(server), /ShopService\.total/);

const director = await joinCluster({ identity, nodeId: 'director', profile: 'local', seeds: [server.address], tuning: { reliablePing: true } });
await director.cluster.ready({ minNodes: 2 });
await assert.rejects(director.client(ShopClient).total([1]), { code: 'UNAUTHENTICATED' });
const leastBusy: Strategy = { name: 'leastBusy', pick: (candidates) => candidates.reduce((a, b) => (b.callsInFlight < a.callsInFlight ? b : a)) };
const idle: Candidate = { nodeId: 'idle', tags: {}, callsInFlight: 0, cost: 0, capacity: 1 };
assert.equal(leastBusy.pick([{ ...idle, callsInFlight: 1 }, idle], { pool: {} }), idle);
const workers = new ClusterClient(new WorkerRegistry(director.cluster, leastBusy), { hedging: false });
await useShop(intercept(workers.channel('role=worker'), [showToken]));
await workers.close();
await Promise.all([director.close(), worker.close()]);

const network = new TestNetwork();
await network.run(joinCluster({ runtime: network.host('a'), listen: 'a:4000', tags: { role: 'worker' }, services: [shopService(handler)] }));
const caller = await network.run(joinCluster({ runtime: network.host('b'), seeds: ['a:4000'] }));
assert.equal(await network.run(caller.client(ShopClient).total([4, 5], { affinity: 'ada' })), 9);

console.log('done');
