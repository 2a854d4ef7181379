import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinMethod, pingMethod, securityMethod, syncMethod } from '../../../src/cluster/links/internal-calls.ts';
import { ExpulsionLimit } from '../../../src/cluster/security/expulsion-limit.ts';
import type { Expulsion } from '../../../src/cluster/security/expulsions.ts';
import { type KeysAndExpulsions, NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { NODE_ID_KEY, TARGET_EPOCHS_KEY } from '../../../src/cluster/security/peer-guard.ts';
import { createKeyring } from '../../../src/cluster/settings/keyring.ts';
import type { ClusterOptions } from '../../../src/cluster/settings/options.ts';
import { Server } from '../../../src/node/server.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';
import { aliveAt, at, callerNamed, keyIdsAt, strangerAs, strangerRecord } from '../../support/test-nodes.ts';

describe('an expelled node that calls a node which is starting', () => {
  it('cannot join before that node has asked its seeds', async () => {
    const { network } = await startWithExpelled(2, ['bad']);
    await network.node('new', { seeds: ['n0:1000'], waitForJoin: false });
    await assert.rejects(joinAsBad(network, 'new', NOTHING_TO_SHARE), { code: 'RESOURCE_EXHAUSTED' });
    await network.advance(200);
    await assert.rejects(joinAsBad(network, 'new', NOTHING_TO_SHARE), /was expelled/);
  });

  it('cannot give it a key either', async () => {
    const { network } = await startWithExpelled(1, ['bad']);
    await network.node('new', { seeds: ['n0:1000'], waitForJoin: false });
    const client = strangerAs(network, 'bad', 'new:1000');
    const { epoch } = await network.run(client.unary(pingMethod, undefined, callerNamed('bad')));
    const metadata = { [NODE_ID_KEY]: 'bad', [TARGET_EPOCHS_KEY]: String(epoch) };
    const call = client.unary(securityMethod, { message: 'default', security: lies() }, { metadata });
    await assert.rejects(network.run(call), { code: 'RESOURCE_EXHAUSTED' });
  });

  it('expels no node and keeps no key, though the seeds did not answer at first', async () => {
    const { network, nodes } = await startWithExpelled(3, ['bad']);
    network.partition(['new'], ['n0', 'n1', 'n2']);
    const node = await network.node('new', { seeds: ['n0:1000'], waitForJoin: false });
    await network.advance(10_000);
    const keyIds = keyIdsAt(at(nodes, 0));
    await joinAsBad(network, 'new', lies('n0', 'n1'));
    network.heal();
    await network.advance(70_000);
    for (const one of [...nodes, node])
      assert.deepEqual([expelledAt(one), keyIdsAt(one), aliveAt(one)], [['bad'], keyIds, ['n0', 'n1', 'n2', 'new']]);
  });
});

describe('nodes that start together', () => {
  it('all learn of every expulsion', async () => {
    const { network, nodes } = await startWithExpelled(2, THREE);
    const names = ['a', 'b', 'c', 'd'];
    const started = await startTogether(network, names, () => ({ seeds: ['n1', ...names].map(addressOf) }));
    await network.advance(1_000);
    for (const node of [...nodes, ...started]) assert.deepEqual(expelledAt(node), THREE);
  });

  const names = ['a', 'b', 'c', 'd', 'e', 'f'];
  const shapes: Record<string, (index: number) => readonly string[]> = {
    'all of them': () => names,
    'two of them': () => names.slice(0, 2),
    'the next one': (index) => [names[index + 1] ?? 'a'],
    'the one before': (index) => [names[index - 1] ?? 'a'],
  };
  for (const [shape, seedsOf] of Object.entries(shapes))
    it(`are one cluster within three seconds, with ${shape} as seeds`, async () => {
      const network = new TestCluster();
      const startMs = network.clock.now();
      const nodes = await startTogether(network, names, (index) => ({ seeds: seedsOf(index).map(addressOf) }));
      await network.advance(startMs + 3_000 - network.clock.now());
      for (const node of nodes) assert.deepEqual(aliveAt(node), names);
      assert.deepEqual(await network.run(at(nodes, 3).cluster.security.expel('x')), { confirmed: 5, unreached: [] });
    });
});

describe('a first node that is restarted without seeds', () => {
  it('learns of every expulsion from two nodes, and so does a node that joined it before them', async () => {
    const { network, nodes } = await startWithExpelled(3, THREE);
    const first = await restartApart(network, nodes);
    const early = await network.node('early', { seeds: ['n0:1000'] });
    network.heal();
    await network.advance(70_000);
    for (const node of [first, early]) assert.deepEqual(expelledAt(node), THREE);
  });

  it('takes back what an expelled node told it first, passes none of it on, and replaces the key', async () => {
    const { network, nodes } = await startWithExpelled(4, ['bad']);
    const first = await restartApart(network, nodes);
    await joinAsBad(network, 'n0', lies('n1', 'n2'));
    network.heal();
    // With these it calls the other nodes before they call it.
    const records = nodes.slice(1).flatMap(({ cluster, nodeId }) => cluster.node(nodeId) ?? []);
    const message = {
      clusterName: 'default',
      sender: strangerRecord('bad'),
      page: 0,
      pages: 1,
      digest: undefined,
      records,
    };
    await network.run(
      strangerAs(network, 'bad', 'n0:1000').unary(
        syncMethod,
        { message, security: NOTHING_TO_SHARE },
        callerNamed('bad'),
      ),
    );
    await network.run(first.cluster.security.rotateKey());
    await network.advance(70_000);
    for (const node of [first, ...nodes.slice(1)]) {
      assert.deepEqual([expelledAt(node), aliveAt(node)], [['bad'], ['n0', 'n1', 'n2', 'n3']]);
      assert.ok(node.cluster.security.status().generation > 99, 'the key was replaced');
    }
  });
});

describe('a node whose seeds are down', () => {
  it('follows the expulsion of a member that has used up the limit with true ones', () => {
    const limit = new ExpulsionLimit({ nodeId: 'a', clock: { now: () => 0 }, isMember: () => true });
    const all = lies('x1', 'x2', 'bad', 'n1').expulsions.map((expulsion) => ({ ...expulsion, isConfirmed: false }));
    const known: Expulsion[] = [];
    const hear = (from: string, told = all): void =>
      void known.push(...limit.filter(told, { from, known, isWaitingForSeed: true }).accepted);
    hear('bad', all.slice(0, 2));
    for (const from of ['new1', 'new2', 'n1']) hear(from, []);
    // Only one fits above the limit.
    for (const from of ['b', 'c', 'd']) hear(from);
    assert.deepEqual([...new Set(known.map(({ nodeId }) => nodeId))], ['x1', 'x2', 'bad']);
  });

  it('follows an expulsion of its first minutes later, although the node that decided it is gone', () => {
    let now = 0;
    const limit = new ExpulsionLimit({ nodeId: 'a', clock: { now: () => now }, isMember: () => false });
    const told = lies('bad').expulsions.map((expulsion) => ({ ...expulsion, isConfirmed: false }));
    const situation = { from: 'b', known: [], isWaitingForSeed: true };
    assert.deepEqual(limit.filter(told, situation).accepted, []);
    now += 600_000;
    assert.deepEqual(limit.filter(told, situation).accepted, told);
  });
});

describe('a node that its seed joins later', () => {
  it('follows the expulsions of that seed', async () => {
    const network = new TestCluster();
    const seeds = ['a:1000', 'b:1000'];
    await network.node('a', { seeds, waitForJoin: false });
    await network.advance(20_000);
    const b = await network.node('b', { seeds });
    await network.advance(1_000);
    assert.deepEqual(await network.run(b.cluster.security.expel('x')), { confirmed: 1, unreached: [] });
  });
});

/** Nodes that have all expelled these names, though none vouches for that: the node that did is gone. */
async function startWithExpelled(
  size: number,
  names: readonly string[],
): Promise<{ network: TestCluster; nodes: TestNode[] }> {
  const network = new TestCluster();
  const former = await network.node('former');
  for (const name of names) await network.run(former.cluster.security.expel(name));
  const nodes = [await network.node('n0', { seeds: ['former:1000'] })];
  await network.run(former.server.close());
  for (let i = 1; i < size; i++) nodes.push(await network.node(`n${i}`, { seeds: ['n0:1000'] }));
  await network.advance(60_000);
  return { network, nodes };
}

/** Restarts `n0` without seeds, cut off from the other nodes. */
function restartApart(network: TestCluster, nodes: readonly TestNode[]): Promise<TestNode> {
  network.crash('n0');
  network.partition(
    ['n0'],
    nodes.slice(1).map(({ nodeId }) => nodeId),
  );
  return network.node('n0');
}

function startTogether(
  network: TestCluster,
  names: readonly string[],
  optionsOf: (index: number) => ClusterOptions,
): Promise<TestNode[]> {
  const start = async (nodeId: string, index: number): Promise<TestNode> => {
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host(nodeId) });
    await server.listen(addressOf(nodeId));
    return { nodeId, server, cluster: await server.enableCluster({ nodeId, ...optionsOf(index) }) };
  };
  return network.run(Promise.all(names.map(start)));
}

function joinAsBad(network: TestCluster, nodeId: string, security: KeysAndExpulsions): Promise<unknown> {
  const message = { clusterName: 'default', minVersion: 1, maxVersion: 1, self: strangerRecord('bad') };
  return network.run(
    strangerAs(network, 'bad', addressOf(nodeId)).unary(joinMethod, { message, security }, callerNamed('bad')),
  );
}

/** A key that would replace that of the cluster, and expulsions of these nodes. */
function lies(...names: string[]): KeysAndExpulsions {
  const lie = { version: 9, isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: true };
  return {
    keys: { ...createKeyring(''), generation: 99 },
    keyAgeMs: 0,
    expulsions: names.map((nodeId) => ({ ...lie, nodeId })),
  };
}

function expelledAt({ cluster }: TestNode): string[] {
  const { expelled } = cluster.security.status();
  return expelled.map(({ nodeId }) => nodeId).sort();
}

function addressOf(nodeId: string): string {
  return `${nodeId}:1000`;
}

const THREE = ['x1', 'x2', 'x3'];
