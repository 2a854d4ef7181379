import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net';
import { afterEach, before, describe, it } from 'node:test';
import { TLSSocket } from 'node:tls';
import type {
  Connection,
  ConnectOptions,
  Listener,
  ListenOptions,
  Transport,
} from '../../../src/base/interfaces/transport.ts';
import { parseAddress } from '../../../src/base/util/address.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { expiryOf } from '../../../src/transports/certs/peer-certificate.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { tlsTransport } from '../../../src/transports/tls/tls-transport.ts';
import { ALPN, closeNewestFirst, connectOrEnd, rejection } from '../../integration/transports/conformance/bench.ts';
import { echoFrames, exchangeOne } from '../../integration/transports/conformance/exchange.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';
import { watchConnection } from '../../support/watched-connection.ts';

for (const createTransport of HAS_QUIC ? [tlsTransport, quicTransport] : [tlsTransport]) {
  const { name } = createTransport();

  describe(`session tickets on ${name}`, () => {
    let certificates: TestCertificates;
    const open: { close: () => unknown }[] = [];
    before(async () => {
      certificates = await createTestCertificates();
    });
    afterEach(() => closeNewestFirst(open));

    const listen = async (options: Partial<ListenOptions> = {}): Promise<Listener> => {
      const { cert, key } = certificates.node;
      const listener = await createTransport().listen({
        address: '127.0.0.1:0',
        alpn: ALPN,
        cert,
        key,
        onConnection: echoFrames,
        ...options,
      });
      open.push(listener);
      return listener;
    };
    /** Connects and exchanges something, so that the tickets have come. */
    const use = async (
      transport: Transport,
      address: string,
      options: Partial<ConnectOptions> = {},
    ): Promise<Connection> => {
      const connection = await transport.connect(address, { alpn: ALPN, ca: certificates.authority.cert, ...options });
      watchConnection(connection);
      open.push({ close: () => connection.close(0, '') });
      await exchangeOne(connection);
      await new Promise((resolve) => setTimeout(resolve, 30));
      return connection;
    };

    if (name === 'tls') {
      it('resume the session of the same server, name, ca and certificate, and of no other', async () => {
        const { authority, otherAuthority, node } = certificates;
        const listener = await listen();
        const transport = tlsTransport();
        assert.equal((await use(transport, listener.address)).isResumed, false);
        for (let i = 0; i < 3; i++) {
          const { isResumed, peer } = await use(transport, listener.address);
          assert.deepEqual(
            [isResumed, peer.certificate?.commonName],
            [true, 'test node'],
            'it still says who the server is',
          );
        }
        assert.equal((await use(transport, listener.address, node)).isResumed, false);
        assert.equal(
          (await use(transport, listener.address, { ca: authority.cert + otherAuthority.cert })).isResumed,
          false,
        );
        assert.equal((await use(tlsTransport(), listener.address)).isResumed, false);
      });

      it('are worth nothing after the server has another certificate', async () => {
        const listener = await listen();
        const transport = tlsTransport();
        await use(transport, listener.address);
        assert.equal((await use(transport, listener.address)).isResumed, true);
        await listener.updateIdentity?.(await certificates.authority.issue({ commonName: 'renewed' }));
        const after = await use(transport, listener.address);
        assert.deepEqual([after.isResumed, after.peer.certificate?.commonName], [false, 'renewed']);
      });

      it('that come late do not let their server pass for the next one at its address', async (t) => {
        const first = await listen();
        const second = await listen(await certificates.authority.issue({ commonName: 'second' }));
        const proxy = await startProxy();
        open.push(proxy);
        const transport = tlsTransport();
        proxy.route(first);
        await use(transport, proxy.address);
        const checks = t.mock.method(TLSSocket.prototype, 'isSessionReused');
        await use(transport, proxy.address);
        const resumed = checks.mock.calls[0]?.this as TLSSocket;
        proxy.route(second);
        await use(transport, proxy.address);
        // A server on Node.js sends no ticket on a resumed session, but any other may, at any time.
        resumed.emit('session', resumed.getSession());
        proxy.route(first);
        const { isResumed, peer } = await use(transport, proxy.address);
        assert.deepEqual([isResumed, peer.certificate?.commonName], [true, 'test node']);
      });

      it('are worth nothing after the certificate of the server has expired', async (t) => {
        const listener = await listen();
        const transport = tlsTransport();
        for (let i = 0; i < 2; i++) await use(transport, listener.address);
        const later = Date.now() + 400 * DAY_MS;
        // OpenSSL goes by the real time, so that a full handshake still succeeds.
        t.mock.method(Date, 'now', () => later);
        assert.equal((await use(transport, listener.address)).isResumed, false);
      });

      it('do not let a client in after its certificate has expired', async (t) => {
        const { authority } = certificates;
        const listener = await listen({ ca: authority.cert, clientAuth: 'require' });
        const transport = tlsTransport();
        const client = await authority.issue({ isClient: true, days: 10 });
        for (let i = 0; i < 2; i++) await use(transport, listener.address, client);
        const later = Date.now() + 20 * DAY_MS;
        t.mock.method(Date, 'now', () => later);
        const attempt = transport.connect(listener.address, { alpn: ALPN, ca: authority.cert, ...client });
        await assert.rejects(connectOrEnd(attempt), rejection('UNAUTHENTICATED', /expired/));
      });

      it('show the certificate of the client on a resumed session', async () => {
        const seen: (string | undefined)[] = [];
        const listener = await listen({
          ca: certificates.authority.cert,
          clientAuth: 'require',
          onConnection: (connection) => {
            seen.push(`${connection.isResumed} ${connection.peer.certificate?.commonName}`);
            echoFrames(connection);
          },
        });
        const transport = tlsTransport();
        for (let i = 0; i < 3; i++) await use(transport, listener.address, certificates.node);
        assert.deepEqual(seen, ['false test node', 'true test node', 'true test node']);
      });
    }

    it('do not spare a server the check by another ca', async () => {
      const { otherAuthority } = certificates;
      const listener = await listen();
      const transport = createTransport();
      for (let i = 0; i < 2; i++) await use(transport, listener.address);
      const attempt = transport.connect(listener.address, { alpn: ALPN, ca: otherAuthority.cert });
      await assert.rejects(attempt, rejection('UNAUTHENTICATED', /unknown authority/));
      const renamed = transport.connect(listener.address, {
        alpn: ALPN,
        ca: certificates.authority.cert,
        serverName: 'elsewhere.example',
      });
      await assert.rejects(renamed, rejection('UNAUTHENTICATED', /elsewhere\.example/));
    });

    it('do not spare a client the check of its certificate', async () => {
      const { authority, node, stranger } = certificates;
      const good = new Deferred<string | undefined>();
      const listener = await listen({
        ca: authority.cert,
        clientAuth: 'require',
        onConnection: (connection) => {
          good.resolve(connection.peer.certificate?.commonName);
          echoFrames(connection);
        },
      });
      const transport = createTransport();
      await use(transport, listener.address, node);
      for (let i = 0; i < 3; i++) {
        const attempt = transport.connect(listener.address, { alpn: ALPN, ca: authority.cert, ...stranger });
        await assert.rejects(connectOrEnd(attempt), rejection('UNAUTHENTICATED', /unknown certificate authority/));
        const bare = transport.connect(listener.address, { alpn: ALPN, ca: authority.cert });
        await assert.rejects(connectOrEnd(bare), rejection('UNAUTHENTICATED', /certificate is required/));
      }
      assert.equal(await good.promise, 'test node');
    });

    it('do not spare a client the check of the date', async (context) => {
      const { authority, node } = certificates;
      const listener = await listen({ ca: authority.cert, clientAuth: 'require' });
      const transport = createTransport();
      await use(transport, listener.address, node);
      context.mock.method(Date, 'now', () => expiryOf(new X509Certificate(node.cert)) + 1);
      const attempt = transport.connect(listener.address, { alpn: ALPN, ca: authority.cert, ...node });
      await assert.rejects(connectOrEnd(attempt), rejection('UNAUTHENTICATED', /certificate expired/));
    });

    it('of a server that has started anew are no hindrance', async () => {
      const listener = await listen();
      const transport = createTransport();
      await use(transport, listener.address);
      await listener.close();
      const again = await listen({ address: listener.address });
      await use(transport, again.address);
      await use(transport, again.address);
    });
  });
}

/** One TCP address for several servers. New connections go to the one that was last passed to `route`. */
async function startProxy(): Promise<{ readonly address: string; route(listener: Listener): void; close(): void }> {
  let port = 0;
  const server = createServer((front) => {
    const back = connectTcp(port, '127.0.0.1');
    front.on('error', () => back.destroy());
    back.on('error', () => front.destroy());
    front.pipe(back).pipe(front);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    route(listener) {
      port = parseAddress(listener.address)!.port;
    },
    close: () => void server.close(),
  };
}

const DAY_MS = 86_400_000;
