import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { WorkerOutcome } from '../../../../src/pool/client/broadcast.ts';
import { HTTPProxyClient, httpProxyService } from '../../../golden/codegen/generated/http-proxy/index.ts';
import { Cache, collect, Mail, Mesh } from '../../../support/mesh.ts';

const show = (outcomes: readonly WorkerOutcome<string>[]) =>
  outcomes.map((outcome) => `${outcome.worker.nodeId}: ${outcome.ok ? outcome.value : outcome.error.code}`);

describe('a broadcast', () => {
  for (const caller of ['seed', 'a', 'createPool'])
    it(`from ${caller} calls every worker that has the service once`, async () => {
      const mesh = await Mesh.start('ab');
      await mesh.worker('mail', { service: Mail });
      mesh.sick.add('b');
      const { workers } = mesh.nodes[caller] ?? mesh.pool();
      assert.deepEqual(show(await mesh.network.run(workers.broadcast(Cache).run(0))), ['a: a', 'b: UNAVAILABLE']);
      assert.deepEqual(mesh.runs.sort(), ['a', 'b']);
    });

  it('works with a generated client, and keeps to its filter', async () => {
    const mesh = await Mesh.start();
    const service = httpProxyService({ fetch: (url) => url });
    for (const [nodeId, region] of Object.entries({ a: 'eu', b: 'us', c: 'eu' }))
      await mesh.node(nodeId, { tags: { role: 'worker', region }, services: [service] });
    const everywhere = mesh.nodes.seed!.workers.broadcast(HTTPProxyClient, 'region=eu');
    assert.deepEqual(show(await mesh.network.run(everywhere.fetch('hello'))), ['a: hello', 'c: hello']);
  });

  it('has no outcome while no worker has the service', async () => {
    const mesh = await Mesh.start('a');
    assert.deepEqual(await mesh.network.run(mesh.nodes.seed!.workers.broadcast(Mail).run(0)), []);
  });

  it('waits for a slot, but not for a worker that is dead or not ready', async () => {
    const mesh = await Mesh.start('abc', { capacity: 1 });
    const { workers } = mesh.nodes.seed!;
    mesh.nodes.c!.server.health.set('', 'NOT_SERVING');
    await mesh.network.advance(1_000);
    mesh.network.kill('b');
    const startedAt = mesh.network.clock.now();
    void Cache.client(workers.channel()).run(300, { nodeId: 'a' });
    assert.deepEqual(show(await mesh.network.run(workers.broadcast(Cache).run(0))), [
      'a: a',
      'b: UNAVAILABLE',
      'c: UNAVAILABLE',
    ]);
    assert.ok(mesh.network.clock.now() - startedAt < 1_000);
  });

  it('asks each worker, also one that has lacked the method a moment ago', async () => {
    const mesh = await Mesh.start();
    const { name, methods } = mesh.implement(Cache, 'a');
    for (const nodeId of 'ab')
      await mesh.node(nodeId, { tags: { role: 'worker' }, services: [{ name, methods: methods.slice(1) }] });
    const all = mesh.nodes.seed!.workers.broadcast(Cache);
    assert.deepEqual(show(await mesh.network.run(all.run(0, { idempotent: true }))), [
      'a: UNIMPLEMENTED',
      'b: UNIMPLEMENTED',
    ]);
    for (const nodeId of 'ab') mesh.nodes[nodeId]!.server.register(mesh.implement(Cache, nodeId));
    assert.deepEqual((await mesh.all(2, () => all.run(0))).flatMap(show), ['a: a', 'b: b', 'a: a', 'b: b']);
  });

  it('stops waiting for a slot once the worker is declared failed', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const { workers } = mesh.nodes.seed!;
    Cache.client(workers.channel())
      .run(5_000)
      .catch(() => undefined);
    await mesh.network.advance(100);
    mesh.network.crash('a');
    const startedAt = mesh.network.clock.now();
    assert.deepEqual(show(await mesh.network.run(workers.broadcast(Cache).run(0))), ['a: UNAVAILABLE']);
    assert.ok(mesh.network.clock.now() - startedAt < 12_000);
  });

  it('sends an upload to each worker, and refuses one that can be read only once', async () => {
    const mesh = await Mesh.start('ab');
    const all = mesh.nodes.seed!.workers.broadcast(Cache);
    async function* items() {
      yield* ['x', 'y'];
    }
    for (const source of [['x', 'y'], items])
      assert.deepEqual(show(await mesh.network.run(all.upload('file', source))), ['a: a file x y', 'b: b file x y']);
    const { code, message } = await mesh.failure(all.upload('file', items()));
    assert.deepEqual([code, mesh.runs.length], ['INVALID_ARGUMENT', 4]);
    assert.match(message, /a function that opens the stream/);
  });

  it('of a stream yields the items of all workers, and the error of one that dies', async () => {
    const mesh = await Mesh.start('ab');
    const reading = collect(mesh.pool().workers.broadcast(Cache).watch(50));
    await mesh.network.advance(200);
    mesh.network.kill('b');
    const lines = show(await mesh.network.run(reading));
    assert.equal(lines.filter((line) => line === 'a: a').length, 50);
    assert.deepEqual(lines.filter((line) => line.startsWith('b')).slice(-2), ['b: b', 'b: UNAVAILABLE']);
  });

  for (const how of ['leaves its loop', 'aborts'])
    it(`of a stream ends at all workers when its reader ${how}`, async () => {
      const mesh = await Mesh.start('ab');
      const controller = new AbortController();
      async function read() {
        for await (const _ of mesh.nodes.seed!.workers.broadcast(Cache).watch(10_000, { signal: controller.signal })) {
          if (how === 'aborts') controller.abort();
          else break;
        }
      }
      assert.equal(
        await mesh.network.run(read().catch(({ code }) => code)),
        how === 'aborts' ? 'CANCELLED' : undefined,
      );
      await mesh.network.advance(100);
      assert.deepEqual(
        [mesh.nodes.a!.server.inFlight, mesh.nodes.b!.server.inFlight, mesh.nodes.seed!.cluster.ownCalls.size],
        [0, 0, 0],
      );
    });

  it('of a stream gives a slow reader the outcomes that arrive last', async () => {
    const mesh = await Mesh.start('abc');
    const outcomes = mesh.nodes.seed!.workers.broadcast(Cache).watch('many' as never);
    const first = await mesh.network.run(outcomes.next());
    await mesh.network.advance(1_000);
    const all = [first.value, ...(await mesh.network.run(collect(outcomes)))];
    assert.deepEqual(show(all).sort(), ['a: INVALID_ARGUMENT', 'b: INVALID_ARGUMENT', 'c: INVALID_ARGUMENT']);
  });

  it('passes its metadata and priority to each worker, and takes null for no signal', async () => {
    const mesh = await Mesh.start();
    const seen = (context) => `${context.metadata.user} ${context.callOptions().priority}`;
    const service = Cache.implement({
      run: (_, context) => seen(context),
      watch: (_, context) => [seen(context)],
      upload: () => '',
    });
    for (const nodeId of 'ab') await mesh.node(nodeId, { tags: { role: 'worker' }, services: [service] });
    const all = mesh.nodes.seed!.workers.broadcast(Cache);
    const options = { metadata: { user: 'ada' }, priority: 7, signal: null };
    for (const outcomes of [all.run(0, options), collect(all.watch(1, options))])
      assert.deepEqual(show(await mesh.network.run(outcomes)).sort(), ['a: ada 7', 'b: ada 7']);
  });

  it('names only public options when one is unknown', async () => {
    const mesh = await Mesh.start('a');
    const { message } = await mesh.failure(
      collect(mesh.nodes.seed!.workers.broadcast(Cache).watch(1, { signal: null, timeout: 1 })),
    );
    assert.match(message, /^Unknown option `timeout`. Known options: timeoutMs, /);
    assert.doesNotMatch(message, /lazySignal|handle|meterName|isRelaying/);
  });

  it('is finished by a pool that closes right after it has begun', async () => {
    const mesh = await Mesh.start('ab');
    const pool = mesh.pool();
    const [outcomes] = await mesh.network.run(Promise.all([pool.workers.broadcast(Cache).run(50), pool.close()]));
    assert.deepEqual(show(outcomes), ['a: a', 'b: b']);
  });

  it('fails as a whole, and at once, with wrong or contradictory options', async () => {
    const mesh = await Mesh.start('ab');
    const { workers } = mesh.nodes.seed!;
    const all = workers.broadcast(Cache);
    const calls = [
      ...[{ nodeId: 'a' }, { affinity: { ownerOf: 'k' } }, { affinity: 'k' }, { timeoutMs: -1 }, { timeout: 1 }].map(
        (options) => () => all.run(0, options as never),
      ),
      () => collect(all.watch(1, { nodeId: 'a' })),
      () => collect(all.watch(1, { itemTimeoutMs: -1 })),
      async () => workers.broadcast(Cache, 'region'),
      async () => workers.broadcast((() => 1) as never),
      async () => workers.broadcast(Cache.client(workers.channel()) as never),
    ];
    for (const call of calls) {
      const { code, ms } = await mesh.failure(call());
      assert.deepEqual([code, ms], ['INVALID_ARGUMENT', 0]);
    }
    assert.deepEqual(mesh.runs, []);
  });
});
