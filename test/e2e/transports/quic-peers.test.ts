import assert from 'node:assert/strict';
import { sign, X509Certificate } from 'node:crypto';
import { createSocket } from 'node:dgram';
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import { afterEach, before, describe, it, type TestContext } from 'node:test';
import type { CloseInfo, Connection } from '../../../src/base/interfaces/transport.ts';
import { parseAddress } from '../../../src/base/util/address.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { QuicConnection } from '../../../src/transports/quic/quic-connection.ts';
import { loadEngine, QuicSocket } from '../../../src/transports/quic/quic-engine.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { testAddressFamilies } from '../../integration/transports/conformance/address-families.ts';
import { rejection, TransportBench } from '../../integration/transports/conformance/bench.ts';
import { exchange, exchangeOne } from '../../integration/transports/conformance/exchange.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';
import { hostileDatagrams } from '../../support/hostile-datagrams.ts';
import { startUdpProxy } from '../../support/udp-proxy.ts';
import { watchConnection, within } from '../../support/watched-connection.ts';

/** What QUIC alone may meet: junk, bad networks, IPv6, refusals that come late. `native/src/engine/tests` has peers that are not RpcNet. */
describe('transport quic', () => {
  const bench = new TransportBench();
  before(() =>
    bench.prepare(async () => ({
      transport: quicTransport(),
      withoutTls: undefined,
      startRemoteEcho: () => Promise.reject(new Error('not used here')),
    })),
  );
  afterEach(() => bench.closeAll());

  it('serves old and new clients while strangers flood its port', async () => {
    const listener = await bench.listen();
    const { connection } = await bench.connectAndWatch(listener.address);
    const flood = await floodPort(parseAddress(listener.address)!.port);
    try {
      await within(
        20_000,
        'the last echo',
        exchange(connection, { lanes: 4, messages: 400, inFlight: 32, maxBytes: 50_000 }),
      );
      const late = await bench.connectAndWatch(listener.address);
      await exchangeOne(late.connection);
    } finally {
      assert.ok((await flood.stop()) > 1_000, 'there was a flood');
    }
  });

  /** The engine's options with a correctly signed certificate whose subject is not UTF-8. */
  const unreadable = () => {
    const { authority, node } = bench.certificates;
    const der = Buffer.from(new X509Certificate(node.cert).raw);
    const name = der.indexOf('test node');
    der[name - 2] = 0x0c;
    der[name] = 0xff;
    const signedEnd = 8 + der.readUInt16BE(6);
    // Behind the algorithm and the head of a bit string. Signatures differ in length.
    const place = der.subarray(signedEnd + 15);
    let signature = Buffer.alloc(0);
    while (signature.length !== place.length) signature = sign('sha256', der.subarray(4, signedEnd), authority.key);
    place.set(signature);
    const cert = Buffer.from(`-----BEGIN CERTIFICATE-----\n${der.toString('base64')}\n-----END CERTIFICATE-----\n`);
    return {
      cert,
      key: Buffer.from(node.key),
      ca: Buffer.from(authority.cert),
      alpn: 'test',
      idleTimeoutMs: 5_000,
      mtu: 1_452,
    };
  };

  it('refuses a client whose certificate Node.js cannot read', async (t) => {
    const listener = await bench.listen({ ca: bench.certificates.authority.cert, clientAuth: 'require', alpn: 'test' });
    const socket = new QuicSocket({ host: '127.0.0.1', port: 0, isShared: false });
    t.after(() => socket.close(''));
    const closed = new Deferred<CloseInfo>();
    const connection = new QuicConnection(socket, { id: socket.newId(), peer: listener, onEnded: () => undefined });
    connection.setHandler({ onLane: () => undefined, onClose: closed.resolve });
    const { QuicIdentity } = loadEngine();
    socket.engine.connect(
      connection.id,
      new QuicIdentity(unreadable()),
      '127.0.0.1',
      parseAddress(listener.address)!.port,
      'localhost',
    );
    socket.flush();
    assert.equal((await within(5_000, 'the refusal', closed.promise)).by, 'remote');
  });

  it('refuses a server whose certificate Node.js cannot read', async (t) => {
    const socket = new QuicSocket({ host: '127.0.0.1', port: 0, isShared: false });
    t.after(() => socket.close(''));
    socket.engine.serve({ ...unreadable(), clientAuth: 'none', maxConnections: 1 });
    await assert.rejects(bench.connectAndWatch(`127.0.0.1:${socket.engine.port}`, { alpn: 'test' }), {
      code: 'UNAUTHENTICATED',
      message: /malformed/,
    });
  });

  it('keeps nothing of a socket that was closed', async () => {
    const open = (): WeakRef<QuicSocket> => {
      const socket = new QuicSocket({ host: '127.0.0.1', port: 0, isShared: false });
      setImmediate(() => socket.close(''));
      return new WeakRef(socket);
    };
    const socket = open();
    const collect = garbageCollector();
    await within(
      5_000,
      'the end of the socket',
      (async () => {
        while (socket.deref() !== undefined) {
          await new Promise((resolve) => setTimeout(resolve, 10));
          collect();
        }
      })(),
    );
  });

  it('serves 1,000 connections at once', async () => {
    const options = { idleTimeoutMs: 120_000 };
    const listener = await bench.listen(options);
    const clients: Connection[] = [];
    while (clients.length < 1_000) {
      const opened = await Promise.all(
        Array.from({ length: 50 }, () => bench.connectAndWatch(listener.address, options)),
      );
      clients.push(...opened.map(({ connection }) => connection));
    }
    const echoes = clients.map((client) => exchange(client, { lanes: 1, messages: 2, inFlight: 1, maxBytes: 2_000 }));
    await within(60_000, 'all echoes', Promise.all(echoes));
  });

  it('ends by the idle timeout where nothing passes any more, on both sides', async () => {
    const accepted = new Deferred<Connection>();
    const listener = await bench.listen({
      idleTimeoutMs: 800,
      onConnection: (connection) => accepted.resolve(connection),
    });
    const proxy = await startUdpProxy(parseAddress(listener.address)!.port, seededRandom(1));
    try {
      const client = await bench.connectAndWatch(proxy.address, { idleTimeoutMs: 800 });
      const server = watchConnection(await accepted.promise);
      proxy.setBlocked(true);
      const ends = await within(5000, 'both ends', Promise.all([client.closed, server.closed]));
      for (const end of ends)
        assert.deepEqual(end, {
          code: 0,
          reason: 'received nothing from the peer within the idle timeout',
          by: 'network',
        });
    } finally {
      await proxy.close();
    }
  });

  testAddressFamilies(bench);

  it('tries the other addresses of a name when the first is silent', async (context) => {
    nameAddresses(context, ['::1', '127.0.0.2']);
    const listener = await bench.listen({ address: '[::1]:0' });
    const { port } = parseAddress(listener.address)!;
    const { connection } = await bench.connectAndWatch(`many.test:${port}`);
    await exchangeOne(connection);
    assert.equal(connection.peer.address, `[::1]:${port}`);
  });

  it('tells what TLS said at one address of a name rather than that another is silent', async (context) => {
    nameAddresses(context, ['127.0.0.2', '127.0.0.1']);
    const listener = await bench.listen();
    const { port } = parseAddress(listener.address)!;
    const attempt = bench.connect(`many.test:${port}`, {
      ca: bench.certificates.otherAuthority.cert,
      connectTimeoutMs: 600,
    });
    await assert.rejects(
      attempt,
      rejection('UNAUTHENTICATED', /many\.test:\d+ \(127\.0\.0\.1:\d+\) failed: .*unknown authority/),
    );
  });

  it('fails with UNAVAILABLE for a host name without an address', async () => {
    await assert.rejects(
      bench.connect('no-such-host.invalid:61000'),
      rejection('UNAVAILABLE', /no-such-host\.invalid has no address/),
    );
  });

  it('says that the server rejected the handshake, even when it does so after connecting', async () => {
    const { authority, stranger } = bench.certificates;
    const listener = await bench.listen({ ca: authority.cert, clientAuth: 'require' });
    let late = 0;
    for (const identity of [{}, stranger, {}, stranger]) {
      const attempt = bench.connect(listener.address, identity);
      // The verdict can overtake the news that the handshake is complete.
      const connection = await attempt.catch(rejection('UNAUTHENTICATED', /./));
      if (typeof connection === 'boolean') continue;
      late += 1;
      const { code, by, isTlsRefusal } = await within(5000, 'onClose', watchConnection(connection).closed);
      assert.deepEqual({ code, by, isTlsRefusal }, { code: 0, by: 'remote', isTlsRefusal: true });
    }
    assert.ok(late > 0, 'connecting never resolved: the late refusal was not seen');
  });
});

/** Lets the name `many.test` have these addresses for the length of a test. */
function nameAddresses(context: TestContext, addresses: readonly string[]): void {
  const found = addresses.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }));
  context.mock.method(dns, 'lookup', () => Promise.resolve(found));
  syncBuiltinESMExports();
  context.after(() => {
    context.mock.restoreAll();
    syncBuiltinESMExports();
  });
}

/** Sends hostile datagrams to a port of 127.0.0.1, some in each turn of the event loop, until it is stopped. Then gives how many. */
async function floodPort(port: number): Promise<{ stop(): Promise<number> }> {
  const hostile = await hostileDatagrams(400);
  const socket = createSocket('udp4');
  socket.on('error', () => undefined);
  await new Promise<void>((resolve) => socket.connect(port, '127.0.0.1', resolve));
  let sent = 0;
  let isStopped = false;
  const send = (datagrams: number): void => {
    if (isStopped) return;
    for (let i = 0; i < datagrams; i++) socket.send(hostile[sent++ % hostile.length] as Buffer);
    setImmediate(send, 20);
  };
  send(1_000);
  return {
    stop: async () => {
      isStopped = true;
      await new Promise<void>((resolve) => socket.close(resolve));
      return sent;
    },
  };
}
