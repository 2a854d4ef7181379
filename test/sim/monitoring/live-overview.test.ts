import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { viewMethod } from '../../../src/cluster/admin/admin-protocol.ts';
import { LiveOverview, type OverviewMessage } from '../../../src/observability/monitoring/live-overview.ts';
import { type Overview, overviewOf } from '../../../src/observability/monitoring/overview.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { encode } from '../../support/codec-checks.ts';
import { TestCluster } from '../../support/test-cluster.ts';

/** A gateway that has one of two workers answer each call of its clients. */
async function busyCluster(): Promise<{
  readonly network: TestCluster;
  readonly latest: () => Overview;
  readonly stopLooking: () => void;
  readonly killWorker: () => Promise<void>;
  /** Ten calls within a second. */
  readonly callForASecond: () => Promise<void>;
}> {
  const network = new TestCluster();
  const gateway = await network.node('gateway', { tags: { role: 'gateway' } });
  const [worker] = [await network.worker('w0', ['gateway:1000']), await network.worker('w1', ['gateway:1000'])];
  const workers = new ClusterClient(new WorkerRegistry(gateway.cluster, 'roundRobin'));
  gateway.server.registerRaw('G.ask', (request) =>
    workers.callWorker('W.who', request, undefined, { idempotent: true }),
  );
  const client = new Client('gateway:1000', { runtime: network.host('client') });
  const messages: OverviewMessage[] = [];
  const overview = new LiveOverview(gateway.cluster.inspector, network.clock);
  const stopLooking = overview.watch((message) => messages.push(message));
  await network.advance(500);
  return {
    network,
    latest: () => {
      const latest = messages.at(-1);
      if (latest === undefined || 'problem' in latest) throw new Error(`no overview: ${latest?.problem}`);
      return latest;
    },
    stopLooking,
    killWorker: () => network.run(worker.server.close({ graceMs: 0 })),
    callForASecond: async () => {
      for (let i = 0; i < 10; i++) {
        await network.run(client.callRaw('G.ask', Buffer.alloc(0)));
        await network.advance(100);
      }
    },
  };
}

describe('the overview of a cluster', () => {
  it('says who calls whom, and counts a call once that leads to another one', async () => {
    const { latest, callForASecond, stopLooking } = await busyCluster();
    for (let i = 0; i < 5; i++) await callForASecond();
    const { seenBy, flows, total, methods, nodes } = latest();
    assert.equal(seenBy, 'gateway');
    assert.deepEqual(
      flows.map(({ from, to, callsPerSecond }) => `${from} ${to} ${Math.round(callsPerSecond)}`).sort(),
      [' gateway 10', 'gateway w0 5', 'gateway w1 5'],
    );
    assert.equal(Math.round(total.callsPerSecond), 10);
    assert.deepEqual(methods.map(({ method, callsPerSecond }) => `${method} ${Math.round(callsPerSecond)}`).sort(), [
      'G.ask 10',
      'W.who 10',
    ]);
    assert.deepEqual(
      nodes.map(({ nodeId, role, state, isSilent }) => [nodeId, role, state, isSilent]),
      [
        ['gateway', 'gateway', 'alive', false],
        ['w0', 'worker', 'alive', false],
        ['w1', 'worker', 'alive', false],
      ],
    );
    stopLooking();
  });

  it('shows a node that left, and the calls at the others', async () => {
    const { latest, callForASecond, killWorker, stopLooking } = await busyCluster();
    await callForASecond();
    await killWorker();
    for (let i = 0; i < 5; i++) await callForASecond();
    const { nodes, flows, events } = latest();
    assert.equal(nodes.find(({ nodeId }) => nodeId === 'w0')?.state, 'left');
    assert.deepEqual(flows.map(({ from, to }) => `${from} ${to}`).sort(), [' gateway', 'gateway w1']);
    assert.deepEqual(
      events.map(({ text }) => text),
      ['w0 joined', 'w1 joined', 'w0 left'],
    );
    stopLooking();
  });

  it('stays small when thousands of nodes have huge tags', () => {
    const tags = { role: '\x01'.repeat(16_000), zone: 'eu' };
    const node = { state: 'alive', address: 'a:1', gossipAddress: 'a:1', tags, load: 0 } as const;
    const nodes = Array.from({ length: 3_000 }, (_, index) => ({ ...node, nodeId: `n${index}` }));
    const seen = { seenBy: 'n0', nodes, hasQuorum: true, timeMs: 0, events: [] };
    assert.ok(JSON.stringify(overviewOf(seen, new Map(), new Set())).length < 10_000_000, 'the overview is too large');
    assert.deepEqual(overviewOf({ ...seen, nodes: nodes.slice(0, 10) }, new Map(), new Set()).nodes[0]?.tags, tags);
  });

  it('stays small when thousands of nodes have many services', () => {
    const services = Array.from({ length: 1_000 }, (_, index) => `Service${index}`);
    const node = { state: 'alive', address: 'a:1', gossipAddress: 'a:1', tags: {}, services, load: 0 } as const;
    const nodes = Array.from({ length: 3_000 }, (_, index) => ({ ...node, nodeId: `n${index}` }));
    const seen = { seenBy: 'n0', nodes, hasQuorum: true, timeMs: 0, events: [] };
    const overview = overviewOf(seen, new Map(), new Set());
    assert.ok(JSON.stringify(overview).length < 10_000_000, 'the overview is too large');
    assert.equal(overview.nodes[0]?.services?.at(-1), '…');
    assert.deepEqual(
      overviewOf({ ...seen, nodes: nodes.slice(0, 10) }, new Map(), new Set()).nodes[0]?.services,
      services,
    );
  });

  it('keeps only so much of what made-up nodes report, and lets none speak for another', async () => {
    const network = new TestCluster();
    const { inspector } = (await network.node('a')).cluster;
    const [status, report] = await network.run(Promise.all([inspector.status(), inspector.report('a')]));
    const nodes = Array.from({ length: 60 }, (_, index) => ({
      ...(status.nodes[0] ?? assert.fail()),
      nodeId: `n${index}`,
    }));
    const methods = Array.from({ length: 1_000 }, (_, index) => ({
      name: index + '\x01'.repeat(250),
      active: 1,
      failed: 0,
      durations: [],
    }));
    const made = [{ to: 'n1', method: 'W.who', active: 1, count: 0, failed: 0 }];
    const source = { status: async () => ({ ...status, nodes }), report: async () => ({ ...report, methods, made }) };
    const messages: OverviewMessage[] = [];
    const stopLooking = new LiveOverview(source, network.clock).watch((message) => messages.push(message));
    await network.advance(500);
    const overview = messages.at(-1) as Overview;
    nodes.splice(0, 59);
    await network.advance(3_000);
    stopLooking();
    assert.equal((messages.at(-1) as Overview).nodes[0]?.methods.length, 1_000, 'when there is room again');
    const shown = overview.nodes.filter((node) => node.methods.length > 0).length;
    assert.ok(!overview.nodes.some(({ isSilent }) => isSilent), 'a node that answered is shown as silent');
    assert.ok(shown > 0 && shown <= 21, `${shown} nodes have figures`);
    assert.ok(
      overview.flows.every(({ from }) => from !== 'a'),
      'a flow is forged',
    );
  });

  it('is not made from a view that lists a node twice', async () => {
    const network = new TestCluster();
    const status = await network.run((await network.node('a')).cluster.inspector.status());
    const bytes = encode(viewMethod.response, { ...status, nodes: [...status.nodes, ...status.nodes] });
    assert.throws(() => viewMethod.response.decode(new ByteReader(bytes)), /expected nodes, each once/);
  });

  it('asks no node while no page is open', async () => {
    const { network, latest, stopLooking } = await busyCluster();
    stopLooking();
    const { atMs } = latest();
    await network.advance(5_000);
    assert.equal(latest().atMs, atMs);
  });
});
