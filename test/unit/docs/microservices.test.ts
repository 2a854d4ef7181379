import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { defineService, RpcError } from '../../../src/index.ts';
import { Cache, Mesh } from '../../support/mesh.ts';

describe('what the manual says', () => {
  it('of a canary: roundRobin gives it a tenth of the calls, and the default strategy more', async () => {
    const mesh = await Mesh.start('ab', { capacity: 45 });
    await mesh.worker('canary', { capacity: 10 });
    const shares: number[] = [];
    for (const strategy of ['roundRobin', 'leastConnections'] as const) {
      const cache = Cache.client(mesh.pool({ strategy }).workers.channel());
      mesh.runs.length = 0;
      await mesh.all(1, async () => {
        for (let call = 0; call < 500; call++) await cache.run(0);
      });
      shares.push(mesh.runs.filter((nodeId) => nodeId === 'canary').length / 500);
    }
    assert.ok(Math.abs(shares[0]! - 0.1) < 0.03 && shares[1]! > 0.2, String(shares));
  });

  for (const [maxAttempts, expected] of [
    [3, 9],
    [1, 3],
  ] as const)
    it(`of retries: with maxAttempts ${maxAttempts} in between, the last service runs a call ${expected} times`, async () => {
      const methods = { run: { input: z.number(), idempotent: true } };
      const [Orders, Inventory] = [defineService('Orders', methods), defineService('Inventory', methods)];
      const mesh = await Mesh.start();
      let runs = 0;
      const fail = () => Promise.reject(new RpcError('UNAVAILABLE', `Run ${++runs} failed`));
      await mesh.node('inventory', { tags: { role: 'worker' }, services: [Inventory.implement({ run: fail })] });
      const { server, workers } = await mesh.node('orders', { tags: { role: 'worker' }, workers: { maxAttempts } });
      server.register(
        Orders.implement({ run: (id, context) => Inventory.client(workers.channel()).run(id, context.callOptions()) }),
      );
      await mesh.failure(Orders.client(mesh.nodes.seed!.workers.channel()).run(1));
      assert.equal(runs, expected);
    });
});
