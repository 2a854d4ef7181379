import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { before, describe, it } from 'node:test';
import { Client, type ClientOptions, RpcError, Server, type ServerOptions } from '../../../src/index.ts';
import { guardedTransport } from '../../../src/rpc/client/connection-pool.ts';
import { expiryOf } from '../../../src/transports/certs/peer-certificate.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { startUdpProxy, type UdpProxy } from '../../support/udp-proxy.ts';

const EARLY = { idempotent: true };

describe('calls in early data', NEEDS_QUIC, () => {
  let certificates: TestCertificates;
  before(async () => {
    certificates = await createTestCertificates();
  });

  it('are answered within one round trip when they are idempotent, and others wait for the handshake', async () => {
    await using scene = await Scene.start(certificates);
    await scene.connectBefore();
    scene.isSecondFlightLost = true;
    const client = scene.client();
    const waiting = client.callRaw('Test.echo', Buffer.from('waiting'));
    assert.equal(String(await client.callRaw('Test.echo', Buffer.from('early'), EARLY)), 'early');
    assert.deepEqual(scene.handled, ['early']);
    scene.isSecondFlightLost = false;
    assert.equal(String(await waiting), 'waiting');
    assert.deepEqual(scene.handled, ['early', 'waiting']);
  });

  it('are sent again, once, when the server does not take early data', async () => {
    await using scene = await Scene.start(certificates);
    await scene.connectBefore();
    // Forgets all sessions.
    await scene.server.updateCertificate(certificates.node);
    const client = scene.client();
    assert.equal(String(await client.callRaw('Test.echo', Buffer.from('x'), EARLY)), 'x');
    assert.equal(scene.firstFlight.some(isEarlyData), true);
    assert.equal(String(await client.callRaw('Test.echo', Buffer.from('y'))), 'y');
    assert.deepEqual(scene.handled, ['x', 'y']);
  });

  it('run once, however often they are replayed', async () => {
    await using scene = await Scene.start(certificates);
    await scene.connectBefore();
    const client = scene.client();
    await client.callRaw('Test.echo', Buffer.from('x'), EARLY);
    const captured = [...scene.firstFlight];
    assert.equal(captured.some(isEarlyData), true);
    await client.close();
    const attacker = createSocket('udp4');
    const answered = once(attacker, 'message');
    // While the server still remembers the connection, it takes them for copies and does not answer.
    const timer = setInterval(() => {
      for (const datagram of captured) attacker.send(datagram, scene.serverPort, '127.0.0.1');
    }, 20);
    await answered;
    clearInterval(timer);
    attacker.close();
    assert.equal(String(await scene.client().callRaw('Test.echo', Buffer.from('y'))), 'y');
    assert.deepEqual(scene.handled, ['x', 'y']);
  });

  it('do not keep a server that refuses their client from saying why', async () => {
    await using scene = await Scene.start(certificates, { server: { maxConnections: 1 } });
    await scene.connectBefore();
    await using other = await Client.connect(scene.server.address ?? '', {
      ca: certificates.authority.cert,
      transport: 'quic',
    });
    assert.equal(other.state, 'open');
    const refused = scene.client({ whenDisconnected: 'fail' }).callRaw('Test.echo', Buffer.from('x'), EARLY);
    await assert.rejects(refused, { code: 'RESOURCE_EXHAUSTED', message: /the limit is 1 \(maxConnections\)/ });
    assert.equal(scene.firstFlight.some(isEarlyData), true);
  });

  it('are not sent when the certificate of the server has expired since the ticket was issued', async (context) => {
    await using scene = await Scene.start(certificates);
    await scene.connectBefore();
    const expiresAt = expiryOf(new X509Certificate(certificates.node.cert));
    context.mock.method(Date, 'now', () => expiresAt + 1);
    await scene.client().callRaw('Test.echo', Buffer.from('x'), EARLY);
    assert.equal(scene.firstFlight.some(isEarlyData), false);
  });

  it('do not reach a server that turns out to be another node', async () => {
    await using scene = await Scene.start(certificates);
    await scene.connectBefore();
    const transport = guardedTransport(scene.transport, () => {
      throw new RpcError('UNAUTHENTICATED', 'another node');
    });
    await scene
      .client({ transport })
      .callRaw('Test.echo', Buffer.from('a secret'), EARLY)
      .catch(() => undefined);
    assert.deepEqual(scene.handled, []);
    assert.equal(scene.firstFlight.some(isEarlyData), false);
  });

  it('have the certificate of their client, as long as the server trusts it', async () => {
    const { authority, otherAuthority, node } = certificates;
    await using scene = await Scene.start(certificates, {
      server: { ca: authority.cert, clientAuth: 'require' },
      client: node,
    });
    await scene.connectBefore();
    scene.isSecondFlightLost = true;
    await scene.client().callRaw('Test.echo', Buffer.from('x'), EARLY);
    assert.deepEqual(scene.callers, ['test node', 'test node']);
    scene.isSecondFlightLost = false;
    await scene.server.updateCertificate({ ...node, ca: otherAuthority.cert });
    const refused = scene.client().callRaw('Test.echo', Buffer.from('y'), EARLY);
    await assert.rejects(refused, { code: 'UNAUTHENTICATED' });
    assert.equal(scene.callers.length, 2);
  });
});

/** A server behind a proxy, with clients that share their session tickets. */
class Scene {
  readonly server: Server;
  readonly handled: string[] = [];
  readonly callers: (string | undefined)[] = [];
  /** What the last client sent before the server's first answer. */
  firstFlight: Buffer[] = [];
  /** Loses what a client sends after the server's first answer. */
  isSecondFlightLost = false;
  serverPort = 0;
  readonly transport = quicTransport();
  readonly #clients: Client[] = [];
  readonly #options: ClientOptions;
  #proxy: UdpProxy | undefined;
  #hasAnswered = true;

  private constructor(server: Server, options: ClientOptions) {
    this.server = server;
    this.#options = options;
  }

  static async start(
    { authority, node }: TestCertificates,
    options: { readonly server?: Partial<ServerOptions>; readonly client?: ClientOptions } = {},
  ): Promise<Scene> {
    const server = new Server({ cert: node.cert, key: node.key, transport: 'quic', ...options.server });
    const scene = new Scene(server, { ca: authority.cert, ...options.client });
    server.registerRaw('Test.echo', (bytes, { peer }) => {
      scene.handled.push(String(bytes));
      scene.callers.push(peer.certificate?.commonName);
      return bytes;
    });
    const address = await server.listen('127.0.0.1:0');
    scene.serverPort = Number(address.slice(address.lastIndexOf(':') + 1));
    scene.#proxy = await startUdpProxy(
      scene.serverPort,
      { next: () => 0.5 },
      { passes: (...args) => scene.#passes(...args) },
    );
    return scene;
  }

  /** Connects for the first time, for a session ticket. */
  async connectBefore(): Promise<void> {
    const client = this.client();
    await client.callRaw('Test.echo', Buffer.alloc(0));
    await client.close();
    while (this.server.connectionCount > 0) await new Promise((resolve) => setImmediate(resolve));
    this.handled.length = 0;
  }

  client(options: ClientOptions = {}): Client {
    this.firstFlight = [];
    this.#hasAnswered = false;
    const client = new Client(this.#proxy?.address ?? '', { ...this.#options, transport: this.transport, ...options });
    this.#clients.push(client);
    return client;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const client of this.#clients) await client.close();
    await this.server.close({ graceMs: 0 });
    await this.#proxy?.close();
  }

  #passes(datagram: Buffer, sender: 'client' | 'server'): boolean {
    // Datagrams with short headers may still be of the connection before.
    const isHandshake = ((datagram[0] ?? 0) & 0x80) !== 0;
    if (sender === 'server') {
      this.#hasAnswered ||= isHandshake;
      return true;
    }
    if (this.#hasAnswered) return !this.isSecondFlightLost;
    if (isHandshake) this.firstFlight.push(datagram);
    return true;
  }
}

/** RFC 9000, 17.2.3: a packet with a long header of type 1. */
function isEarlyData(datagram: Buffer): boolean {
  return ((datagram[0] ?? 0) & 0xb0) === 0x90;
}
