import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { actMethod } from '../../../src/cluster/admin/admin-protocol.ts';
import { joinMethod, securityMethod, syncMethod, tagsMethod } from '../../../src/cluster/links/internal-calls.ts';
import { coverOf, expelledError } from '../../../src/cluster/security/expulsions.ts';
import { type KeysAndExpulsions, NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { beginRotation, createKeyring } from '../../../src/cluster/settings/keyring.ts';
import type { MethodDescriptor } from '../../../src/codecs/layout/method.ts';
import type { MemberRecord } from '../../../src/gossip/swim/exchange.ts';
import { Server } from '../../../src/node/server.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import type { TestHost } from '../../../src/testing/test-network.ts';
import type { TestCluster, TestNode } from '../../support/test-cluster.ts';
import {
  aliveAt,
  at,
  callerKnowing,
  callerNamed,
  startNodes,
  strangerAs,
  strangerRecord,
} from '../../support/test-nodes.ts';

/** Fewer probes and heartbeats make an hour cheaper to simulate. */
const FOR_AN_HOUR = { tuning: { probeIntervalMs: 10_000, heartbeatIntervalMs: 10_000, gossipIntervalMs: 1_000 } };

describe('decisions about one node on both sides of a partition', () => {
  it('end with the later one, also if the other side has made more', async () => {
    const { network, nodes } = await startNodes(2);
    network.partition(['n0'], ['n1']);
    await network.advance(30_000);
    await network.run(at(nodes, 1).cluster.security.expel('bad'));
    await network.run(at(nodes, 1).cluster.security.readmit('bad'));
    assert.match(network.logs.join('\n'), /warn an expelled node was readmitted/);
    await network.advance(120_000);
    await network.run(at(nodes, 0).cluster.security.expel('bad'));
    network.heal();
    await network.advance(120_000);
    for (const { cluster } of nodes) assert.equal(cluster.security.status().expelled.length, 1);
  });
});

describe('a member that has prepared for its expulsion', () => {
  for (const target of ['n0', 'n1'])
    it(`cannot keep a key that it gave ${target} as made for that expulsion`, async () => {
      const { network, nodes } = await startNodes(2);
      const ask = callAsBad(network, target);
      const { keys } = await network.run(ask(securityMethod, { message: 'default', security: NOTHING_TO_SHARE }));
      const planted = { ...PLANTED, keys: { ...PLANTED.keys, clusterId: keys?.clusterId ?? '' } };
      await network.run(ask(securityMethod, { message: 'default', security: planted }));
      await network.run(at(nodes, 0).cluster.security.expel('bad'));
      for (const { cluster } of nodes) assert.equal(cluster.security.status().generation, 100);
    });

  it('cannot keep a key by expelling itself with it', async () => {
    const { network, nodes } = await startNodes(2);
    await tell(network, strangerRecord('bad'));
    const request = { message: 'default', security: { ...PLANTED, expulsions: [EXPULSION] } };
    await network.run(callAsBad(network, 'n0', callerKnowing('bad', at(nodes, 0)))(securityMethod, request));
    await network.run(at(nodes, 0).cluster.security.expel('bad'));
    await network.advance(120_000);
    for (const { cluster } of nodes) assert.ok(cluster.security.status().generation > PLANTED.keys.generation);
  });

  it('cannot make a readmission look successful by planting a later expulsion', async () => {
    const { network, nodes } = await startNodes(2);
    const { security } = at(nodes, 0).cluster;
    await network.run(security.expel('x'));
    const planted = { ...EXPULSION, nodeId: 'x', version: network.clock.wallNow() - 1_000 };
    await share(network, 'n1', { ...NOTHING_TO_SHARE, expulsions: [planted] });
    await assert.rejects(network.run(security.readmit('x')), {
      code: 'FAILED_PRECONDITION',
      message: /expelled again/,
    });
    await network.run(security.readmit('x'));
    for (const { cluster } of nodes) assert.deepEqual(cluster.security.status().expelled, []);
  });

  it('cannot readmit itself in advance, after it was readmitted once', async () => {
    const { network, nodes } = await startNodes(2);
    const { security } = at(nodes, 0).cluster;
    await network.run(security.expel('bad'));
    await network.run(security.readmit('bad'));
    await network.advance(10_000);
    await share(network, 'n1', { ...NOTHING_TO_SHARE, expulsions: [{ ...EXPULSION, isExpelled: false, version: 99 }] });
    await network.run(security.expel('bad'));
    for (const { cluster } of nodes) assert.equal(cluster.security.status().expelled.length, 1);
  });

  it('cannot readmit an accomplice in advance', async () => {
    const { network, nodes } = await startNodes(2);
    const planted = { ...EXPULSION, nodeId: 'accomplice' };
    network.partition(['n0'], ['n1']);
    await share(network, 'n1', { ...NOTHING_TO_SHARE, expulsions: [planted] });
    await share(network, 'n1', { ...NOTHING_TO_SHARE, expulsions: [{ ...planted, isExpelled: false, version: 99 }] });
    network.heal();
    assert.deepEqual(await network.run(at(nodes, 0).cluster.security.expel('accomplice')), {
      confirmed: 1,
      unreached: [],
    });
    for (const { cluster } of nodes) assert.equal(cluster.security.status().expelled.length, 1);
  });

  it('cannot keep a key that it got from a node which followed the expulsion late', async () => {
    const { network, nodes } = await startNodes(3);
    await useUpLimit(network, 'n2');
    await network.advance(120_000);
    // A newcomer has not used up its two expulsions of this hour.
    const newcomer = await network.node('n3', { seeds: ['n0:1000'] });
    await network.advance(2_000);
    await network.run(at(nodes, 0).cluster.security.expel('bad'));
    const { keys } = await share(network, 'n2', NOTHING_TO_SHARE);
    assert.ok(keys);
    assert.deepEqual((await network.run(newcomer.cluster.security.expel('bad'))).unreached, []);
    await network.advance(60_000);
    for (const { cluster } of nodes) assert.ok(cluster.security.status().generation > keys.generation);
  });

  it('cannot lock operators out by expelling their name', async () => {
    const { network } = await startNodes(1);
    await share(network, 'n0', { ...NOTHING_TO_SHARE, expulsions: [{ ...EXPULSION, nodeId: '*' }] });
    const operator = strangerAs(network, 'operator', 'n0:1000');
    await network.run(operator.unary(actMethod, { kind: 'expel', nodeId: 'bad', reason: '' }, callerNamed('*')));
    await assert.rejects(share(network, 'n0', NOTHING_TO_SHARE), /was expelled/);
  });

  it('gets no new key by a join that was waiting', async () => {
    const { network, nodes } = await startNodes(2);
    await tell(network, strangerRecord('bad'));
    // The seed first asks the former address, which is silent.
    const message = {
      clusterName: 'default',
      minVersion: 1,
      maxVersion: 1,
      self: { ...strangerRecord('bad'), epoch: 2, address: 'stranger:3' },
    };
    const refused = assert.rejects(
      callAsBad(network, 'n0')(joinMethod, { message, security: NOTHING_TO_SHARE }),
      /was expelled/,
    );
    await network.advance(100);
    await network.run(Promise.all([at(nodes, 0).cluster.security.expel('bad'), refused]));
  });

  it('cannot hand out a key in an answer that it held back', async () => {
    const { network, nodes } = await startNodes(1);
    const { security } = at(nodes, 0).cluster;
    let isAsked = false;
    await serveAsBad(network, syncMethod, () => {
      isAsked = true;
      return network.after(8_000, {
        message: { sender: strangerRecord('alias'), records: [], wanted: [], hasMore: false },
        security: PLANTED,
      });
    });
    await tell(network, strangerRecord('bad'));
    while (!isAsked) await network.advance(500);
    // Only connections to its latest address are closed.
    await tell(network, { ...strangerRecord('bad'), epoch: 2, address: 'stranger:3' });
    await network.run(security.expel('bad'));
    await network.advance(10_000);
    assert.equal(security.status().generation, 1);
  });

  it('cannot answer as a seed under another name', async () => {
    const { network, nodes } = await startNodes(2);
    const { cluster } = at(nodes, 0);
    const message = {
      kind: 'accepted',
      version: 1,
      sender: strangerRecord('alias'),
      members: [],
      hasMore: false,
      presentEpoch: 1,
    };
    await serveAsBad(network, joinMethod, () => ({ message, security: PLANTED }));
    await assert.rejects(network.run(cluster.join(['stranger:1'])), /is not that of node "alias"/);
    assert.equal(cluster.security.status().generation, 0);
  });

  it('fails no calls with a worker that it made up at its own address', async () => {
    const { network, nodes } = await startNodes(1);
    const { cluster } = at(nodes, 0);
    await network.worker('worker', ['n0:1000']);
    await serveAsBad(network, securityMethod, () => NOTHING_TO_SHARE);
    await tell(network, { ...strangerRecord('ghost'), tags: { role: 'worker' } });
    const expelled = cluster.security.expel('bad');
    const workers = new ClusterClient(new WorkerRegistry(cluster, 'roundRobin'));
    for (let i = 0; i < 4; i++)
      assert.equal(String(await network.run(workers.callWorker('W.who', Buffer.alloc(0)))), 'worker');
    await network.run(expelled);
    await workers.close();
  });

  for (const address of ['stranger:1', 'nowhere:1'])
    it(`cannot cut a worker off for good by saying that it is at ${address}`, async () => {
      const { network, nodes } = await startNodes(1);
      const { cluster } = at(nodes, 0);
      const worker = await network.worker('worker', ['n0:1000']);
      await serveAsBad(network, securityMethod, () => NOTHING_TO_SHARE);
      network.partition(['n0'], ['nowhere']);
      const real = worker.cluster.node('worker');
      assert.ok(real);
      await tell(network, { ...real, incarnation: real.incarnation + 1, address });
      const workers = new ClusterClient(new WorkerRegistry(cluster));
      const answer = workers.callWorker('W.who', Buffer.alloc(0));
      assert.equal(String(await network.run(answer)), 'worker');
      await workers.close();
    });

  it('cannot stop a node by hiding the others from it, and then refusing it as expelled', async () => {
    const { network, nodes } = await startNodes(5);
    const victim = at(nodes, 0);
    await serveAsBad(network, tagsMethod, () => {
      throw expelledError({ ...EXPULSION, nodeId: 'n0' });
    });
    // The victim asks for these tags at once.
    const bait = { ...strangerRecord('bad'), incarnation: 1, tagsReference: { bytes: 1_000, hash: '0'.repeat(32) } };
    await tell(network, ...hidingOthers(victim), bait);
    await network.advance(30_000);
    assert.doesNotMatch(network.logs.join(), /this node was expelled/);
    assert.deepEqual(aliveAt(victim), ['n0', 'n1', 'n2', 'n3', 'n4']);
  });

  it('cannot become the first seed of a node again by hiding the others from it', async () => {
    const { network, nodes } = await startNodes(4);
    const victim = at(nodes, 0);
    const message = {
      kind: 'accepted',
      version: 1,
      sender: strangerRecord('bad'),
      members: [],
      hasMore: false,
      presentEpoch: 1,
    };
    const expulsions = ['n1', 'n2', 'n3'].map((nodeId) => ({ ...EXPULSION, nodeId }));
    await serveAsBad(network, joinMethod, () => ({ message, security: { ...PLANTED, expulsions } }));
    await tell(network);
    await tell(network, ...hidingOthers(victim));
    await network.run(victim.cluster.join(['stranger:1']));
    assert.deepEqual(victim.cluster.security.status().expelled, []);
  });

  it('cannot give a false time to the node that began the cluster', async () => {
    const { network, nodes } = await startNodes(2);
    const { cluster } = at(nodes, 0);
    const presentEpoch = 2 ** 44;
    const members = [{ ...strangerRecord('n1'), epoch: presentEpoch, state: 'left' }];
    const message = {
      kind: 'accepted',
      version: 1,
      sender: strangerRecord('bad'),
      members,
      hasMore: false,
      presentEpoch,
    };
    await serveAsBad(network, joinMethod, () => ({ message, security: PLANTED }));
    await network.run(cluster.join(['stranger:1']));
    assert.equal(cluster.node('n1')?.state, 'alive');
  });

  it('cannot keep a partition from healing with a thousand nodes that have left', async () => {
    const { network, nodes } = await startNodes(3);
    const records = Array.from({ length: 990 }, (_, i) => ({ ...strangerRecord(`ghost${i}`), state: 'left' as const }));
    const message = {
      clusterName: 'default',
      sender: strangerRecord('bad'),
      page: 0,
      pages: 1,
      digest: undefined,
      records,
    };
    await network.run(at(nodes, 0).server.close());
    await network.advance(60_000);
    for (const nodeId of ['n1', 'n2'])
      await network.run(callAsBad(network, nodeId)(syncMethod, { message, security: NOTHING_TO_SHARE }));
    network.partition(['n1'], ['n2']);
    await network.advance(120_000);
    network.heal();
    await network.advance(60_000);
    assert.deepEqual(aliveAt(at(nodes, 1)), ['n1', 'n2']);
  });

  it('cannot plant expulsions that go on spreading without it, and readmitting undoes them', async () => {
    const { network, nodes } = await startNodes(6, FOR_AN_HOUR);
    const lists = (): string[][] =>
      nodes.map(({ cluster }) => cluster.security.status().expelled.map(({ nodeId }) => nodeId));
    for (let i = 0; i < 6; i++) {
      const expulsions = [1, 2].map((ahead) => ({ ...EXPULSION, nodeId: `n${(i + ahead) % 6}` }));
      await share(network, `n${i}`, { ...NOTHING_TO_SHARE, expulsions });
    }
    await network.advance(200_000);
    const planted = lists();
    await network.advance(3_700_000);
    assert.deepEqual(lists(), planted);
    await network.run(
      Promise.allSettled(nodes.flatMap(({ cluster }, i) => planted[i]?.map((name) => cluster.security.readmit(name)))),
      600_000,
    );
    await network.advance(200_000);
    assert.deepEqual(lists().flat(), []);
    assert.deepEqual(
      nodes.map((node) => aliveAt(node).length),
      [6, 6, 6, 6, 6, 6],
    );
  });

  it('gets no join request as a seed, with a certificate that no node has seen', async () => {
    const { network, nodes } = await startNodes(1, { joinToken: 'a new token' });
    const { cluster } = at(nodes, 0);
    await network.run(cluster.security.expel('bad'));
    let calls = 0;
    await serveAsBad(network, joinMethod, () => calls++);
    await assert.rejects(network.run(cluster.join(['stranger:1'])));
    assert.equal(calls, 0);
  });

  it('cannot stop a node with the help of a refusal from long ago', async () => {
    const { network, nodes } = await startNodes(3, FOR_AN_HOUR);
    const [victim, other] = [at(nodes, 0), at(nodes, 1)];
    network.partition(['n1'], ['n2']);
    await share(network, 'n1', { ...NOTHING_TO_SHARE, expulsions: [{ ...EXPULSION, nodeId: 'n0' }] });
    await network.run(victim.cluster.security.rotateKey());
    await network.run(other.cluster.security.readmit('n0'));
    network.heal();
    await network.advance(3_700_000);
    assert.equal(aliveAt(victim).length, 3);
    await serveAsBad(network, tagsMethod, () => {
      throw expelledError({ ...EXPULSION, nodeId: 'n0', version: 9 });
    });
    await tell(network, {
      ...strangerRecord('bad'),
      incarnation: 1,
      tagsReference: { bytes: 1_000, hash: '0'.repeat(32) },
    });
    await network.advance(10_000);
    assert.doesNotMatch(network.logs.join(), /this node was expelled/);
  });

  it('cannot answer an exchange of views under another name', async () => {
    const { network, nodes } = await startNodes(1);
    const message = { sender: strangerRecord('ghost'), records: [], wanted: [], hasMore: false };
    await serveAsBad(network, syncMethod, () => ({ message, security: NOTHING_TO_SHARE }));
    await tell(network, strangerRecord('bad'));
    await network.advance(60_000);
    assert.equal(at(nodes, 0).cluster.node('ghost'), undefined);
  });

  it('cannot make up more nodes than maxMembers', async () => {
    const { network, nodes } = await startNodes(1, { tuning: { maxMembers: 100 } });
    await tell(
      network,
      ...Array.from({ length: 400 }, (_, i) => ({ ...strangerRecord(`ghost${i}`), address: 'nowhere:1' })),
    );
    assert.equal(at(nodes, 0).cluster.nodes().length, 100);
  });

  it('cannot stop a node with a younger namesake in another cluster', async () => {
    const { network, nodes } = await startNodes(1);
    await network.advance(1_000);
    const namesake = await network.node('staging', { nodeId: 'n0', clusterName: 'staging' });
    await tell(network, ...namesake.cluster.nodes());
    await network.advance(5_000);
    assert.equal(at(nodes, 0).cluster.notJoinedReason, undefined);
  });

  it('cannot make up a worker at a port that clients refuse to call', async () => {
    const { network } = await startNodes(1);
    await assert.rejects(tell(network, { ...strangerRecord('ghost'), address: 'stranger:0' }), {
      code: 'INVALID_ARGUMENT',
    });
  });
});

describe('a node that does not follow an expulsion', () => {
  it('is reported even if it appears to leave in the meantime', async () => {
    const { network, nodes } = await startNodes(2);
    await useUpLimit(network, 'n1');
    await network.advance(60_000);
    const expelling = at(nodes, 0).cluster.security.expel('bad');
    await network.advance(100);
    void at(nodes, 1).cluster.leave();
    assert.ok((await network.run(expelling)).unreached.includes('n1'));
  });
});

describe('a node that has left, and may still talk to an expelled one', () => {
  it('neither brings a key nor gets one', async () => {
    const { network, nodes } = await startNodes(1);
    const sender = { ...strangerRecord('bad'), state: 'left' } as const;
    const message = { clusterName: 'default', sender, page: 0, pages: 1, digest: [], records: [] };
    const ask = callAsBad(network, 'n0', callerKnowing('bad', at(nodes, 0)));
    const { security } = await network.run(ask(syncMethod, { message, security: PLANTED }));
    assert.equal(security.keys, undefined);
    assert.equal(at(nodes, 0).cluster.security.status().generation, 0);
  });
});

describe('a member that keeps changing the gossip key', () => {
  for (const change of ['expel', 'readmit', 'rotateKey'] as const)
    it(`cannot keep ${change}() from ending`, async () => {
      const { network, nodes } = await startNodes(2);
      const { security } = at(nodes, 0).cluster;
      // Now no node follows another expulsion on the word of one node.
      await useUpLimit(network, 'n1');
      await network.advance(60_000);
      const ask = callAsBad(network, change === 'expel' ? 'n1' : 'n0');
      const rotate = async (): Promise<void> => {
        const { keys = PLANTED.keys } = await ask(securityMethod, { message: 'default', security: NOTHING_TO_SHARE });
        const next = { ...beginRotation(keys, keys.madeFor), previous: keys.previous ?? keys.key };
        await ask(securityMethod, { message: 'default', security: { ...NOTHING_TO_SHARE, keys: next } });
        await network.after(500, undefined);
      };
      let outcome = '';
      const interfere = async (): Promise<void> => {
        while (outcome === '') await rotate();
      };
      const interfering = interfere();
      await network.advance(1_200);
      security[change](change === 'expel' ? 'bad' : 'x').then(
        () => (outcome = 'done'),
        (error) => (outcome = `${error.code} ${error.message}`),
      );
      await network.run(interfering, 120_000);
      assert.match(outcome, /^FAILED_PRECONDITION .* keeps changing it/);
      if (change === 'expel') assert.match(outcome, /Not confirmed by n1: .* second node/);
    });
});

function badHost(network: TestCluster): TestHost {
  return network.host('stranger', { commonName: 'bad', subjectNames: ['URI:rpcnet:node:bad'] });
}

function callAsBad(network: TestCluster, nodeId: string, options = callerNamed('bad')) {
  const client = new Client(`${nodeId}:1000`, { runtime: badHost(network) });
  return <TRequest, TResponse>(method: MethodDescriptor<TRequest, TResponse>, request: TRequest): Promise<TResponse> =>
    client.unary(method, request, options);
}

function share(network: TestCluster, nodeId: string, security: KeysAndExpulsions): Promise<KeysAndExpulsions> {
  return network.run(callAsBad(network, nodeId)(securityMethod, { message: 'default', security }));
}

/** Expels `x` and `y` at a node. Not in the first call, which a new node may leave out of the count. */
async function useUpLimit(network: TestCluster, nodeId: string): Promise<void> {
  await share(network, nodeId, NOTHING_TO_SHARE);
  await share(network, nodeId, {
    ...NOTHING_TO_SHARE,
    expulsions: ['x', 'y'].map((name) => ({ ...EXPULSION, nodeId: name })),
  });
}

/** Tells `n0` of nodes. */
async function tell(network: TestCluster, ...records: MemberRecord[]): Promise<void> {
  const message = {
    clusterName: 'default',
    sender: strangerRecord('bad'),
    page: 0,
    pages: 1,
    digest: undefined,
    records,
  };
  await network.run(callAsBad(network, 'n0')(syncMethod, { message, security: NOTHING_TO_SHARE }));
}

/** Lies that make a node forget all others at once: they left, and their next lives failed. */
function hidingOthers({ cluster }: TestNode): MemberRecord[] {
  const others = cluster.nodes().filter(({ isLocal }) => !isLocal);
  return others.flatMap((node) => [
    { ...node, state: 'left' },
    { ...node, epoch: node.epoch + 1, state: 'failed' },
  ]);
}

async function serveAsBad<TRequest, TResponse>(
  network: TestCluster,
  method: MethodDescriptor<TRequest, TResponse>,
  handle: () => unknown,
): Promise<void> {
  const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: badHost(network) });
  server.registerMethod({ kind: 'unary', method, handle });
  await network.run(server.listen('stranger:1'));
}

const EXPULSION = {
  nodeId: 'bad',
  version: 1,
  isExpelled: true,
  reason: '',
  fingerprints: [],
  shared: [],
  isConfirmed: true,
};
const PLANTED = { ...NOTHING_TO_SHARE, keys: { ...createKeyring(coverOf([EXPULSION])), generation: 99 } };
