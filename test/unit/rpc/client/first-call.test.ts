import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { ClientOptions } from '../../../../src/rpc/client/client-options.ts';
import { type TestHost, TestNetwork } from '../../../../src/testing/test-network.ts';

const get = rawMethod('Test.get', 'unary', { safe: true });
const put = rawMethod('Test.put', 'unary');

describe('the first call after a pause', () => {
  for (const pauseMs of [4_000, 20_000]) {
    it(`of ${pauseMs} ms reaches a server that was restarted without a word, whatever the method`, async () => {
      const { network, client } = await connected();
      network.crash('server');
      await listening(network, 'second');
      await network.advance(pauseMs);
      const startedAt = network.clock.now();
      assert.equal(String(await network.run(client.unary(put, Buffer.alloc(0), { timeoutMs: 5_000 }))), 'second');
      assert.ok(network.clock.now() - startedAt < 1_100);
    });
  }

  it('costs one more round trip and no new connection when the server is well', async () => {
    const { network, client, server } = await connected({}, 50);
    await network.advance(10_000);
    const startedAt = network.clock.now();
    await network.run(client.unary(put, Buffer.alloc(0)));
    assert.equal(Math.round(network.clock.now() - startedAt), 200);
    await network.run(client.unary(put, Buffer.alloc(0)));
    assert.equal(Math.round(network.clock.now() - startedAt), 300, 'and the next does not');
    assert.equal(server.connectionCount, 1);
  });

  it('is checked as well when the machine slept, which its monotonic clock did not notice', async () => {
    const { network, client } = await connected();
    network.crash('server');
    await listening(network, 'second');
    network.clock.setWall(network.clock.wallNow() + 3_600_000);
    assert.equal(String(await network.run(client.unary(put, Buffer.alloc(0), { timeoutMs: 5_000 }))), 'second');
  });

  for (const what of ['the machine slept', 'the process was frozen', 'its timers have run since it was frozen']) {
    it(`is checked as well with a stream open, when ${what}`, async () => {
      const { network, client, clock } = await withOpenStream();
      network.crash('server');
      await listening(network, 'second');
      clock.wallNow = () => network.clock.wallNow() + 60_000;
      if (what.includes('frozen')) clock.now = () => network.clock.now() + 60_000;
      if (what.includes('timers')) await network.advance(1_500);
      assert.equal(String(await network.run(client.unary(put, Buffer.alloc(0), { timeoutMs: 5_000 }))), 'second');
    });
  }

  it('is not held back when only the server is silent, while a stream is open', async () => {
    const { network, client } = await withOpenStream({ whenDisconnected: 'fail' });
    network.partition(['server'], ['caller']);
    await network.advance(4_000);
    const answer = client.unary(put, Buffer.alloc(0));
    await network.advance(10_000);
    network.heal();
    assert.equal(String(await network.run(answer)), 'first');
  });

  it('may be a burst above maxWaitingCalls', async () => {
    const { network, client, seen } = await connected({ tuning: { maxWaitingCalls: 10 } });
    await network.advance(10_000);
    await network.run(Promise.all(Array.from({ length: 50 }, () => client.unary(put, Buffer.alloc(0)))));
    assert.equal(seen.length, 50);
  });
});

describe('a call whose connection is lost', () => {
  it('is made again, once, when it is idempotent', async () => {
    const { network, client, seen } = await connected({ tuning: { livenessTimeoutMs: 2_000 } });
    network.crash('server');
    await listening(network, 'second', seen);
    assert.equal(String(await network.run(client.unary(get, Buffer.alloc(0)))), 'second');
    const outcome = client.unary(get, Buffer.from('die'));
    const failed = assert.rejects(network.run(outcome), { code: 'UNAVAILABLE', notTaken: false });
    await failed;
    assert.equal(seen.filter((text) => text === 'die').length, 2);
  });

  it('fails when it may have been done', async () => {
    const { network, client } = await connected({ tuning: { livenessTimeoutMs: 2_000 } });
    network.crash('server');
    await listening(network, 'second');
    await assert.rejects(network.run(client.unary(put, Buffer.alloc(0))), { code: 'UNAVAILABLE', notTaken: false });
  });

  it('fails when its caller can go elsewhere', async () => {
    const { network, client } = await connected({ whenDisconnected: 'fail', tuning: { livenessTimeoutMs: 2_000 } });
    network.crash('server');
    await listening(network, 'second');
    await assert.rejects(network.run(client.unary(get, Buffer.alloc(0))), { code: 'UNAVAILABLE', notTaken: false });
  });
});

interface Scene {
  readonly network: TestNetwork;
  readonly server: Server;
  readonly client: Client;
  readonly clock: TestHost['clock'];
  /** What the handlers got. */
  readonly seen: string[];
}

async function connected(options: ClientOptions = {}, latencyMs = 1): Promise<Scene> {
  const network = new TestNetwork({ latencyMs });
  const seen: string[] = [];
  const server = await listening(network, 'first', seen);
  const runtime = network.host('caller');
  const client = new Client('server:4000', { ...options, runtime });
  await network.run(client.connect());
  return { network, server, client, clock: runtime.clock, seen };
}

async function withOpenStream(options: ClientOptions = {}): Promise<Scene> {
  const scene = await connected(options);
  const watch = rawMethod('Test.watch', 'serverStreaming');
  async function* handle(): AsyncGenerator<Uint8Array> {
    yield await new Promise<never>(() => undefined);
  }
  scene.server.registerMethod({ kind: 'serverStreaming', method: watch, handle });
  scene.client.stream(watch, Buffer.alloc(0));
  await scene.network.advance(100);
  return scene;
}

/** Starts a process of the server. A request of `die` ends its connections. */
async function listening(network: TestNetwork, name: string, seen: string[] = []): Promise<Server> {
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') });
  const handle = (request: Uint8Array): Buffer | Promise<never> => {
    seen.push(String(request));
    if (String(request) !== 'die') return Buffer.from(name);
    network.crash('server');
    void listening(network, name, seen);
    return new Promise<never>(() => undefined);
  };
  for (const method of [get, put]) server.registerMethod({ kind: 'unary', method, handle });
  await network.run(server.listen('server:4000'));
  return server;
}
