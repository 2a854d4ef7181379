import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, type Interceptor, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { FakeRpc } from '../../support/fake-transport.ts';

const user = new AsyncLocalStorage<string>();
const feed = rawMethod('Test.feed', 'serverStreaming');

describe('what a handler puts into an AsyncLocalStorage', () => {
  it('is not seen by other calls, whether they come in the same bytes or later', async () => {
    const { rpc, client } = await started();
    const ask = (name = ''): Promise<string> => client.callRaw('Test.who', Buffer.from(name)).then(String);
    assert.deepEqual(await rpc.until(Promise.all([ask('alice'), ask(), ask('bob'), ask()])), [
      'alice',
      'anonymous',
      'bob',
      'anonymous',
    ]);
    assert.equal(await rpc.until(ask()), 'anonymous');
  });

  it('stays with the rest of its own stream, and with the listeners to its signal', async () => {
    const { rpc, server, client } = await started();
    const seen: unknown[] = [];
    server.registerMethod({
      kind: 'serverStreaming',
      method: feed,
      async *handle(name: Uint8Array, context) {
        user.enterWith(String(name));
        context.signal.addEventListener('abort', () => seen.push(user.getStore()));
        for (;;) yield Buffer.from(user.getStore() ?? 'anonymous');
      },
    });
    for (const name of ['alice', 'bob']) {
      const stream = client.stream(feed, Buffer.from(name));
      for (let i = 0; i < 3; i++) assert.equal(String((await rpc.until(stream.next())).value), name);
      await rpc.until(stream.return?.() as Promise<unknown>);
      await rpc.settle();
    }
    assert.deepEqual(seen, ['alice', 'bob']);
  });
});

describe('what an interceptor puts into an AsyncLocalStorage', () => {
  it('is seen by a streaming handler', async () => {
    const network = new TestNetwork();
    const signIn: Interceptor = (next) => (call) => user.run('alice', () => next(call));
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors: [signIn] });
    server.registerMethod({
      kind: 'serverStreaming',
      method: feed,
      async *handle() {
        for (;;) yield Buffer.from(user.getStore() ?? 'anonymous');
      },
    });
    await network.run(server.listen('server:1'));
    const stream = new Client('server:1', { runtime: network.host('client') }).stream(feed, Buffer.alloc(0));
    for (let i = 0; i < 2; i++) assert.equal(String((await network.run(stream.next())).value), 'alice');
  });
});

describe('what a caller or another connection has in an AsyncLocalStorage', () => {
  it('is not seen by a handler, although its request is read in that context', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    server.registerRaw('Test.who', () => Buffer.from(user.getStore() ?? 'anonymous'));
    await network.run(server.listen('server:1'));
    const client = new Client('server:1', { runtime: network.host('client') });
    const answer = await user.run('alice', () => network.run(client.callRaw('Test.who', Buffer.alloc(0))));
    assert.equal(String(answer), 'anonymous');
  });
});

describe('a listener of a caller', () => {
  it('keeps its async context when the call is made again', async () => {
    const network = new TestNetwork();
    const serve = (answer: () => Promise<Uint8Array>): Promise<unknown> => {
      const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
      server.registerRaw('Test.meta', (_, context) => {
        context.setResponseMetadata({ some: 'thing' });
        return answer();
      });
      return network.run(server.listen('server:1'));
    };
    await serve(() => new Promise(() => undefined));
    const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
    const seen: unknown[] = [];
    const options = { idempotent: true, onResponseMetadata: () => void seen.push(user.getStore()) };
    const call = user.run('bob', () => client.callRaw('Test.meta', Buffer.alloc(0), options));
    await network.advance(100);
    network.crash('server');
    await serve(async () => Buffer.alloc(0));
    await network.run(call);
    assert.deepEqual(seen, ['bob']);
  });

  it('runs in the async context in which it was given', async () => {
    const { rpc, server, client } = await started();
    server.registerRaw('Test.meta', (_, context) => {
      context.setResponseMetadata({ some: 'thing' });
      return Buffer.alloc(0);
    });
    const seen: unknown[] = [];
    const onResponseMetadata = (): void => void seen.push(user.getStore());
    for (const name of ['alice', 'bob'])
      user.run(name, () => {
        client.onStateChange(() => seen.push(user.getStore()));
        void client.callRaw('Test.meta', Buffer.alloc(0), { onResponseMetadata });
      });
    await rpc.settle();
    await client.close();
    assert.deepEqual(seen, ['alice', 'bob', 'alice', 'bob']);
  });
});

async function started(): Promise<{ rpc: FakeRpc; server: Server; client: Client }> {
  const rpc = new FakeRpc();
  const server = rpc.server();
  server.registerRaw('Test.who', (name) => {
    if (name.length > 0) user.enterWith(String(name));
    return Buffer.from(user.getStore() ?? 'anonymous');
  });
  await server.listen('server:1');
  const client = rpc.client();
  await rpc.until(client.connect());
  return { rpc, server, client };
}
