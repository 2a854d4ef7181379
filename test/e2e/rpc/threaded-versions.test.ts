import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinCluster } from '../../../src/cluster.ts';
import { type Interceptor, threaded } from '../../../src/index.ts';
import { createDevelopmentCertificates } from '../../../src/transports/certs/development-certificates.ts';
import { collect } from '../../support/mesh.ts';
import { prices } from '../../support/threaded/prices.ts';

const MODULE = new URL('../../support/threaded/prices.js', import.meta.url);
const certificates = await createDevelopmentCertificates();
const identity = { ...certificates.node, ca: certificates.ca.cert };

describe('threaded workers of two versions', () => {
  for (const [name, interceptors] of Object.entries<Interceptor[]>({
    'without interceptors': [],
    'behind an interceptor that reads nothing': [(next) => (call) => next(call)],
    'behind an interceptor that reads every message': [(next) => (call) => next({ ...call })],
  }))
    it(`leave a new value to the new one, and pass on an inner timeout, ${name}`, async (t) => {
      const caller = await joinCluster({ identity });
      const nodes = [caller];
      t.after(() => Promise.all(nodes.map((node) => node.close())));
      const client = prices(['eur', 'gbp']).client(caller.workers.channel());
      const join = async (data: readonly string[]): Promise<string> => {
        const services = [threaded(prices(data), MODULE, { data })];
        const seeds = [caller.server.address as string];
        const node = await joinCluster({
          identity,
          seeds,
          services,
          server: { interceptors },
          tags: { role: 'worker' },
        });
        nodes.push(node);
        return client.price('eur', { nodeId: node.server.address as string });
      };

      await join(['eur']);
      await assert.rejects(client.price('gbp'), { code: 'INVALID_ARGUMENT', notTaken: true });
      await assert.rejects(client.upload('gbp', once('eur')), { code: 'INVALID_ARGUMENT', notTaken: true });
      await assert.rejects(client.upload('eur', once('gbp')), { code: 'INVALID_ARGUMENT', notTaken: false });
      await assert.rejects(client.relay(), {
        code: 'DEADLINE_EXCEEDED',
        notTaken: false,
        message: /^A call that the handler/,
      });

      await join(['eur', 'gbp']);
      const four = <T>(call: () => Promise<T>): Promise<T[]> => Promise.all(Array.from({ length: 4 }, call));
      assert.deepEqual(await four(() => client.price('gbp')), Array(4).fill('gbp'));
      assert.deepEqual(await four(() => collect(client.watch('gbp'))), Array(4).fill(['gbp']));
      assert.deepEqual(await four(() => client.upload('gbp', once('eur', 'gbp'))), Array(4).fill('gbp eur gbp'));
    });
});

async function* once(...items: string[]): AsyncGenerator<string> {
  yield* items;
}
