import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { generated, library } from './installed.ts';
import {
  ACME,
  collect,
  follow,
  hashOf,
  indexesOf,
  LIMITED,
  range,
  run,
  startScene,
  statesOf,
  TOGETHER,
  until,
} from './scene.ts';

const { defineService, Jobs, stream, studio } = library;

const SHOP = `import type { Service, Stream } from 'rpcnet';
  export type ShopError = { kind: 'soldOut'; until: Date } | { kind: 'closed' };
  export interface ShopService extends Service<ShopError> {
    order(item: string, count: bigint): Promise<{ item: string; total: bigint }>;
    sweep(): Promise<void>;
    days(count: number): Stream<Date>;
    label(name: string, file: Stream<Uint8Array>): Promise<string>;
    copy(file: Stream<Uint8Array>): Stream<Uint8Array>;
    /** @ownerOf cart */
    owner(cart: string): Promise<string>;
  }`;

const orderDefinition = (parameters: string) => `import type { Service } from 'rpcnet';
  export interface ShopService extends Service { order(${parameters}): Promise<string> }`;

describe('a method that runs as a job', TOGETHER, () => {
  it('is waiting, then running, then succeeded, and has its result as its one item', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const before = Date.now();
    const job = await jobs.submit({ name: 'a', waits: true }, ACME);
    const { id, submittedAt } = job;
    assert.deepEqual(job, { id, state: 'waiting', position: 1, items: 0, submittedAt });
    assert.ok(submittedAt >= before && submittedAt <= Date.now());
    await scene.worker();
    await until(() => scene.starts().length, 1);
    const { startedAt } = await jobs.status(id, ACME);
    await until(() => jobs.status(id, ACME), { id, state: 'running', items: 0, submittedAt, startedAt });
    scene.release();
    assert.equal(await jobs.result(id, ACME), 'done a');
    const { endedAt, ...ended } = await jobs.status(id, ACME);
    assert.deepEqual(ended, { id, state: 'succeeded', items: 1, submittedAt, startedAt });
    assert.ok(submittedAt <= startedAt && startedAt <= endedAt);
    assert.deepEqual(await collect(jobs.watch(id, ACME)), ['done a']);
    assert.equal(scene.starts().length, 1);
  });

  it('needs neither a request nor a result', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    assert.equal(await run(scene.jobs('ping'), undefined), undefined);
    assert.equal(scene.starts('ping').length, 1);
  });

  it('shows its items while it runs, and from any index afterwards', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const [jobs, front] = [scene.jobs('count'), scene.jobs('count', { runs: false })];
    const { id } = await jobs.submit({ name: 'a', parts: 600, pauses: [2] }, ACME);
    const [watcher, ahead] = [follow(front.watch(id, ACME)), follow(front.watch(id, { ...ACME, from: 598 }))];
    await until(() => indexesOf(watcher.items), [0, 1]);
    scene.release();
    assert.deepEqual(await front.result(id, ACME), { index: 599, text: '' });
    assert.deepEqual([await watcher.ended, indexesOf(watcher.items)], [undefined, range(600)]);
    assert.deepEqual([await ahead.ended, indexesOf(ahead.items)], [undefined, [598, 599]]);
    for (const from of [0, 1, 599, 600, 700])
      assert.deepEqual(indexesOf(await collect(jobs.watch(id, { ...ACME, from }))), range(600).slice(from));
    for (const from of [-1, 0.5, '1'])
      await assert.rejects(collect(jobs.watch(id, { ...ACME, from })), { code: 'INVALID_ARGUMENT', message: /from/ });
  });

  it('has no result if its stream is empty', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count');
    const { id } = await jobs.submit({ name: 'a', parts: 0 }, ACME);
    assert.deepEqual(await collect(jobs.watch(id, ACME)), []);
    await assert.rejects(jobs.result(id, ACME), { code: 'OUT_OF_RANGE' });
  });

  it('continues when a watcher leaves, aborts or times out', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count');
    const { id } = await jobs.submit({ name: 'a', parts: 2, pauses: [1] }, ACME);
    for await (const _ of jobs.watch(id, ACME)) break;
    await assert.rejects(jobs.result(id, { ...ACME, signal: AbortSignal.timeout(100) }), { code: 'CANCELLED' });
    await assert.rejects(jobs.result(id, { ...ACME, timeoutMs: 100 }), { code: 'DEADLINE_EXCEEDED' });
    scene.release();
    assert.equal((await jobs.result(id, ACME)).index, 1);
  });

  it('gets its file from a Blob or a stream, with or without parameters', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const [transcribe, digest] = [scene.jobs('transcribe'), scene.jobs('digest')];
    const bytes = randomBytes(1_000_000);
    for (const file of [() => new Blob([bytes]), () => Readable.from([bytes]), () => new Blob([bytes]).stream()]) {
      assert.equal((await run(transcribe, { name: 'a', parts: 1 }, { file: file() })).text, hashOf(bytes));
      assert.equal(await run(digest, undefined, { file: file() }), hashOf(bytes));
    }
    assert.equal(await run(digest, undefined, { file: new Blob([]) }), hashOf(''));
    await assert.rejects(digest.submit(undefined, ACME), { code: 'INVALID_ARGUMENT', message: /file/ });
  });

  it('runs on the owner of its key', LIMITED, async (t) => {
    const scene = await startScene(t);
    await Promise.all([scene.worker(), scene.worker({ service: library.studioService(scene.folder, 'other') })]);
    const [jobs, client] = [scene.jobs('append'), scene.node.client(studio)];
    const names = range(24).map((index) => `room-${index}`);
    const ownersOf = async (call) => {
      await Promise.all(names.map((name) => call({ name })));
      return names.map((name) => scene.starts(name).at(-1).worker);
    };
    await until(async () => new Set(await ownersOf((request) => client.append(request))).size, 2);
    assert.deepEqual(
      await ownersOf((request) => run(jobs, request)),
      await ownersOf((request) => client.append(request)),
    );
  });

  it('runs through a pool that is no member of the cluster', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('count', { target: scene.pool() });
    const { id } = await jobs.submit({ name: 'a', parts: 3 }, ACME);
    await scene.worker();
    assert.deepEqual(indexesOf(await collect(jobs.watch(id, ACME))), [0, 1, 2]);
  });

  it('is refused at submission if its request is invalid', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    await assert.rejects(jobs.submit({ name: 7 }, ACME), { code: 'INVALID_ARGUMENT', message: /name/ });
    assert.deepEqual(await jobs.list(ACME), []);
  });

  it('has its request transformed by the schema once', LIMITED, async (t) => {
    const scene = await startScene(t);
    const input = z.object({ key: z.string(), price: z.int().transform((price) => price * 100) });
    const prices = defineService('PricesService', {
      plain: { input, output: z.int() },
      owned: { input, output: z.int(), ownerOf: 'key' },
      upload: { input: [input, stream(z.instanceof(Uint8Array))], output: z.int() },
    });
    const echo = ({ price }) => price;
    await scene.worker({ service: prices.implement({ plain: echo, owned: echo, upload: echo }) });
    for (const [name, method] of Object.entries(prices.methods)) {
      const options = name === 'upload' ? { file: new Blob(['x']) } : {};
      assert.equal(await run(scene.jobs(method), { key: 'a', price: 3 }, options), 300, name);
    }
  });

  it('keeps the values and typed errors of a generated definition', LIMITED, async (t) => {
    const scene = await startScene(t);
    const { shopMethods, shopService, shopError, isShopError, ShopClient } = await generated('shop', SHOP);
    const handlersOf = (worker: string) => ({
      order: (item, total) =>
        item === 'cake' ? Promise.reject(shopError.soldOut({ until: new Date(5) })) : { item, total },
      sweep: () => undefined,
      async *days(count) {
        yield* range(count).map((day) => new Date(day));
      },
      label: async (name, file) => `${name}: ${Buffer.concat(await collect(file))}`,
      async *copy(file) {
        yield* file;
      },
      owner: () => worker,
    });
    await Promise.all(['a', 'b'].map((worker) => scene.worker({ service: shopService(handlersOf(worker)) })));
    const jobs = Object.fromEntries(Object.entries(shopMethods).map(([name, method]) => [name, scene.jobs(method)]));
    const itemsOf = async (name, request, options) =>
      collect(jobs[name].watch((await jobs[name].submit(request, { ...ACME, ...options })).id, ACME));

    assert.deepEqual(await run(jobs.order, { item: 'tea', count: 2n ** 70n }), { item: 'tea', total: 2n ** 70n });
    await assert.rejects(jobs.order.submit({ item: 7, count: 1n }, ACME), { code: 'INVALID_ARGUMENT' });
    const error = await run(jobs.order, { item: 'cake', count: 1n }).catch((thrown) => thrown);
    assert.deepEqual([isShopError(error), error.details], [true, { kind: 'soldOut', until: new Date(5) }]);
    assert.equal(await run(jobs.sweep, undefined), undefined);
    assert.deepEqual(await itemsOf('days', { count: 2 }), [new Date(0), new Date(1)]);
    assert.equal(await run(jobs.label, { name: 'a' }, { file: new Blob(['text']) }), 'a: text');
    assert.equal(String(Buffer.concat(await itemsOf('copy', undefined, { file: new Blob(['text']) }))), 'text');

    const [client, carts] = [scene.node.client(ShopClient), range(24).map(String)];
    const owners = () => Promise.all(carts.map((cart) => client.owner(cart)));
    await until(async () => new Set(await owners()).size, 2);
    assert.deepEqual(await Promise.all(carts.map((cart) => run(jobs.owner, { cart }))), await owners());
  });

  it('runs after a compatible change of its definition', LIMITED, async (t) => {
    const scene = await startScene(t);
    const older = await generated('shop', orderDefinition('item: string'));
    const newer = await generated('shop', orderDefinition('item: string, note?: string'));
    const front = scene.jobs(older.shopMethods.order, { runs: false });
    const { id } = await front.submit({ item: 'tea' }, ACME);
    await scene.worker({ service: newer.shopService({ order: (item, note) => `${item}, ${note}` }) });
    assert.equal(await scene.jobs(newer.shopMethods.order).result(id, ACME), 'tea, undefined');
    assert.equal(await front.result(id, ACME), 'tea, undefined');
  });

  it('keeps the fields that an older runner does not know', LIMITED, async (t) => {
    const scene = await startScene(t);
    const definition = (field: string) => `import type { Service } from 'rpcnet';
      export interface Order { item: string; ${field} }
      export interface ShopService extends Service { order(order: Order): Promise<Order> }`;
    const [older, newer] = [
      await generated('shop', definition('')),
      await generated('shop', definition('note?: string')),
    ];
    await scene.worker({ service: newer.shopService({ order: (order) => order }) });
    scene.jobs(older.shopMethods.order);
    const order = { item: 'tea', note: 'hot' };
    assert.deepEqual(await run(scene.jobs(newer.shopMethods.order, { runs: false }), { order }), order);
  });

  it('fails after a breaking change, with the name of the field, and reaches no handler', LIMITED, async (t) => {
    const scene = await startScene(t);
    const older = await generated('shop', orderDefinition('amount: bigint'));
    const newer = await generated('shop', orderDefinition('amount: number'));
    const front = scene.jobs(older.shopMethods.order, { runs: false });
    const { id } = await front.submit({ amount: 3n }, ACME);
    const seen = [];
    await scene.worker({ service: newer.shopService({ order: (amount) => String(seen.push(amount)) }) });
    const jobs = scene.jobs(newer.shopMethods.order);
    for (const reader of [front, jobs])
      await assert.rejects(reader.result(id, ACME), { code: 'FAILED_PRECONDITION', message: /amount/ });
    await run(jobs, { amount: 4 });
    assert.deepEqual(seen, [4]);
  });

  it('finishes when its runner is closed, while waiting jobs stay for the next runner', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1 });
    const [jobs, front] = [scene.jobs('charge'), scene.jobs('charge', { runs: false })];
    const submitted = [await jobs.submit({ name: 'a', waits: true }, ACME), await jobs.submit({ name: 'b' }, ACME)];
    await until(() => scene.starts('a').length, 1);
    const watcher = follow(jobs.watch(submitted[1].id, ACME));
    const closed = jobs.close();
    assert.equal((await watcher.ended).code, 'UNAVAILABLE');
    await assert.rejects(jobs.submit({ name: 'c' }, ACME), { code: 'UNAVAILABLE' });
    scene.release();
    await closed;
    assert.deepEqual(await statesOf(front, submitted), ['succeeded', 'waiting']);
    assert.equal(await scene.jobs('charge').result(submitted[1].id, ACME), 'done b');
  });

  it('needs valid options, and the error names the wrong one', LIMITED, async (t) => {
    const scene = await startScene(t);
    const wrong = [
      ['charge', { redis: undefined }],
      ['charge', { redis: 6379 }],
      ['charge', { keepMS: 1 }],
      ['charge', { keepMs: 0 }],
      ['charge', { maxBytes: 1.5 }],
      ['charge', { maxOpenJobs: -1 }],
      ['charge', { timeoutMs: -1 }],
      ['charge', { runs: 'no' }],
      ['charge', { prefix: '../other' }],
      ['charge', { storeHeaders: 'authorization' }],
      ['charge', { resume: library.resume }],
      ['count', { resume: true }],
      ['digest', { files: undefined }],
    ];
    const unnoticed = wrong.filter(([method, options]) => {
      try {
        return scene.jobs(method, options);
      } catch ({ code, message }) {
        return code !== 'INVALID_ARGUMENT' || !message.includes(Object.keys(options)[0]);
      }
    });
    assert.deepEqual(unnoticed, []);
    const redis = scene.redis.url;
    assert.throws(() => new Jobs({}, studio.methods.charge, { redis }), { code: 'INVALID_ARGUMENT' });
    assert.throws(() => new Jobs(scene.node, studio, { redis }), { code: 'INVALID_ARGUMENT' });
  });
});
