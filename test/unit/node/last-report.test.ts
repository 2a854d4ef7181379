import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { Cache, Mesh } from '../../support/mesh.ts';

describe('a createPool client that closes', () => {
  it('first reports the calls that have ended since its last report', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const pool = mesh.pool();
    const client = pool.client(Cache);
    await mesh.network.run(client.run(0));
    await mesh.network.run(Promise.allSettled(Array.from({ length: 5 }, () => client.run(300, { timeoutMs: 100 }))));
    await mesh.network.run(pool.close());
    await mesh.network.advance(2_000);
    assert.match(metricsText(mesh.nodes.seed.server), /^rpcnet_service_calls_total\{.*"fault"\} 5$/mu);
  });
});
