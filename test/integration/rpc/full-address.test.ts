import assert from 'node:assert/strict';
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import { describe, it } from 'node:test';
import { Client, createDevelopmentCertificates, Server } from '../../../src/index.ts';
import { available } from '../../support/transport-by-name.ts';

const { ca, node } = await createDevelopmentCertificates();
const IPS = ['127.0.0.1', '127.0.0.2'];

describe('a name with several addresses', {
  skip: process.platform !== 'linux' && 'needs a second loopback address',
}, () => {
  for (const transport of available('quic', 'tls', 'auto')) {
    it(`leads to the next server when one is full, and says so when all are, over ${transport}`, async (t) => {
      t.mock.method(dns, 'lookup', async () => IPS.map((address) => ({ address })));
      syncBuiltinESMExports();
      const servers = IPS.map(() => new Server({ ...node, maxConnections: 1 }));
      t.after(() => Promise.all(servers.map((server) => server.close({ graceMs: 0 }))));
      let port = '0';
      for (const [index, server] of servers.entries())
        port = (await server.listen(`${IPS[index]}:${port}`)).split(':')[1] as string;
      const options = { ca: ca.cert, serverName: 'localhost', transport };
      const connect = (): Promise<Client> => Client.connect(`pool.example:${port}`, options);
      await using _first = await connect();
      await using _second = await connect();
      assert.deepEqual(
        servers.map((server) => server.connectionCount),
        [1, 1],
      );
      await assert.rejects(connect(), { code: 'RESOURCE_EXHAUSTED', message: /maxConnections/ });
    });
  }
});
