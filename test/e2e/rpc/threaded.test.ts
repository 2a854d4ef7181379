import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LogFields } from '../../../src/base/interfaces/environment.ts';
import { joinCluster } from '../../../src/cluster.ts';
import {
  Client,
  type Interceptor,
  isStream,
  type RpcError,
  Server,
  type ServerOptions,
  type ThreadedOptions,
  threaded,
} from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';
import { CELL, model } from '../../support/threaded/definition.ts';

const MODULE = new URL('../../support/threaded/model.js', import.meta.url);
const authority = await createDevelopmentAuthority();
const { cert, key } = await authority.issue({ commonName: 'ada' });
const identity = { cert, key, ca: authority.cert, transport: 'tls' } as const;

describe('a threaded service', () => {
  for (const [name, interceptors] of [
    ['without interceptors', []],
    ['behind an interceptor that reads every message', [(next) => (call) => next({ ...call })] satisfies Interceptor[]],
  ] as const) {
    it(`serves every kind of method with its errors and context, ${name}`, async (t) => {
      const { calls, lines } = await serve(t, { server: { interceptors } });
      assert.equal(await calls.host('https://example.com/a'), 'example.com!');
      assert.equal(await calls.sum([1, 2, 3]), 6);
      assert.deepEqual(await collect(calls.double([1, 2])), [2, 4]);
      assert.equal((await collect(calls.produce(3))).length, 3);
      const large = new Uint8Array(3_000_000).map((_, index) => index % 251);
      assert.equal(Buffer.compare(await calls.bytes(large), large), 0);

      const typed = { code: 'OUT_OF_RANGE', details: { reason: 'too long' }, retryAfterMs: 7 };
      await assert.rejects(calls.act('refuse'), (error: RpcError) => model.isError(error) && error.metadata.a === 'b');
      await assert.rejects(calls.act('refuse'), typed);
      await assert.rejects(collect(calls.double([1, -1])), { code: 'ABORTED', details: { reason: 'negative' } });
      await assert.rejects(calls.host(7 as never), { code: 'INVALID_ARGUMENT' });
      await assert.rejects(calls.sum([1, 'two' as never]), { code: 'INVALID_ARGUMENT' });
      await assert.rejects(calls.act('throw'), {
        code: 'INTERNAL',
        message: /^The handler of Model.act failed; [^:]*$/,
      });
      assert.match(lines.join(), /a handler failed .*a secret/);

      const metadata = Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`key-${index}`, 'value']));
      const received: unknown[] = [];
      const options = {
        metadata,
        timeoutMs: 20_000,
        onResponseMetadata: (sent: object) => void received.push({ ...sent }),
      };
      const { remainingMs, ...context } = (await calls.act('describe', options)) as { remainingMs: number };
      assert.deepEqual(context, { method: 'Model.act', metadata, name: 'ada' });
      assert.ok(remainingMs > 10_000 && remainingMs <= 20_000, `${remainingMs}`);
      assert.deepEqual(received, [{ model: 'small' }]);
    });
  }

  it('passes the priority of a call on with callOptions()', async (t) => {
    const { calls } = await serve(t, {});
    assert.equal(await calls.act('priority', { priority: 5 }), 5);
  });

  it('lets interceptors see and change values', async (t) => {
    const seen: unknown[] = [];
    const change: Interceptor = (next) => async (call) => {
      if (call.method.name === 'Model.block') throw model.error({ reason: 'not you' });
      if (call.method.name === 'Model.act') return next(call).catch((error: RpcError) => error.details);
      const request = isStream(call.request) ? addOne(call.request) : 'https://other.example';
      if (!isStream(request)) seen.push((call.request as URL).host);
      const response = await next({ ...call, request });
      return isStream(response) ? addOne(response) : `<${response}>`;
    };
    const { calls } = await serve(t, { server: { interceptors: [change] } });
    assert.equal(await calls.host('https://example.com'), '<other.example!>!');
    assert.deepEqual(seen, ['example.com']);
    assert.deepEqual(await collect(calls.double([1, 2])), [5, 7]);
    assert.deepEqual(await calls.act('refuse'), { reason: 'too long' });
    await assert.rejects(calls.block(''), { details: { reason: 'not you' } });
  });

  it('blocks longer than the liveness timeout while the server responds, and skips calls that ended meanwhile', async (t) => {
    const { calls, client, server, cell, open, lines } = await serve(t, { livenessTimeoutMs: 1_000 });
    server.registerRaw('Other.echo', (bytes) => bytes);
    const blocked = calls.block('first');
    await until(() => cell('runs') === 1);
    await assert.rejects(calls.block('late', { timeoutMs: 1_300 }), { code: 'DEADLINE_EXCEEDED' });
    assert.equal((await client.callRaw('Other.echo', Buffer.from('hi'))).length, 2);
    open('gate');
    await blocked;
    await calls.host('https://example.com');
    assert.deepEqual([cell('runs'), lines], [1, []]);
  });

  it('sends an item before the next step blocks, and stops a generator that never waits', async (t) => {
    const { calls, cell, open } = await serve(t);
    for await (const item of calls.think('')) {
      assert.equal(item, 0);
      await until(() => cell('runs') === 1);
      break;
    }
    open('gate');
    await until(() => cell('aborts') === 1);
  });

  it('holds a stream back while its caller does not read', async (t) => {
    const { calls, cell } = await serve(t);
    const items = calls.produce(1_000);
    await items.next();
    for (let before = -1; before !== cell('items'); await sleep(100)) before = cell('items');
    assert.ok(cell('items') < 200, `${cell('items')} items were made`);
    assert.equal((await collect(items)).length, 999);
  });

  it('keeps the slot of a cancelled call until its handler has ended', async (t) => {
    const { calls, cell, open } = await serve(t, { capacity: 1 });
    const cancel = new AbortController();
    const cancelled = assert.rejects(calls.act('linger', { signal: cancel.signal }), { code: 'CANCELLED' });
    await until(() => cell('runs') === 1);
    cancel.abort();
    await cancelled;
    await until(() => cell('aborts') === 1);
    await assert.rejects(calls.host('https://example.com'), { code: 'RESOURCE_EXHAUSTED' });
    open('gate');
    await until(() => calls.host('https://example.com').then(Boolean, () => false));
  });

  it('fills a batch while the model blocks', async (t) => {
    const { calls, cell, open, server } = await serve(t);
    const first = calls.batch('');
    await until(() => cell('runs') === 1);
    const others = Array.from({ length: 8 }, () => calls.batch(''));
    await until(() => server.inFlight === 9);
    open('gate');
    assert.deepEqual(await Promise.all([first, ...others]), [1, 8, 8, 8, 8, 8, 8, 8, 8]);
  });

  it('gives a call to the thread with the fewest', async (t) => {
    const { calls, cell, open, server } = await serve(t, { threads: 2 });
    await until(() => server.health.status('Model') === 'SERVING');
    const first = calls.block('');
    await until(() => cell('runs') === 1);
    // It responds only once the other thread is ready.
    await until(() => calls.host('https://example.com', { timeoutMs: 100 }).then(Boolean, () => false));
    const second = calls.block('');
    await until(() => cell('runs') === 2);
    open('gate');
    assert.notEqual(await first, await second);
  });

  it('is not serving while it loads, and calls wait until their deadline', async (t) => {
    const { calls, server, open } = await serve(t, { isLoadHeld: true });
    const waiting = Promise.all([calls.host('https://example.com'), collect(calls.double([4]))]);
    await assert.rejects(calls.host('https://example.com', { timeoutMs: 50 }), { code: 'DEADLINE_EXCEEDED' });
    assert.deepEqual([server.health.status('Model'), server.health.status()], ['NOT_SERVING', 'SERVING']);
    assert.deepEqual(server.notReadyReasons, ['Model is loading']);
    open('loadGate');
    assert.deepEqual(await waiting, ['example.com!', [8]]);
    assert.equal(server.health.status('Model'), 'SERVING');
    server.health.set('', 'NOT_SERVING');
    assert.equal(server.health.status('Model'), 'NOT_SERVING');
  });

  it('gets no calls of a cluster while it loads, and gets them afterwards', async (t) => {
    const nodeIdentity = await authority.issue({ nodeId: '*' });
    const common = {
      identity: { cert: nodeIdentity.cert, key: nodeIdentity.key, ca: authority.cert },
      closeOnSignal: false,
    } as const;
    const cells = new Int32Array(new SharedArrayBuffer(64));
    const gateway = await joinCluster(common);
    const services = [threaded(model, MODULE, { data: cells })];
    const worker = await joinCluster({
      ...common,
      seeds: [gateway.server.address ?? ''],
      tags: { role: 'worker' },
      services,
    });
    t.after(() => Promise.all([worker.close({ graceMs: 0 }), gateway.close({ graceMs: 0 })]));
    const waiting = model.client(gateway.workers.channel()).host('https://example.com');
    await until(() => Atomics.load(cells, CELL.loads) === 1);
    await sleep(200);
    assert.equal(worker.server.inFlight, 0);
    Atomics.store(cells, CELL.loadGate, 1);
    Atomics.notify(cells, CELL.loadGate);
    assert.equal(await waiting, 'example.com!');
  });

  it('fails the calls of a thread that crashes, and restarts it', async (t) => {
    const { calls, server, cell, lines } = await serve(t);
    const other = assert.rejects(calls.act('linger'), { code: 'UNAVAILABLE', message: /thread of Model has ended/ });
    await until(() => cell('runs') === 1);
    await assert.rejects(calls.act('crash'), { code: 'UNAVAILABLE' });
    assert.equal(server.health.status('Model'), 'NOT_SERVING');
    await other;
    await assert.rejects(calls.act('exit'), { code: 'UNAVAILABLE' });
    assert.equal(await calls.sum([1]), 1);
    assert.deepEqual([cell('loads'), server.health.status('Model')], [3, 'SERVING']);
    assert.match(lines[0] ?? '', /thread of a service crashed .*out of luck/);
    assert.match(lines[1] ?? '', /exited with code 3/);
    const [first = 0, second = 0] = lines.map((line) => Number(/"restartMs":(\d+)/.exec(line)?.[1]));
    assert.ok(second > first, 'the pause grows');
  });

  it('cannot load on the test network, and the error says what to do', async (t) => {
    const network = new TestNetwork();
    const cells = new Int32Array(new SharedArrayBuffer(64));
    const services = [threaded(model, MODULE, { data: cells })];
    const options = { runtime: network.host('worker'), listen: 'worker:4001', tags: { role: 'worker' }, services };
    const worker = await network.run(joinCluster(options));
    t.after(() => network.run(worker.close({ graceMs: 0 }), Number.POSITIVE_INFINITY));
    const caller = await network.run(joinCluster({ runtime: network.host('caller'), seeds: ['worker:4001'] }));
    await assert.rejects(network.run(caller.client(model).sum([1])), /clock does not wait for threads.*a real server/);
  });

  it('says why its module did not load, and tries again', async (t) => {
    const { calls, cells, open, lines, server } = await serve(t, { isLoadHeld: true });
    open('failLoad');
    open('loadGate');
    await assert.rejects(calls.sum([1]), {
      code: 'UNAVAILABLE',
      notTaken: true,
      message: /module of Model failed to load/,
    });
    assert.match(lines[0] ?? '', /failed to load .*model\.ts.*no weights/);
    assert.deepEqual(server.notReadyReasons, ['Model is failing to load']);
    Atomics.store(cells, CELL.failLoad, 0);
    await until(() => calls.sum([1]).then(Boolean, () => false));
  });

  for (const [code, expected] of [
    ['export const service = 1', /Expected the default export of .* to be Model with its handler.* got undefined/],
    ['export default { name: "Other", methods: [] }', /The service Other of .* has no method Model.host/],
  ] as const) {
    it(`explains the module \`${code}\``, async (t) => {
      const { calls, lines } = await serve(t, { module: `data:text/javascript,${code}` });
      await assert.rejects(calls.sum([1]), { code: 'UNAVAILABLE' });
      assert.match(lines[0] ?? '', expected);
    });
  }

  it('keeps its threads when it is registered again, and finishes its calls when it is replaced or closed', async (t) => {
    const { calls, server, service, cell, open } = await serve(t);
    const blocked = calls.block('');
    await until(() => cell('runs') === 1);
    server.register(service, { capacity: 5 });
    const cells = new Int32Array(new SharedArrayBuffer(64)).fill(1, 0, CELL.loads);
    server.register(threaded(model, MODULE, { data: cells }));
    const last = calls.act('awaitClosing');
    await until(() => Atomics.load(cells, CELL.runs) === 1);
    open('gate');
    await blocked;
    await server.close();
    assert.deepEqual([await last, cell('loads')], ['closing', 1]);
  });

  it('refuses wrong arguments at once', () => {
    assert.throws(() => threaded(MODULE as never, {} as never), {
      message: /first argument of threaded .* threaded\(chatService, /,
    });
    assert.throws(() => threaded(model, './model.js'), {
      code: 'INVALID_ARGUMENT',
      message: /a URL or an absolute path/,
    });
    assert.throws(() => threaded(model, new URL('./none.js', MODULE)), { code: 'NOT_FOUND', message: /none\.js/ });
    assert.throws(() => threaded(model, MODULE, { threads: 0 }), {
      message: /threads to be an integer of at least 1, got 0/,
    });
    assert.throws(() => threaded(model, MODULE, { thread: 1 } as never), { message: /Unknown option `thread`/ });
    assert.throws(() => threaded(model, MODULE, { data: () => 1 }), { message: /data cannot be copied/ });
  });
});

describe('a handler that blocks the event loop', () => {
  const block = (): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_100);

  it('is named in the log with the remedy, wherever it blocks', async (t) => {
    const { server, client, calls, lines } = await serve(t, { module: undefined });
    server.registerRaw('Slow.atOnce', (bytes) => {
      block();
      return bytes;
    });
    server.registerRaw('Slow.betweenAwaits', async (bytes) => {
      await sleep(1);
      block();
      return sleep(50, bytes);
    });
    server.register(
      model.implement(
        new Proxy({} as never, {
          get: () =>
            async function* () {
              yield 1;
              await sleep(1);
              block();
              yield 2;
            },
        }),
      ),
    );
    await client.callRaw('Slow.atOnce', Buffer.alloc(0));
    await client.callRaw('Slow.betweenAwaits', Buffer.alloc(0));
    await collect(calls.think(''));
    block();
    await sleep(10);
    const named = lines.map(
      (line) => /event loop was blocked .* threaded\(\) \{"method":"(.+?)","blockedMs":\d{4,}\}/.exec(line)?.[1],
    );
    assert.deepEqual(named, ['Slow.atOnce', 'Slow.betweenAwaits', 'Model.think']);
  });
});

interface Scene extends ThreadedOptions {
  readonly server?: Partial<ServerOptions>;
  /** Undefined: the service is not registered. */
  readonly module?: string | undefined;
  readonly isLoadHeld?: boolean;
  readonly livenessTimeoutMs?: number;
}

async function serve(t: TestContext, scene: Scene = {}) {
  const { server: serverOptions, module = MODULE, isLoadHeld, livenessTimeoutMs = 20_000, ...options } = scene;
  const cells = new Int32Array(new SharedArrayBuffer(64));
  const cell = (name: keyof typeof CELL): number => Atomics.load(cells, CELL[name]);
  const open = (name: keyof typeof CELL): void => {
    Atomics.store(cells, CELL[name], 1);
    Atomics.notify(cells, CELL[name]);
  };
  if (!isLoadHeld) open('loadGate');
  const lines: string[] = [];
  const log = (message: string, fields?: LogFields): void => void lines.push(`${message} ${JSON.stringify(fields)}`);
  const logger = { debug: () => undefined, info: () => undefined, warn: log, error: log };
  const service = threaded(model, module, { ...options, data: cells });
  const server = new Server({ ...identity, logger, tuning: { livenessTimeoutMs }, ...serverOptions });
  if (!('module' in scene && scene.module === undefined)) server.register(service);
  const client = await Client.connect(await server.listen('127.0.0.1:0'), {
    ...identity,
    tuning: { livenessTimeoutMs },
  });
  t.after(() => client.close().then(() => server.close({ graceMs: 0 })));
  return { server, service, client, calls: model.client(client), cells, cell, open, lines };
}

async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  for (const endsAt = Date.now() + 30_000; !(await holds()); await sleep(5))
    assert.ok(Date.now() < endsAt, `never held: ${holds}`);
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

async function* addOne(numbers: AsyncIterable<unknown>): AsyncGenerator<number> {
  for await (const number of numbers) yield (number as number) + 1;
}
