import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect as connectTcp, createServer } from 'node:net';
import { after, before, describe, it } from 'node:test';
import type { Connection, Listener, Transport } from '../../../src/base/interfaces/transport.ts';
import { parseAddress } from '../../../src/base/util/address.ts';
import { Client, RpcError, Server } from '../../../src/index.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { autoTransport } from '../../../src/transports/auto/auto-transport.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { tlsTransport } from '../../../src/transports/tls/tls-transport.ts';
import { ALPN, closeNewestFirst, rejection } from '../../integration/transports/conformance/bench.ts';
import { echoFrames, exchangeOne } from '../../integration/transports/conformance/exchange.ts';
import { startScenario } from '../../support/child-scenario.ts';
import { freePorts } from '../../support/free-ports.ts';
import type { NoEngineInput, NoEngineOutput } from '../../support/no-engine-process.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { startUdpProxy } from '../../support/udp-proxy.ts';
import { watchConnection } from '../../support/watched-connection.ts';

/** A TLS server on a TCP port whose UDP port takes every datagram and answers none. */
interface BlackHole {
  readonly listener: Listener;
  readonly datagrams: () => number;
  close(): Promise<void>;
}

const NEEDS_CLOSED_PORTS = {
  skip: NEEDS_QUIC.skip || (process.platform !== 'linux' && 'only Linux reports a closed UDP port'),
};

describe('transport auto', () => {
  let certificates: TestCertificates;
  const open: { close: () => unknown }[] = [];
  before(async () => {
    certificates = await createTestCertificates();
  });
  after(() => closeNewestFirst(open));

  const blackHole = async (): Promise<BlackHole> => {
    const { cert, key } = certificates.node;
    const port = await freePort();
    const listener = await tlsTransport().listen({
      address: `127.0.0.1:${port}`,
      alpn: ALPN,
      cert,
      key,
      onConnection: echoFrames,
    });
    const hole = await swallow(port);
    const made = {
      listener,
      datagrams: hole.datagrams,
      close: async () => void (await Promise.all([listener.close(), hole.close()])),
    };
    open.push(made);
    return made;
  };
  const connect = async (transport: Transport, address: string): Promise<Connection> => {
    const connection = await transport.connect(address, { alpn: ALPN, ca: certificates.authority.cert });
    watchConnection(connection);
    open.push({ close: () => connection.close(0, '') });
    return connection;
  };

  // This test comes first, because a process logs the line only once, and on macOS the first Server does.
  it('is TLS alone, with a line in the log, where the QUIC engine has no binary', async () => {
    const missing = (): Promise<never> =>
      Promise.reject(new RpcError('FAILED_PRECONDITION', 'no binary', { details: { reason: 'quicUnavailable' } }));
    const quic: Transport = { name: 'quic', listen: missing, connect: missing };
    const warnings: string[] = [];
    const silent = (): void => undefined;
    const logger = {
      debug: silent,
      info: silent,
      error: silent,
      warn: (message: string) => void warnings.push(message),
    };
    const transport = autoTransport({ quic, logger });
    const { cert, key } = certificates.node;
    const listener = await transport.listen({
      address: '127.0.0.1:0',
      alpn: ALPN,
      cert,
      key,
      onConnection: echoFrames,
    });
    open.push(listener);
    for (let i = 0; i < 2; i++) {
      const connection = await connect(transport, listener.address);
      assert.equal(connection.protocol, 'tls');
    }
    assert.deepEqual(warnings, ['calls use TLS here, because QUIC is not available']);
    const { address } = listener;
    await listener.close();
    await assert.rejects(
      connect(autoTransport({ quic, logger }), address),
      rejection('UNAVAILABLE', /nothing listens there/),
    );
  });

  it('takes QUIC where both answer', NEEDS_QUIC, async () => {
    const { cert, key } = certificates.node;
    const listener = await autoTransport().listen({
      address: '127.0.0.1:0',
      alpn: ALPN,
      cert,
      key,
      onConnection: echoFrames,
    });
    open.push(listener);
    assert.equal((await connect(autoTransport({ headStartMs: 4000 }), listener.address)).protocol, 'quic');
    assert.equal((await connect(quicTransport(), listener.address)).protocol, 'quic');
    assert.equal((await connect(tlsTransport(), listener.address)).protocol, 'tls');
  });

  it(
    'falls back to TLS where UDP is swallowed, goes there first the next time, and tries QUIC again later',
    NEEDS_QUIC,
    async (t) => {
      const hole = await blackHole();
      let nowMs = performance.now();
      t.mock.method(performance, 'now', () => nowMs);
      const tried: string[] = [];
      const noting = (inner: Transport): Transport => ({
        ...inner,
        connect(...args) {
          tried.push(inner.name);
          return inner.connect(...args);
        },
      });
      const transport = autoTransport({ quic: noting(quicTransport()), tls: noting(tlsTransport()), rememberMs: 600 });
      for (const [laterMs, first] of [
        [0, 'quic'],
        [599, 'tls'],
        [601, 'quic'],
      ] as const) {
        nowMs += laterMs;
        const startedAt = process.uptime();
        const connection = await connect(transport, hole.listener.address);
        assert.deepEqual([tried.splice(0)[0], connection.protocol], [first, 'tls']);
        if (first === 'quic') assert.ok(process.uptime() - startedAt >= 0.29, 'QUIC had its head start');
        await exchangeOne(connection);
      }
      assert.ok(hole.datagrams() > 0);
    },
  );

  it('finds QUIC again when TLS, remembered as the only way, is gone', NEEDS_QUIC, async () => {
    const hole = await blackHole();
    const { address } = hole.listener;
    const transport = autoTransport();
    assert.equal((await connect(transport, address)).protocol, 'tls');
    await hole.close();
    const { cert, key } = certificates.node;
    const listener = await quicTransport().listen({ address, alpn: ALPN, cert, key, onConnection: echoFrames });
    open.push(listener);
    assert.equal((await connect(transport, address)).protocol, 'quic');
  });

  it('carries calls of a Client with default options where a proxy drops every datagram', async () => {
    const { cert, key } = certificates.node;
    await using server = new Server({ cert, key });
    server.registerRaw('Echo.bytes', (bytes) => bytes);
    const address = await server.listen('127.0.0.1:0');
    const proxy = await startUdpProxy(parseAddress(address)!.port, seededRandom(3), {
      loss: 1,
      port: await freePort(),
    });
    const tcp = await forwardTcp(parseAddress(proxy.address)!.port, parseAddress(address)!.port);
    try {
      await using client = await Client.connect(proxy.address, { ca: certificates.authority.cert });
      for (let i = 0; i < 20; i++) {
        const answer = await client.callRaw('Echo.bytes', Buffer.from(`call ${i}`));
        assert.equal(Buffer.from(answer).toString(), `call ${i}`);
      }
    } finally {
      await server.close({ graceMs: 0 });
      tcp.close();
      await proxy.close();
    }
  });

  it('names both attempts when neither gets through', NEEDS_QUIC, async () => {
    const hole = await swallow(await freePort());
    open.push(hole);
    const attempt = autoTransport().connect(`127.0.0.1:${hole.port}`, {
      alpn: ALPN,
      ca: certificates.authority.cert,
      connectTimeoutMs: 500,
    });
    await assert.rejects(
      attempt,
      rejection('UNAVAILABLE', /over QUIC \(UDP\): Nothing answered.*over TLS \(TCP\): .* refused the connection/),
    );
  });

  it('does not wait for QUIC when both ports are closed', NEEDS_CLOSED_PORTS, async () => {
    const port = await freePort();
    // The engine alone needs more than a second to believe it.
    const attempt = autoTransport().connect(`127.0.0.1:${port}`, { alpn: ALPN, connectTimeoutMs: 1000 });
    await assert.rejects(
      attempt,
      rejection('UNAVAILABLE', /over QUIC \(UDP\): .* nothing listens.*over TLS \(TCP\): .* refused/),
    );
  });

  it('waits for a distant server that has only QUIC, although TCP is refused', NEEDS_QUIC, async () => {
    const { cert, key } = certificates.node;
    const listener = await quicTransport().listen({
      address: '127.0.0.1:0',
      alpn: ALPN,
      cert,
      key,
      onConnection: echoFrames,
    });
    const proxy = await startUdpProxy(parseAddress(listener.address)!.port, seededRandom(3), {
      delayMs: 40,
      port: await freePort(),
    });
    open.push(listener, proxy);
    assert.equal((await connect(autoTransport({ headStartMs: 1 }), proxy.address)).protocol, 'quic');
  });

  it('reaches a server that starts after its UDP port was found closed', NEEDS_CLOSED_PORTS, async () => {
    const { cert, key } = certificates.node;
    const port = await freePort();
    const tls: Transport = {
      ...tlsTransport(),
      async connect(address, options, signal) {
        open.push(await autoTransport().listen({ address, alpn: ALPN, cert, key, onConnection: echoFrames }));
        return tlsTransport().connect(address, options, signal);
      },
    };
    await exchangeOne(await connect(autoTransport({ tls, headStartMs: 4000 }), `127.0.0.1:${port}`));
  });

  it('takes a refusal by TLS at its word', NEEDS_QUIC, async () => {
    const { cert, key } = certificates.node;
    const listener = await autoTransport().listen({
      address: '127.0.0.1:0',
      alpn: ALPN,
      cert,
      key,
      onConnection: echoFrames,
    });
    open.push(listener);
    const tls: Transport = { ...tlsTransport(), connect: () => Promise.reject(new Error('TLS was asked')) };
    const attempt = autoTransport({ tls, headStartMs: 4000 }).connect(listener.address, {
      alpn: ALPN,
      ca: certificates.otherAuthority.cert,
    });
    await assert.rejects(attempt, rejection('UNAUTHENTICATED', /unknown authority/));
  });

  it('says which port is in use, and leaves the other one free', NEEDS_QUIC, async () => {
    const { cert, key } = certificates.node;
    const listen = async (address: string, transport: Transport = autoTransport()): Promise<Listener> => {
      const listener = await transport.listen({ address, alpn: ALPN, cert, key, onConnection: echoFrames });
      open.push(listener);
      return listener;
    };
    const hole = await swallow(await freePort());
    open.push(hole);
    const address = `127.0.0.1:${hole.port}`;
    await assert.rejects(listen(address), rejection('ALREADY_EXISTS', /UDP port of 127\.0\.0\.1:\d+ is in use/));
    const tls = await listen(address, tlsTransport());
    await hole.close();
    await assert.rejects(listen(address), rejection('ALREADY_EXISTS', /TCP port of 127\.0\.0\.1:\d+ is in use/));
    await tls.close();
    await (await listen(address)).close();
  });

  it('serves TLS alone when the UDP socket cannot be set up', async () => {
    const broken = (): Promise<never> =>
      Promise.reject(new RpcError('UNAVAILABLE', 'Listening failed: Protocol not available'));
    const transport = autoTransport({ quic: { name: 'quic', listen: broken, connect: broken } });
    const listener = await transport.listen({
      address: '127.0.0.1:0',
      alpn: ALPN,
      ...certificates.node,
      onConnection: echoFrames,
    });
    open.push(listener);
    assert.equal((await connect(autoTransport(), listener.address)).protocol, 'tls');
  });

  for (const engine of ['missing', 'unusable', 'made for Node.js'] as const) {
    it(`serves and calls over TLS in a process whose QUIC engine is ${engine}`, async () => {
      const input: NoEngineInput = { engine, ca: certificates.authority.cert, ...certificates.node };
      const child = startScenario('no-engine-process.ts', input);
      const { answers, warnings, pinned } = (await child.nextMessage()) as NoEngineOutput;
      assert.deepEqual(answers, ['one', 'two']);
      assert.deepEqual(warnings, ['calls use TLS here, because QUIC is not available']);
      for (const error of pinned)
        assert.match(error, /^FAILED_PRECONDITION: There is no QUIC engine for .* transport tls, or auto/);
      const { code, stderr } = await child.exit(3000);
      assert.deepEqual([code, stderr], [0, '']);
    });
  }

  it('is refused as an option when it is no transport', () => {
    const wrong = { transport: 'udp' } as unknown as { transport: 'quic' };
    assert.throws(
      () => new Client('127.0.0.1:1', wrong),
      rejection('INVALID_ARGUMENT', /"auto", "quic", "tls" or a transport, got "udp"/),
    );
  });
});

async function freePort(): Promise<number> {
  return (await freePorts(1))[0]!;
}

/** A UDP port that takes everything and answers nothing. */
async function swallow(port: number): Promise<{ readonly port: number; datagrams(): number; close(): Promise<void> }> {
  const socket = createSocket('udp4');
  let count = 0;
  socket.on('message', () => {
    count += 1;
  });
  socket.bind(port, '127.0.0.1');
  await once(socket, 'listening');
  let closed: Promise<void> | undefined;
  return {
    port: socket.address().port,
    datagrams: () => count,
    close: () => {
      closed ??= new Promise((resolve) => socket.close(() => resolve()));
      return closed;
    },
  };
}

/** Hands on TCP connections between two ports of 127.0.0.1. */
async function forwardTcp(from: number, to: number): Promise<{ close(): void }> {
  const server = createServer((front) => {
    const back = connectTcp(to, '127.0.0.1');
    front.on('error', () => back.destroy());
    back.on('error', () => front.destroy());
    front.pipe(back).pipe(front);
  });
  server.listen(from, '127.0.0.1');
  await once(server, 'listening');
  return { close: () => void server.close() };
}
