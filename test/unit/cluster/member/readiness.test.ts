import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a cluster that is waited for', () => {
  it('is ready as soon as enough nodes are alive, this one included', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    await a.cluster.ready({ minNodes: 1 });
    let isReady = false;
    const ready = a.cluster.ready({ minNodes: 3 }).then(() => {
      isReady = true;
    });
    await network.node('b', { seeds: ['a:1000'] });
    await network.advance(2_000);
    assert.equal(isReady, false);
    await network.node('c', { seeds: ['a:1000'] });
    await network.advance(100);
    assert.equal(isReady, true);
    await ready;
  });

  it('does not count those that failed', async () => {
    const network = new TestCluster();
    const a = await network.besideStopped();
    const ready = assert.rejects(a.cluster.ready({ minNodes: 2, timeoutMs: 500 }), { code: 'DEADLINE_EXCEEDED' });
    await network.advance(600);
    await ready;
  });

  it('says when it takes too long how many there are, and which seeds failed how', async () => {
    const network = new TestCluster();
    await network.node('a');
    const b = await network.node('b', { seeds: ['a:1000', 'nowhere:1000'] });
    await network.advance(10_000);
    const ready = assert.rejects(b.cluster.ready({ minNodes: 5, timeoutMs: 700 }), {
      code: 'DEADLINE_EXCEEDED',
      message: /^Only 2 of 5 nodes are alive after 700 ms, including this one \(nowhere:1000: .+\)/,
    });
    await network.advance(800);
    await ready;
  });

  it('is given up when the node leaves, and refused afterwards', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    const ready = assert.rejects(a.cluster.ready({ minNodes: 2 }), { code: 'CANCELLED' });
    await network.run(a.cluster.leave());
    await ready;
    await assert.rejects(a.cluster.ready({ minNodes: 1 }), { code: 'FAILED_PRECONDITION' });
  });

  it('needs a number of nodes that makes sense', async () => {
    const network = new TestCluster();
    const a = await network.node('a');
    await assert.rejects(a.cluster.ready({ minNodes: 0 }), { code: 'INVALID_ARGUMENT', message: /minNodes/ });
    await assert.rejects(a.cluster.ready({ minNodes: 2, timeoutMs: 0.5 }), {
      code: 'INVALID_ARGUMENT',
      message: /timeoutMs/,
    });
  });
});
