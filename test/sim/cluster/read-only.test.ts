import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ClusterOptions } from '../../../src/cluster/settings/options.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';

describe('a node with readOnlyWithoutQuorum', () => {
  it('refuses unsafe methods while it is in the minority, and takes them the moment the partition is over', async () => {
    const { network, nodes } = await cluster(5, { readOnlyWithoutQuorum: true, tuning: { partitionGraceMs: 5_000 } });
    const [majority, minority] = [nodes.slice(0, 3), nodes.slice(3)];
    network.partition(idsOf(majority), idsOf(minority));
    await network.advance(10_000);
    assert.deepEqual(readOnlyOf(nodes), [false, false, false, false, false], 'not before the grace time is over');
    await network.advance(10_000);
    assert.deepEqual(readOnlyOf(nodes), [false, false, false, true, true]);
    assert.deepEqual(
      nodes.map(({ cluster }) => cluster.hasQuorum()),
      [true, true, true, false, false],
    );
    assert.deepEqual(
      nodes.map(({ cluster }) => cluster.stats().isPartitioned),
      [false, false, false, true, true],
    );
    const client = new Client('n3:1000', { runtime: network.host('neighbour') });
    await assert.rejects(network.run(client.callRaw('T.write', EMPTY)), {
      code: 'UNAVAILABLE',
      details: { reason: 'readOnly' },
    });
    assert.equal(String(await network.run(client.callRaw('T.read', EMPTY))), 'n3');

    const whenHealed: boolean[] = [];
    nodes[3]?.cluster.subscribe((event) => {
      if (event.kind === 'partitionHealed') whenHealed.push(nodes[3]?.server.isReadOnly ?? true);
    });
    network.heal();
    await network.advance(60_000);
    assert.deepEqual(readOnlyOf(nodes), [false, false, false, false, false]);
    assert.equal(nodes[3]?.cluster.stats().isPartitioned, false);
    assert.deepEqual(whenHealed, [false], 'when subscribers hear that it is over');
    assert.equal(String(await network.run(client.callRaw('T.write', EMPTY))), 'n3');
    assert.equal(network.logs.filter((line) => line.includes('read-only: only methods marked safe')).length, 2);
    await network.run(client.close());
  });

  it('takes them during the grace time, even if the membership changes then', async () => {
    const { network, nodes } = await cluster(5, { readOnlyWithoutQuorum: true, tuning: { partitionGraceMs: 30_000 } });
    network.partition(idsOf(nodes.slice(0, 3)), idsOf(nodes.slice(3)));
    await network.advance(20_000);
    await network.node('late', { seeds: ['n3:1000'] }).then(({ cluster }) => network.run(cluster.leave()));
    await network.advance(1_000);
    assert.deepEqual([nodes[3].cluster.hasQuorum(), nodes[3].server.isReadOnly], [false, false]);
  });

  it('takes them again when one of the remaining nodes forgets the missing ones', async () => {
    const { network, left } = await twoOfFive();
    assert.deepEqual([...(left[0]?.cluster.forgetMissingNodes() ?? [])].sort(), ['n2', 'n3', 'n4']);
    assert.deepEqual(readOnlyOf(left), [false, true], 'at once where it was said');
    await network.advance(3_000);
    assert.deepEqual(readOnlyOf(left), [false, false]);
    assert.deepEqual(
      left.map(({ cluster }) => cluster.hasQuorum()),
      [true, true],
    );
    assert.deepEqual(left[0]?.cluster.forgetMissingNodes(), []);
  });

  it('takes them when it leaves', async () => {
    const { network, nodes } = await cluster(3, { readOnlyWithoutQuorum: true, tuning: { partitionGraceMs: 4_000 } });
    network.partition(['n0', 'n1'], ['n2']);
    await network.advance(20_000);
    const alone = nodes[2] as TestNode;
    assert.equal(alone.server.isReadOnly, true);
    await network.run(alone.cluster.leave());
    assert.equal(alone.server.isReadOnly, false);
    assert.equal(alone.cluster.hasQuorum(), false);
    assert.throws(() => alone.cluster.forgetMissingNodes(), { code: 'FAILED_PRECONDITION' });
  });

  it('is not what a node is without the option', async () => {
    const { network, nodes } = await cluster(3, { tuning: { partitionGraceMs: 4_000 } });
    network.partition(['n0', 'n1'], ['n2']);
    await network.advance(20_000);
    assert.equal(nodes[2]?.cluster.hasQuorum(), false);
    assert.deepEqual(readOnlyOf(nodes), [false, false, false]);
  });

  it('needs an option that is true or false, and partitions that are reported', async () => {
    const network = new TestCluster();
    await assert.rejects(network.node('a', { readOnlyWithoutQuorum: 'yes' as never }), {
      code: 'INVALID_ARGUMENT',
      message: 'Expected readOnlyWithoutQuorum to be true or false, got "yes"',
    });
    await assert.rejects(network.node('b', { readOnlyWithoutQuorum: true, tuning: { partitionThreshold: 0 } }), {
      code: 'INVALID_ARGUMENT',
      message: 'Expected tuning.partitionThreshold to be above 0, because readOnlyWithoutQuorum is set, got 0',
    });
  });
});

describe('a seed with readOnlyWithoutQuorum that starts alone', () => {
  const start = async (seeds: string[], more: ClusterOptions = {}) => {
    const network = new TestCluster();
    network.names.set('peers', ['10.0.0.1', '10.0.0.2']);
    network.names.set('self', ['10.0.0.1', 'fd00::1']);
    const options = { seeds, readOnlyWithoutQuorum: true, ...more };
    return {
      network,
      first: await network.node('10.0.0.1', options),
      startSecond: () => network.node('10.0.0.2', options),
    };
  };

  for (const seeds of [['10.0.0.1:1000', '10.0.0.2:1000'], ['peers:1000']])
    for (const waitForJoin of [true, false])
      it(`is read-only until it meets another node, with the seeds ${seeds} and waitForJoin ${waitForJoin}`, async () => {
        const { network, first, startSecond } = await start(seeds, { waitForJoin });
        assert.equal(first.server.isReadOnly, true);
        await network.advance(60_000);
        assert.equal(first.server.isReadOnly, true);
        const second = await startSecond();
        await network.advance(1_000);
        assert.deepEqual(readOnlyOf([first, second]), [false, false]);
        await network.run(second.cluster.leave());
        await network.advance(60_000);
        assert.equal(first.server.isReadOnly, false);
        assert.equal(network.logs.filter((line) => line.includes('none of its other seeds')).length, 1);
      });

  for (const seed of ['10.0.0.1:1000', 'self:1000'])
    it(`takes writes if its only seed ${seed} is itself`, async () => {
      assert.equal((await start([seed])).first.server.isReadOnly, false);
    });

  it('takes writes once the others are forgotten', async () => {
    const { network, first } = await start(['peers:1000']);
    first.cluster.forgetMissingNodes();
    await network.advance(60_000);
    assert.equal(first.server.isReadOnly, false);
  });
});

describe('a cluster client whose worker is read-only', () => {
  it('sends calls to another, also such that are not idempotent', async () => {
    const { network, client, workers } = await callers();
    workers[0]?.server.admission.setReadOnly('it is being tested');
    for (let i = 0; i < 12; i++)
      assert.equal(String(await network.run(client.callWorker('W.who', EMPTY, 'role=worker'))), 'w1');
    workers[0]?.server.admission.setReadOnly(undefined);
    await network.advance(2_000);
    assert.deepEqual(await whoAnswers(network, client), ['w0', 'w1'], 'and soon to both, when it takes them again');
  });

  it('sends streams of a server to another', async () => {
    const { network, client, workers } = await callers();
    for (const { server, nodeId } of workers) {
      const handle = async function* (): AsyncGenerator<Buffer> {
        yield Buffer.from(nodeId);
      };
      server.registerMethod({ kind: 'serverStreaming', method: rawMethod('W.stream', 'serverStreaming'), handle });
    }
    workers[1]?.server.admission.setReadOnly('it is being tested');
    for (let i = 0; i < 6; i++) {
      const items = client.channel('role=worker').stream(rawMethod('W.stream', 'serverStreaming'), EMPTY);
      assert.equal(String((await network.run(items.next())).value), 'w0');
      await network.run(items.next());
    }
  });

  it('fails with the reason when there is no other', async () => {
    const { network, client, workers } = await callers();
    for (const { server } of workers) server.admission.setReadOnly('it is being tested');
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY, 'role=worker')), {
      code: 'UNAVAILABLE',
      notTaken: true,
      details: { reason: 'readOnly' },
    });
  });

  it('takes them again when enough of the lost ones are expelled, and is not changed by leaving', async () => {
    const { network, left } = await twoOfFive();
    const [first] = left as [TestNode];
    await network.run(first.cluster.security.expel('n2'));
    await network.advance(3_000);
    assert.deepEqual(
      left.map(({ cluster }) => [cluster.stats().isPartitioned, cluster.hasQuorum()]),
      [
        [true, true],
        [true, true],
      ],
    );
    assert.deepEqual(readOnlyOf(left), [false, false]);
    const leaving = first.cluster.leave();
    assert.equal(first.server.isReadOnly, false);
    await network.run(leaving);
    assert.equal(first.server.isReadOnly, false);
  });

  it('does not hold its refusals against it', async () => {
    const { network, client, workers } = await callers();
    for (const { server } of workers) server.admission.setReadOnly('it is being tested');
    for (let i = 0; i < 10; i++)
      await network.run(
        client.callWorker('W.who', EMPTY, 'role=worker').catch(() => undefined),
        120_000,
      );
    for (const { server } of workers) server.admission.setReadOnly(undefined);
    await network.advance(2_000);
    assert.deepEqual(await whoAnswers(network, client), ['w0', 'w1']);
  });
});

const EMPTY = Buffer.alloc(0);

/** What is left of five nodes when three were killed, so long ago that both take no changes. */
async function twoOfFive(): Promise<{ network: TestCluster; left: readonly TestNode[] }> {
  const { network, nodes } = await cluster(5, { readOnlyWithoutQuorum: true, tuning: { partitionGraceMs: 5_000 } });
  for (const nodeId of ['n2', 'n3', 'n4']) network.crash(nodeId);
  for (const { cluster, server } of nodes.slice(2)) void [cluster.close(), server.close({ graceMs: 0 })];
  await network.advance(30_000);
  const left = nodes.slice(0, 2);
  assert.deepEqual(readOnlyOf(left), [true, true]);
  return { network, left };
}

async function cluster(size: number, options: ClusterOptions): Promise<{ network: TestCluster; nodes: TestNode[] }> {
  const network = new TestCluster();
  const nodes: TestNode[] = [];
  for (let i = 0; i < size; i++) {
    const node = await network.node(`n${i}`, { ...options, seeds: i === 0 ? [] : ['n0:1000'] });
    node.server.registerRaw('T.write', () => Buffer.from(node.nodeId));
    node.server.registerRaw('T.read', () => Buffer.from(node.nodeId), { safe: true });
    nodes.push(node);
  }
  await network.advance(12_000);
  return { network, nodes };
}

async function callers(): Promise<{ network: TestCluster; client: ClusterClient; workers: readonly TestNode[] }> {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers = [await network.worker('w0', ['director:1000']), await network.worker('w1', ['director:1000'])];
  await network.advance(1_000);
  return { network, client: new ClusterClient(new WorkerRegistry(director.cluster, 'roundRobin')), workers };
}

async function whoAnswers(network: TestCluster, client: ClusterClient): Promise<string[]> {
  const who = new Set<string>();
  for (let i = 0; i < 10; i++) who.add(String(await network.run(client.callWorker('W.who', EMPTY, 'role=worker'))));
  return [...who].sort();
}

function idsOf(nodes: readonly TestNode[]): string[] {
  return nodes.map(({ nodeId }) => nodeId);
}

function readOnlyOf(nodes: readonly TestNode[]): boolean[] {
  return nodes.map(({ server }) => server.isReadOnly);
}
