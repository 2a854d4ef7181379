import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { LoadFollowing } from '../../../../src/cluster/member/load-following.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

/** Probes and heartbeats that bring no load in the time of a test, as between two nodes of a large cluster. */
const SELDOM = { probeIntervalMs: 600_000, heartbeatIntervalMs: 600_000, partitionGraceMs: 3_600_000 };

async function started(): Promise<{ network: TestCluster; director: TestNode; worker: TestNode }> {
  const network = new TestCluster();
  const director = await network.node('director', { tuning: SELDOM });
  const worker = await network.node('worker', {
    seeds: ['director:1000'],
    tags: { role: 'worker' },
    tuning: SELDOM,
  });
  worker.server.registerRaw('W.slow', (request) => network.after(Number(String(request)), Buffer.alloc(0)));
  const other = await network.node('other', { seeds: ['director:1000'], tuning: SELDOM });
  await network.advance(3000);
  const stranger = new ClusterClient(new WorkerRegistry(other.cluster, 'random'));
  void Promise.all(Array.from({ length: 5 }, () => stranger.callWorker('W.slow', Buffer.from('20000'))));
  await network.advance(1000);
  return { network, director, worker };
}

describe('the load of a worker that is seldom met', () => {
  it('is known two seconds after its registry is used for the first time, and as it was before while it is not', async () => {
    const { network, director } = await started();
    const registry = new WorkerRegistry(director.cluster);
    const load = (): number | undefined => registry.workers()[0]?.callsInFlight;
    await network.advance(5000);
    assert.equal(load(), 0);
    registry.selectWorker();
    await network.advance(2200);
    assert.equal(load(), 5);
    const node = director.cluster.node('worker');
    assert.equal(node?.load, 5);
    assert.ok(network.clock.now() - (node?.loadAtMs ?? 0) <= 1200);
  });

  it('is asked for about once a second while calls are made, and not any more ten seconds later, or after close()', async () => {
    const { network, director } = await started();
    const pings = (): number => director.cluster.stats().counters.loadPingsSent;
    const registry = new WorkerRegistry(director.cluster);
    for (let second = 0; second < 20; second++) {
      registry.selectWorker();
      await network.advance(1000);
    }
    assert.ok(pings() >= 15 && pings() <= 20, `${pings()} pings in 20 s`);
    await network.advance(12_000);
    const then = pings();
    await network.advance(5000);
    assert.equal(pings(), then);
    registry.selectWorker();
    registry.close();
    await network.advance(5000);
    assert.equal(pings(), then);
  });

  it('is told to listeners, and one that throws disturbs nobody', async () => {
    const { network, director } = await started();
    const told: string[] = [];
    director.cluster.onLoad(() => {
      throw new Error('a listener’s fault');
    });
    const stop = director.cluster.onLoad(({ nodeId, load }) => told.push(`${nodeId} ${load}`));
    const stopFollowing = director.cluster.followLoads({ wantedLoads: () => ['worker'] });
    await network.advance(2200);
    assert.deepEqual([...new Set(told)], ['worker 5']);
    stopFollowing();
    stop();
    told.length = 0;
    await network.advance(3000);
    assert.deepEqual(told, []);
  });
});

describe('balancers of one process', () => {
  it('have the nodes of all followed, 256 of them at most, and the same ones each time', async () => {
    const network = new TestCluster({ seed: 3 });
    const followed: (readonly string[])[] = [];
    const following = new LoadFollowing(network.host('here'), (nodeIds) => followed.push(nodeIds));
    const named = (prefix: string): string[] => Array.from({ length: 200 }, (_, i) => `${prefix}${i}`);
    const stop = following.add({ wantedLoads: () => ['w0', 'w1'] });
    const stops = [following.add({ wantedLoads: () => named('w') }), following.add({ wantedLoads: () => named('x') })];
    await network.advance(2100);
    assert.deepEqual([followed.length, new Set(followed[0]).size], [2, 256]);
    assert.deepEqual(followed[0], followed[1]);
    for (const each of stops) each();
    await network.advance(1000);
    assert.deepEqual(followed[2], ['w0', 'w1']);
    stop();
    await network.advance(5000);
    assert.deepEqual(followed.slice(3), [[]]);
    following.close();
  });

  it('one of whom throws disturb no others', async () => {
    const network = new TestCluster({ seed: 3 });
    const followed: (readonly string[])[] = [];
    const following = new LoadFollowing(network.host('here'), (nodeIds) => followed.push(nodeIds));
    following.add({
      wantedLoads: () => {
        throw new Error('a balancer’s fault');
      },
    });
    following.add({ wantedLoads: () => ['w0'] });
    await network.advance(2100);
    assert.deepEqual(followed, [['w0'], ['w0']]);
    assert.match(network.logs.join(), /a balancer’s fault/);
    following.close();
  });

  it('that come after the end are not asked, and leave no timer', () => {
    const network = new TestCluster({ seed: 3 });
    const following = new LoadFollowing(network.host('here'), () => assert.fail('followed after the end'));
    following.close();
    following.add({ wantedLoads: () => assert.fail('asked after the end') });
    assert.equal(network.clock.pending, 0);
    network.clock.advance(5000);
  });
});
