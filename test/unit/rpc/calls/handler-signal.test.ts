import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Client, type Interceptor, isStream, RpcError, Server } from '../../../../src/index.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const EMPTY = Buffer.alloc(0);
const TOO_SLOW = new RpcError('UNAVAILABLE', 'Too slow');

const passing: Interceptor = (next) => (call) => next(call);

/** Ends the stream while its handler works on the first item. */
const leaving: Interceptor = (next) => async (call) => {
  const items = (await next(call)) as AsyncIterableIterator<unknown>;
  items.next().catch(() => undefined);
  await items.return?.();
  return [];
};

describe("a handler's signal", () => {
  for (const interceptors of [[], [passing]]) {
    const where = interceptors.length > 0 ? 'behind an interceptor' : 'without interceptors';

    it(`aborts when an item is too large for the client, ${where}`, async () => {
      assert.equal(await reasonAfter(() => [Buffer.alloc(2_000)], interceptors), 'CANCELLED');
    });

    it(`aborts when the handler throws, ${where}`, async () => {
      const fail = (): never => {
        throw new RpcError('NOT_FOUND', 'There is no such topic');
      };
      assert.equal(await reasonAfter(fail, interceptors), 'CANCELLED');
    });

    it(`does not abort when the handler ends well, ${where}`, async () => {
      assert.equal(await reasonAfter(() => [EMPTY, EMPTY], interceptors), undefined);
    });
  }

  it('aborts when an interceptor fails the call while the handler works', async () => {
    const impatient: Interceptor = (next) => (call) => Promise.race([next(call), Promise.reject(TOO_SLOW)]);
    assert.equal(await reasonAfter(() => new Promise(() => undefined), [impatient]), 'CANCELLED');
  });

  it('aborts when an interceptor leaves the stream', async () => {
    async function* first(items: unknown): AsyncGenerator<unknown> {
      if (isStream(items)) for await (const item of items) return yield item;
    }
    assert.equal(await reasonAfter(() => [EMPTY, EMPTY], [(next) => (call) => next(call).then(first)]), 'CANCELLED');
  });

  it('aborts when an interceptor leaves the stream while the handler waits for it', async () => {
    async function* waiting({ signal }: CallContext): AsyncGenerator<Uint8Array> {
      await once(signal, 'abort');
      yield EMPTY;
    }
    assert.equal(await reasonAfter(waiting, [leaving]), 'CANCELLED');
  });

  it('does not abort when a unary handler throws, because calls that it has begun would reject unhandled', async () => {
    const { call, contexts, finish } = await start([passing]);
    finish.reject(new RpcError('NOT_FOUND', 'There is no such user'));
    finish.promise.catch(() => undefined);
    await assert.rejects(call(), { code: 'NOT_FOUND' });
    assert.equal(contexts[0]?.signal.aborted, false);
  });
});

describe('a unary handler that outlives its interceptor', () => {
  for (const [how, early, isAborted] of [
    ['throws', () => Promise.reject(TOO_SLOW), true],
    ['answers', () => EMPTY, false],
  ] as const)
    it(`keeps its place until it ends, if that ${how}`, async () => {
      const { call, contexts, finish, network } = await start([
        (next) => (call) => Promise.race([next(call), early()]),
      ]);
      for (let i = 0; i < 2; i++) await call().catch(() => undefined);
      await assert.rejects(call(), { code: 'DEADLINE_EXCEEDED' });
      await network.advance(100);
      assert.deepEqual([contexts.length, contexts[0]?.signal.aborted], [2, isAborted]);
      finish.resolve(EMPTY);
      await call().catch(() => undefined);
      assert.equal(contexts.length, 3);
    });

  it('has its signal aborted a minute after an answer', async () => {
    const { call, contexts, network } = await start([(next) => (call) => Promise.race([next(call), EMPTY])]);
    await call();
    await network.advance(59_000);
    assert.equal(contexts[0]?.signal.aborted, false);
    await network.advance(2_000);
    assert.equal(contexts[0]?.signal.aborted, true);
  });

  for (const tries of [0, 1])
    it(`does not begin once the call has failed, after ${tries} earlier tries`, async () => {
      const [tried, slow] = [new Deferred<void>(), new Deferred<void>()];
      const timeout: Interceptor = (next) => (call) =>
        Promise.race([next(call), tried.promise.then(() => Promise.reject(TOO_SLOW))]);
      const waiting: Interceptor = (next) => async (call) => {
        if (tries > 0) await next(call);
        tried.resolve();
        await slow.promise;
        return next(call);
      };
      const { call, contexts, finish } = await start([timeout, waiting]);
      finish.resolve(EMPTY);
      await assert.rejects(call(), /Too slow/);
      slow.resolve();
      await new Promise(setImmediate);
      assert.equal(contexts.length, tries);
    });
});

describe('a streaming handler that outlives its interceptor', () => {
  it('keeps its place until its step ends', async () => {
    const { network, server, client, finish } = await start([leaving]);
    const method = rawMethod('T.watch', 'serverStreaming');
    async function* handle(): AsyncGenerator<Uint8Array> {
      yield await finish.promise;
    }
    server.registerMethod({ kind: method.kind, method, handle } as never);
    const read = (): Promise<unknown> => network.run(client.stream(method, EMPTY).next());
    for (let i = 0; i < 2; i++) await read();
    await assert.rejects(network.run(client.stream(method, EMPTY, { timeoutMs: 15_000 }).next()), {
      code: 'DEADLINE_EXCEEDED',
    });
    assert.match(network.logs.join(), /waiting for the handlers of cancelled calls \(maxCalls\)/);
    finish.resolve(EMPTY);
    await read();
  });
});

describe("a handler's signal `closing`", () => {
  it('is its own, and is forgotten when the call and the handler have ended', async () => {
    const { network, server, client } = await start([]);
    const signals: AbortSignal[] = [];
    server.registerRaw('T.wait', (request, { closing }) => {
      signals.push(closing);
      return new Promise((resolve) => network.clock.schedule(Number(String(request)), () => resolve(EMPTY)));
    });
    const call = (ms: number): Promise<unknown> =>
      client.callRaw('T.wait', Buffer.from(String(ms)), { timeoutMs: 100 }).catch(String);
    for (const ms of [0, 150, 5_000]) await network.run(call(ms));
    await network.run(server.close());
    assert.deepEqual(
      signals.map(({ aborted }) => aborted),
      [false, false, true],
    );
  });
});

async function start(interceptors: readonly Interceptor[]) {
  const network = new TestNetwork();
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors, maxCalls: 2 });
  const contexts: CallContext[] = [];
  const finish = new Deferred<Uint8Array>();
  server.registerRaw('T.work', (_, context) => {
    contexts.push(context);
    return finish.promise;
  });
  await network.run(server.listen('server:1'));
  const client = new Client('server:1', { runtime: network.host('client') });
  return { call: () => network.run(client.callRaw('T.work', EMPTY)), contexts, finish, network, server, client };
}

/** Reads the stream of a handler to its end, and returns the code with which its signal has aborted. */
async function reasonAfter(
  items: (context: CallContext) => unknown,
  interceptors: readonly Interceptor[],
): Promise<string | undefined> {
  const network = new TestNetwork();
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors });
  const method = rawMethod('T.watch', 'serverStreaming');
  let signal: AbortSignal | undefined;
  const handle = (_: unknown, context: CallContext): unknown => {
    ({ signal } = context);
    return items(context);
  };
  server.registerMethod({ kind: method.kind, method, handle } as never);
  await network.run(server.listen('server:1'));
  const client = new Client('server:1', { runtime: network.host('client'), maxMessageBytes: 1_024 });
  const read = async (): Promise<void> => {
    for await (const _ of client.stream(method, EMPTY));
  };
  await network.run(read().catch(() => undefined));
  assert.ok(signal);
  return signal.reason?.code;
}
