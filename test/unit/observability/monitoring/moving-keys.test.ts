// Needs its own process: it traces all calls of the process.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { SpanStatusCode } from '@opentelemetry/api';
import { metricsText } from '../../../../src/admin.ts';
import { reportOf } from '../../../../src/cluster/admin/admin-report.ts';
import { traceRpcNet } from '../../../../src/opentelemetry.ts';
import { recordSpans } from '../../../support/recorded-spans.ts';
import { RoomsCluster } from '../../../support/rooms.ts';

const exporter = recordSpans();
traceRpcNet();

const COUNTED = { server: { metrics: true } };

/** The worker `a` has all rooms, and its listener takes `saveMs` to give them up. */
async function started(saveMs: number) {
  const rooms = await RoomsCluster.start(['a'], { saveMs, join: COUNTED });
  rooms.nodes.get('g1').server.runtime.meter.turnOn();
  reportsOf(rooms);
  await rooms.run(rooms.writeAll());
  exporter.reset();
  return rooms;
}

function reportsOf(rooms: RoomsCluster) {
  return [...rooms.nodes].map(([nodeId, { server, cluster }]) => reportOf(server, nodeId, cluster.poolHost.callsMade));
}

function metricsOf(rooms: RoomsCluster): string {
  return [...rooms.nodes.values()].map(({ server }) => metricsText(server)).join('\n');
}

/** The sum of a metric of the rooms over all nodes. */
function total(rooms: RoomsCluster, name: string): number {
  const samples = metricsOf(rooms).matchAll(
    new RegExp(`^rpcnet_service_${name}\\{.*rpc_service="Rooms".*\\} (.*)$`, 'gm'),
  );
  return [...samples].reduce((sum, [, value]) => sum + Number(value), 0);
}

describe('calls that wait for their keys', () => {
  it('count as waiting at their worker, and only once in the demand', async () => {
    const rooms = await started(8_000);
    await rooms.run(rooms.worker('b', COUNTED));
    await rooms.network.advance(1_000);
    let pending = rooms.keys.length;
    const writes = rooms.keys.map((key) => rooms.write(key).then(() => pending--));
    await rooms.network.advance(3_000);
    assert.ok(pending > 0);
    assert.deepEqual([total(rooms, 'waiting_calls'), total(rooms, 'demand')], [pending, pending]);
    assert.equal(Math.round(total(rooms, 'longest_wait_seconds')), 3);
    const [{ waitingCalls, longestWaitMs }] = reportsOf(rooms).find(({ nodeId }) => nodeId === 'b').services;
    assert.deepEqual([waitingCalls, Math.round(longestWaitMs / 1_000)], [pending, 3]);
    await rooms.run(Promise.all(writes));
    assert.deepEqual([total(rooms, 'waiting_calls'), total(rooms, 'longest_wait_seconds')], [0, 0]);
  });

  it('stop counting when their callers give up', async () => {
    const rooms = await started(8_000);
    await rooms.run(rooms.worker('b', COUNTED));
    await rooms.network.advance(1_000);
    assert.ok((await rooms.run(rooms.writeAll({ timeoutMs: 1_000 }))).includes('DEADLINE_EXCEEDED'));
    await rooms.network.advance(100);
    assert.equal(total(rooms, 'waiting_calls'), 0);
  });
});

describe('a planned move of keys', () => {
  it('shows no failure in metrics, reports and spans while subscribers follow their keys', async () => {
    const rooms = await started(500);
    rooms.network.setConditions({ latencyMs: 20 });
    for (const key of rooms.keys) void rooms.subscribe(key);
    const change = async () => {
      await rooms.sleep(500);
      // The former owner learns of `b` before the caller does, so some calls reach the wrong worker.
      await rooms.worker('b', { ...COUNTED, seeds: ['a:1'] });
      await rooms.sleep(3_000);
      await rooms.nodes.get('a').close();
      await rooms.sleep(1_000);
    };
    await rooms.run(rooms.underLoad(change(), undefined, 5));
    assert.deepEqual(await rooms.run(rooms.audit()), {});
    const metrics = metricsOf(rooms);
    assert.match(
      metrics,
      /rpc_server_call.*rpc_status_code="RESOURCE_EXHAUSTED"/,
      'no call has reached the wrong worker',
    );
    assert.deepEqual(metrics.match(/^rpc_\w+_count.*error_type.*$/gm), null);
    const failed = reportsOf(rooms).flatMap(({ methods, made }) =>
      [...methods, ...made].filter((calls) => calls.failed + calls.faults > 0),
    );
    assert.deepEqual(failed, []);
    const spans = exporter.getFinishedSpans();
    assert.ok(spans.some(({ name }) => name === 'Rooms.watch'));
    assert.deepEqual(
      spans.filter(({ status }) => status.code === SpanStatusCode.ERROR).map(({ status }) => status.message),
      [],
    );
  });

  it('is a failure only for a caller without resume', async () => {
    const rooms = await started(0);
    const items = rooms.client.watch({ room: 'room-0' });
    await rooms.run(items.next());
    await rooms.run(rooms.worker('b', COUNTED));
    await rooms.run(Promise.all([assert.rejects(items.next(), { code: 'UNAVAILABLE' }), rooms.nodes.get('a').close()]));
    const failures = metricsOf(rooms).match(/^rpc_\w+_count(?=.*error_type="UNAVAILABLE")/gm);
    assert.deepEqual(failures, ['rpc_client_call_duration_seconds_count']);
    assert.equal(exporter.getFinishedSpans().filter(({ status }) => status.code === SpanStatusCode.ERROR).length, 1);
  });
});
