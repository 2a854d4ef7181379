import assert from 'node:assert/strict';
import { randomBytes, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect as connectTcp, createServer, type Server, type Socket } from 'node:net';
import { Duplex, PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { afterEach, before, describe, it } from 'node:test';
import { connect as connectTls, TLSSocket } from 'node:tls';
import type { Connection } from '../../../src/base/interfaces/transport.ts';
import { parseAddress } from '../../../src/base/util/address.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { CloseRecordCodec } from '../../../src/transports/tls/tls-close-record.ts';
import { tlsTransport } from '../../../src/transports/tls/tls-transport.ts';
import { testAddressFamilies } from '../../integration/transports/conformance/address-families.ts';
import { ALPN, connectOrEnd, rejection, TransportBench } from '../../integration/transports/conformance/bench.ts';
import { exchange, exchangeOne, readBytes } from '../../integration/transports/conformance/exchange.ts';
import { RecordClient } from '../../support/record-client.ts';
import { createIntermediateAuthority, createSelfSigned } from '../../support/test-certificates.ts';
import { watchConnection, within } from '../../support/watched-connection.ts';

/** A client sends the first in its ClientHello, and no name for the second. */
const SERVER_NAMES = ['localhost', '127.0.0.1'];
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1';

/** What TLS on TCP alone may meet: foreign peers, junk, silence, and sockets that are cut. */
describe('transport tls', () => {
  const bench = new TransportBench();
  before(() =>
    bench.prepare(async () => ({
      transport: tlsTransport(),
      withoutTls: undefined,
      startRemoteEcho: () => Promise.reject(new Error('not used here')),
    })),
  );
  afterEach(() => bench.closeAll());

  /** A TLS client that knows nothing of RpcNet. */
  const connectForeign = async (
    address: string,
    options: { ALPNProtocols?: string[]; maxVersion?: 'TLSv1.2'; cert?: string; key?: string; ecdhCurve?: string } = {},
  ): Promise<TLSSocket> => {
    const { host, port } = parseAddress(address)!;
    const ca = bench.certificates.authority.cert;
    const socket = connectTls({ host, port, ca, servername: 'localhost', ALPNProtocols: [ALPN], ...options });
    socket.on('error', () => undefined);
    await once(socket, 'secureConnect');
    return socket;
  };

  const connectRecords = (address: string): Promise<RecordClient> =>
    RecordClient.connect(parseAddress(address)!.port, { ca: bench.certificates.authority.cert, ALPNProtocols: [ALPN] });

  it('goes on while junk and silent sockets come to its port', async () => {
    const listener = await bench.listen();
    const { connection } = await bench.connectAndWatch(listener.address);
    const { port } = parseAddress(listener.address)!;
    const junk = await Promise.all(Array.from({ length: 60 }, (_, index) => sendJunk(port, index)));
    await within(
      20_000,
      'the last echo',
      exchange(connection, { lanes: 1, messages: 200, inFlight: 32, maxBytes: 20_000 }),
    );
    const late = await bench.connectAndWatch(listener.address);
    await exchangeOne(late.connection);
    for (const socket of junk) socket.destroy();
  });

  it('keeps no junk that a server sends while the client closes', async (t) => {
    const { authority, node } = bench.certificates;
    const accepted = new Deferred<Socket>();
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      const wire = new Duplex({ read: () => undefined, write: (bytes, _, done) => socket.write(bytes, done) });
      socket.on('data', (bytes) => wire.push(bytes)).on('error', () => undefined);
      new TLSSocket(wire, { isServer: true, ...node, ALPNProtocols: [ALPN] }).on('error', () => undefined);
      accepted.resolve(socket);
    });
    t.after(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as AddressInfo;
    const connection = await tlsTransport().connect(`127.0.0.1:${port}`, { alpn: ALPN, ca: authority.cert });
    connection.close(0, 'done');
    const socket = await accepted.promise;
    const junk = Buffer.alloc(2 ** 20, 'x');
    while (!socket.destroyed) await new Promise((resolve) => socket.write(junk, resolve));
    assert.ok(socket.bytesWritten < 32 * 2 ** 20, `${socket.bytesWritten} bytes were taken`);
  });

  it('drops sockets from one address above the limit, also when they never begin TLS, until one closes', async () => {
    const listener = await bench.listen({ maxConnectionsPerAddress: 2 });
    const { port } = parseAddress(listener.address)!;
    const silent = [connectTcp(port, '127.0.0.1'), connectTcp(port, '127.0.0.1')];
    await Promise.all(silent.map((socket) => once(socket, 'connect')));
    await assert.rejects(bench.connect(listener.address), rejection('UNAVAILABLE', /./));
    for (const socket of silent) socket.destroy();
    let connection: Connection | undefined;
    const connect = async (): Promise<void> => {
      while (connection === undefined) connection = await bench.connect(listener.address).catch(() => undefined);
    };
    await within(5_000, 'room', connect());
    connection?.close(0, 'done');
  });

  it('reads certificates without the method of Node.js that leaks their chain', async (t) => {
    const { authority, otherAuthority, node } = bench.certificates;
    const leaking = t.mock.method(TLSSocket.prototype, 'getPeerX509Certificate');
    const listener = await bench.listen({ ca: authority.cert, clientAuth: 'require' });
    const connection = await tlsTransport().connect(listener.address, { alpn: ALPN, ca: authority.cert, ...node });
    const stranger = await connectForeign(listener.address, await otherAuthority.issue({}));
    await within(5_000, 'the refusal', once(stranger, 'data'));
    stranger.destroy();
    connection.close(0, '');
    assert.equal(leaking.mock.callCount(), 0);
  });

  it('refuses a client whose certificate has unreadable names', async () => {
    const { authority, node } = bench.certificates;
    const listener = await bench.listen({ ca: authority.cert, clientAuth: 'require' });
    const der = Buffer.from(new X509Certificate(node.cert).raw);
    // The list after the identifier of subjectAltName gets another tag.
    der[der.indexOf(0x30, der.indexOf('0603551d11', 0, 'hex'))] = 0x04;
    const socket = await connectForeign(listener.address, { cert: new X509Certificate(der).toString(), key: node.key });
    const codec = new CloseRecordCodec(socket);
    const [bytes] = await within(5_000, 'the refusal', once(socket, 'data'));
    assert.equal(codec.decode(bytes)?.isTlsRefusal, true);
    socket.destroy();
  });

  it('accepts a chain of twenty certificates, at both sides', async () => {
    const { node, authority, otherAuthority } = bench.certificates;
    const identity = { ca: authority.cert, key: node.key, cert: node.cert + `\n${otherAuthority.cert}`.repeat(19) };
    const listener = await bench.listen({ ...identity, clientAuth: 'require' });
    await exchangeOne((await bench.connectAndWatch(listener.address, identity)).connection);
  });

  it('survives a client whose forged certificate has a very long OID', async () => {
    const { cert, key } = await createSelfSigned([], 'CN=intermediate', `1.2${'.3'.repeat(600)}`);
    const der = Buffer.from(new X509Certificate(cert).raw);
    // With another subject, it claims to be issued by the intermediate.
    der.write('X', der.lastIndexOf('intermediate'));
    const forged = { cert: new X509Certificate(der).toString(), key };
    for (const ca of [
      bench.certificates.authority,
      await createIntermediateAuthority(),
      await createIntermediateAuthority(SERVER_AUTH),
    ]) {
      const { address } = await bench.listen({ ca: ca.cert, clientAuth: 'request' });
      for (const serverName of SERVER_NAMES)
        await assert.rejects(
          connectOrEnd(bench.connect(address, { ...forged, serverName })),
          rejection('UNAUTHENTICATED', /rejected/),
        );
    }
  });

  it('survives a server that adds an unsigned certificate with a very long OID to its chain', async () => {
    const { authority, node } = bench.certificates;
    const name = new X509Certificate(authority.cert).subject.replaceAll('\n', ', ');
    const unsigned = await createSelfSigned([], name, `1.2${'.3'.repeat(600)}`);
    const listener = await bench.listen({ cert: `${node.cert}\n${unsigned.cert}` });
    await exchangeOne((await bench.connectAndWatch(listener.address)).connection);
  });

  it('loses nothing of 30,000 records of one byte, also across a pause', async () => {
    const accepted = new Deferred<Connection>();
    const client = await connectRecords((await bench.listen({ onConnection: accepted.resolve })).address);
    const done = new Deferred<void>();
    let bytes = 0;
    watchConnection(await accepted.promise, (lane) =>
      readBytes(lane, ({ length }) => {
        if (bytes === 0) {
          lane.pause?.();
          setTimeout(() => lane.resume?.(), 100);
        }
        bytes += length;
        if (bytes === 30_000) done.resolve();
      }),
    );
    client.socket.write(Buffer.concat(Array.from({ length: 30_000 }, () => client.data([0]))));
    await within(20_000, 'all records', done.promise);
    client.socket.destroy();
  });

  it('reads on after key updates', async () => {
    const accepted = new Deferred<Connection>();
    const client = await connectRecords((await bench.listen({ onConnection: accepted.resolve })).address);
    const read = new Deferred<Uint8Array>();
    watchConnection(await accepted.promise, (lane) => readBytes(lane, read.resolve));
    client.socket.end(Buffer.concat([...Array.from({ length: 30 }, () => client.keyUpdate()), client.data([7])]));
    assert.deepEqual([...(await within(5_000, 'the data', read.promise))], [7]);
  });

  for (const serverName of SERVER_NAMES) {
    it(`trusts an intermediate authority without its root at ${serverName}, also with a new certificate`, async () => {
      const [trusted, other] = [await createIntermediateAuthority(), await createIntermediateAuthority()];
      const listener = await bench.listen({ ca: trusted.cert, clientAuth: 'require' });
      for (let round = 0; round < 2; round++) {
        const { connection } = await bench.connectAndWatch(listener.address, {
          ...(await trusted.issue()),
          serverName,
        });
        await within(5_000, 'the echo', exchangeOne(connection));
        const { cert, key } = await other.issue();
        for (const identity of [
          { cert: cert + other.cert, key },
          { cert, key },
          await trusted.issue({ nowMs: Date.UTC(2020, 0) }),
        ])
          await assert.rejects(
            connectOrEnd(bench.connect(listener.address, { ...identity, serverName })),
            rejection('UNAUTHENTICATED', /rejected/),
          );
        await listener.updateIdentity?.(bench.certificates.node);
      }
    });

    it(`does not trust the clients of an intermediate authority for servers at ${serverName}`, async () => {
      const authority = await createIntermediateAuthority(SERVER_AUTH);
      const { address } = await bench.listen({ ca: authority.cert, clientAuth: 'require' });
      const attempt = bench.connect(address, { ...(await authority.issue()), serverName });
      await assert.rejects(connectOrEnd(attempt), rejection('UNAUTHENTICATED', /rejected/));
    });
  }

  it('trusts a pinned client certificate and no other of its authority, until ca is replaced', async () => {
    const { node, otherAuthority } = bench.certificates;
    const [first, second] = [await otherAuthority.issue(), await otherAuthority.issue()];
    const listener = await bench.listen({ ca: first.cert, clientAuth: 'require' });
    for (const [pinned, other] of [
      [first, second],
      [second, first],
    ] as const) {
      await within(5_000, 'the echo', exchangeOne((await bench.connectAndWatch(listener.address, pinned)).connection));
      await assert.rejects(
        connectOrEnd(bench.connect(listener.address, other)),
        rejection('UNAUTHENTICATED', /rejected/),
      );
      await listener.updateIdentity?.({ ...node, ca: other.cert });
    }
  });

  it('stops reading when junk follows its close, because Node.js would keep all of it', async () => {
    const accepted = new Deferred<Connection>();
    const { socket } = await connectRecords((await bench.listen({ onConnection: accepted.resolve })).address);
    const connection = await accepted.promise;
    socket.allowHalfOpen = true;
    connection.close(0, '');
    const junk = new Array(128).fill(Buffer.alloc(1024 * 1024));
    await assert.rejects(pipeline(junk, socket));
  });

  it('responds to a burst of ClientHellos, and accepts clients beside unfinished handshakes', async (t) => {
    const { address } = await bench.listen();
    const writable = new PassThrough();
    connectTls({ socket: Duplex.from({ readable: new PassThrough(), writable }), ALPNProtocols: [ALPN] });
    const [hello] = (await once(writable, 'data')) as [Buffer];
    const sockets = Array.from({ length: 100 }, () =>
      connectTcp(parseAddress(address)!.port, '127.0.0.1').on('error', () => undefined),
    );
    t.after(() => sockets.map((socket) => socket.destroy()));
    await exchangeOne((await bench.connectAndWatch(address)).connection);
    const responses = sockets.map(async (socket) => {
      socket.write(hello);
      const [bytes] = (await once(socket, 'data')) as [Buffer];
      assert.equal(bytes[0], hello[0], 'a handshake record');
    });
    await within(5_000, 'the responses', Promise.all(responses));
  });

  it('refuses costly key exchanges, also with a new certificate', async () => {
    const listener = await bench.listen();
    for (let round = 0; round < 2; round++) {
      for (const ecdhCurve of ['P-384', 'P-521', 'X448'])
        await assert.rejects(connectForeign(listener.address, { ecdhCurve }));
      for (const ecdhCurve of ['X25519', 'P-521:P-256'])
        (await connectForeign(listener.address, { ecdhCurve })).destroy();
      await listener.updateIdentity?.(bench.certificates.node);
    }
  });

  it('checks certificates although NODE_TLS_REJECT_UNAUTHORIZED is 0', async (t) => {
    const listener = await bench.listen();
    process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0';
    t.after(() => {
      delete process.env.NODE_TLS_REJECT_UNAUTHORIZED;
    });
    const attempt = bench.connect(listener.address, { ca: bench.certificates.otherAuthority.cert });
    await assert.rejects(attempt, rejection('UNAUTHENTICATED', /unknown authority/));
    await assert.rejects(
      bench.connect(listener.address, { serverName: 'elsewhere.example' }),
      rejection('UNAUTHENTICATED', /elsewhere/),
    );
  });

  it('closes its listener soon although silent sockets hold on to it', async () => {
    const listener = await bench.listen();
    const socket = connectTcp(parseAddress(listener.address)!.port, '127.0.0.1');
    socket.on('error', () => undefined);
    await once(socket, 'connect');
    await within(3000, 'the end of the listener', listener.close());
    socket.destroy();
  });

  it('frees its port when it hands over, while its connections continue', async () => {
    const old = await bench.listen();
    const { connection } = await bench.connectAndWatch(old.address);
    old.handOver?.();
    const next = await bench.listen({ address: old.address });
    await exchangeOne(connection);
    await exchangeOne((await bench.connectAndWatch(next.address)).connection);
  });

  it('shows no connection of a client that offers no protocol, and refuses TLS 1.2', async () => {
    let accepted = 0;
    const listener = await bench.listen({
      onConnection: (connection) => {
        accepted += 1;
        watchConnection(connection);
      },
    });
    const withoutProtocol = await connectForeign(listener.address, { ALPNProtocols: [] });
    await within(5000, 'the end', once(withoutProtocol, 'close'));
    await assert.rejects(connectForeign(listener.address, { maxVersion: 'TLSv1.2' }));
    assert.equal(accepted, 0);
  });

  it('calls it a loss when the peer ends without a close, and hears one that follows other bytes', async () => {
    const accepted: Deferred<Connection>[] = [new Deferred(), new Deferred()];
    let count = 0;
    const listener = await bench.listen({ onConnection: (connection) => accepted[count++]!.resolve(connection) });
    (await connectForeign(listener.address)).end();
    const lost = await within(5000, 'onClose', watchConnection(await accepted[0]!.promise).closed);
    assert.deepEqual([lost.code, lost.by], [0, 'network']);
    assert.match(lost.reason, /without a reason/);
    const polite = await connectForeign(listener.address);
    polite.write('some bytes');
    polite.write(new CloseRecordCodec(polite).encode({ code: 42, reason: 'politely', by: 'local' }));
    const { closed } = watchConnection(await accepted[1]!.promise);
    assert.deepEqual(await within(5000, 'onClose', closed), { code: 42, reason: 'politely', by: 'remote' });
    polite.destroy();
  });

  for (const reason of ['', 'r'.repeat(255)])
    it(`hears a close with a reason of ${reason.length} bytes in one chunk with data, as Bun delivers it`, async () => {
      const accepted = new Deferred<Connection>();
      const listener = await bench.listen({ onConnection: (connection) => accepted.resolve(connection) });
      const socket = await connectForeign(listener.address);
      const data = Buffer.alloc(1_000, 7);
      socket.end(Buffer.concat([data, new CloseRecordCodec(socket).encode({ code: 42, reason, by: 'local' })]));
      const received: Uint8Array[] = [];
      const { closed } = watchConnection(await accepted.promise, (lane) =>
        readBytes(lane, (bytes) => received.push(bytes)),
      );
      assert.deepEqual(await within(5000, 'onClose', closed), { code: 42, reason, by: 'remote' });
      assert.deepEqual(Buffer.concat(received), data);
    });

  it('takes the close of another connection for data', async () => {
    const accepted = new Deferred<Connection>();
    const listener = await bench.listen({ onConnection: (connection) => accepted.resolve(connection) });
    const [first, second] = [await connectForeign(listener.address), await connectForeign(listener.address)];
    const replayed = new CloseRecordCodec(second).encode({ code: 42, reason: 'forged', by: 'local' });
    first.write(replayed);
    const received = new Deferred<Uint8Array>();
    watchConnection(await accepted.promise, (lane) => readBytes(lane, received.resolve));
    assert.deepEqual(await within(5000, 'the bytes', received.promise), replayed);
    for (const socket of [first, second]) socket.destroy();
  });

  it('delivers what was written right before the close, then its code and reason, whichever side closes', async () => {
    for (const pieces of [[0], [1], [16_384, 1], [16_385], [3_000_000], [100, 70_000, 20]]) {
      for (const closer of ['client', 'server'] as const) {
        const accepted = new Deferred<Connection>();
        const listener = await bench.listen({ onConnection: (connection) => accepted.resolve(connection) });
        const client = await bench.connect(listener.address);
        const [near, far] = closer === 'client' ? [client, await accepted.promise] : [await accepted.promise, client];
        let count = 0;
        const { closed } = watchConnection(far, (lane) =>
          readBytes(lane, (bytes) => {
            count += bytes.length;
          }),
        );
        const lane = near.openLane();
        for (const size of pieces) lane.write(Buffer.alloc(size));
        near.close(7, 'that was all');
        assert.deepEqual(await within(5000, 'the end', closed), { code: 7, reason: 'that was all', by: 'remote' });
        assert.equal(
          count,
          pieces.reduce((sum, size) => sum + size, 0),
        );
      }
    }
  });

  it('says what is wrong with a port that does not speak TLS, and gives up on one that says nothing', async () => {
    const silent = await listenTcp(() => undefined);
    const plain = await listenTcp((socket) => socket.end('220 mail.example ESMTP\r\n'));
    const resetting = await listenTcp((socket) => socket.resetAndDestroy());
    try {
      const nothing = bench.connect(silent.address, { connectTimeoutMs: 200 });
      await assert.rejects(nothing, rejection('UNAVAILABLE', /Nothing answered at 127\.0\.0\.1:\d+ within 200 ms/));
      await assert.rejects(bench.connect(plain.address), rejection('FAILED_PRECONDITION', /does not speak TLS 1\.3/));
      await assert.rejects(
        bench.connect(resetting.address),
        rejection('UNAVAILABLE', /closed the connection during the handshake/),
      );
    } finally {
      for (const { server } of [silent, plain, resetting]) server.close();
    }
  });

  testAddressFamilies(bench);

  it('marks a refusal of the client certificate as one of TLS, on a resumed session too', async () => {
    const { authority, stranger } = bench.certificates;
    const listener = await bench.listen({ ca: authority.cert, clientAuth: 'request' });
    for (let i = 0; i < 3; i++)
      await assert.rejects(
        connectOrEnd(bench.connect(listener.address, stranger)),
        rejection('UNAUTHENTICATED', /unknown certificate authority/),
      );
  });
});

async function sendJunk(port: number, index: number): Promise<Socket> {
  const socket = connectTcp(port, '127.0.0.1');
  socket.on('error', () => undefined);
  await once(socket, 'connect');
  // Every third says nothing, every third begins as TLS does.
  if (index % 3 === 1) socket.write(randomBytes(1 + index * 40));
  if (index % 3 === 2) socket.end(Buffer.concat([Buffer.from([22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3]), randomBytes(500)]));
  return socket;
}

async function listenTcp(onSocket: (socket: Socket) => void): Promise<{ server: Server; address: string }> {
  const server = createServer((socket) => {
    socket.on('error', () => undefined);
    onSocket(socket);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const bound = server.address();
  assert.ok(bound !== null && typeof bound === 'object');
  return { server, address: `127.0.0.1:${bound.port}` };
}
