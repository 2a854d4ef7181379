import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { type AnyMethod, rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { unknownMethod } from '../../../../src/rpc/engine/served-methods.ts';
import { FrameFlag } from '../../../../src/rpc/wire/frame.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { CallPair, helloFrame, requestFrame } from '../../../support/call-pair.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';

const items = rawMethod('Stock.items', 'serverStreaming');

describe('an error that a handler makes of odd JSON', () => {
  const odd = JSON.parse('{"toString":1}');
  for (const [what, make, code] of [
    ['message', () => Object.assign(new Error('failed'), { message: odd }), 'INTERNAL'],
    ['name', () => Object.assign(new Error('failed'), { name: odd }), 'INTERNAL'],
    ['code', () => new RpcError(odd, 'failed'), 'UNKNOWN'],
  ] as const) {
    it(`fails its call when that is the ${what}`, async () => {
      const { rpc, server, client } = await started();
      server.registerRaw('Shop.odd', () => Promise.reject(make()));
      await assert.rejects(rpc.until(client.callRaw('Shop.odd', Buffer.alloc(0))), { code });
    });
  }
});

describe('an error that quotes a huge request', () => {
  it("reaches the application's logger shortened, with its stack", async () => {
    const network = new TestNetwork();
    const runtime = network.host('server');
    let logged = '';
    const ignore = (): void => undefined;
    const error = (_: string, fields?: { error?: unknown }): void => {
      logged = String(fields?.error);
    };
    const server = new Server({
      cert: 'any',
      key: 'any',
      runtime,
      logger: { debug: ignore, info: ignore, warn: ignore, error },
    });
    server.registerRaw('Shop.find', (name) => Promise.reject(new Error(`No item ${name}`)));
    const client = new Client(await network.run(server.listen('server:1')), { runtime: network.host('client') });
    await assert.rejects(network.run(client.callRaw('Shop.find', Buffer.alloc(100_000, 'x'))), { code: 'INTERNAL' });
    assert.ok(logged.length <= 4_096, `${logged.length} characters`);
    assert.match(logged, /^Error: No item x+….*handler-errors/s);
  });
});

describe('an error that cannot be read or changed', () => {
  for (const name of ['name', 'message']) {
    it(`fails only its call when the getter of its ${name} throws`, async () => {
      const { rpc, server, client } = await started();
      server.registerRaw('Shop.odd', () =>
        Promise.reject(Object.defineProperty(new Error(), name, { get: () => assert.fail() })),
      );
      await assert.rejects(rpc.until(client.callRaw('Shop.odd', Buffer.alloc(0))), { code: 'INTERNAL' });
    });
  }

  for (const [what, reason, code] of [
    ['frozen', Object.freeze(new RpcError('ABORTED', 'Closing time')), 'ABORTED'],
    ['unreadable', Object.defineProperty(new Error(), 'name', { get: () => assert.fail() }), 'CANCELLED'],
  ] as const)
    it(`ends a call as the ${what} reason of its signal`, async () => {
      const { rpc, client } = await started();
      const controller = new AbortController();
      const call = client.callRaw('Stock.get', Buffer.alloc(0), { signal: controller.signal });
      controller.abort(reason);
      await assert.rejects(rpc.until(call), { code });
    });
});

describe('a logger of the application that fails', () => {
  const failures: Record<string, () => unknown> = {
    throws: () => assert.fail('the disk is full'),
    rejects: () => Promise.reject(new Error('the disk is full')),
  };
  for (const [how, fail] of Object.entries(failures)) {
    it(`loses neither the call nor the line when it ${how}`, async () => {
      const rpc = new FakeRpc();
      const server = rpc.server({ logger: { debug: fail, info: fail, warn: fail, error: fail } });
      server.registerRaw('Shop.buy', () => Promise.reject(new Error('out of stock')));
      await server.listen('server:1');
      await assert.rejects(rpc.until(rpc.client().callRaw('Shop.buy', Buffer.alloc(0))), { code: 'INTERNAL' });
      assert.equal(rpc.logged.filter((line) => /the logger failed.*the disk is full/.test(line)).length, 1);
      assert.match(rpc.logged.join('\n'), /a handler failed.*out of stock/);
    });
  }
});

describe('the error of a call that a handler made and did not catch', () => {
  for (const [what, code] of [
    ['INVALID_ARGUMENT', 'INTERNAL'],
    ['UNAUTHENTICATED', 'INTERNAL'],
    ['UNAVAILABLE', 'UNAVAILABLE'],
  ] as const) {
    it(`reaches its caller as ${code} when it was ${what}, without text and metadata, which the log has`, async () => {
      const { rpc, client } = await started();
      for (const method of ['Shop.get', 'Shop.first'])
        await assert.rejects(rpc.until(client.callRaw(method, Buffer.from(what))), (error: RpcError) => {
          assert.deepEqual(
            [error.code, error.message],
            [code, `The handler of ${method} failed; the server's log says why`],
          );
          assert.deepEqual({ ...error.metadata }, {});
          return true;
        });
      assert.match(rpc.logged.join('\n'), /a handler failed .*Shop\.get.*stock-db-3 says no/);
    });
  }

  it('does not tell where the inner server is when there is none', async () => {
    const { rpc, server, client } = await started();
    const away = rpc.client({ whenDisconnected: 'fail' });
    server.registerRaw('Shop.away', (id) => {
      rpc.refuse = new RpcError('UNAVAILABLE', 'nothing answers at 10.0.0.7:4000');
      return away.callRaw('Stock.get', id);
    });
    await assert.rejects(rpc.until(client.callRaw('Shop.away', Buffer.alloc(0))), {
      code: 'UNAVAILABLE',
      message: /^The handler of/,
    });
  });

  it('tells no address when connecting fails', async () => {
    const { rpc, server, client } = await started();
    const closed = rpc.client();
    await closed.close();
    server.registerRaw('Shop.closed', (id) => closed.connect().then(() => id));
    server.registerRaw('Shop.wrong', (id) => Client.connect('secret.internal:99999').then(() => id));
    for (const method of ['Shop.closed', 'Shop.wrong'])
      await assert.rejects(rpc.until(client.callRaw(method, Buffer.alloc(0))), {
        code: 'INTERNAL',
        message: /^The handler of/,
      });
  });

  it('is passed on when the handler makes its own', async () => {
    const { rpc, server, client } = await started();
    server.registerRaw('Shop.own', (id) =>
      client
        .callRaw('Stock.get', id)
        .catch((error: RpcError) => Promise.reject(new RpcError(error.code, 'There is no order 7'))),
    );
    const call = client.callRaw('Shop.own', Buffer.from('NOT_FOUND'));
    await assert.rejects(rpc.until(call), { code: 'NOT_FOUND', message: 'There is no order 7' });
  });
});

describe('a handler that ends because its server is closing', () => {
  const endings: Readonly<Record<string, (closing: AbortSignal) => Promise<unknown>>> = {
    'checks the signal': (closing) => once(closing, 'abort').then(() => closing.throwIfAborted()),
    'waits with the signal': (closing) => once(new EventEmitter(), 'what never comes', { signal: closing }),
  };
  for (const [how, end] of Object.entries(endings)) {
    it(`fails with UNAVAILABLE and is not logged when it ${how}`, async () => {
      const { rpc, server, client } = await started();
      server.registerRaw('Shop.watch', (_, { closing }) => end(closing) as Promise<never>);
      const failed = assert.rejects(client.callRaw('Shop.watch', Buffer.alloc(0)), {
        code: 'UNAVAILABLE',
        message: 'The server is closing',
      });
      await rpc.settle();
      const closed = server.close({ graceMs: 60_000 });
      await rpc.until(failed);
      await rpc.until(closed);
      assert.deepEqual(rpc.logged, []);
    });
  }
});

describe('a handler that always fails', () => {
  it('is logged once a minute, with how often it failed in between', async () => {
    const { rpc, server, client } = await started();
    let id = 0;
    server.registerRaw('Shop.broken', () => {
      throw new Error(`cannot read order ${++id}`);
    });
    const fail = (): Promise<unknown> =>
      rpc.until(client.callRaw('Shop.broken', Buffer.alloc(0)).catch(() => undefined));
    for (let i = 0; i < 50; i++) await fail();
    assert.equal(rpc.logged.length, 1);
    assert.match(rpc.logged[0] ?? '', /cannot read order 1\b.*at /);
    rpc.wire.clock.advance(60_000);
    await fail();
    assert.equal(rpc.logged.length, 2);
    assert.match(rpc.logged[1] ?? '', /cannot read order 51.*"repeated":49/);
  });
});

describe('what a client sends wrong', () => {
  it('costs no stack trace, which would take longer than all the rest', async () => {
    const found: (string | undefined)[] = [unknownMethod(7).stack];
    const decode = (): never => {
      const error = new Error('not what it should be');
      found.push(error.stack);
      throw error;
    };
    const method = { ...rawMethod('T.strict'), request: { encode: () => undefined, decode } } as AnyMethod;
    const pair = new CallPair({
      isClientRaw: true,
      handlers: [{ kind: 'unary', method, handle: () => assert.fail('it has no request') }],
    });
    pair.toServer(Buffer.concat([helloFrame(), requestFrame(method, [1, FrameFlag.DATA])]));
    await pair.settle();
    assert.deepEqual([pair.serverClosed, pair.server.inFlight], [undefined, 0]);
    assert.equal(found.length, 2);
    for (const stack of found) assert.doesNotMatch(stack ?? '', /\n +at /);
    assert.match(new Error('mine').stack ?? '', /\n +at /, 'others have theirs');
  });
});

/** A shop whose handlers ask the stock. Both are one server. */
async function started(): Promise<{ rpc: FakeRpc; server: Server; client: Client }> {
  const rpc = new FakeRpc();
  const server = rpc.server();
  const client = rpc.client();
  const refuse = (code: Uint8Array): never => {
    throw new RpcError(String(code) as 'INTERNAL', 'stock-db-3 says no', {
      metadata: { 'internal-host': 'stock-db-3' },
    });
  };
  server.registerRaw('Stock.get', refuse);
  server.registerMethod({
    kind: 'serverStreaming',
    method: items,
    async *handle(code: Uint8Array) {
      yield refuse(code);
    },
  });
  server.registerRaw('Shop.get', (code) => client.callRaw('Stock.get', code));
  server.registerRaw('Shop.first', async (code) => (await client.stream(items, code).next()).value as Uint8Array);
  await server.listen('server:1');
  await rpc.until(client.connect());
  return { rpc, server, client };
}
