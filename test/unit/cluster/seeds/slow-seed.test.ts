import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinCluster } from '../../../../src/cluster.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe('a seed whose event loop is slow', () => {
  it('gets one request from a joining node, which waits for the reply', async () => {
    const network = new TestNetwork();
    const runtime = network.host('seed');
    const seed = await network.run(joinCluster({ nodeId: 'seed', runtime, listen: 'seed:1' }));
    // A join is served after the input of its iteration, which now takes seven seconds.
    const { afterInput } = runtime.clock;
    runtime.clock.afterInput = (task) => void runtime.clock.schedule(7_000, task);
    const joining = joinCluster({ nodeId: 'new', runtime: network.host('new'), listen: 'new:1', seeds: ['seed:1'] });
    await network.advance(1_000);
    runtime.clock.afterInput = afterInput;
    await network.advance(4_900);
    assert.equal(seed.cluster.node('new'), undefined);
    const node = await network.run(joining, 2_000);
    await network.advance(15_000);
    assert.deepEqual([seed.cluster.node('new')?.state, node.cluster.node('seed')?.state], ['alive', 'alive']);
  });
});
