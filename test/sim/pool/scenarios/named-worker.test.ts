import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Cache, collect, distinct, Mail, Mesh } from '../../../support/mesh.ts';

const B = { nodeId: 'b' };

describe('a call that names its worker', () => {
  for (const caller of ['seed', 'b', 'createPool'])
    it(`reaches that worker from ${caller}, and waits for its slots`, async () => {
      const mesh = await Mesh.start('abc', { capacity: 1 });
      const cache = Cache.client((mesh.nodes[caller] ?? mesh.pool()).workers.channel());
      assert.equal(distinct(await mesh.all(5, () => cache.run(20, B))), 'b');
      assert.deepEqual(await mesh.network.run(collect(cache.watch(1, B))), ['b']);
      assert.equal(await mesh.network.run(cache.upload('file', ['x'], B)), 'b file x');
    });

  it('lends its priority to no call of its caller at another worker', async () => {
    const mesh = await Mesh.start('ab', { capacity: 1 });
    const [x, y] = [
      Cache.client((await mesh.node('x')).workers.channel()),
      Cache.client((await mesh.node('y')).workers.channel()),
    ];
    for (const priority of [0, 10]) x.run(20_000, { nodeId: 'a', priority }).catch(() => undefined);
    const order: string[] = [];
    await mesh.all(20, (index) =>
      index % 2
        ? y.run(50, { ...B, priority: 5 }).then(() => order.push('y'))
        : x.run(50, B).then(() => order.push('x')),
    );
    assert.ok(order.lastIndexOf('y') < 13, order.join(''));
  });

  it('reaches the worker as soon as that announces the service that it lacked', async () => {
    const mesh = await Mesh.start();
    const { server } = await mesh.node('b', { tags: { role: 'worker' } });
    await mesh.worker('a');
    const cache = Cache.client(mesh.nodes.seed!.workers.channel());
    await mesh.all(4, () => cache.run(10));
    server.register(mesh.implement(Cache, 'b'));
    await mesh.network.advance(500);
    assert.equal(distinct(await mesh.all(4, () => cache.run(10))), 'a,b');
    assert.equal(await mesh.network.run(cache.run(0, { ...B, timeoutMs: 50 })), 'b');
  });

  it('waits for the worker to restart', async () => {
    const mesh = await Mesh.start('ab');
    await mesh.network.run(mesh.nodes.b!.close());
    const call = Cache.client(mesh.nodes.seed!.workers.channel()).run(0, B);
    await mesh.network.advance(2_000);
    await mesh.worker('b');
    assert.equal(await mesh.network.run(call), 'b');
  });

  const FAILURES: readonly (readonly [when: string, prepare: (mesh: Mesh) => unknown, code: string, text: RegExp])[] = [
    ['is unknown', () => undefined, 'UNAVAILABLE', /no node has this id/],
    ['has left', async (mesh) => mesh.network.run((await mesh.worker('b')).close()), 'UNAVAILABLE', /has left/],
    [
      'has failed',
      (mesh) =>
        mesh
          .worker('b')
          .then(() => mesh.network.kill('b'))
          .then(() => mesh.network.advance(9_000)),
      'UNAVAILABLE',
      /declared failed/,
    ],
    [
      'cannot be reached',
      (mesh) => mesh.worker('b', { tags: { region: 'eu' } }).then(() => mesh.network.partition(['seed'], ['b'])),
      'UNAVAILABLE',
      /b:1/,
    ],
    [
      'is no worker',
      (mesh) => mesh.worker('b', { tags: { role: 'spare' } }),
      'UNAVAILABLE',
      /must include role=worker, and are role=spare/,
    ],
    [
      'lacks the service',
      (mesh) => mesh.worker('b', { service: Mail }),
      'UNIMPLEMENTED',
      /lacks the service Cache, and has Mail/,
    ],
    ['is outside the filter', (mesh) => mesh.worker('b'), 'UNAVAILABLE', /does not match the filter region=eu/],
    [
      'is not ready',
      (mesh) => mesh.worker('b', { tags: { region: 'eu' }, initialHealth: 'NOT_SERVING' }),
      'UNAVAILABLE',
      /NOT_SERVING/,
    ],
  ];
  for (const [when, prepare, expected, text] of FAILURES)
    it(`fails with an error that names a worker that ${when}`, async () => {
      const mesh = await Mesh.start('a', { tags: { region: 'eu' } });
      const { workers } = mesh.nodes.seed!;
      await prepare(mesh);
      const { code, message, notTaken, ms } = await mesh.failure(Cache.client(workers.channel('region=eu')).run(0, B));
      assert.deepEqual([code, notTaken, mesh.runs], [expected, true, []]);
      assert.match(message, /^Worker "b": /);
      assert.match(message, text);
      assert.ok(ms < 13_000, `${ms} ms`);
    });

  it('names a worker that stays full, or dies with the call', async () => {
    const mesh = await Mesh.start('ab', { capacity: 1 });
    const cache = Cache.client(mesh.nodes.seed!.workers.channel());
    const running = cache.run(5_000, B);
    assert.match(
      (await mesh.failure(cache.run(0, { ...B, timeoutMs: 500 }))).message,
      /^Worker "b": Cache\.run timed out while b was busy/,
    );
    mesh.network.kill('b');
    assert.match((await mesh.failure(running)).message, /^Worker "b": /);
  });

  it('is retried only there, and keeps the error of its handler', async () => {
    const mesh = await Mesh.start('ab');
    mesh.sick.add('b');
    const { message } = await mesh.failure(
      Cache.client(mesh.nodes.seed!.workers.channel()).run(0, { ...B, idempotent: true }),
    );
    assert.deepEqual([message, mesh.runs], ['The disk is gone (gave up: 3 attempts)', ['b', 'b', 'b']]);
  });

  it('is refused at once with a wrong id, or with an affinity', async () => {
    const mesh = await Mesh.start('ab');
    for (const options of [{ nodeId: '' }, { nodeId: 7 }, { nodeId: null }, { ...B, affinity: 'key' }]) {
      const { code, message, ms } = await mesh.failure(
        Cache.client(mesh.nodes.seed!.workers.channel()).run(0, options as never),
      );
      assert.deepEqual([code, ms], ['INVALID_ARGUMENT', 0]);
      assert.match(message, /nodeId/);
    }
  });
});
