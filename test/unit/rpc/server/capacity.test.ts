import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { type Interceptor, RpcError } from '../../../../src/index.ts';
import { Server } from '../../../../src/node/server.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { RegisterOptions } from '../../../../src/rpc/services/service.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { FuzzCall } from '../../../fuzz/fuzz-calls.ts';
import { CallPair } from '../../../support/call-pair.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

for (const limit of ['capacity', 'maxServerCalls'] as const)
  describe(`${limit} behind an interceptor that looks up tokens`, () => {
    async function guarded(isGateway = false) {
      const network = new TestCluster();
      const authenticate: Interceptor = (next) => async (call) => {
        await network.after(50, undefined);
        if (call.metadata.token !== 'good') throw new RpcError('UNAUTHENTICATED', 'Unknown token');
        return next({ ...call, context: { user: 'Ada' } as never });
      };
      const options = {
        cert: 'any',
        key: 'any',
        ...(isGateway && { ca: 'any' }),
        runtime: network.host('server'),
        interceptors: [authenticate],
      };
      const server = new Server({ ...options, ...(limit === 'maxServerCalls' && { maxServerCalls: 2 }) });
      const handled: unknown[] = [];
      const handle = async (request: Uint8Array): Promise<Uint8Array> => {
        handled.push(request);
        return network.after(100, request);
      };
      server.register(
        { name: 'Model', methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }] },
        limit === 'capacity' ? { capacity: 2 } : {},
      );
      const client = new Client(await network.run(server.listen('server:1')), { runtime: network.host('client') });
      const outcome = (token: string): Promise<string> =>
        client
          .callRaw('Model.run', Buffer.from('OK'), {
            metadata: { token },
            ...(isGateway && { isRelaying: () => true }),
          })
          .then(String, ({ code, notTaken }) => (notTaken ? 'refused' : code));
      return { server, handled, call: (...tokens: string[]) => network.run(Promise.all(tokens.map(outcome))) };
    }

    for (const isGateway of [false, true])
      it(`is not used up by strangers${isGateway ? ' behind a gateway with a certificate' : ''}`, async () => {
        const { call } = await guarded(isGateway);
        assert.deepEqual(await call('bad', 'bad', 'good', 'good'), ['UNAUTHENTICATED', 'UNAUTHENTICATED', 'OK', 'OK']);
      });

    it('still limits the handlers, and gets its places back', async () => {
      const { server, handled, call } = await guarded();
      for (let round = 0; round < 2; round++)
        assert.deepEqual(await call('good', 'good', 'good'), ['OK', 'OK', 'refused']);
      assert.deepEqual([handled.length, server.inFlight], [4, 0]);
    });
  });

describe('the capacity of a service', () => {
  it('may be a property of the service, as in joinCluster', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') });
    const handle = (): Promise<never> => new Promise(() => undefined);
    server.register({
      name: 'Model',
      methods: [{ kind: 'unary', method: rawMethod('Model.run'), handle }],
      capacity: 1,
    });
    const client = new Client(await network.run(server.listen('server:1')), { runtime: network.host('client') });
    const calls = [1, 2].map(() => client.callRaw('Model.run', Buffer.alloc(0)));
    await assert.rejects(network.run(Promise.race(calls)), { code: 'RESOURCE_EXHAUSTED' });
  });

  it('limits its calls, and not those of other services', async () => {
    const { network, client, run } = await started({ capacity: 2 });
    const running = [run(100), run(100)];
    await network.advance(10);
    await assert.rejects(network.run(run(100)), {
      code: 'RESOURCE_EXHAUSTED',
      notTaken: true,
      message: /The service of Model\.run has 2 calls in flight on this server, and no free place \(capacity\)/,
    });
    assert.equal(String(await network.run(client.callRaw('Other.echo', Buffer.from('hi')))), 'hi');
    await network.run(Promise.all(running));
    await network.run(run(1));
  });

  for (const [handlerMs, freeAfterMs] of [
    [5_000, 5_000],
    [600_000, 600_000],
  ] as const) {
    it(`stays taken for ${freeAfterMs} ms by a handler that goes on for ${handlerMs} ms after its caller has left`, async () => {
      const { network, client, run } = await started({ capacity: 1 });
      await assert.rejects(
        network.run(client.callRaw('Model.run', Buffer.from(String(handlerMs)), { timeoutMs: 100 })),
      );
      await network.run(client.callRaw('Other.echo', Buffer.from('hi')));
      await network.advance(freeAfterMs - 500);
      await assert.rejects(network.run(run(1)), { code: 'RESOURCE_EXHAUSTED' });
      await network.advance(1_000);
      await network.run(run(1));
      await network.advance(handlerMs);
      const results = await network.run(Promise.allSettled([run(100), run(100)]));
      assert.deepEqual(
        results.map(({ status }) => status),
        ['fulfilled', 'rejected'],
      );
    });
  }

  it('found automatically is not taken for good by calls that do not end', async () => {
    const { network, client, run } = await started({ capacity: 'auto' });
    for (let i = 0; i < 100; i++) await network.run(run(1));
    for (let i = 0; i < 10; i++) client.stream(FEED, Buffer.from('9000000'));
    let refused = 0;
    for (let i = 0; i < 2_000; i++) await network.run(run(1)).catch(() => network.advance(refused++ < 50 ? 500 : 0));
    assert.ok(refused > 0 && refused < 10, `${refused} calls were refused`);
  });

  it('found automatically lets a service do its work, and refuses the least important calls first', async () => {
    const { network, run } = await started({ capacity: 'auto' });
    const refused = { low: 0, usual: 0, high: 0 };
    const priorities = { low: -1, usual: 0, high: 1 };
    const names = ['low', 'usual', 'high'] as const;
    const callers = names.flatMap((name) =>
      Array.from({ length: 5 }, async (_, caller) => {
        for (let i = 0; i < 100; i++) {
          await run(10 + ((7 * i + 3 * caller) % 20), priorities[name]).catch(() => {
            refused[name]++;
            return new Promise<void>((resolve) => network.clock.schedule(5, resolve));
          });
        }
      }),
    );
    await network.run(Promise.all(callers));
    assert.ok(refused.low > 2 * refused.usual && refused.usual > 2 * refused.high, JSON.stringify(refused));
  });

  it('found automatically learns nothing from calls that their client cancels', async () => {
    const { network, client, run } = await started({ capacity: 'auto' });
    await network.run(client.connect());
    for (let i = 0; i < 100; i++) {
      const controller = new AbortController();
      client.callRaw('Model.run', Buffer.from('0'), { signal: controller.signal }).catch(String);
      controller.abort();
      await network.advance(10);
    }
    const results = await network.run(Promise.allSettled(Array.from({ length: 40 }, () => run(100))));
    // It is still in its first phase, with half of 16.
    assert.equal(results.filter(({ status }) => status === 'fulfilled').length, 8);
  });

  it('found automatically learns nothing from calls that an interceptor refuses', async () => {
    const refusing: Interceptor = (next) => (call) =>
      call.metadata.stranger ? Promise.reject(new RpcError('UNAUTHENTICATED', 'no')) : next(call);
    const { network, client, run } = await started({ capacity: 'auto' }, [refusing]);
    const taken = async (): Promise<number> => {
      const results = await network.run(Promise.allSettled(Array.from({ length: 40 }, () => run(100))));
      return results.filter(({ status }) => status === 'fulfilled').length;
    };
    for (let i = 0; i < 100; i++)
      await network.run(client.callRaw('Model.run', Buffer.alloc(0), { metadata: { stranger: '1' } }).catch(String));
    for (let i = 0; i < 60; i++) await taken();
    const count = await taken();
    assert.ok(count >= 16, `${count} calls are taken`);
  });

  it('stays taken by a cancelled stream whose handler goes on behind an interceptor', async () => {
    const { network, client, run } = await started({ capacity: 1 }, [(next) => next]);
    await assert.rejects(network.run(client.stream(FEED, Buffer.from('5000'), { timeoutMs: 100 }).next()));
    await network.advance(1_000);
    await assert.rejects(network.run(run(1)), { code: 'RESOURCE_EXHAUSTED' });
    await network.advance(5_000);
    await network.run(run(1));
  });

  it('must be a number or "auto"', async () => {
    for (const capacity of [0, 1.5, 'many'])
      await assert.rejects(started({ capacity: capacity as number }), {
        code: 'INVALID_ARGUMENT',
        message: /capacity/,
      });
  });
});

describe('a call whose deadline has passed', () => {
  it('never starts, even if the process was too busy to notice', async () => {
    let started = 0;
    const method = rawMethod('Model.run');
    const handle = (): Uint8Array => {
      if (started++ === 0) pair.wire.clock.advance(100);
      return new Uint8Array(0);
    };
    const pair: CallPair = new CallPair({ handlers: [{ kind: 'unary', method, handle }] });
    await pair.settle();
    const calls = [1_000, 50, 1_000].map((timeoutMs) => {
      const call = new FuzzCall(method, 'all');
      pair.client.start(call, { request: Buffer.alloc(1), metadata: NO_METADATA, timeoutMs });
      return call;
    });
    await pair.settle();
    assert.equal(started, 2);
    assert.deepEqual(
      calls.map(({ error }) => error?.code),
      [undefined, 'DEADLINE_EXCEEDED', undefined],
    );
  });
});

const FEED = rawMethod('Model.feed', 'serverStreaming');

interface Started {
  readonly network: TestNetwork;
  readonly client: Client;
  /** Calls a method that takes so many milliseconds. */
  readonly run: (ms: number, priority?: number) => Promise<void>;
}

async function started(options: RegisterOptions, interceptors: Interceptor[] = []): Promise<Started> {
  const network = new TestNetwork();
  const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', interceptors, runtime: network.host('server') });
  const handle = (request: Uint8Array): Promise<Uint8Array> =>
    new Promise((resolve) => network.clock.schedule(Number(String(request)), () => resolve(request)));
  async function* feed(request: Uint8Array): AsyncGenerator<Uint8Array> {
    yield await handle(request);
  }
  const methods = [
    { kind: 'unary', method: rawMethod('Model.run'), handle },
    { kind: 'serverStreaming', method: FEED, handle: feed },
  ] as const;
  server.register({ name: 'Model', methods }, options);
  server.registerRaw('Other.echo', (request) => request);
  await network.run(server.listen('server:1'));
  const client = new Client('server:1', { cert: 'cert', key: 'key', runtime: network.host('client') });
  const run: Started['run'] = async (ms, priority) => {
    await client.callRaw('Model.run', Buffer.from(String(ms)), priority === undefined ? {} : { priority });
  };
  return { network, client, run };
}
