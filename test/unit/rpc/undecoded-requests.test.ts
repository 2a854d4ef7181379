import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, HealthClient, type Interceptor, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { Deferred } from '../../../src/util/wait.ts';

describe('requests that wait in an interceptor', () => {
  it('count as memory of their connection until they are decoded', async () => {
    const done = new Deferred<Uint8Array>();
    const { network, connect, allowed, waiting } = await behindSlowInterceptor(() => done.promise);
    const client = connect();
    const calls = Array.from({ length: 350 }, () => client.callRaw('Test.take', Buffer.alloc(12_000)));
    await network.advance(1_000);
    assert.ok(waiting() > 0 && waiting() < 280, `${waiting()} requests reached the interceptor`);
    allowed.resolve();
    // No handler answers, so the room for answers is given up second by second.
    await network.advance(3_000);
    assert.equal(waiting(), 350);
    done.resolve(Buffer.alloc(0));
    await network.run(Promise.all(calls));
  });

  it('count for their address after their connection has closed, until they leave it', async () => {
    const { network, connect, allowed, waiting } = await behindSlowInterceptor();
    for (let round = 0; round < 10; round++) {
      const client = connect();
      for (let i = 0; i < 400; i++) client.callRaw('Test.take', Buffer.alloc(0), { metadata: PADDING }).catch(() => undefined);
      await network.advance(10_000);
      await client.close();
      await network.advance(100);
    }
    assert.ok(waiting() < 2_000, `${waiting()} calls wait`);
    await assert.rejects(network.run(connect().callRaw('Test.take', Buffer.alloc(0))), { message: /Cancelled calls/, notTaken: true });
    const other = connect('other').callRaw('Test.take', Buffer.alloc(0));
    await network.advance(100);
    allowed.resolve();
    await network.run(other);
    await network.advance(1_000);
    await network.run(connect().callRaw('Test.take', Buffer.alloc(0)));
  });

  it('count with the connections that they keep, and get no address refused that has none', async () => {
    const { network, connect, waiting } = await behindSlowInterceptor();
    for (const host of ['a', 'b', 'c'])
      for (let round = 0; round < 500; round++) {
        const client = connect(host);
        client.callRaw('Test.take', Buffer.alloc(0)).catch(() => undefined);
        await network.advance(300);
        await client.close();
      }
    const before = waiting();
    assert.ok(before < 1_100, `${before} calls wait`);
    connect('other')
      .callRaw('Test.take', Buffer.alloc(0))
      .catch(() => undefined);
    await network.advance(1_000);
    assert.equal(waiting(), before + 1);
  });

  it('do not count with connections that stay open', async () => {
    const { network, connect, waiting } = await behindSlowInterceptor();
    for (let round = 0; round < 600; round++) {
      const call = connect().callRaw('Test.take', Buffer.alloc(0), { timeoutMs: 100 });
      await assert.rejects(network.run(call), { code: 'DEADLINE_EXCEEDED' });
    }
    assert.equal(waiting(), 600);
  });

  it('of one address get no other one refused, however many connections it closes at once', async () => {
    const { network, connect, waiting } = await behindSlowInterceptor();
    const clients = Array.from({ length: 2_100 }, () => connect());
    for (const client of clients) client.callRaw('Test.take', Buffer.alloc(0)).catch(() => undefined);
    await network.advance(1_000);
    assert.equal(waiting(), 2_100);
    await Promise.all(clients.map((client) => client.close()));
    await network.advance(1_000);
    const call = connect('other').callRaw('Test.take', Buffer.alloc(300_000), { timeoutMs: 100 });
    await assert.rejects(network.run(call), { code: 'DEADLINE_EXCEEDED' });
  });

  it('have a limit for all addresses together, above which small ones still pass', async () => {
    const { network, connect, waiting } = await behindSlowInterceptor();
    const call = (host: string, bytes: number) => network.run(connect(host).callRaw('Test.take', Buffer.alloc(bytes), { timeoutMs: 100 }));
    for (let host = 0; host < 60; host++) await assert.rejects(call(`host-${host}`, 2_000_000));
    // As many as fit into 64 MiB.
    assert.equal(waiting(), 33);
    await assert.rejects(call('other', 100), { code: 'DEADLINE_EXCEEDED' });
  });

  it('are limited also when they are health checks', async () => {
    const { network, connect, waiting } = await behindSlowInterceptor();
    const health = new HealthClient(connect());
    for (let i = 0; i < 2_000; i++) health.check('', { metadata: PADDING }).catch(() => undefined);
    await network.advance(10_000);
    assert.ok(waiting() > 100 && waiting() < 1_200, `${waiting()} calls wait`);
  });
});

const PADDING = { padding: 'x'.repeat(8_000) };

/** A server with 8 MiB for each connection, whose interceptor ignores the signal. */
async function behindSlowInterceptor(handle: (request: Uint8Array) => Promise<Uint8Array> = async (request) => request) {
  const network = new TestNetwork({ latencyMs: 0 });
  const allowed = new Deferred<void>();
  let waiting = 0;
  const slow: Interceptor = (next) => async (call) => {
    waiting++;
    await allowed.promise;
    return next(call);
  };
  const tuning = { maxBufferedBytes: 67_108_864 };
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), health: true, interceptors: [slow], tuning });
  await network.run(server.registerRaw('Test.take', handle).listen('server:1'));
  const connect = (host = 'client'): Client => new Client('server:1', { runtime: network.host(host) });
  return { network, connect, allowed, waiting: () => waiting };
}
