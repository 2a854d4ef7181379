import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a node that does not wait for its join', () => {
  const options = { seeds: ['entry:1000'], waitForJoin: false };

  it('is there at once although its seeds are not, and finds them when they come', async () => {
    const network = new TestCluster();
    network.names.set('entry', new RpcError('UNAVAILABLE', 'the name server is down'));
    const start = network.clock.now();
    const a = await network.node('a', options);
    assert.ok(network.clock.now() - start < 100);
    const ready = a.cluster.ready({ minNodes: 2, timeoutMs: 120_000 });
    await network.advance(60_000);
    network.names.set('entry', []);
    await network.advance(6_000);
    await network.node('seed');
    network.names.set('entry', ['seed']);
    await network.run(ready, 10_000);
    assert.deepEqual(alive(a), ['a', 'seed']);
  });

  it('logs what is wrong, once and not with each attempt, and ready() says it too', async () => {
    const network = new TestCluster();
    network.names.set('entry', []);
    const a = await network.node('a', { ...options, joinTimeoutMs: 5_000 });
    await network.advance(30_000);
    const warnings = network.logs.filter((line) => line.includes('could not join'));
    assert.equal(warnings.length, 1, warnings.join('\n'));
    assert.match(warnings[0] ?? '', /entry:1000: entry has no record/);
    const ready = assert.rejects(a.cluster.ready({ minNodes: 2, timeoutMs: 100 }), {
      message: /entry:1000: entry has no record/,
    });
    await network.advance(200);
    await ready;
  });

  it('goes on after a refusal, and joins when the reason is gone', async () => {
    const network = new TestCluster();
    network.names.set('entry', ['seed']);
    const seed = await network.node('seed', { clusterName: 'other' });
    const a = await network.node('a', options);
    await network.advance(5_000);
    assert.match(network.logs.join('\n'), /could not join yet.*FAILED_PRECONDITION/);
    await assert.rejects(a.cluster.join(['seed:1000']), { code: 'ALREADY_EXISTS', message: /joining/ });
    await network.run(seed.server.close());
    await network.node('seed-2', {});
    network.names.set('entry', ['seed-2']);
    await network.advance(7_000);
    assert.deepEqual(alive(a), ['a', 'seed-2']);
  });

  it('ends quietly when it leaves before', async () => {
    const network = new TestCluster();
    const a = await network.node('a', options);
    await network.run(a.cluster.leave());
    await network.advance(60_000);
    assert.deepEqual(network.logs, []);
  });

  it('has to say so with true or false', async () => {
    const network = new TestCluster();
    await assert.rejects(network.node('a', { waitForJoin: 'no' as unknown as boolean }), {
      code: 'INVALID_ARGUMENT',
      message: /waitForJoin/,
    });
  });
});

describe('nodes behind one name', () => {
  it('that are all started at once come together, each finding itself behind the name too', async () => {
    const network = new TestCluster({ seed: 7 });
    const ids = ['a', 'b', 'c', 'd', 'e'];
    network.names.set('entry', ids);
    const nodes = await Promise.all(ids.map((id) => network.node(id, { seeds: ['entry:1000'] })));
    await network.advance(4_000);
    for (const node of nodes) assert.deepEqual(alive(node), ids, node.nodeId);
  });

  it('are found by the records of a service', async () => {
    const network = new TestCluster();
    await network.node('a');
    network.names.setService('_rpcnet._tcp.example', [{ host: 'a', port: 1000, priority: 10, weight: 1 }]);
    const b = await network.node('b', { seeds: ['srv:_rpcnet._tcp.example'] });
    assert.deepEqual(alive(b), ['a', 'b']);
  });

  it('that change their addresses are found at the new ones', async () => {
    const network = new TestCluster();
    network.names.set('entry', ['old']);
    const old = await network.node('old');
    const b = await network.node('b', { seeds: ['entry:1000'] });
    await network.run(old.server.close());
    network.names.set('entry', ['new']);
    await network.node('new');
    await network.advance(8_000);
    assert.deepEqual(alive(b), ['b', 'new']);
  });
});

function alive({ cluster }: TestNode): string[] {
  return cluster
    .nodes()
    .filter(({ state }) => state === 'alive')
    .map(({ nodeId }) => nodeId)
    .sort();
}
