// A worker that is releasing its keys may be killed before it leaves, so it counts for no side.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ClusterEvent } from '../../../src/cluster.ts';
import { distinct } from '../../support/mesh.ts';
import { Rooms, RoomsCluster } from '../../support/rooms.ts';

const LONG_MS = 600_000;

/** Starts the seed and the workers, each with a running call that delays its shutdown. */
async function startBusy(nodeIds: string, options: object = {}): Promise<RoomsCluster> {
  const rooms = await RoomsCluster.start(nodeIds, options);
  // A node is missed after its failure only if it has been a member for a minute.
  await rooms.network.advance(65_000);
  for (let index = 0; index < 60; index++) void rooms.write(`long-${index}`, { ms: LONG_MS, timeoutMs: LONG_MS });
  await rooms.network.advance(500);
  return rooms;
}

function beginClosing(rooms: RoomsCluster, nodeIds: string): void {
  for (const nodeId of nodeIds) void rooms.nodes.get(nodeId).close({ graceMs: LONG_MS });
}

/** Writes to all rooms through a node, and returns each room's worker or error code. */
function writeAllAt(rooms: RoomsCluster, nodeId: string, timeoutMs = 5_000): Promise<string[]> {
  return rooms.writeAll({ client: rooms.nodes.get(nodeId).client(Rooms), timeoutMs });
}

describe('the remaining workers serve all keys if most workers are killed', () => {
  const scaleDowns = {
    'during close()': { begin: 'close', tags: {} },
    'during cluster.leave()': { begin: 'leave', tags: {} },
    'with tags that have to be fetched': { begin: 'close', tags: { padding: 'x'.repeat(2_000) } },
  };
  for (const [name, { begin, tags }] of Object.entries(scaleDowns)) {
    it(name, async () => {
      const rooms = await startBusy('abcdef', { join: { tags } });
      for (const nodeId of 'cdef') {
        const node = rooms.nodes.get(nodeId);
        void (begin === 'close' ? node.close() : node.cluster.leave());
      }
      await rooms.network.advance(9_900);
      for (const nodeId of 'cdef') rooms.kill(nodeId, 'crash');
      await rooms.network.advance(60_000);
      assert.equal(rooms.nodes.get('a').cluster.node('c').state, 'failed');
      assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'g1'))), 'a,b');
      assert.deepEqual(rooms.toldStale, []);
      assert.doesNotMatch(rooms.warnings, /half of the nodes/);
    });
  }

  it('after they had stopped being ready', async () => {
    const rooms = await startBusy('abcd');
    for (const nodeId of 'bcd') rooms.nodes.get(nodeId).server.health.set('Rooms', 'NOT_SERVING');
    await rooms.network.advance(2_000);
    const events: string[] = [];
    rooms.nodes.get('a').cluster.subscribe(({ kind }: ClusterEvent) => events.push(kind));
    beginClosing(rooms, 'bcd');
    await rooms.network.advance(3_000);
    assert.deepEqual(events, []);
    for (const nodeId of 'bcd') rooms.kill(nodeId, 'crash');
    await rooms.network.advance(60_000);
    assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'g1'))), 'a');
  });
});

describe('in a partition, closing workers', () => {
  it('give their side no majority', async () => {
    const rooms = await startBusy('abcdef');
    beginClosing(rooms, 'cdef');
    await rooms.network.advance(5_000);
    rooms.cut(['g1', 'a']);
    await rooms.network.advance(60_000);
    assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'a'))), 'a');
    assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'b'))), 'UNAVAILABLE');
    assert.equal(rooms.nodes.get('b').cluster.hasQuorum(), false);
  });

  it('do not delay the fence of the smaller side', async () => {
    const rooms = await startBusy('abcde');
    beginClosing(rooms, 'cde');
    await rooms.network.advance(3_000);
    const smallerSide = ['b', 'c', 'd', 'e'];
    rooms.cut(smallerSide);
    // The silence of `g1` and `a` is noticed after 3 s, which is before any suspicion ends.
    await rooms.network.advance(3_600);
    assert.notEqual(rooms.nodes.get('b').cluster.node('a').state, 'failed');
    assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'b', 300))), 'DEADLINE_EXCEEDED');
  });

  it('count again after a restart', async () => {
    const rooms = await startBusy('abc');
    beginClosing(rooms, 'bc');
    await rooms.network.advance(3_000);
    for (const nodeId of 'bc') rooms.kill(nodeId);
    for (const nodeId of 'bc') await rooms.run(rooms.worker(nodeId));
    await rooms.network.advance(65_000);
    rooms.cut(['a']);
    await rooms.network.advance(60_000);
    assert.equal(rooms.nodes.get('a').cluster.hasQuorum(), false);
    assert.equal(distinct(await rooms.run(writeAllAt(rooms, 'a'))), 'UNAVAILABLE');
  });
});

describe('programs', () => {
  it('do not see the tag of a closing node', async () => {
    const rooms = await startBusy('ab');
    const seen: unknown[] = [];
    for (const { cluster } of rooms.nodes.values()) cluster.subscribe((event: ClusterEvent) => seen.push(event));
    beginClosing(rooms, 'b');
    await rooms.network.advance(3_000);
    for (const { cluster } of rooms.nodes.values()) seen.push(cluster.nodes());
    assert.match(JSON.stringify(seen), /nodeTagsUpdated/);
    assert.doesNotMatch(JSON.stringify(seen), /closing/);
    assert.equal(rooms.nodes.get('b').cluster.getTag('rpcnet.closing'), undefined);
  });

  it('can use all their tags during a shutdown', async () => {
    const rooms = await startBusy('ab');
    const { cluster } = rooms.nodes.get('b');
    beginClosing(rooms, 'b');
    await rooms.network.advance(100);
    const length = 256 - Object.keys(cluster.node('b').tags).length;
    cluster.updateTags(Object.fromEntries(Array.from({ length }, (_, index) => [`t${index}`, ''])));
    await rooms.network.advance(3_000);
    assert.equal(Object.keys(rooms.nodes.get('a').cluster.node('b').tags).length, 256);
  });

  it('cannot take a node out of the quorum by setting that tag', async () => {
    const tags = { 'rpcnet.closing': '1' };
    const rooms = await RoomsCluster.start('ab', { join: { tags } });
    rooms.nodes.get('b').cluster.updateTags(tags);
    await rooms.network.advance(65_000);
    rooms.cut(['g1']);
    await rooms.network.advance(60_000);
    assert.equal(rooms.nodes.get('g1').cluster.hasQuorum(), false);
  });
});
