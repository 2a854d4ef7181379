import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, createDevelopmentCertificates, Server, threaded } from '../../../src/index.ts';
import { orders, payments } from '../../support/threaded/passing-orders.ts';

describe('passOn in a threaded service', () => {
  for (const [what, interceptors] of [
    ['without', []],
    ['with', [(next) => next]],
  ])
    it(`passes a declared error and hides another, ${what} an interceptor`, async (t) => {
      const { ca, node } = await createDevelopmentCertificates();
      const serve = (service, options = {}) => {
        const logger = { debug() {}, info() {}, warn() {}, error() {} };
        const server = new Server({ ...node, transport: 'tls', logger, ...options }).register(service);
        t.after(() => server.close({ graceMs: 0 }));
        return server.listen('127.0.0.1:0');
      };
      const charge = (kind) => Promise.reject(payments.error({ kind }, { code: 'NOT_FOUND', message: 'secret' }));
      const data = { address: await serve(payments.implement({ charge })), ca: ca.cert };
      const module = new URL('../../support/threaded/passing-orders.ts', import.meta.url);
      const address = await serve(threaded(orders, module, { threads: 1, data }), { interceptors });
      const connection = new Client(address, { ca: ca.cert, transport: 'tls' });
      t.after(() => connection.close());
      const client = orders.client(connection);
      const message = /^(?!.*secret)/;
      await assert.rejects(client.place('declined'), { code: 'NOT_FOUND', details: { kind: 'declined' }, message });
      await assert.rejects(client.place('fraud'), { code: 'INTERNAL', details: undefined, message });
    });
});
