import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { Client, Server } from '../../../src/index.ts';
import { ALPN } from '../../../src/rpc/wire/hello.ts';
import { autoTransport } from '../../../src/transports/auto/auto-transport.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { available, createTransport, NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { watchConnection } from '../../support/watched-connection.ts';
import { rejection } from '../transports/conformance/bench.ts';

describe('a server that gets a new certificate', () => {
  let certificates: TestCertificates;
  before(async () => {
    certificates = await createTestCertificates();
  });

  /** A server that echoes, slowly where the request says so. */
  const createServer = (transport: 'tls' | 'quic' | 'auto'): Server => {
    const { cert, key } = certificates.node;
    const server = new Server({ cert, key, transport });
    return server.registerRaw('Echo.bytes', async (bytes) => {
      if (Buffer.from(bytes).toString() === 'slow') await new Promise((resolve) => setTimeout(resolve, 300));
      return bytes;
    });
  };
  /** The name in the certificate that a new connection sees. */
  const shownName = async (address: string, transport: 'tls' | 'quic' = 'tls'): Promise<string | undefined> => {
    const connection = await createTransport(transport).connect(address, {
      alpn: ALPN,
      ca: certificates.authority.cert,
    });
    watchConnection(connection);
    connection.close(0, '');
    return connection.peer.certificate?.commonName;
  };

  it('keeps the old one on TLS too when QUIC fails, and its ca when none is given', NEEDS_QUIC, async () => {
    const { node, authority } = certificates;
    const quic = createTransport('quic');
    let isRefusing = true;
    const listen: typeof quic.listen = async (options) => ({
      ...(await quic.listen(options)),
      updateIdentity: async () => assert.ok(!isRefusing, 'an unusual key'),
    });
    const transport = autoTransport({ quic: { ...quic, listen } });
    await using server = new Server({ cert: node.cert, key: node.key, ca: authority.cert, transport });
    const address = await server.listen('127.0.0.1:0');
    const { cert, key } = await authority.issue({ commonName: 'renewed' });
    await assert.rejects(server.updateCertificate({ cert, key }), /unusual key/);
    assert.notEqual(await shownName(address), 'renewed');
    isRefusing = false;
    await server.updateCertificate({ cert, key, ca: undefined as never });
    assert.equal(server.settings.ca, authority.cert);
  });

  for (const transport of available('tls', 'quic', 'auto')) {
    it(`on ${transport} loses no call, and later connections are checked against the new one`, async () => {
      const { authority, otherAuthority } = certificates;
      await using server = createServer(transport);
      const address = await server.listen('127.0.0.1:0');
      const both = authority.cert + otherAuthority.cert;
      await using old = await Client.connect(address, { ca: both, transport });
      const slow = old.callRaw('Echo.bytes', Buffer.from('slow'));
      const renewed = await otherAuthority.issue({ commonName: 'renewed' });
      let failures = 0;
      let calls = 0;
      let isDone = false;
      const traffic = (async () => {
        while (!isDone) {
          await old.callRaw('Echo.bytes', Buffer.from('quick')).catch(() => {
            failures += 1;
          });
          calls += 1;
        }
      })();
      await server.updateCertificate(renewed);
      assert.equal(Buffer.from(await slow).toString(), 'slow');
      assert.equal(Buffer.from(await old.callRaw('Echo.bytes', Buffer.from('after'))).toString(), 'after');
      isDone = true;
      await traffic;
      assert.equal(failures, 0, `${failures} of ${calls} calls failed`);
      await using later = await Client.connect(address, { ca: otherAuthority.cert, transport });
      assert.equal(Buffer.from(await later.callRaw('Echo.bytes', Buffer.from('new'))).toString(), 'new');
      const refused = Client.connect(address, { ca: authority.cert, transport });
      await assert.rejects(refused, rejection('UNAUTHENTICATED', /unknown authority/));
      assert.equal(server.settings.cert, renewed.cert);
    });
  }

  for (const transport of available('tls', 'quic')) {
    it(`keeps its connections over ${transport}`, async () => {
      await using server = createServer('auto');
      const address = await server.listen('127.0.0.1:0');
      await using client = await Client.connect(address, { ca: certificates.authority.cert, transport });
      const states: string[] = [];
      client.onStateChange(({ state }) => void states.push(state));
      await server.updateCertificate(await certificates.authority.issue({ commonName: 'renewed' }));
      await client.callRaw('Echo.bytes', Buffer.from('hello'));
      assert.deepEqual([server.connectionCount, states], [1, []]);
      assert.equal(await shownName(address, transport), 'renewed');
    });
  }

  it('refuses one that cannot be used, and goes on with the old one', NEEDS_QUIC, async () => {
    await using server = createServer('auto');
    const address = await server.listen('127.0.0.1:0');
    const { node, expired } = certificates;
    await assert.rejects(
      server.updateCertificate({ cert: node.cert, key: expired.key }),
      rejection('INVALID_ARGUMENT', /does not belong/),
    );
    await assert.rejects(
      server.updateCertificate({ cert: 'nonsense', key: node.key }),
      rejection('INVALID_ARGUMENT', /no PEM certificate/),
    );
    assert.equal(await shownName(address), 'test node');
    await using client = await Client.connect(address, { ca: certificates.authority.cert, transport: 'quic' });
    await client.callRaw('Echo.bytes', Buffer.from('hello'));
  });

  it('must listen for it', async () => {
    await using server = createServer('tls');
    await assert.rejects(
      server.updateCertificate(certificates.node),
      rejection('FAILED_PRECONDITION', /while it listens/),
    );
  });
});
