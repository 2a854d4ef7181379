import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { KeyOwners } from '../../../../src/pool/workers/key-owners.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { Cache, collect, distinct, Mail, Mesh } from '../../../support/mesh.ts';
import { FakeMembership, node } from '../../../unit/pool/routing/fake-membership.ts';

/** Among `a`, `b` and `c`, this key belongs to `b`, and then to `c`. */
const KEY = { affinity: { ownerOf: 'key-1' } };

function ownersOf(nodeIds: readonly string[], keys: number): string[] {
  const registry = new WorkerRegistry(
    new FakeMembership(...nodeIds.map((nodeId) => node(nodeId, { services: ['Cache'] }))),
  );
  const owners = new KeyOwners(registry, 'Cache', undefined);
  return Array.from({ length: keys }, (_, index) => owners.ownerOf(`user-${index}`)!.nodeId);
}

describe('the owners of keys', () => {
  const TEN = Array.from({ length: 10 }, (_, index) => `10.0.0.${index}:4001`);

  it('each have at most 1.1 times their share of 100,000 keys', () => {
    const counts = new Map<string, number>();
    for (const owner of ownersOf(TEN, 100_000)) counts.set(owner, (counts.get(owner) ?? 0) + 1);
    assert.equal(counts.size, 10);
    assert.ok(Math.max(...counts.values()) <= 11_000, String([...counts.values()]));
  });

  it('change only for the keys of a worker that comes or goes', () => {
    const [withAll, withoutOne] = [ownersOf(TEN, 2_000), ownersOf(TEN.slice(1), 2_000)];
    assert.equal(distinct(withAll.filter((owner, index) => owner !== withoutOne[index])), TEN[0]);
  });

  it('are the same for peers, a member and createPool, and are those that ownerOf names', async () => {
    const mesh = await Mesh.start('ab');
    await mesh.worker('c', {
      workers: { includeLocal: false, strategy: 'random', prefer: 'region=eu', zone: 'eu' },
      capacity: 1,
    });
    await mesh.worker('mail', { service: Mail });
    const { a, c, seed } = mesh.nodes;
    const asked = await mesh.all(
      30,
      async (index) => (await mesh.nodes.seed!.workers.ownerOf('Cache', `key-${index}`))!.nodeId,
    );
    assert.equal(distinct(asked), 'a,b,c');
    for (const { workers } of [a!, c!, seed!, mesh.pool()]) {
      assert.deepEqual(
        await mesh.all(30, async (index) => (await workers.ownerOf('Cache', `key-${index}`))!.nodeId),
        asked,
      );
      assert.deepEqual(
        await mesh.all(30, (index) =>
          Cache.client(workers.channel()).run(5, { affinity: { ownerOf: `key-${index}` } }),
        ),
        asked,
      );
    }
  });

  it('are reported when they change, and only then', async () => {
    const mesh = await Mesh.start('ab');
    const seen: unknown[] = [];
    const stop = mesh.nodes.a!.workers.onOwnersChange('Cache', (ownerOf) => seen.push(ownerOf('key-1')?.nodeId));
    await mesh.worker('mail', { service: Mail });
    mesh.nodes.b!.cluster.setTag('color', 'red');
    await mesh.worker('c');
    await mesh.network.run(mesh.nodes.b!.close());
    await mesh.network.advance(1_000);
    for (const nodeId of 'ca') {
      mesh.nodes[nodeId]!.server.health.set('Cache', 'NOT_SERVING');
      await mesh.network.advance(1_000);
    }
    stop();
    await mesh.worker('d');
    assert.deepEqual(seen, ['b', 'c', 'a', undefined]);
  });

  for (const includeLocal of [true, false])
    it(`follow the changes of the local node, with includeLocal: ${includeLocal}`, async () => {
      const mesh = await Mesh.start('ac');
      const { server, cluster, workers } = await mesh.node('b', { workers: { includeLocal } });
      const changes = [
        () => cluster.setTag('role', 'worker'),
        () => server.register(mesh.implement(Cache, 'b')),
        () => server.health.set('', 'NOT_SERVING'),
        () => server.health.set('', 'SERVING'),
        () => void cluster.leave(),
      ];
      const owners = [];
      for (const change of changes) {
        change();
        owners.push((await workers.ownerOf('Cache', 'key-1'))?.nodeId);
      }
      assert.deepEqual(owners, [...'cbcbc']);
    });

  it('do not change for a pool that falls asleep and wakes', async () => {
    const mesh = await Mesh.start('ab');
    const { workers } = mesh.pool({ idleConnectionMs: 2_000 });
    await mesh.network.run(workers.ownerOf('Cache', 'key'));
    let changes = 0;
    workers.onOwnersChange('Cache', () => changes++);
    await mesh.network.advance(5_000);
    assert.deepEqual(workers.registry.workers(), []);
    await mesh.network.run(workers.ownerOf('Cache', 'key'));
    assert.equal(changes, 0);
  });
});

describe('a call to the owner of a key', () => {
  async function start(options = {}, capacity?: number) {
    const mesh = await Mesh.start('abc', capacity ? { capacity } : {});
    const { workers } = await mesh.node('caller', { workers: options });
    return { mesh, workers, cache: Cache.client(workers.channel()) };
  }

  it('can be a stream or an upload', async () => {
    const { mesh, cache } = await start();
    assert.deepEqual(await mesh.network.run(collect(cache.watch(2, KEY))), ['b', 'b']);
    assert.equal(await mesh.network.run(cache.upload('file', ['x'], KEY)), 'b file x');
  });

  it('waits for a full owner by priority, and holds up no other call', async () => {
    const { mesh, cache } = await start({}, 1);
    const order: string[] = [];
    const calls = [KEY, KEY, { ...KEY, priority: 1 }, { affinity: { ownerOf: 'key-2' } }, {}];
    await mesh.all(5, (index) =>
      cache.run(index < 3 ? 100 : 10, calls[index]).then((nodeId) => order.push(`${index}${nodeId}`)),
    );
    assert.deepEqual(
      [order.slice(0, 2).sort(), order.slice(2)],
      [
        ['3a', '4c'],
        ['0b', '2b', '1b'],
      ],
    );
  });

  it('waits for an owner that only this caller cannot reach, until its deadline or the end of the cut', async () => {
    const { mesh, cache } = await start({ waitForWorkerMs: 0 });
    mesh.network.partition(['caller'], ['b']);
    const { code, message, notTaken, ms } = await mesh.failure(cache.run(0, { ...KEY, timeoutMs: 15_000 }));
    assert.deepEqual([code, notTaken, Math.round(ms)], ['DEADLINE_EXCEEDED', true, 15_000]);
    assert.match(message, /b, the owner of its key, did not respond/);
    const waiting = cache.run(0, KEY);
    await mesh.network.advance(3_000);
    mesh.network.heal();
    assert.equal(await mesh.network.run(waiting), 'b');
    assert.deepEqual(mesh.runs, ['b']);
  });

  for (const fault of ['kill', 'crash'] as const)
    it(`goes to the next owner only once the first is declared failed, after a ${fault}`, async () => {
      const { mesh, cache } = await start();
      mesh.network[fault]('b');
      const reached = cache.run(0, KEY).then((nodeId) => [nodeId, mesh.nodes.caller!.cluster.node('b')?.state]);
      assert.deepEqual(await mesh.network.run(reached), ['c', 'failed']);
    });

  it('is not sent to a suspect owner, and so is not lost with it', async () => {
    const { mesh, cache } = await start();
    await mesh.network.run(cache.run(0, KEY));
    mesh.network.crash('b');
    while (mesh.nodes.caller!.cluster.node('b')?.state === 'alive') await mesh.network.advance(100);
    assert.equal(await mesh.network.run(cache.run(0, KEY)), 'c');
  });

  it('moves with its key while it waits', async () => {
    const { mesh, cache } = await start({}, 1);
    const calls = [5_000, 0, 0].map((ms) => cache.run(ms, KEY));
    await mesh.network.advance(100);
    mesh.nodes.b!.server.health.set('', 'NOT_SERVING');
    assert.deepEqual(await mesh.network.run(Promise.all(calls)), ['b', 'c', 'c']);
  });

  it('is retried at an owner that fails, and never hedged', async () => {
    const { mesh, workers, cache } = await start({ hedging: true });
    const options = { ...KEY, idempotent: true };
    for (let call = 0; call < 40; call++) await mesh.network.run(cache.run(call < 35 ? 5 : 3_000, options));
    mesh.sick.add('b');
    for (let call = 0; call < 5; call++) assert.equal((await mesh.failure(cache.run(0, options))).code, 'UNAVAILABLE');
    assert.deepEqual(
      [distinct(mesh.runs), workers.stats().attempts.hedge, workers.stats().attempts.retry],
      ['b', 0, 10],
    );
  });

  it('that is idempotent leaves a frozen owner once that is declared failed', async () => {
    const { mesh, cache } = await start();
    const call = cache.run(500, { ...KEY, idempotent: true, timeoutMs: 15_000 });
    await mesh.network.advance(100);
    mesh.network.freeze('b');
    assert.equal(await mesh.network.run(call), 'c');
  });

  it('is refused at once with a wrong key or a second address', async () => {
    const { mesh, workers, cache } = await start();
    const wrong = [
      { affinity: { ownerOf: 7 } },
      { affinity: { ownerOf: undefined } },
      { affinity: { ownerOf: 'k', prefixOf: 'p' } },
      { ...KEY, nodeId: 'a' },
    ];
    const calls = [
      ...wrong.map((options) => () => cache.run(0, options as never)),
      () => collect(cache.watch(1, { affinity: { ownerOf: null } } as never)),
      () => workers.ownerOf(Cache as never, 'key'),
      () => workers.ownerOf('Cache', 7 as never),
      () => workers.callAllWorkers('Cache.run', new Uint8Array(), undefined, KEY),
      async () => workers.onOwnersChange('Cache', undefined as never),
      async () => workers.registry.selectWorker({}, KEY as never),
    ];
    for (const call of calls) {
      const { code, ms } = await mesh.failure(call());
      assert.deepEqual([code, ms], ['INVALID_ARGUMENT', 0], String(call));
    }
    assert.deepEqual(mesh.runs, []);
  });
});
