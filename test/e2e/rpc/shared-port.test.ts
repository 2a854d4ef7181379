import assert from 'node:assert/strict';
import { afterEach, before, describe, it } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { systemRandom } from '../../../src/base/system/system-clock.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import type { ServerOptions } from '../../../src/rpc/server/server-options.ts';
import { type ChildScenario, startScenario } from '../../support/child-scenario.ts';
import type { SharedPortInput } from '../../support/shared-port-process.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';
import { startUdpProxy, type UdpProxy } from '../../support/udp-proxy.ts';

describe('servers that share a QUIC port', { skip: process.platform !== 'linux' || !HAS_QUIC }, () => {
  let certificates: TestCertificates;
  const running: { close(): Promise<unknown> }[] = [];
  before(async () => {
    certificates = await createTestCertificates();
  });
  afterEach(async () => {
    for (const part of running.splice(0).reverse()) await part.close();
  });

  const start = (by: SharedPortInput['by'], address: string, options: Partial<ServerOptions> = {}): ChildScenario => {
    const { cert, key } = certificates.node;
    const input: SharedPortInput = { by, address, options: { cert, key, transport: 'quic', ...options } };
    const child = startScenario('shared-port-process.ts', input);
    running.push({ close: async () => child.process.kill('SIGKILL') });
    return child;
  };
  const startSharing = async (
    address: string,
  ): Promise<{ readonly child: ChildScenario; readonly address: string }> => {
    const child = start('process', address, { reusePort: true });
    return { child, address: String(await child.nextMessage()) };
  };

  /** A client with a port of its own: all clients of a process share one, and so reach the same server. */
  const connect = async (address: string): Promise<{ readonly client: Client; readonly proxy: UdpProxy }> => {
    const proxy = await startUdpProxy(Number(address.split(':')[1]), systemRandom);
    running.push(proxy);
    const client = await Client.connect(proxy.address, { ca: certificates.authority.cert, transport: 'quic' });
    running.push(client);
    return { client, proxy };
  };
  /** A client of a server with such a name. */
  const connectTo = async (address: string, isWanted: (name: string) => boolean): Promise<Reader> => {
    // The chance to miss one of two servers so often is less than one in a billion.
    for (let attempt = 0; attempt < 32; attempt += 1) {
      const { client, proxy } = await connect(address);
      const name = await work(client);
      if (isWanted(name)) return new Reader({ client, proxy, name });
    }
    throw new Error('No client reached the server');
  };

  it('each serve some of the clients, busy or not', async () => {
    const first = await startSharing('127.0.0.1:0');
    const { address } = await startSharing(first.address);
    assert.equal(address, first.address);
    const one = await connectTo(address, () => true);
    const two = await connectTo(address, (name) => name !== one.name);
    const answers = await Promise.all([one, two, one, two].map(({ client }) => work(client, 20)));
    assert.deepEqual(answers, [one.name, two.name, one.name, two.name]);
  });

  it('keep their calls and streams while others join and die, and clients change their ports', async () => {
    const first = await startSharing('127.0.0.1:0');
    const { address } = first;
    const early = await Promise.all(Array.from({ length: 6 }, () => connectTo(address, () => true)));
    const second = await startSharing(address);
    const onSecond = await connectTo(address, (name) => name !== early[0]?.name);
    await startSharing(address);
    const onThird = await connectTo(address, (name) => name !== early[0]?.name && name !== onSecond.name);
    const kept = [...early, onThird];
    for (let round = 0; round < 3; round += 1) await Promise.all(kept.map((reader) => reader.moveOn()));
    second.child.process.kill('SIGKILL');
    await onSecond.lost;
    for (let round = 0; round < 3; round += 1) await Promise.all(kept.map((reader) => reader.moveOn()));
    assert.notEqual(await work(onSecond.client), onSecond.name);
  });

  it('may be the next one and one that closes, without any option, while that one finishes its calls', async () => {
    const first = start('process', '127.0.0.1:0');
    const address = String(await first.nextMessage());
    const readers = await Promise.all(Array.from({ length: 4 }, () => connectTo(address, () => true)));
    for (const reader of readers) await reader.progress();
    first.process.stdin?.end();
    // The old one may take a moment to begin.
    while ((await start('process', address).nextMessage()) !== address);
    for (const reader of readers) {
      while ((await work(reader.client)) === reader.name);
      await reader.progress();
    }
  });

  it('may be threads of one process', async () => {
    const { address } = await startSharing('127.0.0.1:0');
    const threads = start('threads', address, { reusePort: true });
    assert.deepEqual([await threads.nextMessage(), await threads.nextMessage()], [address, address]);
    const { name } = await connectTo(address, (found) => found.startsWith(`${threads.process.pid}/`));
    await connectTo(address, (found) => found.startsWith(`${threads.process.pid}/`) && found !== name);
  });

  it('may be workers of node:cluster, without any option, and share the TCP port too', async () => {
    const workers = start('cluster', '127.0.0.1:0', { transport: 'auto' });
    const address = String(await workers.nextMessage());
    assert.equal(await workers.nextMessage(), address);
    const one = await connectTo(address, () => true);
    const other = await connectTo(address, (found) => found !== one.name);
    const overTls = await Client.connect(address, { ca: certificates.authority.cert, transport: 'tls' });
    await work(overTls);
    // The servers would give their streams time.
    for (const client of [one.client, other.client, overTls]) await client.close();
    workers.process.stdin?.end();
    assert.deepEqual(await workers.exit(), { code: 0, stderr: '' });
  });

  it('must be allowed to by the first one', async () => {
    const address = String(await start('process', '127.0.0.1:0').nextMessage());
    const others = [start('process', address), start('process', address, { reusePort: true })];
    assert.deepEqual(await Promise.all(others.map((other) => other.nextMessage())), [
      'ALREADY_EXISTS',
      'ALREADY_EXISTS',
    ]);
  });

  it('share a TCP port as well where Node.js can, and otherwise say that it cannot', async () => {
    const [major = 0] = process.versions.node.split('.').map(Number);
    const first = String(await start('process', '127.0.0.1:0', { transport: 'auto', reusePort: true }).nextMessage());
    if (major < 22) assert.equal(first, 'FAILED_PRECONDITION');
    else assert.equal(await start('process', first, { transport: 'auto', reusePort: true }).nextMessage(), first);
  });
});

/** Keeps the client's server busy for a while, and returns the server's name. */
async function work(client: Client, ms = 0): Promise<string> {
  return String(await client.callRaw('Test.work', Buffer.from(String(ms))));
}

/** Reads an endless stream of one server. */
class Reader {
  readonly client: Client;
  readonly proxy: UdpProxy;
  /** The server's name. */
  readonly name: string;
  /** Resolves when the stream fails. */
  readonly lost: Promise<unknown>;
  #items = 0;

  constructor({ client, proxy, name }: Pick<Reader, 'client' | 'proxy' | 'name'>) {
    this.client = client;
    this.proxy = proxy;
    this.name = name;
    this.lost = this.#read().catch((error: unknown) => error);
  }

  /** Changes the client's port, and resolves when the same server has answered a call and sent some more items. */
  async moveOn(): Promise<void> {
    this.proxy.changePorts();
    assert.equal(await work(this.client), this.name);
    await this.progress();
  }

  /** Resolves when some more items have come; fails with the stream. */
  async progress(): Promise<void> {
    const wanted = this.#items + 5;
    const until = performance.now() + 20_000;
    while (this.#items < wanted) {
      const error = await Promise.race([this.lost, pause(5)]);
      if (error !== undefined) throw error;
      assert.ok(performance.now() < until, `nothing more came from ${this.name}`);
    }
  }

  async #read(): Promise<void> {
    for await (const item of this.client.stream(rawMethod('Test.ticks', 'serverStreaming'), Buffer.alloc(0), {
      timeoutMs: 0,
    })) {
      assert.equal(String(item), this.name);
      this.#items += 1;
    }
  }
}
