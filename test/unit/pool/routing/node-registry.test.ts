import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { NodeRegistry } from '../../../../src/pool/routing/node-registry.ts';
import { FakeMembership, node } from './fake-membership.ts';

describe('a NodeRegistry', () => {
  it('lists nodes in any state, and filters them by tags', () => {
    const membership = new FakeMembership(node('a', { tags: { zone: 'eu' } }), node('b', { tags: { zone: 'us' } }));
    const registry = new NodeRegistry(membership);
    membership.fail('a');
    assert.equal(registry.size, 2);
    assert.deepEqual(registry.nodes(), membership.nodes());
    for (const filter of ['zone=eu', { zone: 'eu' }, ({ zone }: Record<string, string>) => zone === 'eu'])
      assert.deepEqual(registry.nodes(filter), [node('a', { tags: { zone: 'eu' }, state: 'failed' })]);
  });

  it('shows changes that have no event', () => {
    const membership = new FakeMembership(node('a'), node('b'));
    const registry = new NodeRegistry(membership);
    membership.set(node('a', { lastContactMs: 500 }));
    membership.forget('b');
    assert.equal(registry.node('a')?.lastContactMs, 500);
    assert.equal(registry.node('b'), undefined);
  });

  it('calls a listener after each change until it unsubscribes', () => {
    const membership = new FakeMembership();
    const registry = new NodeRegistry(membership);
    const seen: string[] = [];
    const unsubscribe = registry.subscribe(({ kind }) => seen.push(`${kind} ${registry.node('a')?.state}`));
    membership.join(node('a'));
    membership.suspect('a');
    unsubscribe();
    membership.fail('a');
    assert.deepEqual(seen, ['nodeJoined alive', 'nodeSuspect suspect']);
  });

  it('ends its subscriptions when it is closed, and stays readable', () => {
    const membership = new FakeMembership(node('a'));
    const registry = new NodeRegistry(membership);
    registry.subscribe(() => undefined);
    registry.close();
    assert.equal(membership.subscribers, 0);
    assert.equal(registry.size, 1);
    assert.throws(() => registry.subscribe(() => undefined), { code: 'FAILED_PRECONDITION' });
  });

  it('refuses a wrong filter, and a source that is not a cluster', () => {
    assert.throws(() => new NodeRegistry(new FakeMembership()).nodes('zone'), /"zone" has no "="/);
    assert.throws(
      () => new NodeRegistry(Promise.resolve() as never),
      /Expected source to be a cluster: .*await server.enableCluster/,
    );
  });
});
