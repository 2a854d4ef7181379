import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { udpMethod } from '../../../src/cluster/links/internal-calls.ts';
import { FirewalledCluster } from '../../support/firewalled-cluster.ts';

const RULES: Record<string, FirewalledCluster['blocksUdp']> = {
  everywhere: () => true,
  'at one node': (from, to) => from === 'n3' || to === 'n3',
  'towards one node': (_, to) => to === 'n3',
  'from one node': (from) => from === 'n3',
  'from a newcomer': (from) => from === 'n9',
  'between two sites': (from, to) => Number(from.slice(1)) % 2 !== Number(to.slice(1)) % 2,
};

for (const seed of [1, 2])
  describe(`whole nodes with seed ${seed}`, () => {
    for (const [where, rule] of Object.entries(RULES))
      for (const isLater of [false, true])
        it(`hear all news while UDP is blocked ${where}${isLater ? ' after their start' : ''}, and return to it`, async () => {
          const network = new FirewalledCluster({ seed, jitterMs: 4 });
          if (!isLater) network.blocksUdp = rule;
          await network.grow(8);
          await network.advance(6_000);
          network.blocksUdp = rule;
          await network.advance(6_000);
          // Twice the times of docs/internals/membership.md. Views are exchanged only every 30 s.
          const { crash, ...news } = await network.timeChanges();
          assert.ok(Math.max(...Object.values(news)) <= 1_000 && crash <= 11_200, JSON.stringify({ ...news, crash }));
          assert.ok(network.packetsOverLinks > 0);
          network.blocksUdp = () => false;
          await network.advance(6_000);
          network.packetsOverLinks = 0;
          await network.advance(10_000);
          assert.deepEqual([network.packetsOverLinks, [...network.wronglyFailed]], [0, []]);
        });

    it('send no gossip over links at 20 % loss', async () => {
      const network = new FirewalledCluster({ seed, jitterMs: 4, datagramLoss: 0.2 });
      await network.grow(10);
      await network.advance(60_000);
      assert.equal(network.packetsOverLinks, 0);
    });

    it('hear without UDP of tags that are set right after a join, and meet again after a partition', async () => {
      const network = new FirewalledCluster({ seed, jitterMs: 4 });
      network.blocksUdp = () => true;
      await network.grow(4);
      (await network.add()).cluster.setTag('model', 'early');
      await network.advance(1_500);
      assert.deepEqual(new Set(network.nodes.map(({ cluster }) => cluster.node('n4')?.tags.model)), new Set(['early']));
      network.partition(['n0', 'n1', 'n2'], ['n3', 'n4']);
      await network.advance(60_000);
      network.heal();
      await network.advance(70_000);
      assert.ok((await network.timeChanges()).tags <= 1_000);
    });
  });

describe('a node that gets gossip neither over UDP nor over its links', () => {
  it('advises to allow UDP', async () => {
    const network = new FirewalledCluster();
    const seed = await network.node('n0', { tuning: { reliablePing: false } });
    const handle = (): never => {
      throw new RpcError('UNAVAILABLE', 'no fallback');
    };
    seed.server.registerMethod({ kind: 'unary', method: udpMethod, handle });
    await network.node('n1', { seeds: ['n0:1000'], gossipAddress: 'n1:2000', gossipAdvertiseAddress: 'nowhere:2000' });
    await network.advance(20_000);
    assert.match(network.logs.join('\n'), /no gossip arrives .*allow UDP between the nodes/);
  });
});
