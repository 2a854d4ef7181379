import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Cache, Mesh } from '../../../support/mesh.ts';

/** Keeps `count` calls of `ms` open. Returns an object whose `ms` is the time of the finished ones. */
function backlog(client, tenant, { ms, count = 8, options = () => ({}) }) {
  const use = { ms: 0 };
  let index = 0;
  const loop = async () => {
    for (;;) {
      await client.run(ms, { tenant, timeoutMs: 0, ...options(index++) });
      use.ms += ms;
    }
  };
  for (let left = count; left > 0; left--) loop().catch(() => undefined);
  return use;
}

function assertEqualShares(one, other) {
  assert.ok(Math.abs(one.ms / (one.ms + other.ms) - 0.5) <= 0.1, `${one.ms} ms and ${other.ms} ms`);
}

describe('tenants that wait for the same workers', () => {
  for (const [situation, { workers = 'a', capacity = 1, count, options }] of Object.entries({
    'one slot': {},
    'three slots': { capacity: 3 },
    'one call at a time': { count: 1 },
    'an address': { options: () => ({ nodeId: 'a' }) },
    'an affinity for each call': { workers: 'abc', options: (index) => ({ affinity: `chat ${index}` }) },
  }))
    it(`get equal worker time for long and short calls, with ${situation}`, async () => {
      const mesh = await Mesh.start(workers, { capacity });
      const client = mesh.nodes.seed.client(Cache);
      const long = backlog(client, 'long', { ms: 3_000, count, options });
      const short = backlog(client, 'short', { ms: 300, options });
      await mesh.network.advance(40_000);
      assertEqualShares(long, short);
      assert.ok(long.ms + short.ms >= 0.85 * 40_000 * workers.length * capacity, 'a slot was idle');
    });

  it('get equal worker time after their key has moved', async () => {
    const mesh = await Mesh.start('ab', { capacity: 1 });
    const client = mesh.nodes.seed.client(Cache);
    const options = () => ({ affinity: { ownerOf: 'key' } });
    const long = backlog(client, 'long', { ms: 3_000, count: 30, options });
    const short = backlog(client, 'short', { ms: 300, count: 100, options });
    await mesh.network.advance(3_500);
    await mesh.network.run(mesh.nodes[mesh.runs[0]].close());
    [long.ms, short.ms] = [0, 0];
    await mesh.network.advance(30_000);
    assertEqualShares(long, short);
  });

  it('lose no turn when a worker refuses a call for another caller', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const client = mesh.nodes.seed.client(Cache);
    const uses = ['x', 'y'].map((tenant) => backlog(client, tenant, { ms: 1_000 }));
    backlog((await mesh.node('gateway')).client(Cache), 'z', { ms: 1_000 });
    await mesh.network.advance(40_000);
    assertEqualShares(...uses);
  });

  it('owe nothing for workers that were idle', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const client = mesh.nodes.seed.client(Cache);
    const early = backlog(client, 'early', { ms: 1_000 });
    await mesh.network.advance(30_000);
    early.ms = 0;
    const late = backlog(client, 'late', { ms: 1_000 });
    await mesh.network.advance(20_000);
    assertEqualShares(early, late);
  });

  it('are the same for a number and its string', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const client = mesh.nodes.seed.client(Cache);
    const options = (index) => ({ tenant: [0, '0', 0n][index % 3] });
    const long = backlog(client, undefined, { ms: 3_000, options });
    const short = backlog(client, undefined, { ms: 300 });
    await mesh.network.advance(40_000);
    assertEqualShares(long, short);
  });

  it('are not charged for calls at other workers', async () => {
    const mesh = await Mesh.start('a', { capacity: 4, tags: { model: 'large' } });
    await mesh.worker('b', { capacity: 1, tags: { model: 'small' } });
    const [large, small] = ['large', 'small'].map((model) => mesh.nodes.seed.client(Cache, { model }));
    backlog(large, 'x', { ms: 60_000 });
    const uses = ['x', 'y'].map((tenant) => backlog(small, tenant, { ms: 1_000 }));
    await mesh.network.advance(20_000);
    assertEqualShares(...uses);
  });
});
