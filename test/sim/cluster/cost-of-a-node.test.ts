import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinCluster } from '../../../src/cluster.ts';
import { LiveOverview } from '../../../src/observability/monitoring/live-overview.ts';
import { TestNetwork } from '../../../src/testing.ts';

/** Whole nodes, whose timers and connections are counted. */
function countedCluster() {
  const network = new TestNetwork();
  const counts = { timers: 0, connections: 0 };
  const nodes = [];
  async function start() {
    const nodeId = `10.0.0.${nodes.length + 1}`;
    const runtime = network.host(nodeId);
    const [{ schedule }, { connect }] = [runtime.clock, runtime.transport];
    runtime.clock.schedule = (ms, task, options) => {
      const countedTask = () => {
        counts.timers++;
        task();
      };
      return schedule(ms, countedTask, options);
    };
    runtime.transport.connect = (...args) => {
      counts.connections++;
      return connect(...args);
    };
    nodes.push(await network.run(joinCluster({ nodeId, runtime, listen: `${nodeId}:1`, seeds: ['10.0.0.1:1'] })));
  }
  /** Returns how much each count grows in a second, on average over `seconds`. */
  async function rates(seconds) {
    const sent = () => nodes.reduce((sum, { cluster }) => sum + cluster.stats().counters.datagramsSent, 0);
    const before = { ...counts, datagrams: sent() };
    await network.advance(1_000 * seconds);
    const after = Object.entries({ ...counts, datagrams: sent() });
    return Object.fromEntries(after.map(([name, count]) => [name, (count - before[name]) / seconds]));
  }
  return { network, counts, nodes, start, rates };
}

describe('an idle node', () => {
  it('has at most four timers and seven datagrams a second', async () => {
    const { network, nodes, start, rates } = countedCluster();
    while (nodes.length < 10) await start();
    await network.advance(30_000);
    const { timers, datagrams } = await rates(60);
    assert.ok(timers <= 4 * 10 && datagrams <= 7 * 10, `${timers} timers and ${datagrams} datagrams of ten nodes`);
  });
});

describe('a node that joins a growing cluster', () => {
  it('causes at most five connections', async () => {
    const { network, counts, nodes, start } = countedCluster();
    while (nodes.length < 40) await start().then(() => network.advance(500));
    await network.advance(20_000);
    assert.ok(counts.connections <= 5 * 40, `${counts.connections}`);
  });
});

describe('an open dashboard', () => {
  it('causes about ten connections a second in a cluster of over 100 nodes, and reaches every node', async () => {
    const { network, nodes, start, rates } = countedCluster();
    while (nodes.length < 102) await start();
    await network.advance(5_000);
    const { inspector } = nodes[0].cluster;
    const asked = new Set();
    const report = (nodeId) => asked.add(nodeId) && inspector.report(nodeId);
    new LiveOverview({ status: () => inspector.status(), report }, network.clock).watch(() => {});
    const { connections } = await rates(11);
    assert.deepEqual([connections < 20, asked.size], [true, 102], `${connections}`);
  });
});
