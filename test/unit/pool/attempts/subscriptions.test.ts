import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { defineService, stream } from '../../../../src/index.ts';
import { Mesh } from '../../../support/mesh.ts';

const documents = defineService('Documents', {
  watch: { output: stream(z.int()) },
  save: { input: z.int(), output: z.int() },
});

/** Starts a worker with 8 slots, of which 4 hold idle subscriptions, and fills the rest. */
async function start(tenant) {
  const mesh = await Mesh.start();
  const { network } = mesh;
  const running = { count: 0, most: 0 };
  async function* watch() {
    yield 1;
    await new Promise(() => {});
  }
  async function save(ms, context) {
    const change = context.tenant === tenant ? 1 : 0;
    running.count += change;
    running.most = Math.max(running.most, running.count);
    await new Promise((resolve) => network.clock.schedule(ms, resolve));
    running.count -= change;
    return ms;
  }
  const services = [{ ...documents.implement({ watch, save }), capacity: 8 }];
  await mesh.node('worker', { services, tags: { role: 'worker' } });
  const client = mesh.nodes.seed.client(documents);
  await network.run(Promise.all(Array.from({ length: 4 }, () => client.watch({ tenant }).next())));
  for (let row = 0; row < 500; row++) client.save(500, { tenant: 'importer', timeoutMs: 0 }).catch(() => undefined);
  return { network, client, running };
}

for (const tenant of ['office', undefined])
  describe(`the tenant ${tenant} with idle subscriptions, beside another tenant's backlog`, () => {
    it('gets a slot for a call of another method', async () => {
      const { network, client } = await start(tenant);
      assert.equal(await network.run(client.save(10, { tenant, timeoutMs: 2_000 })), 10);
    });

    it('gets that slot although further subscriptions wait before the call', async () => {
      const { network, client } = await start(tenant);
      let hasSubscribed = false;
      const subscription = client.watch({ tenant });
      subscription.next().then(() => {
        hasSubscribed = true;
      });
      assert.equal(await network.run(client.save(10, { tenant, timeoutMs: 2_000 })), 10);
      assert.equal(hasSubscribed, false);
    });

    it('gains only one slot for a backlog of its own', async () => {
      const { network, client, running } = await start(tenant);
      await network.run(Promise.all(Array.from({ length: 10 }, () => client.save(1_000, { tenant, timeoutMs: 0 }))));
      assert.equal(running.most, 1);
    });
  });
