import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { ClusterClient, type ClusterOptions, joinCluster } from '../../../../src/cluster.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { Interceptor } from '../../../../src/index.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { slotReservationMethod } from '../../../../src/rpc/services/health.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('room that a full worker keeps for a node', () => {
  it('is offered when a call ends, and taken back after a second', async () => {
    const { network, run, ask } = await started();
    const running = run(100);
    await network.advance(10);
    const askedAt = network.clock.now();
    await network.run(ask());
    assert.ok(network.clock.now() - askedAt > 80);
    await running;
    await network.advance(900);
    await assert.rejects(network.run(run(1)), { code: 'RESOURCE_EXHAUSTED' });
    await network.advance(200);
    await network.run(run(1));
  });

  it('is taken back also if the node has no credit left for the item', async () => {
    const { network, asker, run } = await started();
    await network.run(asker.connect());
    for (let stream = 0; stream < 20; stream++) asker.stream(FEED, Buffer.alloc(0));
    await network.advance(1_000);
    const onResponseMetadata = mock.fn();
    asker.stream(slotReservationMethod, 'Model', { metadata, onResponseMetadata });
    await network.advance(500);
    assert.equal(onResponseMetadata.mock.callCount(), 1);
    await assert.rejects(network.run(run(1)), { code: 'RESOURCE_EXHAUSTED' });
    await network.advance(600);
    await network.run(run(1));
  });

  it('lasts for as long as the server itself is full', async () => {
    const { network, worker, run, ask } = await started({ maxServerCalls: 1 });
    worker.server.registerRaw('Other.run', (request) => network.after(3_000, request));
    void new Client('worker:1000', { runtime: network.host('other') }).callRaw('Other.run', Buffer.alloc(0));
    await network.advance(100);
    const offer = ask();
    await network.advance(100);
    const later = ask();
    assert.equal((await network.run(offer)).done, false);
    assert.equal(await network.run(Promise.race([later, network.after(500, 'waits')])), 'waits');
    await assert.rejects(network.run(run(1)), { code: 'RESOURCE_EXHAUSTED' });
  });

  it('is offered at once when the service is registered again', async () => {
    const { network, worker, run, ask } = await started();
    void run(20_000);
    await network.advance(10);
    const offer = ask();
    await network.advance(10);
    worker.server.register({ name: 'Model', methods: [] }, { capacity: 100 });
    assert.notEqual(await network.run(Promise.race([offer, network.after(100, 'waits')])), 'waits');
  });

  it('is refused to a node that authorize refuses', async () => {
    const { network, run, ask } = await started({}, { authorize: ({ nodeId }) => nodeId === 'worker' });
    await assert.rejects(network.run(ask()), { code: 'PERMISSION_DENIED', message: /authorize refused/ });
    await network.run(run(1));
  });

  for (const rule of [{ joinToken: 'open sesame' }, { authorize: () => true }])
    it(`lets callers take turns that are nodes by ${Object.keys(rule)}, unseen by their interceptors`, async () => {
      const network = new TestCluster();
      const join = (nodeId: string, more = {}) => {
        const runtime = network.host(nodeId, { commonName: nodeId, subjectNames: [`DNS:${nodeId}`] });
        return network.run(
          joinCluster({ runtime, nodeId, listen: `${nodeId}:1`, seeds: ['worker:1'], ...rule, ...more }),
        );
      };
      const methods = [
        {
          kind: 'unary',
          method: rawMethod('Model.run'),
          handle: (request: Uint8Array) => network.after(1_000, request),
        },
      ];
      await join('worker', { tags: { role: 'worker' }, services: [{ name: 'Model', methods, capacity: 1 }] });
      const [busy, other] = [await join('busy'), await join('other')];
      for (let call = 0; call < 20; call++) void busy.workers.callWorker('Model.run', Buffer.alloc(0));
      await network.advance(510);
      const seen = new Set<string>();
      const watch: Interceptor = (next) => (call) => {
        seen.add(call.method.name);
        return next(call);
      };
      const client = new ClusterClient(other.workers.registry, { connection: { interceptors: [watch] } });
      await network.run(client.callWorker('Model.run', Buffer.alloc(0), undefined, { timeoutMs: 2_000 }));
      assert.deepEqual([...seen], ['Model.run']);
    });

  for (const [what, bytes, delayMs] of [
    ['is large', 1_000_000, 0],
    ['an interceptor delays', 1, 200],
  ] as const)
    it(`waits for a request that ${what}`, async () => {
      const { network } = await started();
      const join = (nodeId: string) =>
        network.run(joinCluster({ runtime: network.host(nodeId), nodeId, seeds: ['worker:1000'] }));
      const [busy, other] = [await join('busy'), await join('other')];
      for (let call = 0; call < 100; call++) void busy.workers.callWorker('Model.run', Buffer.from('100'));
      await network.advance(550);
      const delay: Interceptor = (next) => (call) => network.after(delayMs, call).then(next);
      const client = new ClusterClient(other.workers.registry, {
        connection: { interceptors: delayMs > 0 ? [delay] : [] },
      });
      for (let call = 0; call < 3; call++) {
        await network.run(client.callWorker('Model.run', Buffer.alloc(bytes, '0'), undefined, { timeoutMs: 1_000 }));
        await network.advance(250);
      }
      assert.equal(client.stats().attempts.failover, 3);
    });

  it('is used up by the call, and is not counted twice', async () => {
    const { network, asker, run, ask } = await started();
    await network.run(ask());
    await network.run(asker.callRaw('Model.run', Buffer.from('1')));
    await network.run(run(1));
  });

  it('is refused once the node is expelled, also if it asked before', async () => {
    const { network, worker, run, ask } = await started();
    const running = run(5_000);
    await network.advance(10);
    const refusals = Array.from({ length: 20 }, () => assert.rejects(ask(), /expelled/));
    await network.advance(10);
    await network.run(worker.cluster.security.expel('asker'));
    await network.run(Promise.all([running, ...refusals]));
    await assert.rejects(network.run(ask()), { code: 'PERMISSION_DENIED' });
    await network.run(run(1));
  });
});

const metadata = { 'rpcnet-node-id': 'asker' };
const FEED = rawMethod('Other.feed', 'serverStreaming');

async function started(options: { readonly maxServerCalls?: number } = {}, clusterOptions: ClusterOptions = {}) {
  const network = new TestCluster();
  const worker = await network.node('worker', { tags: { role: 'worker' }, ...clusterOptions }, options);
  const handle = (request: Uint8Array): Promise<Uint8Array> => network.after(Number(String(request)), request);
  worker.server.register(
    { name: 'Model', methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }] },
    { capacity: 1 },
  );
  async function* feed(): AsyncGenerator<Uint8Array> {
    for (;;) yield new Uint8Array(0);
  }
  worker.server.registerMethod({ kind: 'serverStreaming', method: FEED, handle: feed });
  const caller = new Client('worker:1000', { runtime: network.host('caller') });
  const asker = new Client('worker:1000', {
    runtime: network.host('asker', { commonName: 'asker', subjectNames: ['URI:rpcnet:node:asker'] }),
  });
  return {
    network,
    worker,
    asker,
    run: (ms: number) => caller.callRaw('Model.run', Buffer.from(String(ms))),
    ask: () => asker.stream(slotReservationMethod, 'Model', { metadata }).next(),
  };
}
