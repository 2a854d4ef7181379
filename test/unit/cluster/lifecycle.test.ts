import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { ClusterMembership } from '../../../src/cluster/cluster-membership.ts';
import { joinMethod } from '../../../src/cluster/links/internal-calls.ts';
import { Server } from '../../../src/node/server.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';

describe('a node that stopped', () => {
  it('is found failed although its server still responds', async () => {
    const network = new TestCluster();
    const a = await network.besideStopped();
    assert.equal(a.cluster.node('b')?.state, 'failed');
  });

  it('refuses those who want to join through it at once', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    await network.run(a.cluster.leave());
    const start = network.clock.now();
    await assert.rejects(network.node('b', { seeds: ['a:1000'], joinTimeoutMs: 3_000 }), {
      code: 'UNAVAILABLE',
      message: /left the cluster/,
    });
    assert.ok(network.clock.now() - start < 4_000);
  });
});

describe('a server that closes while its node is joining', () => {
  it('cancels the join, and the node does not appear in the cluster later', async () => {
    const network = new TestCluster();
    const server = await serverOf(network);
    const joining = assert.rejects(
      ClusterMembership.start(server, network.host('b').datagrams, { nodeId: 'b', seeds: ['a:1000'] }),
      {
        code: 'CANCELLED',
      },
    );
    await network.advance(200);
    await network.run(server.close({ graceMs: 0 }));
    await network.run(joining);
    const a = await network.node('a');
    await network.advance(8_000);
    assert.deepEqual(
      a.cluster.nodes().map((node) => node.nodeId),
      ['a'],
    );
  });
});

describe('a server that closes before its node has started', () => {
  for (const seeds of [[], ['a:1000']]) {
    it(`leaves no node behind (${seeds.length} seeds)`, async () => {
      const network = new TestCluster();
      const server = await serverOf(network);
      const datagrams = network.host('b').datagrams;
      const starting = assert.rejects(
        ClusterMembership.start(server, datagrams, { nodeId: 'b', seeds, gossipAddress: 'b:2000' }),
        {
          code: 'CANCELLED',
          message: /was closed before/,
        },
      );
      const closing = server.close({ graceMs: 0 });
      await network.run(starting);
      await network.run(closing);
      assert.equal((await datagrams.bind('b:2000', () => undefined)).address, 'b:2000');
    });
  }
});

describe('nodes with different configured gossip keys', () => {
  it('do not take each other in', async () => {
    const network = new TestCluster();
    const a = await network.node('a', { gossipKey: new Uint8Array(32).fill(1) });
    await assert.rejects(network.node('b', { seeds: ['a:1000'], gossipKey: new Uint8Array(32).fill(2) }), {
      code: 'FAILED_PRECONDITION',
      message: /gossipKey/,
    });
    assert.deepEqual(
      a.cluster.nodes().map((node) => node.nodeId),
      ['a'],
    );
  });
});

describe('a seed that leaves politely and comes back', () => {
  it('is found within seconds by nodes that still have each other', async () => {
    const network = new TestCluster();
    const first = await network.node('seed');
    const b = await network.node('b', { seeds: ['seed:1000'] });
    const c = await network.node('c', { seeds: ['seed:1000'] });
    await network.advance(500);
    await network.run(first.server.close());
    await network.advance(3_000);
    const again = await network.node('seed');
    await network.advance(12_000);
    for (const node of [again, b, c]) {
      assert.deepEqual(
        node.cluster
          .nodes()
          .filter(({ state }) => state === 'alive')
          .map(({ nodeId }) => nodeId)
          .sort(),
        ['b', 'c', 'seed'],
        node.nodeId,
      );
    }
  });
});

describe('seeds given by one name', () => {
  const allAlive = (node: TestNode): string[] =>
    node.cluster
      .nodes()
      .filter(({ state }) => state === 'alive')
      .map(({ nodeId }) => nodeId)
      .sort();

  it('are asked for when their node left, and it is found within seconds after it came back', async () => {
    const network = new TestCluster();
    network.names.set('entry', ['seed']);
    const first = await network.node('seed');
    // Without the regular rounds, which would find it too, some day.
    const options = { seeds: ['entry:1000'], tuning: { seedRejoinIntervalMs: 0 } };
    const b = await network.node('b', options);
    const c = await network.node('c', options);
    await network.advance(500);
    await network.run(first.server.close());
    await network.advance(3_000);
    const again = await network.node('seed');
    await network.advance(12_000);
    for (const node of [again, b, c]) assert.deepEqual(allAlive(node), ['b', 'c', 'seed'], node.nodeId);
  });

  it('are not asked again and again while all of them are there', async () => {
    const network = new TestCluster();
    network.names.set('entry', ['seed']);
    const seed = await network.node('seed');
    let joins = 0;
    await network.node('b', { seeds: ['entry:1000'], tuning: { seedRejoinIntervalMs: 2_000, aloneRejoinMs: 2_000 } });
    seed.server.registerMethod({
      kind: 'unary',
      method: joinMethod,
      handle: () => {
        joins++;
        throw new RpcError('UNAVAILABLE', 'no more');
      },
    });
    await network.advance(10_000);
    assert.equal(joins, 0);
    const elsewhere = await network.node('elsewhere');
    network.names.set('entry', ['seed', 'elsewhere']);
    await network.advance(5_000);
    assert.equal(joins, 0, 'who is there is left alone');
    assert.deepEqual(allAlive(elsewhere), ['b', 'elsewhere', 'seed'], 'and who is new is found');
  });
});

describe('tags', () => {
  it('set twice inside a listener are both there', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    a.cluster.subscribe((event) => {
      if (event.kind !== 'nodeJoined') return;
      a.cluster.setTag('x', '1');
      a.cluster.setTag('y', '2');
    });
    const b = await network.node('b', { seeds: ['a:1000'] });
    await network.advance(1_000);
    assert.deepEqual({ ...b.cluster.node('a')?.tags }, { x: '1', y: '2' });
    assert.equal(a.cluster.getTag('x'), '1');
  });
});

describe('a whole cluster on virtual time', () => {
  it('loses and regains a node that was cut off, with one view at the end', async () => {
    const network = new TestCluster({ seed: 3 });
    const a = await network.node('a');
    const b = await network.node('b', { seeds: ['a:1000'] });
    const c = await network.node('c', { seeds: ['a:1000'] });
    const events: string[] = [];
    a.cluster.subscribe((event) => events.push('node' in event ? `${event.kind} ${event.node.nodeId}` : event.kind));
    await network.advance(2_000);
    network.partition(['c'], ['a', 'b']);
    await network.advance(15_000);
    assert.equal(a.cluster.node('c')?.state, 'failed');
    network.heal();
    await network.advance(40_000);
    for (const node of [a, b, c])
      assert.deepEqual(
        node.cluster.nodes().map(({ state }) => state),
        ['alive', 'alive', 'alive'],
        node.nodeId,
      );
    assert.ok(events.includes('nodeFailed c') && events.includes('nodeRecovered c'), events.join());
  });
});

/** A server at b:1000, without a node. */
async function serverOf(network: TestCluster): Promise<Server> {
  const runtime = network.host('b');
  const server = new Server({ cert: 'c', key: 'k', ca: 'ca', runtime });
  await network.run(server.listen('b:1000'));
  return server;
}

describe('a node whose seed is not there yet', () => {
  it('says so once after 2 s, keeps trying, and joins when the seed comes', async () => {
    const network = new TestCluster();
    network.clock.schedule(40_000, () => void network.node('seed'));
    const { cluster } = await network.node('worker', { seeds: ['seed:1000'] });
    const warnings = network.logs.filter((line) => line.includes('could not join yet'));
    assert.equal(warnings.length, 1, warnings.join('\n'));
    assert.match(warnings[0] ?? '', /worker .*seed:1000: /);
    assert.equal(cluster.nodes().length, 2);
  });

  it('names a lookup that has not finished', async (t) => {
    const network = new TestCluster();
    const runtime = network.host('worker');
    t.mock.method(runtime.datagrams.names, 'addresses', () => new Promise(() => {}));
    await assert.rejects(network.node('worker', { seeds: ['entry:1000'], joinTimeoutMs: 3_000 }, { runtime }), {
      message: /name servers may not respond/,
    });
    assert.match(network.logs.join('\n'), /could not join yet.*name servers may not respond/);
  });
});

describe('a gossip address that others are told', () => {
  it('must lead to the socket', async () => {
    const network = new TestCluster();
    const message =
      /gossipAdvertiseAddress to be an address that leads to the gossip socket.*set gossipAddress to port 7946 too, got "out:7946"/;
    await assert.rejects(network.node('a', { gossipAdvertiseAddress: 'out:7946' }), {
      code: 'INVALID_ARGUMENT',
      message,
    });
    await network.node('b', { gossipAddress: 'b:7000', gossipAdvertiseAddress: 'out:7946' });
  });
});

describe('a node that has given way to a newer process with its name', () => {
  it('is not ready, fails those that wait for it, and closes', async () => {
    const network = new TestCluster();
    await network.node('seed');
    const old = await network.node('old', { nodeId: 'w', seeds: ['seed:1000'] });
    const waiting = old.cluster.ready({ minNodes: 9, timeoutMs: 50_000 }).catch(({ code }) => code);
    await network.advance(500);
    network.partition(['old'], ['seed', 'new']);
    await network.node('new', { nodeId: 'w', seeds: ['seed:1000'] });
    network.heal();
    await network.advance(10_000);
    assert.match(network.logs.join(), /a newer node has the same name/);
    assert.deepEqual(old.server.notReadyReasons, ['not joined: it has left the cluster']);
    assert.equal(await network.run(waiting), 'ALREADY_EXISTS');
    await network.run(old.server.close(), 1_000);
  });
});
