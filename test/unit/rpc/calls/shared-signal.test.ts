import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';

const items = rawMethod('T.items', 'serverStreaming');

describe('one signal for every call of a program', () => {
  it('has at most one listener, whatever the calls wait for, and none when they have ended', async () => {
    const { signal } = new AbortController();
    const rpc = new FakeRpc();
    const plain = rpc.client();
    const watched = rpc.client({ interceptors: [(next) => (call) => next(call)] });
    const calls = [plain, watched].flatMap((client) =>
      Array.from({ length: 20 }, async (_, i) => {
        if (i % 2 === 0) return client.callRaw('T.proxy', Buffer.alloc(0), { signal });
        for await (const item of client.stream(items, Buffer.alloc(0), { signal })) assert.equal(String(item), 'one');
        return undefined;
      }),
    );
    await rpc.settle();
    assert.equal(getEventListeners(signal, 'abort').length, 1, 'while they wait for a connection');
    const server = rpc.server();
    server.registerRaw('T.echo', (bytes) => bytes);
    server.registerRaw('T.proxy', (bytes, context) => plain.callRaw('T.echo', bytes, context.callOptions({ signal })));
    server.registerMethod({
      kind: 'serverStreaming',
      method: items,
      async *handle() {
        yield Buffer.from('one');
      },
    });
    await server.listen('server:1');
    await rpc.pass(3_000);
    await rpc.until(Promise.all(calls));
    assert.equal(getEventListeners(signal, 'abort').length, 0);
  });

  it('ends what a handler does with it', async () => {
    const shutdown = new AbortController();
    const rpc = new FakeRpc();
    const server = rpc.server();
    const client = rpc.client();
    server.registerRaw('T.wait', () => new Promise(() => undefined));
    server.registerRaw('T.proxy', (bytes, context) =>
      client.callRaw('T.wait', bytes, context.callOptions({ signal: shutdown.signal })),
    );
    await server.listen('server:1');
    const call = assert.rejects(client.callRaw('T.proxy', Buffer.alloc(0)), { code: 'INTERNAL' });
    await rpc.settle();
    assert.equal(server.inFlight, 2);
    shutdown.abort();
    await rpc.until(call);
    assert.equal(server.inFlight, 0);
  });
});
