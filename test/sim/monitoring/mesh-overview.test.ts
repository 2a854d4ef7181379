import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { LiveOverview, type OverviewSource } from '../../../src/observability/monitoring/live-overview.ts';
import { type Overview, overviewOf } from '../../../src/observability/monitoring/overview.ts';
import { podName, WatchedMesh } from '../../support/watched-mesh.ts';

describe('the overview of a mesh', () => {
  for (const behaviour of ['throws', 'hangs'] as const)
    it(`blames a replica that ${behaviour}, and not its callers`, async () => {
      const mesh = new WatchedMesh();
      mesh.lastReplica = behaviour;
      const nodes = (await watch(mesh, await mesh.start(3))).flatMap((overview) => overview.nodes);
      const blamed = nodes.filter(({ ownFaultShare }) => ownFaultShare >= 0.05).map(({ nodeId }) => nodeId);
      assert.deepEqual([...new Set(blamed)], [podName('payments', 3)]);
      assert.ok(
        nodes.some(({ group, faultShare }) => group === 'Orders (worker)' && faultShare >= 0.05),
        'no caller passed a fault on',
      );
    });

  it('takes no calls that full workers refuse for those of clients', async () => {
    const mesh = new WatchedMesh();
    const overviews = await watch(mesh, await mesh.start(2, 1), 30);
    assert.deepEqual(
      overviews.slice(3).flatMap(({ flows }) => flows.filter(({ from }) => from === '')),
      [],
    );
  });

  it('has all nodes, even if one round is too short to ask them', async () => {
    const mesh = new WatchedMesh();
    const source = await mesh.start(3);
    const report: OverviewSource['report'] = (nodeId) =>
      new Promise((resolve) => mesh.network.clock.schedule(400, () => resolve(source.report(nodeId))));
    const overviews = await watch(mesh, { status: () => source.status(), report }, 1);
    assert.equal(overviews.at(-1)?.nodes.filter(({ process }) => process).length, 10);
  });

  it('splits only a role whose nodes differ in their services', () => {
    const node = { state: 'alive', address: 'a:1', gossipAddress: 'a:1', tags: { role: 'worker' }, load: 0 } as const;
    const groups = (...lists: string[][]): string[] => {
      const nodes = lists.map((services, index) => ({ ...node, nodeId: `n${index}`, services }));
      return overviewOf(
        { seenBy: 'n0', nodes, hasQuorum: true, timeMs: 0, events: [] },
        new Map(),
        new Set(),
      ).nodes.map(({ group }) => group);
    };
    assert.deepEqual(groups(['A', 'B'], ['B', 'A'], []), ['worker', 'worker', 'worker']);
    assert.deepEqual(groups(['A'], ['B'], []), ['A (worker)', 'B (worker)', 'worker']);
  });
});

async function watch(mesh: WatchedMesh, source: OverviewSource, perSecond = 10): Promise<readonly Overview[]> {
  const overviews: Overview[] = [];
  const stop = new LiveOverview(source, mesh.network.clock).watch(
    (message) => 'problem' in message || overviews.push(message),
  );
  for (let second = 0; second < 5; second++) await mesh.orderForASecond(perSecond);
  stop();
  return overviews;
}
