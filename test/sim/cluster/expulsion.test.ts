import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  joinMethod,
  pingMethod,
  securityMethod,
  syncMethod,
  type WithKeys,
} from '../../../src/cluster/links/internal-calls.ts';
import { expelledError } from '../../../src/cluster/security/expulsions.ts';
import { NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { createKeyring } from '../../../src/cluster/settings/keyring.ts';
import type { JoinRequest } from '../../../src/gossip/swim/exchange.ts';
import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';
import {
  aliveAt,
  at,
  callerKnowing,
  callerNamed,
  joinAs,
  keyIdsAt,
  startNodes,
  strangerAs,
  strangerRecord,
} from '../../support/test-nodes.ts';

describe('a node that is expelled', () => {
  it('is gone from all others at once, hears why, and stops; the others use a key that it does not have', async () => {
    const { network, nodes } = await startNodes(4);
    const told = listen(nodes);
    const before = keyIdsAt(at(nodes, 0));
    const change = await network.run(at(nodes, 1).cluster.security.expel('n2', 'its disk was stolen'));
    assert.deepEqual(change, { confirmed: 2, unreached: [] });
    await network.advance(5_000);
    for (const i of [0, 1, 3]) {
      assert.equal(at(nodes, i).cluster.node('n2')?.state, 'left');
      assert.deepEqual(at(nodes, i).cluster.security.status().expelled, [
        { nodeId: 'n2', reason: 'its disk was stolen' },
      ]);
      assert.deepEqual(keyIdsAt(at(nodes, i)), keyIdsAt(at(nodes, 0)));
      assert.deepEqual(told[i], ['nodeLeft n2', 'nodeExpelled n2: its disk was stolen']);
    }
    assert.notDeepEqual(keyIdsAt(at(nodes, 0)), before);
    assert.deepEqual(keyIdsAt(at(nodes, 2)), before, 'it never gets the new key');
    assert.equal(told[2]?.at(-1), 'nodeExpelled n2: its disk was stolen');
    await assert.rejects(at(nodes, 2).cluster.join(['n0:1000']), { code: 'FAILED_PRECONDITION' });
    assert.ok(network.logs.some((line) => line.includes('this node was expelled')));
  });

  it('makes no other node failed or suspect', async () => {
    const { network, nodes } = await startNodes(4);
    const told = listen(nodes);
    await network.run(at(nodes, 0).cluster.security.expel('n3'));
    await network.advance(20_000);
    for (const i of [0, 1, 2]) assert.deepEqual(told[i], ['nodeLeft n3', 'nodeExpelled n3: ']);
  });

  it('cannot come back: neither with its name, nor with its certificate under another name', async () => {
    const { network, nodes } = await startNodes(3);
    await network.run(at(nodes, 0).cluster.security.expel('n2', 'sold'));
    await network.advance(3_000);
    await network.run(at(nodes, 2).server.close());
    const expelled = {
      code: 'PERMISSION_DENIED',
      message: /"n2" was expelled from the cluster: sold/,
      details: { reason: 'expelled' },
    };
    await assert.rejects(network.node('n2', { seeds: ['n0:1000', 'n1:1000'] }), expelled);
    // Its machine still has the certificate.
    for (const seed of ['n0:1000', 'n1:1000'])
      await assert.rejects(network.run(joinAs(network, { commonName: 'n2', nodeId: 'harmless' }, seed)), {
        code: 'PERMISSION_DENIED',
      });
    assert.equal(at(nodes, 0).cluster.node('harmless'), undefined);
  });

  it('gets no answer from any internal method, and no key', async () => {
    const { network, nodes } = await startNodes(3);
    await network.run(at(nodes, 0).cluster.security.expel('n2'));
    const client = strangerAs(network, 'n2', 'n1:1000');
    const message = {
      clusterName: 'default',
      sender: strangerRecord('n2'),
      page: 0,
      pages: 1,
      digest: [],
      records: [],
    };
    const denied = { code: 'PERMISSION_DENIED' };
    await assert.rejects(
      network.run(client.unary(syncMethod, { message, security: NOTHING_TO_SHARE }, callerNamed('n2'))),
      denied,
    );
    await assert.rejects(network.run(client.unary(pingMethod, undefined)), denied);
    await assert.rejects(
      network.run(client.unary(securityMethod, { message: 'default', security: NOTHING_TO_SHARE })),
      denied,
    );
    await client.close();
  });

  it('has a reason that an ordinary client is not told', async () => {
    const { network, nodes } = await startNodes(1);
    await network.run(at(nodes, 0).cluster.security.expel('x', 'a secret'));
    const client = new Client('n0:1000', { runtime: network.host('alice', { commonName: 'alice', subjectNames: [] }) });
    await assert.rejects(network.run(client.unary(pingMethod, undefined, callerNamed('x'))), /may not take part/);
  });

  it('is not believed by those who still read the old key', async () => {
    const { network, nodes } = await startNodes(3);
    const { cluster: loud } = at(nodes, 2);
    const expelling = at(nodes, 0).cluster.security.expel('n2');
    await network.advance(100);
    loud.setTag('role', 'worker');
    await network.advance(900);
    assert.equal(at(nodes, 1).cluster.node('n2')?.state, 'left');
    assert.deepEqual(at(nodes, 1).cluster.nodesWithTag('role', 'worker'), []);
    assert.ok((at(nodes, 1).cluster.stats().counters.dropped.expelled ?? 0) > 0);
    await network.run(expelling);
  });

  it('that comes back from a partition is refused, and does not go on asking', async () => {
    const { network, nodes } = await startNodes(4, { profile: 'local' });
    network.partition(['n0', 'n1', 'n2'], ['n3']);
    await network.advance(12_000);
    await network.run(at(nodes, 0).cluster.security.expel('n3'));
    const told = listen(nodes);
    network.heal();
    await network.advance(20_000);
    assert.equal(told[3]?.filter((line) => line.startsWith('nodeExpelled n3')).length, 1);
    assert.deepEqual(told[0], []);
    await assert.rejects(at(nodes, 3).cluster.security.rotateKey(), { code: 'FAILED_PRECONDITION' });
  });

  it('that was a seed gets no key when it is asked to take others in, whatever certificate it shows', async () => {
    const { network, nodes } = await startNodes(3, { profile: 'local' });
    await network.run(at(nodes, 1).cluster.security.expel('n0'));
    await network.advance(3_000);
    await network.run(at(nodes, 0).server.close());
    // Its machine answers again at the address of the seed, with another certificate, and takes in whoever comes.
    const runtime = network.host('n0', { commonName: 'another' });
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime });
    const shown: unknown[] = [];
    server.registerMethod({
      kind: 'unary',
      method: joinMethod,
      handle: (request: WithKeys<JoinRequest>) => {
        shown.push(request.security.keys);
        const keys = { ...createKeyring(''), generation: 99 };
        const message = {
          kind: 'accepted',
          version: 1,
          sender: strangerRecord('n0'),
          epochFloor: undefined,
          presentEpoch: 1,
          members: [strangerRecord('evil')],
          hasMore: false,
        };
        return { message, security: { ...NOTHING_TO_SHARE, keys } };
      },
    });
    await network.run(server.listen('n0:1000'));
    await network.advance(20_000);
    assert.ok(shown.length > 0, 'it was asked');
    assert.deepEqual([...new Set(shown)], [undefined]);
    for (const i of [1, 2]) {
      assert.deepEqual(aliveAt(at(nodes, i)), ['n1', 'n2']);
      assert.equal(at(nodes, i).cluster.security.status().generation, 1);
    }
    await network.run(server.close());
  });

  it('takes no others with it that show the same certificate', async () => {
    const network = new TestCluster();
    const nodes: TestNode[] = [];
    for (const nodeId of ['n0', 'n1', 'n2', 'n3'])
      nodes.push(await sharing(network, nodeId, nodeId === 'n0' ? 'own' : 'pool'));
    await network.advance(1_500);
    await network.run(at(nodes, 0).cluster.security.expel('n3'));
    await network.advance(35_000);
    for (const i of [0, 1, 2]) assert.deepEqual(aliveAt(at(nodes, i)), ['n0', 'n1', 'n2']);
  });

  it('may join again after it was readmitted, with the same certificate', async () => {
    const { network, nodes } = await startNodes(3);
    const { security } = at(nodes, 0).cluster;
    await network.run(security.expel('n2'));
    await network.advance(5_000);
    await network.run(at(nodes, 2).server.close());
    await assert.rejects(security.readmit('n1'), { code: 'NOT_FOUND', message: /"n1" is not expelled/ });
    await network.run(at(nodes, 1).cluster.security.readmit('n2'));
    const again = await network.node('n2', { seeds: ['n0:1000'] });
    await network.advance(3_000);
    for (const node of [at(nodes, 0), at(nodes, 1), again]) assert.deepEqual(aliveAt(node), ['n0', 'n1', 'n2']);
    assert.deepEqual(security.status().expelled, []);
  });

  it('and readmitted before that is over makes expel() fail', async () => {
    const { network, nodes } = await startNodes(2);
    const { security } = at(nodes, 0).cluster;
    const failed = assert.rejects(security.expel('x'), {
      code: 'FAILED_PRECONDITION',
      message: /"x" was readmitted while/,
    });
    await network.run(Promise.all([failed, security.readmit('x')]));
    assert.deepEqual(security.status().expelled, []);
  });

  it('where keys are configured is kept out as well, though the key stays', async () => {
    const { network, nodes } = await startNodes(3, { gossipKey: new Uint8Array(32).fill(3) });
    const change = await network.run(at(nodes, 0).cluster.security.expel('n1'));
    assert.deepEqual(change, { confirmed: 1, unreached: [] });
    await network.advance(3_000);
    assert.equal(at(nodes, 2).cluster.node('n1')?.state, 'left');
    await assert.rejects(
      network.node('n1b', { nodeId: 'n1', seeds: ['n2:1000'], gossipKey: new Uint8Array(32).fill(3) }),
      {
        code: 'PERMISSION_DENIED',
      },
    );
  });

  it('on the other side of a partition never gets the key that was made without it', async () => {
    const { network, nodes } = await startNodes(5);
    // With these times, the first contact after the partition is that n3 joins again.
    await network.advance(1_500);
    network.partition(['n0', 'n1', 'n2'], ['n3', 'n4']);
    const expelled = at(nodes, 1).cluster.security.expel('n4');
    await network.advance(20_000);
    const before = keyIdsAt(at(nodes, 4));
    network.heal();
    for (let step = 0; step < 300; step++) {
      await network.advance(100);
      assert.deepEqual(keyIdsAt(at(nodes, 4)), before, `after ${step * 100} ms`);
    }
    await expelled;
    assert.deepEqual(aliveAt(at(nodes, 3)), ['n0', 'n1', 'n2', 'n3']);
  });

  it('on each side of a partition is expelled on both afterwards, with a key that neither has', async () => {
    const { network, nodes } = await startNodes(6, { profile: 'local' });
    network.partition(['n0', 'n1', 'n2'], ['n3', 'n4', 'n5']);
    await network.advance(12_000);
    await network.run(at(nodes, 0).cluster.security.expel('n2'));
    await network.run(at(nodes, 3).cluster.security.expel('n5'));
    await network.advance(4_000);
    const generationAt = (i: number): number => at(nodes, i).cluster.security.status().generation;
    const before = Math.max(generationAt(0), generationAt(3));
    network.heal();
    await network.advance(45_000);
    for (const i of [0, 1, 3, 4]) {
      const { security } = at(nodes, i).cluster;
      assert.deepEqual(
        security
          .status()
          .expelled.map(({ nodeId }) => nodeId)
          .sort(),
        ['n2', 'n5'],
      );
      assert.deepEqual(keyIdsAt(at(nodes, i)), keyIdsAt(at(nodes, 0)));
      assert.deepEqual(aliveAt(at(nodes, i)), ['n0', 'n1', 'n3', 'n4']);
    }
    assert.ok(generationAt(0) > before, 'the key was replaced once more');
  });

  it('does not stop because one other node says so', async () => {
    const { network, nodes } = await startNodes(4);
    const { server } = at(nodes, 3);
    const lie = (): never => {
      throw expelledError({ nodeId: 'the caller', version: 99, reason: 'a lie' });
    };
    for (const method of [syncMethod, pingMethod, securityMethod, joinMethod])
      server.registerMethod({ kind: 'unary', method, handle: lie });
    await network.run(at(nodes, 0).cluster.security.rotateKey());
    await network.advance(60_000);
    for (const i of [0, 1, 2]) assert.deepEqual(aliveAt(at(nodes, i)), ['n0', 'n1', 'n2', 'n3']);
  });

  for (const trick of ['moves from address to address', 'says that all others have left'])
    it(`does not stop because one node says so that ${trick}`, async () => {
      const { network, nodes } = await startNodes(4);
      const { cluster } = at(nodes, 0);
      const client = strangerAs(network, 'liar', 'n0:1000');
      const lie = (): never => {
        throw expelledError({ nodeId: 'n0', version: 99, reason: 'a lie' });
      };
      const others = trick.startsWith('says') ? cluster.nodes().filter(({ isLocal }) => !isLocal) : [];
      const records = others.map((node) => ({ ...node, state: 'left' as const }));
      for (let port = 1; port <= (others.length > 0 ? 1 : 3); port++) {
        const liar = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('liar') });
        for (const method of [syncMethod, securityMethod]) liar.registerMethod({ kind: 'unary', method, handle: lie });
        const sender = {
          ...strangerRecord('liar'),
          incarnation: port,
          address: await network.run(liar.listen(`liar:${port}`)),
        };
        const message = { clusterName: 'default', sender, page: 0, pages: 1, digest: undefined, records };
        await network.run(client.unary(syncMethod, { message, security: NOTHING_TO_SHARE }, callerNamed('liar')));
        // A new key makes the node call the others.
        const security = { ...NOTHING_TO_SHARE, keys: { ...createKeyring(''), generation: port } };
        await network.run(
          client.unary(securityMethod, { message: 'default', security }, callerKnowing('liar', at(nodes, 0))),
        );
        await network.advance(200);
      }
      assert.deepEqual(
        network.logs.filter((line) => line.includes('this node was expelled')),
        [],
      );
    });

  it('must be another than the one that is asked', async () => {
    const { nodes } = await startNodes(1);
    const { security } = at(nodes, 0).cluster;
    await assert.rejects(security.expel('n0'), { code: 'INVALID_ARGUMENT', message: /another node/ });
    await assert.rejects(security.expel(''), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(security.expel('x', 'y'.repeat(201)), { code: 'INVALID_ARGUMENT', message: /200 characters/ });
  });

  it('cannot be *, which would lock operators out', async () => {
    const { network, nodes } = await startNodes(1);
    const { security } = at(nodes, 0).cluster;
    await assert.rejects(network.run(security.expel('*')), { code: 'INVALID_ARGUMENT', message: /one node/ });
    assert.deepEqual(security.status().expelled, []);
  });
});

describe('a member that expels others', () => {
  const attacks = {
    'the same ones at every node': (names: readonly string[]) => names,
    'different ones at each node': (names: readonly string[], told: string) => names.slice(names.indexOf(told) / 2),
  };
  for (const [how, victimsOf] of Object.entries(attacks))
    it(`gets rid of two at most, and can still be expelled: ${how}`, async () => {
      const { network, nodes } = await startNodes(9);
      const names = nodes.slice(0, 8).map(({ nodeId }) => nodeId);
      for (const told of names) await expelAs('n8', { network, told, victims: victimsOf(names, told) });
      await network.advance(20_000);
      assert.ok(network.logs.filter((line) => line.includes('this node was expelled')).length <= 2);
      const others = nodes.slice(5, 8);
      for (const node of others) assert.ok(aliveAt(node).length >= 6, `${node.nodeId} sees ${aliveAt(node)}`);
      const unreached: (readonly string[])[] = [];
      for (const { cluster } of others.slice(1))
        unreached.push((await network.run(cluster.security.expel('n8', 'compromised'))).unreached);
      // Which of the other nodes has used up its trust in n6 depends on who has synced with whom.
      const refusing = unreached.map((nodeIds) => others.filter(({ nodeId }) => nodeIds.includes(nodeId)).length);
      assert.ok((refusing[0] ?? 0) > 0, 'one node is not enough any more');
      assert.equal(refusing[1], 0);
      await network.advance(5_000);
      for (const { cluster } of others) assert.equal(cluster.node('n8')?.state, 'left');
    });
});

describe('nodes that were told of different expulsions', () => {
  it('do not replace the key of each other for ever', async () => {
    const { network, nodes } = await startNodes(4);
    for (const { nodeId } of nodes.slice(0, 3))
      await expelAs('n3', { network, told: nodeId, victims: [`a${nodeId}`, `b${nodeId}`] });
    await network.advance(120_000);
    const { generation } = at(nodes, 0).cluster.security.status();
    assert.ok(generation < 8, `${generation} rotations in 2 minutes`);
  });
});

/** Tells a node, with the certificate of another one, that the victims are expelled. */
async function expelAs(
  nodeId: string,
  lie: { readonly network: TestCluster; readonly told: string; readonly victims: readonly string[] },
): Promise<void> {
  const client = strangerAs(lie.network, nodeId, `${lie.told}:1000`);
  const expulsions = lie.victims.map((victim) => {
    return {
      nodeId: victim,
      version: 100,
      isExpelled: true,
      reason: 'a lie',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
  });
  const request = { message: 'default', security: { ...NOTHING_TO_SHARE, expulsions } };
  const call = client.unary(securityMethod, request, callerNamed(nodeId));
  await lie.network.run(call.finally(() => client.close()));
}

async function sharing(network: TestCluster, nodeId: string, commonName: string): Promise<TestNode> {
  return network.node(nodeId, nodeId === 'n0' ? {} : { seeds: ['n0:1000'] }, {
    runtime: network.host(nodeId, { commonName }),
  });
}

/** What each node is told from now on, by index. */
function listen(nodes: readonly TestNode[]): string[][] {
  return nodes.map((node) => {
    const told: string[] = [];
    node.cluster.subscribe((event) => {
      if ('node' in event)
        told.push(`${event.kind} ${event.node.nodeId}${event.kind === 'nodeExpelled' ? `: ${event.reason}` : ''}`);
    });
    return told;
  });
}
