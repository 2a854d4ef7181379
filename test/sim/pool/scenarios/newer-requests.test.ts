import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { before, describe, it } from 'node:test';
import { z } from 'zod';
import type { AnyMethod } from '../../../../src/codecs/layout/method.ts';
import { toPublicError } from '../../../../src/gateways/http/http-error.ts';
import {
  type Channel,
  defineService,
  type Interceptor,
  RpcError,
  type ServiceRegistration,
  stream,
} from '../../../../src/index.ts';
import { collect, Mesh } from '../../../support/mesh.ts';
import { type Version, versionsOf } from '../../../support/two-versions.ts';

const prices = (currency: z.ZodType<string, string>) =>
  defineService('Prices', {
    price: { input: z.object({ currency }), output: z.string() },
    watch: { input: z.object({ currency }), output: stream(z.string()) },
    upload: { input: [z.object({ currency }), stream(currency)], output: z.string() },
  });
const Old = prices(z.enum(['eur', 'usd']));
const New = prices(z.enum(['eur', 'usd', 'gbp']));
const GBP = { currency: 'gbp' };

const INTERCEPTORS: Readonly<Record<string, readonly Interceptor[]>> = {
  'no interceptors': [],
  'an interceptor that passes the call on': [(next) => (call) => next(call)],
  'an interceptor that reads the request': [
    (next) => async (call) => {
      await call.readParameters?.();
      return next({ ...call });
    },
  ],
};

describe('a request that only a newer schema accepts', () => {
  for (const caller of ['member', 'pool'])
    for (const [what, interceptors] of Object.entries(INTERCEPTORS))
      it(`goes from a ${caller} to the new worker, with ${what}`, async () => {
        const mesh = await start({ a: Old, b: Old, c: Old, new: New }, interceptors);
        const client = New.client(caller === 'pool' ? mesh.pool().workers.channel() : channelOf(mesh));
        assert.deepEqual(await mesh.all(8, () => client.price(GBP)), Array(8).fill('new'));
        assert.deepEqual(await mesh.all(8, () => collect(client.watch(GBP))), Array(8).fill(['new']));
        assert.deepEqual(
          await mesh.all(8, () => client.upload(GBP, once('eur', 'usd', 'gbp'))),
          Array(8).fill('new eur usd gbp'),
        );
        assert.deepEqual(mesh.runs, Array(24).fill('new'));
      });

  it('goes there if the schemas are asynchronous', async () => {
    const later = (...known: string[]) => prices(z.string().refine(async (currency) => known.includes(currency)));
    const mesh = await start({ a: later('eur'), new: later('eur', 'gbp') });
    const client = later('eur', 'gbp').client(channelOf(mesh));
    assert.deepEqual(await mesh.all(4, () => client.price(GBP)), Array(4).fill('new'));
    assert.deepEqual(await mesh.all(4, () => client.upload(GBP, once('eur', 'gbp'))), Array(4).fill('new eur gbp'));
  });

  it('fails at once with its field if no worker can read it, and is 400 over HTTP', async () => {
    const mesh = await start({ a: Old, b: Old });
    const { name, methods } = implement(mesh, Old, 'c');
    await mesh.node('c', { services: [{ name, methods: methods.slice(1) }], tags: { role: 'worker' } });
    for (let round = 0; round < 6; round++) {
      const startedAt = mesh.network.clock.now();
      const error = await errorOf(mesh, New.client(channelOf(mesh)).price(GBP));
      assert.deepEqual([error.code, error.notTaken, toPublicError(error).status], ['INVALID_ARGUMENT', true, 400]);
      assert.match(error.message, /request\.currency/);
      assert.ok(mesh.network.clock.now() - startedAt < 100);
    }
  });

  it('waits for a busy new worker, and then fails with its timeout', async () => {
    const mesh = await start({ a: Old });
    const busy = New.implement({
      price: () => new Promise<string>(() => undefined),
      async *watch() {},
      upload: () => '',
    });
    await mesh.node('new', { services: [{ ...busy, capacity: 1 }], tags: { role: 'worker' } });
    const client = New.client(channelOf(mesh));
    client.price(GBP, { nodeId: 'new' }).catch(() => undefined);
    const error = await errorOf(mesh, client.price(GBP, { timeoutMs: 500 }));
    assert.deepEqual([error.code, error.attempts.map(({ worker }) => worker)], ['DEADLINE_EXCEEDED', ['a']]);
    assert.match(error.message, /request\.currency/);
    assert.doesNotMatch(error.message, /add workers/);
  });

  for (const idempotent of [false, true])
    it(`does not wait for a dead worker, if it is ${idempotent ? '' : 'not '}idempotent`, async () => {
      const mesh = await start({ a: Old, b: Old, c: Old });
      const client = New.client(channelOf(mesh));
      if (idempotent) await mesh.all(6, () => client.price({ currency: 'eur' }));
      mesh.network.kill('b');
      const options = { idempotent };
      for (const call of [
        () => client.price(GBP, options),
        () => collect(client.watch(GBP, options)),
        () => client.upload(GBP, [], options),
      ]) {
        const { code, message, ms } = await mesh.failure(call());
        assert.deepEqual(
          [code, message.includes('currency'), ms < 200],
          ['INVALID_ARGUMENT', true, true],
          `${ms} ms: ${message}`,
        );
      }
    });

  for (const [trouble, cause] of Object.entries({
    'never gets ready': (mesh: Mesh) => mesh.nodes.b!.server.health.set('', 'NOT_SERVING'),
    'is read-only': (mesh: Mesh) => mesh.nodes.b!.server.admission.setReadOnly('a test'),
    'has fallen silent': (mesh: Mesh) => mesh.network.crash('b'),
  }))
    it(`names its field beside a worker that ${trouble}`, async () => {
      const mesh = await start({ a: Old, b: Old });
      cause(mesh);
      const { code, message } = await mesh.failure(New.client(channelOf(mesh)).price(GBP));
      assert.deepEqual([code, message.includes('currency')], ['INVALID_ARGUMENT', true], message);
    });

  it('waits for a new worker that is not ready yet', async () => {
    const mesh = await start({ a: Old, new: New });
    mesh.nodes.new!.server.health.set('', 'NOT_SERVING');
    await mesh.network.advance(1_000);
    const call = New.client(channelOf(mesh)).price(GBP);
    mesh.network.clock.schedule(500, () => mesh.nodes.new!.server.health.set('', 'SERVING'));
    assert.equal(await mesh.network.run(call), 'new');
  });

  it('waits for the restart of a worker that has answered such requests', async () => {
    const mesh = await start({ a: Old, new: New });
    const client = New.client(channelOf(mesh));
    await mesh.all(4, () => client.price(GBP));
    mesh.network.kill('new');
    await mesh.network.advance(100);
    const call = client.price(GBP).catch(({ code }) => code);
    await mesh.network.advance(1_400);
    await mesh.node('new', { services: [implement(mesh, New, 'new')], tags: { role: 'worker' } });
    assert.equal(await mesh.network.run(call), 'new');
  });

  it('stays at the worker that the call names', async () => {
    const mesh = await start({ a: Old, new: New });
    const error = await errorOf(mesh, New.client(channelOf(mesh)).price(GBP, { nodeId: 'a' }));
    assert.deepEqual([error.code, error.attempts.length, mesh.runs], ['INVALID_ARGUMENT', 1, []]);
    assert.match(error.message, /^The request of/);
  });

  it('is taken if it is an item of an upload', async () => {
    const mesh = await start({ a: Old, b: Old });
    const error = await errorOf(mesh, New.client(channelOf(mesh)).upload({ currency: 'eur' }, ['gbp']));
    assert.deepEqual([error.code, error.notTaken, mesh.runs.length], ['INVALID_ARGUMENT', false, 1]);
  });

  it('is taken if an interceptor has run the handler with another request', async () => {
    const replacing: Interceptor = (next) => async (call) => {
      await next(Object.create(call, { request: { value: { currency: 'eur' } } }));
      return call.request;
    };
    const mesh = await start({ a: Old, b: Old }, [replacing]);
    const error = await errorOf(mesh, New.client(channelOf(mesh)).price(GBP));
    assert.deepEqual([error.code, error.notTaken, mesh.runs.length], ['INVALID_ARGUMENT', false, 1]);
  });

  it('moves after a worker that rebuilds its errors only if it is idempotent', async () => {
    const mesh = await start({ a: Old, b: Old }, [rebuildsErrors]);
    const client = New.client(channelOf(mesh));
    const errors = [
      await errorOf(mesh, client.price(GBP)),
      await errorOf(mesh, client.price(GBP, { idempotent: true })),
    ];
    assert.deepEqual(
      errors.map(({ code, notTaken, attempts }) => `${code} ${notTaken} ${attempts.length}`),
      ['INVALID_ARGUMENT false 1', 'INVALID_ARGUMENT false 2'],
    );
  });
});

describe("a request that the caller's schema refuses too", () => {
  it('costs one attempt, and gets no worker avoided', async () => {
    const mesh = await start({ a: New, b: New, c: New });
    const client = New.client(channelOf(mesh));
    for (let round = 0; round < 10; round++) {
      const call = round % 2 === 0 ? client.price({ currency: 'x' }) : client.upload({ currency: 'x' }, []);
      const error = await errorOf(mesh, call);
      assert.deepEqual([error.code, error.attempts.length], ['INVALID_ARGUMENT', 1]);
    }
    for (let round = 0; round < 20; round++) await errorOf(mesh, client.price({ currency: 'x' }, { nodeId: 'a' }));
    assert.equal(new Set(await mesh.all(30, () => client.price(GBP))).size, 3);
  });
});

describe("a check of the caller's schema", () => {
  const callsOf = (mesh: Mesh, check: () => Promise<boolean>) => {
    const client = prices(z.string().refine(check)).client(channelOf(mesh));
    return [() => client.price(GBP), () => collect(client.watch(GBP)), () => client.upload(GBP, [])];
  };

  for (const [what, check] of Object.entries({
    rejects: () => Promise.reject(new Error('No database')),
    'never ends': () => new Promise<boolean>(() => undefined),
  }))
    it(`that ${what} leaves the worker's error, and no unhandled rejection`, async () => {
      const mesh = await start({ a: Old, b: Old, c: Old });
      for (const call of callsOf(mesh, check)) {
        const { code, message, ms } = await mesh.failure(call());
        assert.deepEqual(
          [code, message.includes('currency'), ms < 1_100],
          ['INVALID_ARGUMENT', true, true],
          `${ms} ms: ${message}`,
        );
      }
    });

  it('that rejects beside another one that fails leaves no unhandled rejection', async () => {
    const mesh = await start({ a: Old, b: Old });
    const reject = () => Promise.reject(new Error('No database'));
    for (const second of [reject, () => assert.fail('No cache')]) {
      const client = prices(z.string().refine(reject).refine(second)).client(channelOf(mesh));
      for (const call of [() => client.price(GBP), () => client.upload(GBP, [])])
        assert.equal((await mesh.failure(call())).code, 'INVALID_ARGUMENT');
    }
  });

  it('runs once for a call, in its async context', async () => {
    const mesh = await start({ a: Old, b: Old, c: Old });
    const storage = new AsyncLocalStorage();
    const seen: unknown[] = [];
    for (const [index, call] of callsOf(mesh, async () => seen.push(storage.getStore()) > 0).entries())
      await mesh.failure(storage.run(index, call));
    storage.disable();
    assert.deepEqual(seen, [0, 1, 2]);
  });
});

describe('a request that only newer generated code can read', () => {
  const definition = (isNew: boolean): string => `
    export type Pay = { kind: 'card'; id: string } | { kind: 'cash' } ${isNew ? "| { kind: 'gift' }" : ''};
    export interface Line { currency: 'eur' | 'usd' ${isNew ? "| 'gbp'" : ''} }
    export interface Order { lines: Line[]; pay?: Pay; count?: ${isNew ? 'uint16' : 'uint8'} }
    export interface TestService extends Service { buy(order: Order): Promise<string> }`;
  let versions: readonly Version[];
  before(async () => {
    versions = await versionsOf(definition(false), definition(true));
  });

  for (const [field, order] of [
    ['order.lines[1].currency', { lines: [{ currency: 'eur' }, GBP] }],
    ['order.pay', { lines: [], pay: { kind: 'gift' } }],
    ['order.count', { lines: [], count: 300 }],
  ] as const)
    for (const [setup, interceptors] of Object.entries({ 'no interceptor': [], 'rebuilt errors': [rebuildsErrors] }))
      it(`names ${field} at old workers with ${setup}, and goes to a new one`, async () => {
        const [old, next] = versions.map(({ methods }) => methods.buy) as [AnyMethod, AnyMethod];
        const mesh = await Mesh.start();
        const join = (nodeId: string, method: AnyMethod) => {
          const services = [
            { name: 'TestService', methods: [{ kind: 'unary', method, handle: () => nodeId }] } as ServiceRegistration,
          ];
          return mesh.node(nodeId, { services, server: { interceptors }, tags: { role: 'worker' } });
        };
        const buy = () => channelOf(mesh).unary(next, { order });
        await join('a', old);
        await join('b', old);
        const error = await errorOf(mesh, buy());
        assert.deepEqual([error.code, error.notTaken, error.attempts.length], ['INVALID_ARGUMENT', true, 2]);
        assert.ok(error.message.includes(`malformed: ${field}: `), error.message);
        await join('new', next);
        assert.deepEqual(await mesh.all(6, buy), Array(6).fill('new'));
      });
});

/** Sends the error for a request that cannot be read without NOT_TAKEN. */
function rebuildsErrors(next: Parameters<Interceptor>[0]): ReturnType<Interceptor> {
  return (call) => next(call).catch(({ code, message }: RpcError) => Promise.reject(new RpcError(code, message)));
}

async function start(
  workers: Readonly<Record<string, typeof Old>>,
  interceptors: readonly Interceptor[] = [],
): Promise<Mesh> {
  const mesh = await Mesh.start();
  for (const [nodeId, service] of Object.entries(workers))
    await mesh.node(nodeId, {
      services: [implement(mesh, service, nodeId)],
      server: { interceptors },
      tags: { role: 'worker' },
    });
  return mesh;
}

function implement({ runs }: Mesh, service: typeof Old, nodeId: string): ServiceRegistration {
  const run = (): string => runs[runs.push(nodeId) - 1] as string;
  return service.implement({
    price: run,
    watch: () => once(run()),
    upload: async (_, items) => [run(), ...(await collect(items))].join(' '),
  });
}

function channelOf({ nodes }: Mesh): Channel {
  return (nodes.seed ?? assert.fail()).workers.channel();
}

function errorOf({ network }: Mesh, call: Promise<unknown>): Promise<RpcError> {
  return network.run(call.then((value) => assert.fail(`Expected an error, got ${value}`), RpcError.from));
}

async function* once(...items: string[]): AsyncGenerator<string> {
  yield* items;
}
