// Written for 4b71be8 and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import {
  type Caller,
  Client,
  type ClientInterceptor,
  createDevelopmentCertificates,
  HealthClient,
  intercept,
  metadataText,
  RpcError,
  Server,
  type ServerInterceptor,
  withMetadata,
} from 'rpcnet';
import { ClusterClient, type ClusterOptions, NodeRegistry, type Strategy, WorkerRegistry } from 'rpcnet/cluster';
import { ClusterSimulation } from 'rpcnet/testing';
import { ShopClient, ShopServer } from './generated/shop/index.ts';

const showToken: ClientInterceptor = {
  unary: (call, next) => next(withMetadata(call, { token: 'secret' })),
  async *stream(call, next) {
    yield* next(withMetadata(call, { token: 'secret' }));
  },
};
const checkToken: ServerInterceptor = {
  unary(call, next) {
    if (metadataText(call.context.metadata, 'token') !== 'secret') throw new RpcError('UNAUTHENTICATED', 'no token');
    return next(call);
  },
};

async function useShop(caller: Caller): Promise<void> {
  const shop = new ShopClient(caller);
  const order = { item: 'tea', count: 2, placedAt: new Date(0), payment: { kind: 'card', last4: '1234' } } as const;
  assert.equal(await shop.describe(order), '2 tea by card in 1970');
  assert.equal(await shop.total([1, 2, 3]), 6);
  const items: unknown[] = [];
  for await (const item of shop.countTo(2)) items.push(item);
  for await (const item of shop.shout(['a', 'b'])) items.push(item);
  assert.deepEqual(items, [1, 2, 'A', 'B']);
  assert.equal(await new HealthClient(caller).check(), 'SERVING');
}

const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const worker = new ShopServer(
  {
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
  },
  { ...identity, health: true, keepAliveMs: 10_000, overloadRetryAfterMs: 50, interceptors: [checkToken] },
);
const address = await worker.listen('127.0.0.1:0');

const client = await Client.connect(address, { ca: ca.cert, maxLanes: 2, shareConnection: false, interceptors: [showToken] });
await useShop(client);
await client.close();
const stranger = await ShopClient.connect(address, { ca: ca.cert, idleTimeoutMs: 20_000 });
await assert.rejects(stranger.total([1]), { code: 'UNAUTHENTICATED' });
await stranger.close();

const shared: ClusterOptions = {
  gossip: { bind: '127.0.0.1:0', key: Buffer.alloc(32, 7) },
  membership: { profile: 'local', isReliablePingOn: true },
  phi: { threshold: 10 },
  partition: { threshold: 0.4, readOnly: false },
};
await worker.enableCluster({ ...shared, nodeId: 'worker', tags: { role: 'worker' } });
const director = new Server(identity);
await director.listen('127.0.0.1:0');
const cluster = await director.enableCluster({ ...shared, nodeId: 'director', seeds: [address] });
await cluster.ready({ minNodes: 2 });
assert.deepEqual(new NodeRegistry(cluster).nodes('role=worker').map(({ nodeId }) => nodeId), ['worker']);
assert.deepEqual(cluster.acceptSize(), []);

const keys = new Set<string | undefined>();
const leastBusy: Strategy = {
  name: 'leastBusy',
  pick(candidates, { key }) {
    keys.add(key);
    return candidates.reduce((a, b) => (b.activeConnections < a.activeConnections ? b : a));
  },
};
const registry = new WorkerRegistry(cluster, leastBusy);
assert.equal(registry.selectWorker('role=worker', { key: 'ada' }).activeConnections, 0);
const workers = new ClusterClient(registry, { connection: { keepAliveMs: 10_000 } });
await useShop(intercept(workers.caller('role=worker', { key: 'ada' }), [showToken]));
assert.deepEqual([...keys], ['ada']);
await workers.close();
registry.close();
await Promise.all([director.close(), worker.close()]);

const simulation = new ClusterSimulation({ seed: 42, settings: { profile: 'local' } });
simulation.addNodes(3);
simulation.runUntil(() => simulation.isConverged(), { withinMs: 5000 });
simulation.crash('node-3');
simulation.runUntil(() => simulation.seenBy('node-1', 'node-3') === 'failed', { withinMs: 30_000 });
assert.deepEqual(simulation.eventsOf('node-1', 'nodeFailed').map((event) => event.node.nodeId), ['node-3']);

console.log('done');
