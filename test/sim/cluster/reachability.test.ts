import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FirewalledCluster } from '../../support/firewalled-cluster.ts';
import { TestCluster } from '../../support/test-cluster.ts';

const seeds = ['seed:1000'];
const warnings = ({ logs }: TestCluster): string[] => logs.filter((line) => line.includes('advertises'));

describe('a node that others cannot reach', () => {
  const wrongGossip = { gossipAddress: 'a:2000', gossipAdvertiseAddress: 'nowhere:2000' };

  for (const { what, options, expected } of [
    {
      what: 'for calls',
      options: { advertiseAddress: 'nowhere:1000' },
      expected: /^a .*set advertiseAddress.* address=nowhere:1000 from=seed/,
    },
    { what: 'for gossip', options: wrongGossip, expected: /^a .*gossipAdvertiseAddress.* gossipAddress=nowhere:2000/ },
    {
      what: 'at all',
      options: { advertiseAddress: 'nowhere:1000', ...wrongGossip },
      expected: /^a .* address=nowhere:1000/,
    },
  ])
    it(`${what} logs its address and what to do, once`, async () => {
      const network = new TestCluster();
      await network.node('seed');
      await network.node('a', { seeds, ...options });
      await network.advance(20_000);
      assert.match(warnings(network).join(), expected);
      await network.advance(40_000);
      assert.equal(warnings(network).length, 1);
    });

  it('is not ready if it has services, until a node has reached it', async () => {
    const network = new FirewalledCluster();
    network.blocksConnection = (_, to) => to !== 'n0';
    await network.grow(1);
    const [worker, caller] = [await network.add(), await network.add()];
    worker.server.registerRaw('W.who', (bytes) => bytes);
    await network.advance(15_000);
    assert.match(worker.server.notReadyReasons.join(), /^no other node has reached this one at n1:1000 \(n0: .*ssh -R/);
    assert.deepEqual(caller.server.notReadyReasons, []);
    network.blocksConnection = () => false;
    await network.advance(7_000);
    assert.deepEqual(worker.server.notReadyReasons, []);
    network.partition(['n1'], ['n0', 'n2']);
    await network.advance(30_000);
    assert.deepEqual(worker.server.notReadyReasons, []);
  });

  it('logs it also if it began the cluster', async () => {
    const network = new TestCluster();
    await network.node('seed', { advertiseAddress: 'nowhere:1000' });
    await network.node('a', { seeds });
    await network.advance(20_000);
    assert.match(warnings(network).join(), /^seed .* address=nowhere:1000 from=a/);
  });
});

describe('a node that others can reach', () => {
  it('logs no such warning after a crash of another node or a partition', async () => {
    const network = new TestCluster();
    await network.node('seed');
    for (const nodeId of ['a', 'b']) await network.node(nodeId, { seeds });
    network.crash('b');
    await network.advance(10_000);
    network.partition(['a'], ['seed']);
    await network.advance(10_000);
    network.heal();
    await network.advance(30_000);
    assert.deepEqual(warnings(network), []);
  });
});
