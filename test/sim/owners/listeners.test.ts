import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { defineService, stream } from '../../../src/index.ts';
import type { OwnersListener } from '../../../src/pool/workers/key-owners.ts';
import { RoomsCluster } from '../../support/rooms.ts';

describe('a listener of onOwnersChange with a second parameter', () => {
  const savingListener = async (_ownerOf: unknown, _change: unknown): Promise<void> => {};
  const refusal = { code: 'INVALID_ARGUMENT', message: /onOwnersChange.*StoredState.*docs\/how-to\/saving-state\.md/ };

  it('is refused with the upgrade step, at a worker and at a caller', async () => {
    const rooms = await RoomsCluster.start('a');
    for (const nodeId of ['a', 'g1']) {
      assert.throws(() => rooms.nodes.get(nodeId).workers.onOwnersChange('Rooms', savingListener), refusal);
    }
  });

  it('gets no second argument behind a wrapper, and owns no key once its state is stale', async () => {
    const rooms = await RoomsCluster.start('abc');
    const runs: unknown[] = [];
    rooms.nodes.get('a').workers.onOwnersChange('Rooms', (...[ownerOf, ...rest]) => {
      runs.push({ rest, ownsKeys: rooms.keys.some((key) => ownerOf(key)?.nodeId === 'a') });
    });
    await rooms.network.advance(100);
    rooms.network.freeze('a');
    await rooms.run(rooms.writeAll());
    rooms.network.thaw('a');
    await rooms.network.advance(5_000);
    assert.deepEqual(runs.slice(0, 2), [
      { rest: [], ownsKeys: true },
      { rest: [], ownsKeys: false },
    ]);
  });
});

describe('the repeated runs of a listener', () => {
  const keyed = { input: z.object({ key: z.string() }), ownerOf: 'key' };
  const Cache = defineService('Cache', {
    read: keyed,
    watch: { ...keyed, output: stream(z.int()) },
    upload: { input: stream(z.string()) },
  });

  /**
   * Starts the worker `a`, whose listener drops the copies of other workers' keys. Its streams and
   * uploads store their key only after `lateMs`.
   */
  async function start({ lateMs = 0, isAsync = false, runMs = 0 } = {}) {
    const rooms = await RoomsCluster.start('');
    const copies = new Set<string>();
    const runs: { at: number; ownKeys: string[] }[] = [];
    const store = (key: string) => rooms.sleep(lateMs).then(() => copies.add(key));
    const service = Cache.implement({
      read() {},
      async *watch({ key }) {
        await store(key);
        yield 1;
      },
      async upload(keys) {
        for await (const key of keys) await store(key);
      },
    });
    const drop: OwnersListener = (ownerOf) => {
      const ownKeys = rooms.keys.filter((key) => ownerOf(key)?.nodeId === 'a');
      runs.push({ at: rooms.now, ownKeys });
      for (const key of copies) if (!ownKeys.includes(key)) copies.delete(key);
    };
    const dropAndWait: OwnersListener = async (ownerOf) => {
      drop(ownerOf);
      await rooms.sleep(runMs);
    };
    const listener = isAsync ? dropAndWait : drop;
    const join = (nodeId: string, setup?) =>
      rooms.run(rooms.node(nodeId, { tags: { role: 'worker' }, services: [service], setup }));
    await join('a', (node) => void node.workers.onOwnersChange('Cache', listener));
    await rooms.network.advance(2_000 + runMs);
    /** Lets `b` take over some keys, and returns the run in which `a` has lost them. */
    const loseKeys = async () => {
      runs.length = 0;
      await join('b');
      await rooms.network.advance(2_000);
      assert.equal(runs.length, 1);
      assert.ok(runs[0].ownKeys.length < rooms.keys.length);
      return runs[0];
    };
    return { rooms, client: rooms.nodes.get('g1').client(Cache), copies, runs, loseKeys };
  }

  for (const isAsync of [false, true]) {
    const kind = isAsync ? 'an asynchronous listener' : 'a synchronous listener';

    it(`come 5 s and 60 s after a loss of keys, with the current owners, for ${kind}`, async () => {
      const { rooms, runs, loseKeys } = await start({ isAsync });
      const loss = await loseKeys();
      await rooms.network.advance(300_000);
      assert.deepEqual(
        runs.map(({ at, ownKeys }) => [Math.round((at - loss.at) / 1_000), ownKeys]),
        [0, 5, 60].map((seconds) => [seconds, loss.ownKeys]),
      );
    });

    const lateCalls = {
      stream: (client, key: string) => client.watch({ key }).next(),
      upload: (client, key: string) => client.upload([key], { affinity: { ownerOf: key } }),
    };
    for (const [name, begin] of Object.entries(lateCalls))
      it(`let ${kind} drop what a late ${name} has stored, and keep the other copies`, async () => {
        const { rooms, client, copies, runs, loseKeys } = await start({ lateMs: 12_000, isAsync });
        for (const key of rooms.keys) begin(client, key).catch(() => {});
        await rooms.network.advance(100);
        const loss = await loseKeys();
        await rooms.network.advance(12_000);
        assert.deepEqual([...copies].sort(), loss.ownKeys.toSorted());
        // The loss, the run after 5 s, and one run for all late handlers.
        assert.equal(runs.length, 3);
      });
  }

  it('count their delays from the end of a slow run', async () => {
    const { rooms, runs, loseKeys } = await start({ isAsync: true, runMs: 8_000 });
    const loss = await loseKeys();
    await rooms.network.advance(300_000);
    assert.deepEqual(
      runs.map(({ at }) => Math.round((at - loss.at) / 1_000)),
      [0, 13, 68],
    );
  });

  it('are at least a second apart, however many late handlers end', async () => {
    const { rooms, client, runs, loseKeys } = await start({ lateMs: 8_000 });
    for (const key of [...rooms.keys, ...rooms.keys]) {
      client
        .watch({ key })
        .next()
        .catch(() => {});
      await rooms.network.advance(150);
    }
    await loseKeys();
    await rooms.network.advance(20_000);
    assert.ok(runs.length > 3);
    for (const [index, { at }] of runs.slice(1).entries()) assert.ok(at - runs[index].at >= 1_000);
  });

  const gains = {
    'shuts down': (rooms: RoomsCluster) => rooms.run(rooms.stop('b')),
    crashes: (rooms: RoomsCluster) => rooms.kill('b', 'crash'),
    'stops being a worker': (rooms: RoomsCluster) => rooms.nodes.get('b').cluster.removeTag('role'),
  };
  for (const [name, gain] of Object.entries(gains))
    it(`do not come with a gain of keys, whose former owner ${name}`, async () => {
      const { rooms, runs, loseKeys } = await start();
      await loseKeys();
      await rooms.network.advance(70_000);
      runs.length = 0;
      await gain(rooms);
      await rooms.network.advance(100_000);
      assert.deepEqual(
        runs.map(({ ownKeys }) => ownKeys),
        [rooms.keys],
      );
    });

  it('do not follow a stream or an upload whose keys have stayed', async () => {
    const { rooms, client, runs } = await start();
    runs.length = 0;
    await rooms.run(client.upload(['room-1']));
    const items = client.watch({ key: 'room-1' });
    await rooms.run(items.next().then(() => items.next()));
    await rooms.network.advance(70_000);
    assert.deepEqual(runs, []);
  });

  it('end when the worker shuts down', async () => {
    const { rooms, runs, loseKeys } = await start();
    await loseKeys();
    await rooms.run(rooms.nodes.get('a').close());
    runs.length = 0;
    await rooms.network.advance(70_000);
    assert.deepEqual(runs, []);
  });
});
