import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { shuffled } from '../../../src/gossip/swim/member.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { SeedNetwork } from '../../support/seed-network.ts';

const SEEDS = [1, 2, 3];
const BALANCED = { seeds: ['balancer:1'] };
/** A tenth of the default intervals, so that many rounds take little time. */
const tuning = { seedRejoinIntervalMs: 6_000, syncIntervalMs: 3_000 };

describe('a seed that is a load balancer', () => {
  for (const seed of SEEDS) {
    it(`brings a node into the cluster that first reached itself (seed ${seed})`, async () => {
      const world = new SeedNetwork(seed);
      world.forwards.set('balancer:1', () => 'a:1');
      await world.startEach('ab', BALANCED);
      const backends = ['c:1', 'c:1', 'a:1'];
      world.forwards.set('balancer:1', () => backends.shift() ?? 'b:1');
      await world.startEach('c', BALANCED);
      assert.deepEqual(world.groups(), ['ab', 'c']);
      assert.deepEqual(await world.merge(10_000), ['abc']);
    });

    it(`merges two groups that have formed apart, each with its own gossip key (seed ${seed})`, async () => {
      const world = new SeedNetwork(seed);
      world.forwards.set('balancer:1', (from) => ('abc'.includes(from) ? 'a:1' : 'd:1'));
      await world.startEach('abcdef', { ...BALANCED, tuning });
      await world.network.advance(12_000);
      assert.deepEqual(world.groups(), ['abc', 'def']);
      balance(world, 'abcdef', seed);
      assert.deepEqual(await world.merge(40_000), ['abcdef']);
      const troubles: string[] = [];
      for (const { cluster } of world.nodes.values())
        cluster.subscribe(({ kind }) => kind === 'nodeFailed' && troubles.push(kind));
      await world.network.advance(15_000);
      assert.deepEqual([world.groups(), troubles], [['abcdef'], []]);
      assert.ok(world.network.logs.some((line) => line.includes('adopted the gossip key')));
    });

    it(`makes one cluster of nodes that start together (seed ${seed})`, async () => {
      const world = new SeedNetwork(seed);
      balance(world, 'abcde', seed);
      await world.network.run(Promise.all([...'abcde'].map((nodeId) => world.start(nodeId, { ...BALANCED, tuning }))));
      assert.deepEqual(await world.merge(40_000), ['abcde']);
    });
  }

  it('is asked again over a new connection after it led to a node of another cluster', async () => {
    const world = new SeedNetwork(1);
    await world.startEach('a', {});
    await world.startEach('x', { clusterName: 'staging' });
    const backends = ['x:1'];
    world.forwards.set('balancer:1', () => backends.shift() ?? 'a:1');
    await world.startEach('b', { ...BALANCED, waitForJoin: false });
    await world.network.advance(5_000);
    assert.deepEqual(world.groups(), ['ab', 'x']);
  });

  it('is asked less and less often by the only node behind it, which still finds a cluster there later', async () => {
    const world = new SeedNetwork(1);
    world.forwards.set('balancer:1', () => 'a:1');
    await world.startEach('a', BALANCED);
    await world.network.advance(120_000);
    world.dialed.length = 0;
    await world.network.advance(300_000);
    assert.ok(world.dialed.length <= 12, `${world.dialed.length} connections`);
    await world.startEach('b', {});
    world.forwards.set('balancer:1', () => 'b:1');
    assert.deepEqual(await world.merge(45_000), ['ab']);
  });

  it('costs an idle cluster no more connections than its exchanges of views do', async () => {
    const world = new SeedNetwork(1);
    world.forwards.set('balancer:1', () => 'a:1');
    await world.startEach('abc', BALANCED);
    balance(world, 'abc', 1);
    await world.network.advance(120_000);
    world.dialed.length = 0;
    await world.network.advance(300_000);
    // Three nodes, each with an exchange every 30 s.
    assert.ok(world.dialed.length <= 30 * 1.1, `${world.dialed.length} connections`);
    assert.ok(world.dialed.filter((address) => address === 'balancer:1').length >= 3, 'it is still asked');
  });
});

for (const [shape, seeds] of Object.entries({
  addresses: ['a:1', 'b:1', 'c:1'],
  names: ['to-a:1', 'to-b:1', 'to-c:1'],
})) {
  describe(`three seeds given as ${shape}`, () => {
    const create = (seed: number): SeedNetwork => {
      const world = new SeedNetwork(seed);
      for (const host of 'abc') world.network.names.set(`to-${host}`, [host]);
      return world;
    };

    for (const seed of SEEDS) {
      it(`form one cluster with two other nodes in any order (seed ${seed})`, async () => {
        const world = create(seed);
        const random = seededRandom(seed);
        const starts: Promise<unknown>[] = [];
        for (const nodeId of shuffled([...'abcde'], random)) {
          starts.push(world.start(nodeId, { seeds }));
          await world.network.advance(Math.floor(random.next() ** 3 * 10_000));
        }
        await world.network.run(Promise.all(starts));
        assert.deepEqual(await world.merge(15_000), ['abcde']);
      });

      it(`begin the cluster with one of them while the others stay down (seed ${seed})`, async () => {
        const world = create(seed);
        world.network.crash('c');
        await world.network.run(world.start('b', { seeds }), 6_000);
        await world.startEach('d', { seeds, tuning });
        await world.network.advance(20_000);
        assert.deepEqual(world.groups(), ['bd']);
        await world.startEach('a', { seeds });
        assert.deepEqual(await world.merge(5_000), ['abd']);
      });

      it(`merge the clusters that they began on two sides of a partition (seed ${seed})`, async () => {
        const world = create(seed);
        world.network.partition(['a', 'd'], ['b', 'e']);
        await world.startEach('abde', { seeds, tuning });
        await world.network.advance(3_000);
        assert.deepEqual(world.groups(), ['ad', 'be']);
        world.network.heal();
        assert.deepEqual(await world.merge(20_000), ['abde']);
      });
    }

    it('do not let a node that is none of them begin a cluster', async () => {
      const world = create(1);
      await assert.rejects(world.network.run(world.start('d', { seeds, joinTimeoutMs: 20_000 })), {
        code: 'UNAVAILABLE',
      });
    });
  });
}

describe('a member whose seed address passes to a node of another cluster', () => {
  for (const seed of SEEDS) {
    for (const address of ['a:1', 'forwarded:1']) {
      it(`stays in its own, with the seed ${address} (seed ${seed})`, async () => {
        const world = new SeedNetwork(seed);
        world.forwards.set('forwarded:1', () => 'a:1');
        await world.startEach('abc', { seeds: [address], clusterName: 'production', tuning });
        await world.startEach('y', { clusterName: 'staging' });
        await world.network.advance(5_000);
        world.network.kill('a');
        world.nodes.delete('a');
        await world.startEach('x', { seeds: ['y:1'], clusterName: 'staging' });
        for (const taken of ['a:1', 'forwarded:1']) world.forwards.set(taken, () => 'x:1');
        await world.network.advance(25_000);
        assert.deepEqual(world.groups(), ['bc', 'xy']);
        assert.ok(world.network.logs.some((line) => /^x .*refused the join of a node.*production/.test(line)));
      });
    }
  }
});

/** Sends each new connection to a random one of these nodes. */
function balance(world: SeedNetwork, nodeIds: string, seed: number): void {
  const random = seededRandom(seed);
  world.forwards.set('balancer:1', () => `${nodeIds[Math.floor(random.next() * nodeIds.length)]}:1`);
}
