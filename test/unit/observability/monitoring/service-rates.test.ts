import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { serviceRows } from '../../../../src/cli/operator/cluster-text.ts';
import { tableLines } from '../../../../src/cli/terminal/screen.ts';
import { type CallReport, reportMethod } from '../../../../src/cluster/admin/admin-protocol.ts';
import { metricsText } from '../../../../src/node/metrics-text.ts';
import { ratesBetween } from '../../../../src/observability/monitoring/call-rates.ts';
import { LiveOverview, type OverviewMessage } from '../../../../src/observability/monitoring/live-overview.ts';
import type { Overview } from '../../../../src/observability/monitoring/overview.ts';
import { encode } from '../../../support/codec-checks.ts';
import { StreamingPool } from '../../../support/streaming-pool.ts';

describe('a full pool', () => {
  it('is shown as full, also when its calls began before anybody looked', async () => {
    const pool = await fullPool();
    const { services, nodes, flows, total } = await look(pool, 5_000);
    const { longestWaitMs = 0, itemsPerSecond = 0, itemPeriod: _, ...rest } = services[0] ?? {};
    assert.deepEqual(rest, {
      name: 'Chat',
      workers: 2,
      usedSlots: 2,
      capacity: 2,
      waitingCalls: 4,
      failurePeriod: undefined,
    });
    assert.ok(longestWaitMs > 6_000 && longestWaitMs <= 7_000, `${longestWaitMs} ms`);
    assert.equal(Math.round(itemsPerSecond), 20);
    assert.equal(total.inFlight, 2);
    assert.deepEqual(flows.map(({ from, to, inFlight }) => `${from} ${to} ${inFlight}`).sort(), [
      'gateway w0 1',
      'gateway w1 1',
    ]);
    assert.deepEqual(
      nodes.map(({ nodeId, waitingCalls, slotShare }) => `${nodeId} ${waitingCalls} ${slotShare}`),
      ['gateway 4 0', 'w0 0 1', 'w1 0 1'],
    );
  });

  it('is shown as full when its workers are too busy to respond', async () => {
    const { services } = await look(await fullPool(), 2_000, (report) =>
      report.nodeId === 'gateway' ? report : assert.fail('no response'),
    );
    assert.deepEqual(
      services.map(({ usedSlots, capacity, waitingCalls }) => [usedSlots, capacity, waitingCalls]),
      [[2, 2, 4]],
    );
  });

  it('shows no failures when readers leave their streams, and workers refuse the calls of two gateways', async () => {
    const pool = await StreamingPool.start(1);
    const other = await pool.addCaller('other');
    const looking = look(pool, 3_000);
    await pool.network.advance(100);
    for (const workers of [pool.workers, other]) for (let i = 0; i < 4; i++) void pool.read({ most: 1, workers });
    const { total, flows } = await looking;
    assert.ok(total.callsPerSecond > 0 && pool.servers[0]?.admission.refusals.has('serviceFull'));
    assert.deepEqual([total.failedShare, ...flows.map(({ failedShare }) => failedShare)], [0, 0, 0]);
  });

  it('has the time to the first item as its callers see it, with their waiting', async () => {
    const pool = await StreamingPool.start(1, { metrics: true });
    await pool.network.run(Promise.all([pool.read({ items: 5 }), pool.read({ items: 5 })]));
    const [{ firstItemP50Ms = 0, firstItemP99Ms = 0 } = {}] = (await look(pool, 10_000)).services;
    assert.deepEqual([Math.round(firstItemP50Ms / 100), Math.round(firstItemP99Ms / 100)], [5, 14]);
    assert.equal(metricOf(pool, 'time_to_first_item_seconds_count{rpc_service="Chat",side="client"}'), 2);
    assert.equal(metricOf(pool, 'wait_duration_seconds_count{rpc_service="Chat"}'), 1);
    const atWorker = metricsText(pool.servers[0]);
    assert.match(
      atWorker,
      /^rpcnet_service_time_to_first_item_seconds_bucket\{rpc_service="Chat",side="server",le="0.75"\} 2$/m,
    );
    assert.match(atWorker, /^rpcnet_service_items_total\{rpc_service="Chat"\} 10$/m);
  });

  it('is a table for the command line', () => {
    const full = {
      name: 'Chat',
      workers: 2,
      usedSlots: 2,
      capacity: 2,
      waitingCalls: 4,
      longestWaitMs: 41_200,
      itemsPerSecond: 40,
    };
    const free = { name: 'Log', workers: 1, usedSlots: 3, waitingCalls: 0, longestWaitMs: 0, itemsPerSecond: 0 };
    assert.deepEqual(tableLines(serviceRows([{ ...full, firstItemP50Ms: 490, firstItemP99Ms: 12_000 }, free])), [
      'SERVICE   WORKERS    SLOTS   WAITING   LONGEST WAIT   FIRST ITEM P50    P99   ITEMS/S',
      'Chat            2   2 of 2         4           41 s           490 ms   12 s      40.0',
      'Log             1        3         0              -                -      -       0.0',
    ]);
  });
});

describe('the metrics of a service', () => {
  it('have a demand that follows the calls, from zero workers too', async () => {
    const pool = await StreamingPool.start(0);
    const figures = (): number[] =>
      ['demand', 'waiting_calls'].map((name) => metricOf(pool, `${name}{rpc_service="Chat"}`));
    const calls = Promise.all([1, 2, 3].map(() => pool.read({ items: 50 })));
    await pool.network.advance(2_000);
    assert.deepEqual(figures(), [3, 3]);
    assert.equal(metricOf(pool, 'longest_wait_seconds{rpc_service="Chat"}'), 2);
    await pool.addWorker();
    assert.deepEqual(figures(), [3, 2]);
    await pool.network.run(calls);
    assert.deepEqual(figures(), [0, 0]);
  });

  it('have no capacity at a worker that is not serving', async () => {
    const [server] = (await StreamingPool.start(1)).servers;
    assert.match(metricsText(server), /^rpcnet_service_capacity\{rpc_service="Chat"\} 1$/m);
    server?.health.set('Chat', 'NOT_SERVING');
    assert.match(metricsText(server), /^rpcnet_service_capacity\{rpc_service="Chat"\} 0$/m);
  });

  it('give a cancelled call no error type', async () => {
    const pool = await StreamingPool.start(1);
    pool.gateway.server.runtime.meter.turnOn();
    await pool.network.run(pool.read({ most: 1 }));
    assert.match(
      metricsText(pool.gateway.server),
      /^rpc_client_call_duration_seconds_count\{.*rpc_status_code="CANCELLED"\} 1$/m,
    );
  });

  it('have rows that another source adds by name, as the page has', async () => {
    const pool = await StreamingPool.start(1);
    pool.servers[0]?.serviceMeters.slots.add(() => [{ name: 'llama-3', used: 3, capacity: 4 }]);
    pool.gateway.server.serviceMeters.of('llama-3').beginWait();
    const { usedSlots, capacity, waitingCalls } =
      (await look(pool, 1_000)).services.find(({ name }) => name === 'llama-3') ?? {};
    assert.deepEqual([usedSlots, capacity, waitingCalls], [3, 4, 1]);
    assert.equal(metricOf(pool, 'demand{rpc_service="llama-3"}'), 1);
  });
});

describe('a call of nine minutes', () => {
  it('is in its own bucket, and in the last of the capped buckets', async () => {
    const pool = await StreamingPool.start(0, { metrics: true });
    const { server, cluster } = pool.gateway;
    const before = await pool.network.run(cluster.inspector.report(''));
    const meter = server.meter.to().of('Slow.call');
    meter.begin();
    meter.end(540_000, undefined);
    await pool.network.advance(1_000);
    const sent = encode(reportMethod.response, await pool.network.run(cluster.inspector.report('')));
    const after = reportMethod.response.decode(new ByteReader(sent));
    assert.deepEqual(after.methods[0]?.durations, [{ upToMs: 75_000, count: 1 }]);
    assert.deepEqual(
      ratesBetween(before, after).map(({ callsPerSecond, p50Ms }) => [Math.round(callsPerSecond), p50Ms]),
      [[1, 540_000]],
    );
    assert.match(metricsText(server), /le="400"\} 0\n.*le="600"\} 1\n/);
  });
});

/** Two slots, and six long streams that began two seconds ago. */
async function fullPool(): Promise<StreamingPool> {
  const pool = await StreamingPool.start(2);
  for (let i = 0; i < 6; i++) void pool.read();
  await pool.network.advance(2_000);
  return pool;
}

/** What the page shows after it was open for so long. */
async function look(
  { network, gateway }: StreamingPool,
  ms: number,
  change = (report: CallReport) => report,
): Promise<Overview> {
  const { inspector } = gateway.cluster;
  const source = {
    status: () => inspector.status(),
    report: (nodeId: string) => inspector.report(nodeId).then(change),
  };
  const messages: OverviewMessage[] = [];
  const stop = new LiveOverview(source, network.clock).watch((message) => messages.push(message));
  await network.advance(ms);
  stop();
  const latest = messages.at(-1);
  return latest === undefined || 'problem' in latest ? assert.fail(`no overview: ${latest?.problem}`) : latest;
}

function metricOf({ gateway }: StreamingPool, series: string): number {
  const line = metricsText(gateway.server)
    .split('\n')
    .find((one) => one.startsWith(`rpcnet_service_${series} `));
  return Number(line?.split(' ').at(-1));
}
