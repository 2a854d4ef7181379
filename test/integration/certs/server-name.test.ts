import assert from 'node:assert/strict';
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import { after, before, describe, it, mock } from 'node:test';
import { issue } from '../../support/company-issuer.ts';
import { createSelfSigned } from '../../support/test-certificates.ts';
import { available } from '../../support/transport-by-name.ts';
import { askWho, SILENT, whoServer } from './one-call.ts';

const by = await issue('root');

describe('a client that dials pay.example', () => {
  before(() => {
    mock.method(dns, 'lookup', async () => [{ address: '127.0.0.1' }]);
    syncBuiltinESMExports();
  });
  after(() => {
    mock.restoreAll();
    syncBuiltinESMExports();
  });

  for (const transport of available('quic', 'tls', 'auto')) {
    const call = async ({ cert, key }, options = {}) => {
      await using server = whoServer({ cert, key });
      const address = (await server.listen('127.0.0.1:0')).replace('127.0.0.1', 'pay.example');
      return await askWho(address, { ca: by.ca, transport, logger: SILENT, ...options });
    };

    it(`accepts a certificate for that host over ${transport}`, async () => {
      assert.equal(await call(await issue('pay', { by, host: 'pay.example' })), 'anonymous');
    });

    it(`refuses a certificate for localhost over ${transport}, until serverName allows it`, async () => {
      const laptop = await issue('laptop', { by });
      await assert.rejects(call(laptop), {
        code: 'UNAUTHENTICATED',
        message: /not valid for "pay\.example".*set serverName.*localhost.*certs --ca \S+ --host pay\.example --out/,
      });
      assert.equal(await call(laptop, { serverName: 'localhost' }), 'anonymous');
    });

    it(`refuses a node's certificate over ${transport}, until serverName is localhost`, async () => {
      const node = await issue('worker', { by, nodeId: 'worker-1' });
      // The QUIC engine does not report which names a refused certificate has.
      const message =
        transport === 'quic'
          ? /set serverName \(--server-name for a command\).*localhost for a cluster node/
          : /belongs to a cluster node.*serverName: 'localhost'.*--server-name localhost/;
      await assert.rejects(call(node), { code: 'UNAUTHENTICATED', message });
      assert.equal(await call(node, { serverName: 'localhost' }), 'anonymous');
    });

    it(`refuses a node of another authority over ${transport}`, async () => {
      const node = await issue('worker', { by: await issue('other'), nodeId: 'worker-1' });
      await assert.rejects(call(node), { code: 'UNAUTHENTICATED', message: /unknown authority/ });
    });

    it(`accepts a self-signed certificate without names that is its ca over ${transport}`, async () => {
      const own = await createSelfSigned([]);
      assert.equal(await call(own, { ca: own.cert }), 'anonymous');
    });
  }
});
