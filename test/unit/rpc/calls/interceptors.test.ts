import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { describe, it, test } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { CreationMessage, Server } from '../../../../src/node/server.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import type { Channel } from '../../../../src/rpc/calls/channel.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import { intercept } from '../../../../src/rpc/client/channel-interceptors.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { interceptHandler } from '../../../../src/rpc/server/handler-interceptors.ts';
import type { MethodRegistration } from '../../../../src/rpc/services/service.ts';
import { isStream } from '../../../../src/rpc/streams/iteration.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';
import { countTo, replyToEach, sumOf } from '../../../support/stream-handlers.ts';

const echo = rawMethod('T.echo');
const feed = rawMethod('T.feed', 'serverStreaming');
const sum = rawMethod('T.sum', 'clientStreaming');
const chat = rawMethod('T.chat', 'bidirectional');
const EMPTY = Buffer.alloc(0);

/** Calls a method of each kind and gives the answers as texts. */
const KINDS: readonly (readonly [string, (caller: Channel) => Promise<string>])[] = [
  ['unary', async (caller) => String(await caller.unary(echo, Buffer.from('a')))],
  ['serverStreaming', async (caller) => collect(caller.stream(feed, Buffer.from('2')))],
  ['clientStreaming', async (caller) => String(await caller.unary(sum, [Buffer.from('1'), Buffer.from('2')]))],
  ['bidirectional', async (caller) => collect(caller.stream(chat, [Buffer.from('x'), Buffer.from('y')]))],
];

describe('interceptors of a client', () => {
  for (const [kind, call] of KINDS) {
    it(`surround a ${kind} call, the first of the list outermost`, async () => {
      const log: string[] = [];
      const { rpc, client } = await started({}, [tracing('outer', log), tracing('inner', log)]);
      const plain = await rpc.until(call(rpc.client()));
      assert.equal(await rpc.until(call(client)), plain);
      assert.deepEqual(log, [`outer ${kind}`, `inner ${kind}`, 'inner done', 'outer done']);
    });
  }

  const refusal = new RpcError('RESOURCE_EXHAUSTED', 'the audit log is full', { notTaken: true });

  for (const [kind, call] of KINDS) {
    it(`cannot say with the refusal of another call that a ${kind} call was not taken`, async () => {
      async function* auditFirst(items: AsyncIterable<unknown>): AsyncGenerator<unknown> {
        for await (const _ of items) yield Promise.reject(refusal);
      }
      const audit: Interceptor = (next) => (made) =>
        next(made).then((response) => (isStream(response) ? auditFirst(response) : Promise.reject(refusal)));
      const { rpc, client } = await started({}, [audit]);
      await assert.rejects(rpc.until(call(client)), { message: refusal.message, notTaken: false });
    });
  }

  it('see whether the calls that they made themselves were taken', async () => {
    const seen: string[] = [];
    const note: Interceptor = (next) => (call) =>
      next(call).catch((error) => seen.push(`${call.method.name} ${error.notTaken}`));
    const both: Interceptor = (next) => async (call) => [
      await next(call),
      await next({ ...call, method: rawMethod('T.none') }),
    ];
    const audit: Interceptor = (next) => (call) => next(call).then(() => Promise.reject(refusal));
    const { rpc, client } = await started({}, [both, note, audit]);
    await rpc.until(client.unary(echo, EMPTY));
    assert.deepEqual(seen, ['T.echo false', 'T.none true']);
  });

  it('pass on that a call was not taken after they have called another method', async () => {
    const login: Interceptor = (next) => (call) => next({ ...call, method: echo }).then(() => next(call));
    const { rpc, client } = await started({}, [login]);
    await assert.rejects(rpc.until(client.unary(rawMethod('T.none'), EMPTY)), { notTaken: true });
  });

  it('cannot say that a stream was not taken after its items', async () => {
    async function* auditLast(items: AsyncIterable<unknown>): AsyncGenerator<unknown> {
      yield* items;
      throw refusal;
    }
    const { rpc, client } = await started({}, [
      (next) => async (call) => auditLast((await next(call)) as AsyncIterable<unknown>),
    ]);
    await assert.rejects(rpc.until(collect(client.stream(feed, Buffer.from('2')))), {
      message: refusal.message,
      notTaken: false,
    });
  });

  it("give a stream's error to one of several readers, also when the end overtakes it", async () => {
    const outcomes = [
      () => Promise.resolve().then(() => Promise.reject(refusal)),
      async () => ({ done: true, value: undefined }),
    ];
    const items = { [Symbol.asyncIterator]: () => ({ next: () => outcomes.shift()?.() }) };
    const { rpc, client } = await started({}, [() => async () => items]);
    const stream = client.stream(feed, EMPTY);
    await assert.rejects(rpc.until(Promise.all([stream.next(), stream.next()])), { message: refusal.message });
  });

  it('cannot say that a call was not taken while it waits in an inner one', async () => {
    const audit: Interceptor = (next) => (call) => Promise.all([next(call), Promise.reject(refusal)]);
    const { rpc, client } = await started({}, [audit, () => () => new Promise(() => undefined)]);
    await assert.rejects(rpc.until(client.unary(echo, EMPTY)), { message: refusal.message, notTaken: false });
  });

  it('see a refusal as it is while an outer one makes other calls beside it', async () => {
    const seen: boolean[] = [];
    const split: Interceptor = (next) => (call) =>
      Promise.all([next({ ...call, method: rawMethod('T.none') }), next(call)]);
    const note: Interceptor = (next) => (call) => next(call).catch((error) => seen.push(error.notTaken));
    const { rpc, client } = await started({}, [split, note, (next) => async (call) => next(await call)]);
    await rpc.until(client.unary(echo, EMPTY));
    assert.deepEqual(seen, [true]);
  });

  it('cannot say that a call was not taken after they have tried another method in its place', async () => {
    const fallBack: Interceptor = (next) => (call) =>
      next(call).catch((error) => next({ ...call, method: echo }).then(() => Promise.reject(error)));
    const { rpc, client } = await started({}, [fallBack]);
    await assert.rejects(rpc.until(client.unary(rawMethod('T.none'), EMPTY)), {
      code: 'UNIMPLEMENTED',
      notTaken: false,
    });
  });

  it('pass on that a stream was not taken', async () => {
    const { rpc, client } = await started({}, [(next) => next]);
    await assert.rejects(rpc.until(client.stream(rawMethod('T.none', 'serverStreaming'), EMPTY).next()), {
      notTaken: true,
    });
  });

  it('change what the server sees and what the caller gets', async () => {
    const change: Interceptor = (next) => async (call) => {
      const response = await next({
        ...call,
        request: Buffer.from('changed'),
        metadata: { ...call.metadata, who: 'me' },
      });
      return isStream(response) ? inBrackets(response) : Buffer.from(`${String(response)}!`);
    };
    async function* inBrackets(items: AsyncIterable<unknown>): AsyncGenerator<Buffer> {
      for await (const item of items) yield Buffer.from(`<${String(item)}>`);
    }
    const { rpc, server, client } = await started({}, [change]);
    server.registerMethod({
      kind: 'serverStreaming',
      method: feed,
      async *handle(_: Uint8Array, context: CallContext) {
        yield Buffer.from(JSON.stringify(context.metadata));
      },
    });
    assert.equal(String(await rpc.until(client.callRaw('T.echo', Buffer.from('as it was')))), 'changed!');
    assert.equal(
      await rpc.until(collect(client.stream(feed, EMPTY, { metadata: { own: '1' } }))),
      '<{"own":"1","who":"me"}>',
    );
  });

  it('may answer themselves, refuse, or call several times', async () => {
    let attempts = 0;
    const cached: Interceptor = () => () => Promise.resolve(Buffer.from('cached'));
    const refusing: Interceptor = () => (call) => {
      throw call.method.kind === 'unary' ? new RpcError('PERMISSION_DENIED', 'not today') : new TypeError('a mistake');
    };
    const thrice: Interceptor = (next) => async (call) => {
      for (;;) {
        attempts++;
        const answer = await next(call);
        if (attempts === 3) return answer;
      }
    };
    const { rpc, server } = await started();
    assert.equal(String(await rpc.until(rpc.client({ interceptors: [cached] }).callRaw('T.none', EMPTY))), 'cached');
    const refused = rpc.client({ interceptors: [refusing] });
    await assert.rejects(rpc.until(refused.callRaw('T.echo', EMPTY)), { code: 'PERMISSION_DENIED' });
    await assert.rejects(rpc.until(refused.stream(feed, EMPTY).next()), { code: 'INTERNAL', message: 'a mistake' });
    let served = 0;
    server.registerRaw('T.echo', (bytes) => {
      served++;
      return bytes;
    });
    assert.equal(
      String(await rpc.until(rpc.client({ interceptors: [thrice] }).callRaw('T.echo', Buffer.from('x')))),
      'x',
    );
    assert.equal(served, 3);
  });

  it('turn whatever they throw into an RpcError, also in the middle of a stream', async () => {
    const failing: Interceptor = (next) => async (call) => untilTheMiddle((await next(call)) as AsyncIterable<unknown>);
    async function* untilTheMiddle(items: AsyncIterable<unknown>): AsyncGenerator<unknown> {
      for await (const item of items) {
        yield item;
        throw new TypeError('in the middle');
      }
    }
    const { rpc, client, server } = await started({}, [failing]);
    const stream = client.stream(feed, Buffer.from('5'));
    await rpc.until(stream.next());
    const error: unknown = await rpc.until(stream.next().catch((thrown: unknown) => thrown));
    assert.ok(error instanceof RpcError && error.code === 'INTERNAL');
    await rpc.settle();
    assert.equal(server.inFlight, 0);
  });

  it('let a stream be left while it waits for an item, and the handler hears of it', async () => {
    const log: string[] = [];
    const { rpc, server, client } = await started({}, [tracing('one', log)]);
    const aborted = silentFeed(server);
    const stream = client.stream(feed, EMPTY);
    const waiting = stream.next();
    await rpc.settle();
    await rpc.until(stream.return?.() as Promise<unknown>);
    assert.equal((await rpc.until(waiting)).done, true);
    await rpc.until(aborted);
    assert.deepEqual(log, ['one serverStreaming', 'one done']);
  });

  it('see the signal of the caller end the call', async () => {
    const { rpc, server, client } = await started({}, [tracing('one', [])]);
    const aborted = silentFeed(server);
    const controller = new AbortController();
    const failed = assert.rejects(client.stream(feed, EMPTY, { signal: controller.signal }).next(), {
      code: 'CANCELLED',
    });
    await rpc.settle();
    controller.abort();
    await rpc.until(Promise.all([failed, aborted]));
  });

  it('that are none leave the client’s own methods in place', () => {
    const rpc = new FakeRpc();
    for (const client of [rpc.client(), rpc.client({ interceptors: [] })]) {
      assert.equal(client.unary, Client.prototype.unary);
      assert.deepEqual(Object.keys(client), []);
    }
  });

  it('must be a list of functions', () => {
    const rpc = new FakeRpc();
    for (const interceptors of [{}, ['log'], [null], [{}]]) {
      assert.throws(() => rpc.client({ interceptors: interceptors as never }), {
        code: 'INVALID_ARGUMENT',
        message: /interceptors/,
      });
      assert.throws(() => rpc.server({ interceptors: interceptors as never }), {
        code: 'INVALID_ARGUMENT',
        message: /interceptors/,
      });
    }
  });

  it('can be put before any caller, which stays as it is', async () => {
    const log: string[] = [];
    const { rpc, client } = await started();
    const caller = intercept(client, [tracing('one', log)]);
    await rpc.until(caller.unary(echo, EMPTY));
    await rpc.until(client.unary(echo, EMPTY));
    assert.deepEqual(log, ['one unary', 'one done']);
  });
});

test('subscribers of the channel rpcnet:create add interceptors to clients and servers that are made', async () => {
  const log: string[] = [];
  const subscriber = (message: unknown): void => {
    const { interceptors, server } = message as CreationMessage;
    interceptors.unshift(tracing(server === undefined ? 'client' : 'server', log));
  };
  subscribe('rpcnet:create', subscriber);
  const { rpc, client } = await started({}, [tracing('own', log)]);
  unsubscribe('rpcnet:create', subscriber);
  await rpc.until(client.callRaw('T.echo', EMPTY));
  assert.deepEqual(log, ['client unary', 'own unary', 'server unary', 'server done', 'own done', 'client done']);
});

describe('interceptors of a server', () => {
  it('wait for a handler that returns its stream as a promise, as handlers in JavaScript may', async () => {
    const { rpc, client, server } = await started({ interceptors: [tracing('only', [])] });
    const handle = async (request: Uint8Array): Promise<unknown> => {
      if (request.length === 0) throw new RpcError('PERMISSION_DENIED', 'no');
      return [request];
    };
    server.registerMethod({ kind: 'serverStreaming', method: feed, handle: handle as never });
    assert.equal(String((await rpc.until(client.stream(feed, Buffer.from('a')).next())).value), 'a');
    await assert.rejects(rpc.until(client.stream(feed, EMPTY).next()), { code: 'PERMISSION_DENIED' });
  });

  for (const [kind, call] of KINDS) {
    it(`surround the handler of a ${kind} call, the first of the list outermost`, async () => {
      const log: string[] = [];
      const interceptors = [tracing('outer', log), tracing('inner', log)];
      const { rpc, client } = await started({ interceptors });
      const plain = await started();
      assert.equal(await rpc.until(call(client)), await plain.rpc.until(call(plain.client)));
      assert.deepEqual(log, [`outer ${kind}`, `inner ${kind}`, 'inner done', 'outer done']);
    });
  }

  it('refuse a call of any kind by throwing, before its handler runs', async () => {
    let served = 0;
    const refuse = (): never => {
      throw new RpcError('UNAUTHENTICATED', 'who are you?', { metadata: { hint: 'log in' } });
    };
    const { rpc, server, client } = await started({ interceptors: [() => refuse] });
    server.registerRaw('T.echo', (bytes) => {
      served++;
      return bytes;
    });
    for (const [, call] of KINDS)
      await assert.rejects(rpc.until(call(client)), { code: 'UNAUTHENTICATED', message: 'who are you?' });
    assert.deepEqual([served, server.inFlight], [0, 0]);
  });

  for (const kind of ['unary', 'serverStreaming'] as const) {
    it(`refuse a ${kind} call before its request is decoded`, async () => {
      let decoded = 0;
      const plain = rawMethod('T.counted', kind);
      const method = { ...plain, request: { ...plain.request, decode: () => ++decoded } };
      const authorize: Interceptor = (next) => async (call) => {
        await undefined;
        if (call.metadata.token !== 'good') throw new RpcError('UNAUTHENTICATED', 'no token');
        return next(call);
      };
      const { rpc, server, client } = await started({ interceptors: [(next) => (call) => next(call), authorize] });
      server.registerMethod({
        kind,
        method,
        handle: () => (kind === 'unary' ? EMPTY : [EMPTY]),
      } as unknown as MethodRegistration);
      const ask = (token: string): Promise<unknown> => {
        const options = { metadata: { token } };
        return kind === 'unary' ? client.unary(plain, EMPTY, options) : client.stream(plain, EMPTY, options).next();
      };
      await assert.rejects(rpc.until(ask('bad')), { code: 'UNAUTHENTICATED' });
      assert.equal(decoded, 0);
      await rpc.until(ask('good').catch(() => undefined));
      assert.equal(decoded, 1);
    });
  }

  it('get the request and the signal of their own call in a copy that they make later', async () => {
    const copies = [];
    const copyLater: Interceptor = (next) => async (call) => {
      await undefined;
      copies.push({ ...call });
      return next(copies.at(-1));
    };
    const { rpc, client } = await started({ interceptors: [copyLater] });
    const responses = await rpc.until(Promise.all(['a', 'b'].map((text) => client.unary(echo, Buffer.from(text)))));
    assert.equal(new Set(responses.map(String)).size, 2);
    assert.deepEqual(
      copies.map(({ request, signal, context }) => [String(request), signal === context.signal]),
      [
        ['a', true],
        ['b', true],
      ],
    );
  });

  it('see a malformed request fail when it is read, as its caller does', async () => {
    const seen: unknown[] = [];
    const watching: Interceptor = (next) => (call) =>
      next(call).catch((error: RpcError) => {
        seen.push(error.code);
        throw error;
      });
    const { rpc, server, client } = await started({ interceptors: [watching] });
    const plain = rawMethod('T.number');
    const method = { ...plain, request: { ...plain.request, decode: (reader: ByteReader) => reader.readUint32() } };
    server.registerMethod({ kind: 'unary', method, handle: () => EMPTY });
    await assert.rejects(rpc.until(client.callRaw('T.number', EMPTY)), {
      code: 'INVALID_ARGUMENT',
      message: /The request of T.number is malformed/,
    });
    assert.deepEqual(seen, ['INVALID_ARGUMENT']);
  });

  it('see method, peer, metadata and request, and change the request and the response', async () => {
    const seen: unknown[] = [];
    const change: Interceptor = (next) => async (call) => {
      seen.push(call.method.name, call.context?.peer.address, { ...call.metadata }, String(call.request));
      return Buffer.from(`${String(await next({ ...call, request: Buffer.from('other') }))}?`);
    };
    const { rpc, client } = await started({ interceptors: [change] });
    const answer = await rpc.until(client.callRaw('T.echo', Buffer.from('this'), { metadata: { a: '1' } }));
    assert.equal(String(answer), 'other?');
    assert.deepEqual(seen, ['T.echo', 'client:1', { a: '1' }, 'this']);
  });

  it('see what the handler threw, while the caller learns no more than ever', async () => {
    const seen: string[] = [];
    const watching: Interceptor = (next) => async (call) => {
      try {
        return await next(call);
      } catch (error) {
        seen.push((error as Error).message);
        throw error;
      }
    };
    const { rpc, server, client } = await started({ interceptors: [watching] });
    server.registerRaw('T.echo', () => {
      throw new Error('the secret');
    });
    const error = (await rpc.until(client.callRaw('T.echo', EMPTY).catch((thrown: unknown) => thrown))) as RpcError;
    assert.deepEqual([error.code, seen], ['INTERNAL', ['the secret']]);
    assert.doesNotMatch(error.message, /secret/);
  });

  it('come to their end when the caller leaves a stream in which nothing comes', async () => {
    const log: string[] = [];
    const { rpc, server, client } = await started({ interceptors: [tracing('one', log)] });
    let isReturned = false;
    const silent: AsyncIterableIterator<Uint8Array> = {
      next: () => new Promise(() => undefined),
      return: () => {
        isReturned = true;
        return Promise.resolve({ value: undefined, done: true });
      },
      [Symbol.asyncIterator]: () => silent,
    };
    server.registerMethod({ kind: 'serverStreaming', method: feed, handle: () => silent });
    const stream = client.stream(feed, EMPTY);
    void stream.next();
    await rpc.settle();
    await rpc.until(stream.return?.() as Promise<unknown>);
    await rpc.settle();
    assert.deepEqual([log, isReturned], [['one serverStreaming', 'one done'], true]);
  });

  it('do not stand before the cluster’s own methods', () => {
    const interceptors: Interceptor[] = [(next) => next];
    const join: MethodRegistration = { kind: 'unary', method: rawMethod('rpcnet.cluster.join'), handle: () => EMPTY };
    assert.equal(interceptHandler(join, interceptors), join);
    const health: MethodRegistration = {
      kind: 'unary',
      method: rawMethod('rpcnet.health.check'),
      handle: () => EMPTY,
      isAlwaysTaken: true,
    };
    assert.notEqual(interceptHandler(health, interceptors), health);
    assert.equal(interceptHandler(health, interceptors).isAlwaysTaken, true);
  });
});

/** Notes when a call begins and when it has ended, a stream with its last item. */
function tracing(name: string, log: string[]): Interceptor {
  const done = (): void => void log.push(`${name} done`);
  async function* traced(items: AsyncIterable<unknown>): AsyncGenerator<unknown> {
    try {
      yield* items;
    } finally {
      done();
    }
  }
  return (next) => async (call) => {
    log.push(`${name} ${call.method.kind}`);
    const response = await next(call);
    if (isStream(response)) return traced(response);
    done();
    return response;
  };
}

/** Serves a feed without items; resolves when its caller has gone. */
function silentFeed(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.registerMethod({
      kind: 'serverStreaming',
      method: feed,
      async *handle(_: Uint8Array, context: CallContext) {
        await new Promise<void>((stop) => context.signal.addEventListener('abort', () => stop()));
        resolve();
      },
    });
  });
}

async function collect(items: AsyncIterable<Uint8Array>): Promise<string> {
  const texts: string[] = [];
  for await (const item of items) texts.push(String(item));
  return texts.join();
}

async function started(
  options: Parameters<FakeRpc['server']>[0] = {},
  interceptors: readonly Interceptor[] = [],
): Promise<{ readonly rpc: FakeRpc; readonly server: Server; readonly client: Client }> {
  const rpc = new FakeRpc();
  const server = rpc.server(options);
  server.registerRaw('T.echo', (bytes) => bytes);
  server.registerMethod({ kind: 'serverStreaming', method: feed, handle: countTo });
  server.registerMethod({ kind: 'clientStreaming', method: sum, handle: sumOf });
  server.registerMethod({ kind: 'bidirectional', method: chat, handle: replyToEach });
  await server.listen('server:1');
  const client = rpc.client({ interceptors });
  await rpc.until(client.connect());
  return { rpc, server, client };
}
