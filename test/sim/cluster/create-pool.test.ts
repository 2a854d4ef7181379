import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { reportOf } from '../../../src/cluster/admin/admin-report.ts';
import { poolFetch } from '../../../src/gateways/models/gateway/pool-fetch.ts';
import { relayService } from '../../../src/gateways/models/relay/relay-method.ts';
import { type Interceptor, RpcError, Server } from '../../../src/index.ts';
import { createPool } from '../../../src/node/create-pool.ts';
import type { ClusterNode } from '../../../src/node/join-cluster.ts';
import { metricsText } from '../../../src/node/metrics-text.ts';
import { activityBetween } from '../../../src/observability/monitoring/node-activity.ts';
import { overviewOf } from '../../../src/observability/monitoring/overview.ts';
import { OutsideCluster, work } from '../../support/outside-cluster.ts';

async function setUp(...names: string[]) {
  const cluster = new OutsideCluster();
  const seed = await cluster.node('seed');
  const workers: ClusterNode[] = [];
  for (const name of names) workers.push(await cluster.worker(name));
  return { cluster, network: cluster.network, seed, workers };
}

const followers = ({ server }: ClusterNode) => server.serviceMeters.outside.callerCount;
const ignore = () => undefined;

describe('a pool of createPool', () => {
  it('connects at its first call, joins nothing, and lets go of everything when it is idle', async () => {
    const cluster = new OutsideCluster();
    const { server, cluster: members } = await cluster.worker('seed');
    const runtime = cluster.clientHost();
    const { call } = cluster.caller({ idleConnectionMs: 5_000, runtime });
    for (let round = 0; round < 2; round++) {
      await cluster.network.advance(7_000);
      assert.deepEqual([server.connectionCount, runtime.meter.clusterClients.size], [0, 0]);
      assert.equal(await call(), 'seed');
      assert.deepEqual([members.nodes().length, server.inFlight, runtime.meter.clusterClients.size], [1, 0, 1]);
    }
  });

  it('does not count the wait for its first view against the limits of the queue', async () => {
    const { cluster, network } = await setUp('a');
    const { client } = cluster.caller({ waitForWorkerMs: 0, maxWaitingCalls: 0 });
    assert.deepEqual(await network.run(Promise.all([client.run(0), client.run(0)])), ['a', 'a']);
  });

  it('waits for the workers in callAllWorkers', async () => {
    const { cluster, network } = await setUp('a', 'b');
    assert.equal(
      (await network.run(cluster.caller().pool.workers.callAllWorkers('Any.method', new Uint8Array()))).length,
      2,
    );
  });

  it('resumes a stream at another worker', async () => {
    const { cluster, network } = await setUp('a');
    const items: number[] = [];
    const reading = (async () => {
      for await (const item of cluster.caller().client.count(1, { resume: (_, last) => last + 1 })) items.push(item);
    })();
    await network.advance(350);
    network.crash('a');
    await cluster.worker('b');
    await network.run(reading);
    assert.deepEqual(items, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
  });

  it('avoids a worker that other callers keep busy', async () => {
    const { cluster, network, seed } = await setUp('a', 'b');
    for (let i = 0; i < 10; i++) void work.client(seed.workers.channel('name=a')).run(20_000);
    await network.advance(2_500);
    const { call } = cluster.caller();
    for (let i = 0; i < 10; i++) assert.equal(await call(), 'b');
  });

  it('gets its share of a full worker beside a member', async () => {
    const { cluster, network, seed } = await setUp();
    await cluster.worker('a', { capacity: 2 });
    const callers = [work.client(seed.workers.channel()), cluster.caller().client].map((client) => ({
      client,
      done: 0,
    }));
    for (const caller of callers) for (let i = 0; i < 100; i++) void caller.client.run(200).then(() => caller.done++);
    await network.advance(8_000);
    for (const { done } of callers) assert.ok(done >= 25, `${done} of 80`);
  });

  it('warns once when a full worker reserves no slot, and is still served', async () => {
    const { cluster, network, seed } = await setUp();
    await cluster.worker('a', { capacity: 1, outsideCallers: false });
    void work.client(seed.workers.channel()).run(3_000);
    await network.advance(100);
    assert.equal(await cluster.caller().call(), 'a');
    assert.equal(network.logs.filter((line) => /reserves no slot.*outsideCallers/.test(line)).length, 1);
  });

  for (const isShared of [false, true])
    it(`says what to change when a call times out behind ${isShared ? 'those of another caller' : 'its own'}`, async () => {
      const cluster = new OutsideCluster();
      await cluster.worker('seed', { capacity: 1 });
      const { client } = cluster.caller();
      void (isShared ? cluster.caller().client : client).run(5_000);
      await cluster.network.advance(100);
      await assert.rejects(
        cluster.network.run(client.run(0, { timeoutMs: 700 })),
        /700 ms.*fewer calls at once, raise timeoutMs/,
      );
    });

  it('finishes its calls when it closes, and refuses later ones', async () => {
    const { cluster, network, seed } = await setUp('a');
    const { pool, client, call } = cluster.caller();
    assert.deepEqual(await network.run(Promise.all([client.run(500), pool.close()])), ['a', undefined]);
    await assert.rejects(call(), { code: 'CANCELLED', message: /this pool is closing or closed/ });
    await network.advance(100);
    assert.equal(followers(seed), 0);
  });

  it('starts afresh after its process was frozen', async () => {
    const { cluster, network } = await setUp('a');
    const host = cluster.clientHost();
    let frozenMs = 0;
    const { pool, client, call } = cluster.caller({
      runtime: { ...host, clock: { ...host.clock, wallNow: () => host.clock.wallNow() + frozenMs } },
    });
    await call();
    frozenMs = 100_000;
    const answer = client.run(0);
    assert.equal(pool.workers.registry.workerCount(), 0);
    assert.equal(await network.run(answer), 'a');
  });

  it('refuses wrong options at once', () => {
    for (const wrong of [
      { seeds: [] },
      { seeds: 'a:1' },
      { listen: 'a:1' },
      { identity: { pem: '' } },
      { idleConnectionMs: 0 },
    ])
      assert.throws(() => createPool({ seeds: ['a:1'], ...(wrong as object) }), { code: 'INVALID_ARGUMENT' });
  });
});

describe('a pool without a view', () => {
  it('names each seed and its reason, and recovers when one starts', async () => {
    const cluster = new OutsideCluster();
    const { network } = cluster;
    network.partition(['web'], ['far']);
    const { call, client } = cluster.caller({ seeds: ['seed:1', 'far:1'], waitForWorkerMs: 4_000 });
    await assert.rejects(network.run(client.run(0, { timeoutMs: 500 }), 600), /seed:1: .+far:1: no response/);
    await assert.rejects(call(), { code: 'UNAVAILABLE', notTaken: true, message: /seed:1: .+far:1: no response/ });
    await cluster.worker('seed');
    assert.equal(await call(), 'seed');
  });

  const needsToken: Interceptor = (next) => (call) => {
    if (call.metadata.token !== 'secret') throw new RpcError('UNAUTHENTICATED', 'no token');
    return next(call);
  };

  for (const [options, code, message] of [
    [{ outsideCallers: false }, 'PERMISSION_DENIED', /outsideCallers: false/],
    [{ joinToken: 'token', server: { clientAuth: 'none' } }, 'UNAUTHENTICATED', /clientAuth: 'none'/],
    [{ server: { interceptors: [needsToken] } }, 'UNAUTHENTICATED', /no token/],
  ] as const)
    it(`fails without waiting for a worker at ${message.source}`, async () => {
      const cluster = new OutsideCluster();
      await cluster.worker('seed', options);
      await assert.rejects(cluster.network.run(cluster.caller().client.run(0), 1_000), { code, message });
    });

  it('gets one with the token of its own interceptor', async () => {
    const cluster = new OutsideCluster();
    await cluster.worker('seed', { server: { interceptors: [needsToken] } });
    const addToken: Interceptor = (next) => (call) =>
      next({ ...call, metadata: { ...call.metadata, token: 'secret' } });
    assert.equal(await cluster.caller({ connection: { interceptors: [addToken] } }).call(), 'seed');
  });

  it('says that a plain server cannot be a seed', async () => {
    const cluster = new OutsideCluster();
    await cluster.network.run(
      new Server({ cert: 'any', key: 'any', runtime: cluster.network.host('seed') }).listen('seed:1'),
    );
    await assert.rejects(cluster.caller().call(), { code: 'FAILED_PRECONDITION', message: /seed:1: it is not a node/ });
  });
});

describe('a pool follows another node', () => {
  for (const fault of ['is killed', 'closes', 'is silent', 'is cut off from the other nodes'])
    it(`when its own ${fault}`, async () => {
      const { cluster, network, seed } = await setUp('a', 'b');
      // Nodes that have only just joined do not count for the quorum.
      await network.advance(5_000);
      const { call } = cluster.caller();
      await call();
      if (fault === 'is killed') network.crash('seed');
      else if (fault === 'closes') await network.run(seed.close(), 2_000);
      else network.partition(['seed'], fault === 'is silent' ? ['a', 'b', 'c', 'web'] : ['a', 'b', 'c']);
      await network.advance(20_000);
      await cluster.worker('c', { seeds: ['a:1'] });
      assert.equal(await call('name=c'), 'c');
    });

  it('when it wakes, and its seed has restarted without finding the others', async () => {
    const { cluster, network } = await setUp('a', 'b');
    const { call } = cluster.caller({ idleConnectionMs: 1_000, waitForWorkerMs: 0 });
    await call();
    await network.advance(3_000);
    network.crash('seed');
    network.partition(['seed'], ['a', 'b']);
    await cluster.node('seed');
    assert.equal(await call('name=a'), 'a');
  });

  it('when all nodes were replaced while it was idle, even if it may not wait for a worker', async () => {
    const { cluster, network, seed, workers } = await setUp('a');
    const { call } = cluster.caller({ waitForWorkerMs: 0 });
    await call();
    await network.advance(2_000);
    for (const node of [seed, ...workers]) await network.run(node.close());
    await cluster.worker('seed');
    assert.equal(await call(), 'seed');
  });

  it('while it is busy, and returns to a seed every minute', async () => {
    const { cluster, network, seed, workers } = await setUp('a', 'b', 'c');
    for (let i = 0; i < 12; i++) void cluster.caller().client.run(100_000, { timeoutMs: 0 });
    await network.advance(10_000);
    assert.ok([seed, ...workers].every((node) => followers(node) <= 7));
    await network.advance(51_000);
    assert.deepEqual([seed, ...workers].map(followers), [12, 0, 0, 0]);
  });
});

describe('an expelled node', () => {
  it('loses the calls of a pool, and its certificate gets no view', async () => {
    const { cluster, network, seed } = await setUp('a');
    const failed = assert.rejects(cluster.caller().client.run(20_000), { code: 'UNAVAILABLE', message: /expelled/ });
    await network.advance(100);
    await network.run(Promise.all([seed.cluster.security.expel('a'), failed]), 10_000);
    const runtime = network.host('other', { commonName: 'a', subjectNames: ['URI:rpcnet:node:a'] });
    await assert.rejects(cluster.caller({ runtime }).call(), { code: 'PERMISSION_DENIED' });
  });
});

describe('the demand of outside callers', () => {
  it('is in the metrics and on the page, and unknown once all their reports have lapsed', async () => {
    const { cluster, network, seed } = await setUp();
    const demand = () => /^rpcnet_service_demand\{.*Work.* (\d+)$/m.exec(metricsText(seed.server))?.[1];
    for (const { client } of [cluster.caller(), cluster.caller()])
      for (let i = 0; i < 3; i++) client.run(0).catch(ignore);
    await network.advance(1_500);
    assert.equal(demand(), '6');
    const report = reportOf(seed.server, 'seed', seed.cluster.callsMade);
    const seen = { seenBy: 'seed', nodes: seed.cluster.nodes(), hasQuorum: true, timeMs: 0, events: [] };
    const { outside, services, nodes } = overviewOf(
      seen,
      new Map([['seed', activityBetween(report, report)]]),
      new Set(),
    );
    assert.deepEqual(
      [outside, services[0]?.waitingCalls, nodes[0]?.waitingCalls],
      [{ callers: 2, waitingCalls: 6 }, 6, 0],
    );
    network.partition(['web'], ['seed']);
    await network.advance(6_000);
    assert.equal(demand(), undefined);
    cluster
      .caller({ runtime: network.host('other') })
      .client.run(0)
      .catch(ignore);
    await network.advance(1_500);
    assert.equal(demand(), '1');
  });
});

describe('poolFetch over a pool', () => {
  it('finds a path with its first request, and finishes that although the pool closes', async () => {
    const cluster = new OutsideCluster();
    const service = relayService(async function* () {
      yield await Promise.resolve({ head: { status: 200, headers: [] }, bytes: Buffer.from('hello') });
    });
    await cluster.node('seed', { tags: { role: 'worker', 'path:/greet': '' }, services: [service] });
    const { pool } = cluster.caller();
    const response = poolFetch(pool)('/greet');
    void pool.close();
    assert.equal(await cluster.network.run(response.then((whole) => whole.text())), 'hello');
  });

  it('honors an abort while no seed responds, and otherwise responds with 503 and the reason', async () => {
    const cluster = new OutsideCluster();
    const { network } = cluster;
    network.partition(['web'], ['seed']);
    const fetch = poolFetch(cluster.caller().pool);
    const stop = new AbortController();
    network.clock.schedule(100, () => stop.abort());
    await assert.rejects(network.run(fetch('/greet', { signal: stop.signal }), 150), { name: 'AbortError' });
    const response = await network.run(fetch('/greet'));
    assert.equal(response.status, 503);
    assert.match(await response.text(), /seed:1/);
  });
});
