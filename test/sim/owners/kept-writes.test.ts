import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { reportOf } from '../../../src/cluster/admin/admin-report.ts';
import { headlineOf } from '../../../src/observability/live-page/headline.js';
import { LiveOverview } from '../../../src/observability/monitoring/live-overview.ts';
import { serviceRates, servicesBetween } from '../../../src/observability/monitoring/service-rates.ts';
import { distinct } from '../../support/mesh.ts';
import { Rooms, RoomsCluster } from '../../support/rooms.ts';

/** Writes to all rooms through a node, and returns the workers and error codes that result. */
async function outcomesAt(rooms, nodeId) {
  return distinct(await rooms.run(rooms.writeAll({ client: rooms.nodes.get(nodeId).client(Rooms), timeoutMs: 5_000 })));
}

/** Whether a worker refuses its keys, according to its metric and to the dashboard's data. */
function refusalsAt(rooms, nodeId) {
  const { server, cluster } = rooms.nodes.get(nodeId);
  const report = reportOf(server, nodeId, cluster.poolHost.callsMade);
  const [{ refusingWorkers = 0 }] = serviceRates(new Map([[nodeId, servicesBetween(report, report)]]));
  return [Number(metricsText(server).match(/^rpcnet_service_refusing_workers\{.*\} (\d)$/m)[1]), refusingWorkers];
}

/** Opens a node's dashboard, and returns the state and the text of its first headline. */
async function headlineAt(rooms, nodeId) {
  const live = new LiveOverview(rooms.nodes.get(nodeId).cluster.inspector, rooms.network.clock);
  const overviews = [];
  const stop = live.watch((overview) => overviews.push(overview));
  await rooms.network.advance(2_000);
  stop();
  const { state, text } = headlineOf(overviews[0]);
  return `${state}: ${text}`;
}

/** Starts the workers, and lets them run for so long that they miss each other after a failure. */
async function settled(nodeIds, options) {
  const rooms = await RoomsCluster.start(nodeIds, options);
  await rooms.network.advance(30_000);
  await rooms.run(rooms.writeAll());
  return rooms;
}

describe('keys move only after they were saved', () => {
  const changes = { joins: (rooms) => rooms.worker('c'), 'shuts down': (rooms) => rooms.stop('a') };
  for (const [name, change] of Object.entries(changes))
    it(`if the store is down while a worker ${name}`, async () => {
      const rooms = await settled('ab', { saveMs: 5 });
      rooms.isStoreDown = true;
      const repaired = rooms.sleep(5_000).then(() => Object.assign(rooms, { isStoreDown: false }));
      await rooms.run(rooms.underLoad(Promise.all([change(rooms), repaired])));
      assert.deepEqual(await rooms.run(rooms.audit()), {});
      assert.match(rooms.warnings, /onOwnersChange failed.*The store is down/);
    });

  it('if a save takes 15 s', async () => {
    const rooms = await settled('a', { saveMs: 15_000 });
    await rooms.run(rooms.underLoad(Promise.all([rooms.worker('b'), rooms.sleep(20_000)]), undefined, 500));
    assert.deepEqual(await rooms.run(rooms.audit()), {});
  });

  it('and a worker that has waited for 25 s names the one that blocks it, until the save succeeds', async () => {
    const rooms = await settled('a', { saveMs: 5 });
    rooms.isStoreDown = true;
    await rooms.run(rooms.worker('b'));
    await rooms.network.advance(30_000);
    const reads = await rooms.run(Promise.allSettled(rooms.keys.map((room) => rooms.client.read({ room }))));
    const { reason } = reads.find(({ status }) => status === 'rejected');
    assert.equal(reason.code, 'UNAVAILABLE');
    assert.match(reason.message, /a does not release its keys.*onOwnersChange/);
    assert.match(rooms.warnings, /^b .*calls for keys are refused.*peer=a/m);
    assert.deepEqual([refusalsAt(rooms, 'a'), refusalsAt(rooms, 'b')].flat(), [0, 0, 1, 1]);
    assert.match(await headlineAt(rooms, 'a'), /^failing: .*workers of Rooms refuse their keys/);
    rooms.isStoreDown = false;
    await rooms.network.advance(3_000);
    assert.deepEqual([await rooms.run(rooms.audit()), refusalsAt(rooms, 'b')], [{}, [0, 0]]);
  });

  it('but a shutdown ends after graceMs', async () => {
    const rooms = await settled('ab', { saveMs: 5 });
    rooms.isStoreDown = true;
    await rooms.network.run(rooms.stop('a', { graceMs: 3_000 }), 10_000);
    assert.match(rooms.warnings, /not released within graceMs/);
    assert.equal(await outcomesAt(rooms, 'g1'), 'b');
  });
});

describe('the only seed', () => {
  for (const awayMs of [1_000, 60_000])
    it(`serves no key of its old cluster when it restarts after ${awayMs} ms`, async () => {
      const rooms = new RoomsCluster({ saveMs: 5 });
      for (const nodeId of ['g1', 'a', 'b']) await rooms.run(rooms.worker(nodeId));
      await rooms.run(rooms.writeAll());
      await rooms.run(rooms.stop('g1'));
      await rooms.network.advance(awayMs);
      await rooms.run(rooms.worker('g1'));
      await rooms.run(rooms.underLoad(rooms.sleep(10_000)));
      assert.deepEqual([await rooms.run(rooms.audit()), rooms.toldStale], [{}, []]);
    });

  it('passes its wait on to a worker that joins it right after a restart', async () => {
    const rooms = await settled('ab', { saveMs: 5 });
    await rooms.run(rooms.stop('g1'));
    await rooms.network.advance(40_000);
    rooms.network.partition(['g1', 'c'], ['a', 'b']);
    rooms.network.clock.schedule(2_000, () => rooms.network.heal());
    await rooms.run(rooms.node('g1'));
    await rooms.run(rooms.worker('c'));
    await rooms.run(rooms.underLoad(rooms.sleep(10_000)));
    assert.deepEqual([await rooms.run(rooms.audit()), rooms.toldStale], [{}, []]);
  });

  it('serves its keys after the wait if no older cluster exists', async () => {
    const rooms = new RoomsCluster();
    await rooms.run(rooms.worker('g1'));
    await rooms.run(rooms.stop('g1'));
    await rooms.run(rooms.worker('g1'));
    assert.equal(await outcomesAt(rooms, 'g1'), 'g1');
  });
});

describe('the survivor of most nodes', () => {
  async function survive(hostOf) {
    const rooms = new RoomsCluster();
    await rooms.run(rooms.worker('g1'));
    const others = [];
    for (const [index, nodeId] of ['a', 'b'].entries()) {
      const host = hostOf(nodeId);
      others.push(
        await rooms.run(rooms.node(nodeId, { runtime: rooms.network.host(host), listen: `${host}:${index + 2}` })),
      );
    }
    await rooms.network.advance(30_000);
    await rooms.run(rooms.writeAll());
    // Neither step tells the other nodes, so their ports close as at the exit of a process.
    for (const { cluster, server } of others)
      await rooms.run(Promise.all([cluster.close(), server.close({ graceMs: 0 })]));
    await rooms.network.advance(60_000);
    assert.equal(rooms.nodes.get('g1').cluster.node('a').state, 'failed');
    return [await outcomesAt(rooms, 'g1'), rooms.toldStale];
  }

  it('keeps its state if they have exited on its own host', async () => {
    assert.deepEqual(await survive(() => 'g1'), ['g1', []]);
  });

  it('does not trust the closed ports of other hosts, which a firewall can fake', async () => {
    assert.deepEqual(await survive((nodeId) => nodeId), ['UNAVAILABLE', ['g1']]);
  });

  it('serves its keys if the nodes have crashed one after another', async () => {
    const rooms = await RoomsCluster.start('abcde');
    await rooms.network.advance(70_000);
    for (const nodeId of 'abcd') {
      rooms.kill(nodeId, 'crash');
      await rooms.network.advance(45_000);
    }
    assert.equal(await outcomesAt(rooms, 'g1'), 'e');
  });

  it('keeps its state if the others leave gracefully, long after a crash', async () => {
    const rooms = await settled('abcd', { saveMs: 5 });
    for (const nodeId of 'cd') rooms.kill(nodeId, 'crash');
    await rooms.network.advance(60_000);
    await rooms.run(rooms.writeAll());
    for (const nodeId of ['b', 'g1']) await rooms.run(rooms.stop(nodeId));
    await rooms.network.advance(5_000);
    assert.deepEqual([await outcomesAt(rooms, 'a'), rooms.toldStale], ['a', []]);
  });

  it('is fenced by a partition that follows a crash and graceful leaves', async () => {
    const rooms = await settled('abcdefh');
    for (const nodeId of 'efh') rooms.kill(nodeId, 'crash');
    await rooms.network.advance(60_000);
    for (const nodeId of 'cd') await rooms.run(rooms.stop(nodeId));
    await rooms.network.advance(5_000);
    rooms.cut(['b']);
    await rooms.network.advance(60_000);
    assert.equal(await outcomesAt(rooms, 'b'), 'UNAVAILABLE');
  });

  const repairs = {
    'it forgets them': (rooms) => rooms.nodes.get('a').cluster.forgetMissingNodes(),
    'as many new nodes start': (rooms) => Promise.all([...'xyz'].map((nodeId) => rooms.node(nodeId))),
  };
  for (const [name, repair] of Object.entries(repairs))
    it(`refuses its keys if they have crashed together, until ${name}`, async () => {
      const rooms = await settled('abcd');
      for (const nodeId of 'bcd') rooms.kill(nodeId, 'crash');
      await rooms.network.advance(60_000);
      await assert.rejects(rooms.run(rooms.client.read({ room: 'room-0' })), {
        code: 'UNAVAILABLE',
        message: /half of the nodes.*rpcnet cluster forget/,
      });
      assert.match(rooms.warnings, /^a .*calls for keys are refused.*rpcnet cluster forget/m);
      assert.deepEqual(refusalsAt(rooms, 'a'), [1, 1]);
      await rooms.run(Promise.resolve(repair(rooms)));
      await rooms.network.advance(15_000);
      assert.deepEqual([await outcomesAt(rooms, 'g1'), refusalsAt(rooms, 'a')], ['a', [0, 0]]);
    });
});

describe('the smaller side of a partition', () => {
  it('serves no keys for longer than a failed node is expected, and loses no write', async () => {
    const rooms = await settled('abc');
    rooms.cut(['c']);
    for (const ms of [50_000, 660_000]) {
      await rooms.network.advance(ms);
      assert.deepEqual([await outcomesAt(rooms, 'c'), await outcomesAt(rooms, 'a')], ['UNAVAILABLE', 'a,b']);
      assert.match(await headlineAt(rooms, 'c'), /^fail(ed|ing): .*workers of Rooms refuse their keys/);
    }
    rooms.network.heal();
    await rooms.network.advance(90_000);
    assert.equal(await outcomesAt(rooms, 'c'), 'a,b,c');
    assert.deepEqual([(await rooms.run(rooms.audit())).lost, distinct(rooms.toldStale)], [undefined, 'c']);
  });

  it('is the half without the lowest id in a tie', async () => {
    const rooms = await settled('abc');
    rooms.cut(['b', 'c']);
    await rooms.network.advance(60_000);
    assert.deepEqual([await outcomesAt(rooms, 'a'), await outcomesAt(rooms, 'b')], ['a', 'UNAVAILABLE']);
  });

  for (const afterMs of [200, 1_500, 30_000])
    it(`gives no keys to a worker that joins it after ${afterMs} ms`, async () => {
      const rooms = await settled('abcde');
      rooms.network.partition(['d', 'e', 'x'], ['g1', 'a', 'b', 'c']);
      await rooms.network.advance(afterMs);
      await rooms.run(rooms.worker('x', { seeds: ['d:1'] }));
      await rooms.network.advance(60_000);
      assert.equal(await outcomesAt(rooms, 'x'), 'UNAVAILABLE');
    });

  it('does not take a node that joins it for the restart of an old node', async () => {
    const rooms = await settled('ab');
    await rooms.run(rooms.stop('g1'));
    await rooms.run(rooms.worker('c', { seeds: ['a:1'] }));
    await rooms.network.advance(30_000);
    rooms.network.partition(['b', 'x'], ['a', 'c']);
    await rooms.network.advance(200);
    await rooms.run(rooms.node('x', { seeds: ['b:1'] }));
    await rooms.network.advance(60_000);
    assert.equal(await outcomesAt(rooms, 'b'), 'UNAVAILABLE');
  });

  it('gives no keys to a worker that restarts beside an older one', async () => {
    const rooms = await settled('abcde');
    rooms.cut(['d', 'e']);
    await rooms.network.advance(40_000);
    await rooms.run(rooms.stop('e'));
    await rooms.run(rooms.worker('e', { seeds: ['d:1'] }));
    await rooms.network.advance(60_000);
    assert.equal(await outcomesAt(rooms, 'e'), 'UNAVAILABLE');
  });

  it('serves its keys if the program forgets the missing nodes at partitionDetected', async () => {
    const rooms = await settled('abc');
    const { cluster } = rooms.nodes.get('c');
    cluster.subscribe(({ kind }) => kind === 'partitionDetected' && cluster.forgetMissingNodes());
    rooms.cut(['c']);
    await rooms.network.advance(60_000);
    assert.equal(await outcomesAt(rooms, 'c'), 'c');
  });
});
