import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ClusterEvent } from '../../../../src/cluster/events/net-events.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('the events of a cluster', () => {
  it('begin with a snapshot of all nodes for an iterator, and go on from its version', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    await network.node('b', { seeds: ['a:1000'] });
    await network.advance(500);
    const events = a.cluster.events();
    await network.node('c', { seeds: ['a:1000'], tags: { zone: 'eu' } });
    const snapshot = (await events.next()).value as ClusterEvent;
    assert.ok(snapshot.kind === 'snapshot');
    assert.deepEqual(
      snapshot.nodes.map((node) => node.nodeId),
      ['a', 'b'],
    );
    const joined = (await events.next()).value as ClusterEvent;
    assert.ok(joined.kind === 'nodeJoined' && joined.node.nodeId === 'c' && joined.version > snapshot.version);
    const end = network.run(a.cluster.leave());
    while (!(await events.next()).done);
    await end;
  });

  it('that nobody reads keep no timer of the membership waiting and take no more room than was asked for', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    const unread = a.cluster.events({ capacity: 5 });
    const b = await network.node('b', { seeds: ['a:1000'] });
    for (let i = 0; i < 50; i++) {
      b.cluster.setTag('round', String(i));
      await network.advance(400);
    }
    await network.run(b.cluster.close());
    await network.advance(10_000);
    assert.equal(a.cluster.node('b')?.state, 'failed');
    const first = (await unread.next()).value as ClusterEvent;
    assert.ok(first.kind === 'eventsDropped' && first.count > 40, `${first.kind}`);
    assert.deepEqual(
      first.nodes.map((node) => `${node.nodeId} ${node.state} ${node.tags.round ?? ''}`),
      ['a alive ', 'b failed 49'],
    );
    a.cluster.setTag('own', 'x');
    await network.node('c', { seeds: ['a:1000'] });
    const next = (await unread.next()).value as ClusterEvent;
    assert.ok(next.kind === 'nodeJoined' && next.node.nodeId === 'c' && next.version > first.version);
  });

  it('are collected for the application and not for its registries', async () => {
    const network = new TestCluster();
    const a = await network.node('a', { tuning: { eventCoalesceMs: 2000 } });
    const b = await network.node('b', { seeds: ['a:1000'], tags: { role: 'worker', zone: 'eu' } });
    await network.advance(3000);
    const registry = new WorkerRegistry(a.cluster);
    const collected: ClusterEvent[] = [];
    const atOnce: ClusterEvent[] = [];
    a.cluster.subscribe((event) => collected.push(event));
    a.cluster.subscribe((event) => atOnce.push(event), { coalesceMs: 0 });
    for (const zone of ['us', 'asia', 'africa']) {
      b.cluster.setTag('zone', zone);
      await network.advance(400);
      assert.equal(registry.workers('zone=eu').length, 0);
      assert.equal(registry.workers(`zone=${zone}`).length, 1);
    }
    assert.equal(collected.length, 0);
    assert.equal(atOnce.length, 3);
    await network.advance(2000);
    assert.equal(collected.length, 1);
    const [event] = collected;
    assert.ok(
      event?.kind === 'nodeTagsUpdated' && event.previousTags.zone === 'eu' && event.node.tags.zone === 'africa',
    );
    assert.equal(event.version, atOnce.at(-1)?.version);
  });

  it('tell the owner of a name and the seed that another process wants it, and its join fails with both addresses', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    const b = await network.node('b', { seeds: ['a:1000'] });
    await network.advance(500);
    const told: string[] = [];
    for (const { nodeId, cluster } of [a, b]) {
      cluster.subscribe((event) => {
        if (event.kind === 'nameConflict')
          told.push(`${nodeId}: ${event.ownerAddress} keeps, not ${event.rivalAddress}, ${event.hasStopped}`);
      });
    }
    await assert.rejects(network.node('c', { nodeId: 'b', seeds: ['a:1000'] }), {
      code: 'ALREADY_EXISTS',
      message: /"b" answers at b:1000: give the node at c:1000 another nodeId/,
      details: { reason: 'nameConflict', ownerAddress: 'b:1000' },
    });
    await network.advance(500);
    assert.deepEqual(told, ['a: b:1000 keeps, not c:1000, false', 'b: b:1000 keeps, not c:1000, false']);
  });
});

describe('a cluster with as many nodes as it may have', () => {
  it('refuses one more at once, and says what to do', async () => {
    const network = new TestCluster();
    const tuning = { maxMembers: 2 };
    await network.node('a', { tuning });
    await network.node('b', { tuning, seeds: ['a:1000'] });
    await network.advance(500);
    const start = network.clock.now();
    await assert.rejects(network.node('c', { tuning, seeds: ['a:1000', 'b:1000'] }), {
      code: 'RESOURCE_EXHAUSTED',
      message: /is full, with 2 members: raise maxMembers on all nodes/,
    });
    assert.ok(network.clock.now() - start < 2000);
  });

  it('logs once a minute that it takes no more in', async () => {
    const network = new TestCluster();
    const small = await network.node('a', { tuning: { maxMembers: 2 } });
    await network.node('b', { seeds: ['a:1000'] });
    for (const nodeId of ['c', 'd', 'e']) await network.node(nodeId, { seeds: ['b:1000'] });
    await network.advance(5000);
    assert.equal(small.cluster.nodes().length, 2);
    assert.ok((small.cluster.stats().counters.dropped.membersFull ?? 0) >= 3);
    assert.equal(network.logs.filter((line) => line.includes('maxMembers')).length, 1);
  });
});

describe('options that do not fit each other', () => {
  for (const [options, message] of [
    [{ tuning: { partitionGraceMs: 10 } }, /tuning.partitionGraceMs to be at least 4000/],
    [{ tuning: { phi: { acceptablePauseMs: 0 } } }, /phi.acceptablePauseMs to be at least 500/],
    [{ tuning: { eventCoalesceMs: -1 } }, /eventCoalesceMs to be a number of at least 0/],
    [{ joinTimeoutMs: 400 }, /joinTimeoutMs to be above probeTimeoutMs \(500\)/],
    [{ tuning: { leaveLingerMs: 1 } }, /leaveLingerMs to be 0 or at least/],
  ] as const) {
    it(`are refused before anything is bound: ${message.source}`, async () => {
      const network = new TestCluster();
      await assert.rejects(network.node('a', options), { code: 'INVALID_ARGUMENT', message });
    });
  }
});
