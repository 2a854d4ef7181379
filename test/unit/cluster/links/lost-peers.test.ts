import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { syncMethod } from '../../../../src/cluster/links/internal-calls.ts';
import { LostPeers } from '../../../../src/cluster/links/lost-peers.ts';
import { NOTHING_TO_SHARE } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import { createKeyring } from '../../../../src/cluster/settings/keyring.ts';
import type { MemberRecord } from '../../../../src/gossip/swim/exchange.ts';
import type { NodeInfo } from '../../../../src/gossip/swim/node-info.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { aliveAt, at, callerKnowing, startNodes, strangerAs, strangerRecord } from '../../../support/test-nodes.ts';

describe('nodes without a live seed find each other again', () => {
  const lies: Record<string, (node: NodeInfo) => MemberRecord[]> = {
    left: (node) => [{ ...node, state: 'left' }],
    'left in a later life': (node) => [{ ...node, epoch: node.epoch + 1, state: 'left' }],
    'failed in a later life': (node) => [{ ...node, epoch: node.epoch + 1, state: 'failed' }],
    'moved and left': (node) => {
      const moved = { ...node, incarnation: node.incarnation + 1, address: 'nowhere:1', gossipAddress: 'nowhere:2' };
      return [moved, { ...moved, state: 'left' }];
    },
  };
  for (const [what, lie] of Object.entries(lies))
    it(`after each was told that all others have ${what}, and was given the key of another cluster`, async () => {
      const { network, nodes: all } = await startNodes(5);
      const nodes = all.slice(1);
      await network.run(at(all, 0).cluster.leave());
      const calls = nodes.map((told) => {
        const records = told.cluster.nodes().flatMap((node) => (node.isLocal ? [] : lie(node)));
        const message = {
          clusterName: 'default',
          sender: strangerRecord('bad'),
          page: 0,
          pages: 1,
          digest: undefined,
          records,
        };
        const security = { ...NOTHING_TO_SHARE, keys: { ...createKeyring(''), generation: 5 } };
        return strangerAs(network, 'bad', `${told.nodeId}:1000`).unary(
          syncMethod,
          { message, security },
          callerKnowing('bad', told),
        );
      });
      await network.run(Promise.all(calls));
      await network.advance(30_000);
      for (const node of nodes)
        assert.deepEqual(
          aliveAt(node).filter((nodeId) => nodeId !== 'bad'),
          ['n1', 'n2', 'n3', 'n4'],
        );
    });
});

describe('a peer that seems alive at another address', () => {
  it('is called where it has responded', () => {
    const clock = new FakeClock();
    const called: string[] = [];
    const node = (nodeId: string) => ({ nodeId, state: 'alive', address: 'a:1' }) as NodeInfo;
    const peers = new LostPeers({ clock, node, exchange: ({ address }) => called.push(address) });
    peers.start();
    for (const nodeId of ['a', 'b']) peers.record({ nodeId, address: `${nodeId}:1`, epoch: 1 });
    clock.advance(30_000);
    assert.deepEqual(called, ['b:1']);
  });
});

describe('a node that really left', () => {
  it('is called three more times', () => {
    const clock = new FakeClock();
    const calledAtMs: number[] = [];
    const startMs = clock.now();
    const peers = new LostPeers({
      clock,
      node: () => undefined,
      exchange: () => calledAtMs.push(clock.now() - startMs),
    });
    peers.start();
    peers.record({ nodeId: 'a', address: 'a:1', epoch: 1 });
    clock.advance(600_000);
    assert.deepEqual(calledAtMs, [5_000, 65_000, 125_000]);
  });

  it('is not pulled back when it begins a cluster of its own', async () => {
    const { network, nodes } = await startNodes(2, { tuning: { syncIntervalMs: 5_000 } });
    await network.advance(5_000);
    await network.run(at(nodes, 1).server.close());
    const alone = await network.node('n1');
    await network.advance(10_000);
    assert.deepEqual([aliveAt(at(nodes, 0)), aliveAt(alone)], [['n0'], ['n1']]);
  });
});
