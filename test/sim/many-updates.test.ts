import assert from 'node:assert/strict';
import { ClusterSimulation } from '../../src/testing/simulation/cluster-simulation.ts';
import { simulate } from './seeds.ts';

// These updates need about 25 datagrams, so one datagram for each target of a round is too slow.
simulate('when 200 nodes change their tags at once, nearly all views are current after 5 s', 1, (seed) => {
  const simulation = new ClusterSimulation({ seed });
  simulation.addNodes(200);
  simulation.runUntil(() => simulation.isConverged(), { withinMs: 60_000, everyMs: 100, what: 'the first view' });
  simulation.run(8000);
  for (const node of simulation.running()) node.setTags({ models: 'x'.repeat(100) });
  simulation.run(5000);
  const outdated = simulation.running().flatMap(({ swim }) => swim.nodes().filter(({ tags }) => !tags.models));
  assert.ok(outdated.length < 100, `${outdated.length} of 40,000 entries are outdated`);
});
