import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ClusterClient, WorkerRegistry } from '../../../src/cluster.ts';
import { Server } from '../../../src/index.ts';
import { collect, distinct, Mesh } from '../../support/mesh.ts';
import { Rooms, RoomsCluster } from '../../support/rooms.ts';

describe('a planned change of the owners', () => {
  const changes = {
    'a worker joins': (rooms) => rooms.worker('c'),
    'a worker registers its service in setup, after its listener': (rooms) => rooms.worker('c', { isLate: true }),
    'a worker closes': (rooms) => rooms.stop('a'),
    'a worker leaves its cluster': (rooms) => rooms.nodes.get('a').cluster.leave(),
    'a worker is not ready': (rooms) => rooms.nodes.get('a').server.health.set('Rooms', 'NOT_SERVING'),
    'a worker loses its role': (rooms) => rooms.nodes.get('a').cluster.removeTag('role'),
    'a server of enableCluster joins': async (rooms) => {
      const runtime = rooms.network.host('c');
      const { service, listener } = rooms.program('c', runtime);
      const server = new Server({ cert: 'x', key: 'x', ca: 'x', runtime }).register(service);
      await server.listen('c:1');
      const cluster = await server.enableCluster({ nodeId: 'c', seeds: ['g1:1'], tags: { role: 'worker' } });
      new ClusterClient(new WorkerRegistry(cluster)).onOwnersChange('Rooms', listener);
    },
  };
  for (const [name, change] of Object.entries(changes))
    it(`loses no write and no subscriber, and logs nothing, when ${name}`, async () => {
      const rooms = await RoomsCluster.start('ab', { saveMs: 300 });
      for (const key of rooms.keys) void rooms.subscribe(key);
      const slow = rooms.writeAll({ ms: 600 });
      await rooms.network.advance(50);
      await rooms.run(rooms.underLoad(Promise.all([change(rooms), rooms.sleep(1_500)])));
      assert.notDeepEqual(await rooms.run(rooms.writeAll()), await slow);
      assert.deepEqual([await rooms.run(rooms.audit()), rooms.warnings, rooms.toldStale], [{}, '', []]);
    });

  it('delays only the key whose handler runs, for as long as its caller waits', async () => {
    const rooms = await RoomsCluster.start('a', { saveMs: 5 });
    const [first, ...others] = rooms.keys;
    const slow = rooms.write(first, { ms: 40_000, timeoutMs: 60_000 });
    await rooms.run(rooms.worker('b'));
    const stopped = rooms.stop('a', { graceMs: 60_000 });
    assert.equal(distinct(await rooms.run(Promise.all(others.map((key) => rooms.write(key))))), 'b');
    assert.ok(rooms.slowestMs < 1_000);
    assert.deepEqual(await rooms.run(Promise.all([slow, rooms.write(first, { timeoutMs: 60_000 }), stopped])), [
      'a',
      'b',
      undefined,
    ]);
    assert.deepEqual(await rooms.run(rooms.audit()), {});
  });

  it('saves the other writes of a key whose handler outlasts graceMs, before the onClose tasks', async () => {
    const rooms = await RoomsCluster.start('a', { saveMs: 100 });
    await rooms.run(rooms.writeAll());
    const hanging = rooms.writeAll({ ms: 1e9 });
    await rooms.run(rooms.worker('b'));
    rooms.nodes.get('a').server.onClose(() => rooms.kill('a'));
    void rooms.stop('a', { graceMs: 2_000 });
    assert.equal(distinct(await rooms.run(hanging)), 'UNAVAILABLE');
    assert.equal((await rooms.run(rooms.audit())).lost, undefined);
    assert.match(rooms.warnings, /not released within graceMs/);
  });

  it('ends a stream without resume with UNAVAILABLE', async () => {
    const rooms = await RoomsCluster.start('a');
    const ended = assert.rejects(collect(rooms.client.watch({ room: 'x' })), {
      code: 'UNAVAILABLE',
      message: /has moved/,
    });
    await rooms.network.advance(100);
    await rooms.run(Promise.all([ended, rooms.stop('a')]));
  });

  it('is not a change of another tag', async () => {
    const rooms = await RoomsCluster.start('ab');
    await rooms.run(rooms.writeAll());
    rooms.slowestMs = 0;
    rooms.nodes.get('a').cluster.setTag('note', 'new');
    await rooms.run(rooms.underLoad(rooms.sleep(500), () => rooms.writeAll()));
    assert.equal(Math.round(rooms.slowestMs), 2);
  });
});

describe('a listener of onOwnersChange', () => {
  it('runs at the start, and gives a job to one worker at a time', async () => {
    const rooms = await RoomsCluster.start([]);
    const [running, counts] = [new Set(), []];
    const start = async (nodeId) => {
      (await rooms.worker(nodeId, { isLate: true })).workers.onOwnersChange('Rooms', (ownerOf) => {
        running[ownerOf('cron')?.nodeId === nodeId ? 'add' : 'delete'](nodeId);
        counts.push(running.size);
      });
    };
    await rooms.run(Promise.all([...'abc'].map(start)));
    for (let round = 0; round < 3; round++) {
      await rooms.network.advance(1_500);
      assert.equal(running.size, 1);
      await rooms.run(rooms.stop([...running][0]));
    }
    assert.deepEqual([Math.max(...counts), running.size], [1, 0]);
  });

  it('shares the keys among the workers of its filter, and allows no second one', async () => {
    const rooms = await RoomsCluster.start([]);
    for (const region of ['eu', 'us'])
      await rooms.run(rooms.worker(region, { tags: { region }, filter: (tags) => tags.region === region }));
    for (const region of ['eu', 'us'])
      assert.equal(
        distinct(await rooms.run(rooms.writeAll({ client: rooms.nodes.get('g1').client(Rooms, { region }) }))),
        region,
      );
    assert.throws(
      () => rooms.nodes.get('eu').workers.onOwnersChange('Rooms', () => {}, 'zone=1'),
      /Rooms has ownerOf.*same filter/,
    );
  });

  it('of an untagged service runs only at a change, and its rejection is logged', async () => {
    const mesh = await Mesh.start('a');
    // biome-ignore lint/nursery/noMisusedPromises: a listener may return a promise, although its released type says void
    mesh.nodes.a.workers.onOwnersChange('Cache', () => Promise.reject(new Error('no database')));
    await mesh.network.advance(1_000);
    assert.doesNotMatch(mesh.network.logs.join(), /no database/);
    await mesh.worker('b');
    assert.match(mesh.network.logs.join(), /a listener of onOwnersChange failed.*no database/);
  });
});
