import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { toReport } from '../../../src/cluster/outside/demand-report.ts';
import { poolViewMethod, type ViewedNode } from '../../../src/cluster/outside/view-protocol.ts';
import { ViewSnapshot } from '../../../src/cluster/outside/view-snapshot.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, Server } from '../../../src/index.ts';
import { emptyJobCounts, JOB_QUEUE_FIELDS, numbersOf } from '../../../src/rpc/meters/job-stats.ts';
import { OutsideDemand } from '../../../src/rpc/meters/outside-demand.ts';
import { FakeClock } from '../../../src/testing.ts';
import { encode } from '../../support/codec-checks.ts';
import { OutsideCluster } from '../../support/outside-cluster.ts';
import { node } from '../../unit/pool/routing/fake-membership.ts';

const RAW_VIEW = rawMethod(poolViewMethod.name, 'bidirectional');
const status = { clusterName: 'default', certificatesNameNodes: true, hasQuorum: true, expelled: [] };
const part = { status, nodes: [], forgotten: [], loads: [], hasMore: false };
const row = { name: 'Work', waiting: 1, running: 0, longestWaitMs: 0 };
const bytesOf = (json: unknown) => Buffer.from(typeof json === 'string' ? json : JSON.stringify(json));

async function* openStream<T>(items: readonly T[]) {
  yield* items;
  await new Promise(() => undefined);
}

async function readAll<T>(items: AsyncIterable<T>, into: T[] = []) {
  for await (const item of items) into.push(item);
  return into;
}

/** Starts a server at `fake:1` that sends these messages as its view. */
async function serveView({ network }: OutsideCluster, messages: readonly Uint8Array[]) {
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('fake') });
  server.registerMethod({ kind: 'bidirectional', method: RAW_VIEW, handle: () => openStream(messages) });
  await network.run(server.listen('fake:1'));
}

async function connect() {
  const cluster = new OutsideCluster();
  const seed = await cluster.worker('seed');
  const runtime = cluster.clientHost();
  const dial = () => new Client('seed:1', { ...runtime.identity, runtime });
  return { cluster, network: cluster.network, seed, dial };
}

describe('a node that streams its view', () => {
  it("ends an open view when its caller's certificate is expelled", async () => {
    const { cluster, network, seed } = await connect();
    await cluster.worker('a');
    const runtime = network.host('other', { commonName: 'a', subjectNames: ['URI:rpcnet:node:a'] });
    const view = new Client('seed:1', { ...runtime.identity, runtime }).stream(RAW_VIEW, openStream([]));
    await network.run(view.next());
    const ended = assert.rejects(readAll(view), { code: 'PERMISSION_DENIED' });
    await network.run(Promise.all([seed.cluster.security.expel('a'), ended]), 10_000);
  });

  it('sends nothing to an idle caller until a member changes, and then only that member', async () => {
    const { cluster, network, dial } = await connect();
    const parts: Uint8Array[] = [];
    void readAll(dial().stream(RAW_VIEW, openStream([])), parts);
    await network.advance(20_000);
    assert.equal(parts.length, 1);
    await cluster.worker('a');
    await network.advance(100);
    const [first, second] = parts.map((bytes) => JSON.parse(String(bytes)));
    assert.deepEqual(first.status, status);
    assert.deepEqual([second.status, second.nodes.length, second.nodes[0].nodeId], [undefined, 1, 'a']);
    assert.deepEqual(Object.keys(second.nodes[0]), [
      'nodeId',
      'epoch',
      'incarnation',
      'state',
      'address',
      'tags',
      'hasCurrentTags',
    ]);
  });

  for (const [what, report] of Object.entries({
    'no JSON': '{',
    'no list': { services: 1 },
    null: { services: [null] },
    'a negative count': { services: [{ ...row, waiting: -1 }] },
    'a huge count': { services: [{ ...row, running: 1e12 }] },
    'a line break in a name': { services: [{ ...row, name: 'a\nb' }] },
    'a service twice': { services: [row, row] },
    'too many services': { services: Array.from({ length: 65 }, (_, i) => ({ ...row, name: `S${i}` })) },
  }))
    it(`fails a caller whose report has ${what}, and serves the next one`, async () => {
      const { cluster, network, seed, dial } = await connect();
      await assert.rejects(network.run(readAll(dial().stream(RAW_VIEW, openStream([bytesOf(report)])))), {
        code: 'INVALID_ARGUMENT',
      });
      assert.equal(seed.server.serviceMeters.outside.callerCount, 0);
      assert.equal(await cluster.caller().call(), 'seed');
    });

  it('tells a new caller only of the nodes that have left lately', async () => {
    const { cluster, network, dial } = await connect();
    const firstView = async () => {
      const { value } = await network.run(dial().stream(poolViewMethod, openStream([])).next());
      return value?.nodes.map(({ nodeId, state }: ViewedNode) => `${nodeId} ${state}`).sort();
    };
    for (const name of ['a', 'b']) await network.run((await cluster.worker(name)).close());
    assert.deepEqual(await firstView(), ['a left', 'b left', 'seed alive']);
    await network.advance(31_000);
    // Without a second node, callers would take the seed for one that has just restarted.
    assert.deepEqual(await firstView(), ['b left', 'seed alive']);
    await cluster.worker('c');
    assert.deepEqual(await firstView(), ['c alive', 'seed alive']);
  });

  it('takes one stream on a connection', async () => {
    const { network, dial } = await connect();
    const client = dial();
    await network.run(client.stream(RAW_VIEW, openStream([])).next());
    await assert.rejects(network.run(client.stream(RAW_VIEW, openStream([])).next()), { code: 'RESOURCE_EXHAUSTED' });
  });

  it('keeps 1,000 callers, and sends a further one the view once', async () => {
    const { cluster, network, seed, dial } = await connect();
    await network.run(Promise.all(Array.from({ length: 1_000 }, () => dial().stream(RAW_VIEW, openStream([])).next())));
    assert.equal((await network.run(readAll(dial().stream(RAW_VIEW, openStream([]))))).length, 1);
    assert.equal(await cluster.caller().call(), 'seed');
    assert.equal(seed.server.serviceMeters.outside.callerCount, 1_000);
  });
});

describe('a caller that reads a view', () => {
  for (const [what, message] of Object.entries({
    'no JSON': 'view',
    'no status': { ...part, status: undefined },
    'no list of nodes': { ...part, nodes: {} },
    'an unknown state': { ...part, nodes: [{ ...node('a'), state: 'toString' }] },
    'a tag that is no text': { ...part, nodes: [{ ...node('a'), tags: { role: 1 } }] },
    'a load that is no number': { ...part, loads: [{ nodeId: 'a', load: 'high' }] },
    'an expulsion without a name': { ...part, status: { ...status, expelled: [null] } },
  }))
    it(`reports one with ${what}, and uses that of another seed`, async () => {
      const cluster = new OutsideCluster();
      await serveView(cluster, [bytesOf(message)]);
      const { call } = cluster.caller({ seeds: ['fake:1', 'seed:1'], waitForWorkerMs: 2_000 });
      await assert.rejects(call(), {
        code: 'UNAVAILABLE',
        message: /fake:1 sent a malformed response|fake:1: its view has no status/,
      });
      await cluster.worker('seed');
      assert.equal(await call(), 'seed');
    });

  it('calls no server whose certificate names another node', async () => {
    const { cluster } = await connect();
    await serveView(cluster, [bytesOf({ ...part, nodes: [node('a', { address: 'seed:1' })] })]);
    await assert.rejects(cluster.caller({ seeds: ['fake:1'], waitForWorkerMs: 500 }).call(), /URI:rpcnet:node:a/);
  });

  it('gets 1,000 nodes whose tags exceed the size of a message', async () => {
    const { cluster, seed } = await connect();
    const others = Array.from({ length: 999 }, (_, i) =>
      node(`n${i}`, { tags: { role: 'worker', notes: 'x'.repeat(6_000) } }),
    );
    await serveView(
      cluster,
      new ViewSnapshot({ status, nodes: [...others, ...seed.cluster.nodes()], atMs: 0 }).updateFrom(undefined),
    );
    const { pool, call } = cluster.caller({ seeds: ['fake:1'] });
    assert.equal(await call('name=seed'), 'seed');
    assert.equal(pool.workers.registry.workerCount(), 1_000);
  });
});

describe('the update between two snapshots', () => {
  it('has what changed, and is encoded once', () => {
    const before = new ViewSnapshot({ status, nodes: [node('a'), node('b'), node('c')], atMs: 0 });
    const after = new ViewSnapshot(
      { status, nodes: [node('a', { load: 3, loadAtMs: 9 }), node('b', { state: 'left' })], atMs: 10 },
      before,
    );
    const { nodes, forgotten, loads } = JSON.parse(String(after.updateFrom(before)[0]));
    assert.deepEqual([nodes.length, nodes[0].state, forgotten, loads], [1, 'left', ['c'], [{ nodeId: 'a', load: 3 }]]);
    assert.equal(after.updateFrom(before), after.updateFrom(before));
  });
});

describe('reported demand', () => {
  it('is cut to what a node accepts, and keeps the busiest service', () => {
    const rows = Array.from({ length: 100 }, (_, i) => ({ ...row, name: `${'"'.repeat(250)}${i}` }));
    const report = toReport([...rows, { ...row, name: '\n' }, { ...row, waiting: 1e9 }]);
    assert.deepEqual(poolViewMethod.request.decode(new ByteReader(encode(poolViewMethod.request, report))), report);
    assert.equal(report[0]?.name, 'Work');
  });

  it('names avoided methods in any script, and jobs, as far as they fit', () => {
    const methods = Array.from({ length: 200 }, (_, i) => `Work.${'検'.repeat(80)}${i}`);
    const queue = numbersOf(JOB_QUEUE_FIELDS, () => 1);
    const jobs = methods.map((method) => ({ method, status: 'up', counts: emptyJobCounts(), queue }));
    const avoided = Array.from({ length: 32 }, (_, i) => `w${i}`);
    const avoidedMethods = avoided.map(() => methods.slice(0, 4));
    const report = toReport([{ ...row, avoided, avoidedMethods, jobs }]);
    const [received] = poolViewMethod.request.decode(new ByteReader(encode(poolViewMethod.request, report)));
    assert.deepEqual([received], report);
    assert.deepEqual(received.avoidedMethods[0], methods.slice(0, 4));
    assert.deepEqual(received.jobs.slice(0, 50), jobs.slice(0, 50));
  });

  it('gives the rows of submissions and jobs only the space that services and their jobs leave', () => {
    const methods = Array.from({ length: 50 }, (_, i) => `Work.m${i}`);
    const queue = numbersOf(JOB_QUEUE_FIELDS, () => 1);
    const jobs = methods.map((method) => ({ method, status: 'up', counts: emptyJobCounts(), queue }));
    const idle = { ...row, waiting: 0 };
    const outcomeRows = methods.map((method, i) => ({
      ...idle,
      name: `job:${method}`,
      outcomes: i === 49 ? { ended: 2, faults: 1, causes: [['full', 1]] } : { ended: 1, faults: 0 },
    }));
    const report = toReport([...outcomeRows, { ...idle, jobs }]);
    assert.deepEqual(poolViewMethod.request.decode(new ByteReader(encode(poolViewMethod.request, report))), report);
    assert.deepEqual(report[0].jobs, jobs);
    assert.deepEqual(report[1], outcomeRows[49]);

    const services = Array.from({ length: 64 }, (_, i) => ({ ...idle, name: `Service${i}` }));
    assert.deepEqual(toReport([...outcomeRows, ...services]), services);
  });

  it('loses the causes that could harm a terminal, and keeps their faults', () => {
    const causes = [['\u001b[2Jfull', 1], ['a cause of a later version', 2], 'no pair'];
    const sent = [{ ...row, outcomes: { ended: 3, faults: 3, causes } }];
    const [received] = poolViewMethod.request.decode(new ByteReader(encode(poolViewMethod.request, sent)));
    assert.deepEqual(received.outcomes, { ended: 3, faults: 3, causes: [['a cause of a later version', 2]] });
  });

  it('makes the jobs of a silent caller unknown, and keeps their counts after it has gone', () => {
    const clock = new FakeClock();
    const demand = new OutsideDemand(clock);
    const stats = { method: 'Work.run', counts: { ...emptyJobCounts(), failed: 2 } };
    demand.add(clock);
    demand.report(clock, [{ ...row, jobs: [{ ...stats, status: 'up', queue: numbersOf(JOB_QUEUE_FIELDS, () => 1) }] }]);
    clock.advance(6_000);
    const idle = { ...row, waiting: 0 };
    assert.deepEqual(demand.totals(), [{ ...idle, hasUnknownJobs: true, jobs: [{ ...stats, status: 'unknown' }] }]);
    demand.delete(clock);
    assert.deepEqual(demand.totals(), [{ ...idle, jobs: [{ ...stats, status: 'closed' }] }]);
  });

  it('keeps the demand known if a silent caller has not surveyed the queue', () => {
    const clock = new FakeClock();
    const demand = new OutsideDemand(clock);
    const idle = { ...row, waiting: 0 };
    const stats = { method: 'Work.run', counts: emptyJobCounts() };
    demand.add(clock);
    // A caller that has just started does not know yet that another process renews its lease.
    for (const report of [idle, { ...idle, hasUnknownJobs: true }]) {
      demand.report(clock, [{ ...report, jobs: [{ ...stats, status: 'up' }] }]);
      clock.advance(6_000);
      assert.deepEqual(demand.totals(), [{ ...idle, jobs: [{ ...stats, status: 'unknown' }] }]);
    }
  });

  it('keeps a row with calls before idle and lapsed ones', () => {
    const clock = new FakeClock();
    const demand = new OutsideDemand(clock);
    const report = (rows: (typeof row)[]) => {
      demand.add(rows);
      demand.report(rows, rows);
    };
    report(Array.from({ length: 256 }, (_, i) => ({ ...row, name: `Lapsed${i}` })));
    clock.advance(6_000);
    report(Array.from({ length: 256 }, (_, i) => ({ ...row, name: `Idle${i}`, waiting: 0 })));
    report([row]);
    assert.deepEqual(
      demand.totals().filter(({ waiting }) => waiting > 0),
      [row],
    );
  });

  it('gives a node at most 256 rows', () => {
    const demand = new OutsideDemand(new FakeClock());
    for (let i = 0; i < 300; i++) {
      const caller = {};
      demand.add(caller);
      demand.report(caller, [{ ...row, name: `S${i}` }]);
    }
    assert.equal(demand.totals().length, 256);
  });
});
