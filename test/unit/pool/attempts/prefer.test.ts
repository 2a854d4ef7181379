import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Cache, distinct, Mail, Mesh } from '../../../support/mesh.ts';

const PREFER = { prefer: 'region=eu' };

/** The workers of `near` are in the preferred region, and `x` is not. */
async function regions(near: string, capacity?: number) {
  const mesh = await Mesh.start(near, { tags: { region: 'eu' }, ...(capacity && { capacity }) });
  await mesh.worker('x', { tags: { region: 'us' } });
  const { workers } = await mesh.node('caller', { workers: PREFER });
  return { mesh, workers, cache: Cache.client(workers.channel()) };
}

describe('the option prefer', () => {
  it('keeps all calls at the preferred workers, with or without an affinity', async () => {
    const { mesh, workers, cache } = await regions('ab');
    for (const client of [
      cache,
      Cache.client(mesh.pool({ prefer: ({ region }) => region === 'eu' }).workers.channel()),
    ])
      assert.equal(
        distinct(await mesh.all(40, (index) => client.run(50, index % 2 ? { affinity: `key-${index}` } : {}))),
        'a,b',
      );
    assert.equal(distinct(Array.from({ length: 40 }, () => workers.registry.selectWorker().nodeId)), 'a,b');
  });

  it('sends the others only what exceeds the slots of the preferred workers', async () => {
    const { mesh, cache } = await regions('ab', 2);
    assert.deepEqual((await mesh.all(6, () => cache.run(50))).sort(), [...'aabbxx']);
    assert.equal(distinct(await mesh.all(4, () => cache.run(50))), 'a,b');
  });

  it('spills over when another caller fills the preferred worker, and comes back', async () => {
    const { mesh, cache } = await regions('a', 1);
    void Cache.client(mesh.nodes.seed!.workers.channel()).run(1_000, { nodeId: 'a' });
    await mesh.network.advance(100);
    assert.equal(await mesh.network.run(cache.run(0)), 'x');
    await mesh.network.advance(1_500);
    assert.equal(await mesh.network.run(cache.run(0)), 'a');
  });

  it('does not keep a call from a service that only the others have', async () => {
    const { mesh, workers } = await regions('a');
    await mesh.worker('mail', { service: Mail });
    assert.equal(await mesh.network.run(Mail.client(workers.channel()).run(0)), 'mail');
  });

  for (const near of ['a', 'abc'])
    it(`leaves ${near.length} preferred workers that fail, and returns when they work`, async () => {
      const { mesh, cache } = await regions(near);
      async function play(calls: number) {
        const outcomes: string[] = [];
        for (let call = 0; call < calls; call++)
          outcomes.push(await mesh.network.run(cache.run(50).catch(() => 'failed')));
        return outcomes;
      }
      for (const nodeId of near) mesh.sick.add(nodeId);
      await play(30);
      // A circuit breaker avoids at most half of the workers, so three of four still get their share.
      const served = (await play(60)).filter((outcome) => outcome === 'x').length;
      assert.ok(served >= (near === 'a' ? 50 : 15), `${served} of 60`);
      mesh.sick.clear();
      await mesh.network.advance(10_000);
      await play(30);
      assert.ok(!(await play(20)).includes('x'));
    });

  it('is checked before the node joins', async () => {
    const mesh = new Mesh();
    await assert.rejects(mesh.node('caller', { workers: { prefer: 'eu' } }), {
      code: 'INVALID_ARGUMENT',
      message: /workers\.prefer.*"eu" has no "="/,
    });
    assert.throws(() => mesh.pool({ prefer: 7 as never }), { code: 'INVALID_ARGUMENT', message: /Expected prefer/ });
  });
});
