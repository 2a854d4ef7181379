import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Cache, collect, Mail, Mesh } from '../../../support/mesh.ts';

describe('the option waitForWorkerMs of a call', () => {
  for (const [caller, clientOf] of Object.entries({
    'a node': (mesh: Mesh) => mesh.nodes.seed.client(Cache),
    'a createPool client': (mesh: Mesh) => mesh.pool().client(Cache),
  })) {
    it(`fails a call and a stream of ${caller} at once when the service is down, and no other call`, async () => {
      const mesh = await Mesh.start('a');
      const cache = clientOf(mesh);
      await mesh.network.run(cache.run(0));
      await mesh.network.run(mesh.nodes.a.close());
      await mesh.network.advance(1_000);
      const patient = cache.run(0);
      for (const call of [
        () => cache.run(0, { waitForWorkerMs: 0 }),
        () => collect(cache.watch(1, { waitForWorkerMs: 0 })),
      ]) {
        const { code, ms } = await mesh.failure(call());
        assert.equal(code, 'UNAVAILABLE');
        assert.ok(ms < 100, `It took ${ms} ms`);
      }
      await mesh.worker('b');
      assert.equal(await mesh.network.run(patient), 'b');
    });
  }

  it("can be longer than the pool's, and is quoted in the error", async () => {
    const mesh = await Mesh.start('a');
    const { message, ms } = await mesh.failure(mesh.nodes.seed.client(Mail).run(0, { waitForWorkerMs: 15_000 }));
    assert.match(message, /within waitForWorkerMs \(15000\)/);
    assert.equal(Math.round(ms / 1_000), 15);
  });

  it('still lets a call wait for a busy worker', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const cache = mesh.nodes.seed.client(Cache);
    assert.deepEqual(await mesh.all(3, () => cache.run(500, { waitForWorkerMs: 0 })), ['a', 'a', 'a']);
  });

  it('is not inherited by an inner call', async () => {
    const mesh = await Mesh.start();
    const run = (ms, context) => node.client(Cache).run(ms, context.callOptions());
    const service = Mail.implement({ run, async *watch() {}, upload: () => '' });
    const node = await mesh.node('front', { services: [service], tags: { role: 'worker' } });
    const result = mesh.nodes.seed.client(Mail).run(0, { waitForWorkerMs: 0 });
    await mesh.worker('late');
    assert.equal(await mesh.network.run(result), 'late');
  });

  for (const value of [-1, 0.5, '0', Number.NaN])
    it(`is refused with the value ${JSON.stringify(value)}`, async () => {
      const mesh = await Mesh.start('a');
      for (const caller of [mesh.nodes.seed, mesh.pool()]) {
        const { code, message } = await mesh.failure(caller.client(Cache).run(0, { waitForWorkerMs: value }));
        assert.match(`${code} ${message}`, /^INVALID_ARGUMENT Expected waitForWorkerMs to be an integer/);
      }
    });
});
