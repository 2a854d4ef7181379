import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { OwnersListener } from '../../../../src/cluster/pool/key-owners.ts';
import { RoomsCluster } from '../../../support/rooms.ts';

describe('a listener of onOwnersChange with a second parameter', () => {
  const savingListener = async (_ownerOf: unknown, _change: unknown): Promise<void> => {};
  const refusal = { code: 'INVALID_ARGUMENT', message: /onOwnersChange.*StoredState.*docs\/how-to\/saving-state\.md/ };

  it('is refused with the upgrade step, at a worker and at a caller', async () => {
    const rooms = await RoomsCluster.start('a');
    for (const nodeId of ['a', 'g1']) {
      assert.throws(() => rooms.nodes.get(nodeId).workers.onOwnersChange('Rooms', savingListener), refusal);
    }
  });

  it('still learns that its state is stale if a wrapper hides the parameter', async () => {
    const rooms = await RoomsCluster.start('abc');
    const changes: unknown[] = [];
    rooms.nodes.get('a').workers.onOwnersChange('Rooms', (...args: unknown[]) => changes.push(args[1]));
    await rooms.network.advance(100);
    rooms.network.freeze('a');
    await rooms.run(rooms.writeAll());
    rooms.network.thaw('a');
    await rooms.network.advance(5_000);
    assert.deepEqual(changes.slice(0, 2), [{ isStale: false }, { isStale: true }]);
  });
});

describe('before a worker gains keys', () => {
  /** Starts two workers, and gives `a` a listener that drops the copies of other workers' keys. */
  async function start(afterDrop: (droppedCount: number) => unknown = () => {}) {
    const rooms = await RoomsCluster.start('ab');
    const owners = await rooms.run(rooms.writeAll());
    const copies = new Set<string>();
    const listener: OwnersListener = (ownerOf) => {
      const lostKeys = [...copies].filter((key) => ownerOf(key)?.nodeId !== 'a');
      for (const key of lostKeys) copies.delete(key);
      return afterDrop(lostKeys.length);
    };
    const unsubscribe = rooms.nodes.get('a').workers.onOwnersChange('Rooms', listener);
    await rooms.network.advance(2_000);
    // A late stream stores the keys of `b` too, after the listener's last run.
    for (const key of rooms.keys) copies.add(key);
    const ownKeys = rooms.keys.filter((_, index) => owners[index] === 'a');
    return { rooms, copies, ownKeys, unsubscribe };
  }

  const gains = {
    'shuts down': (rooms: RoomsCluster) => rooms.run(rooms.stop('b')),
    crashes: (rooms: RoomsCluster) => rooms.kill('b', 'crash'),
    'stops being a worker': (rooms: RoomsCluster) => rooms.nodes.get('b').cluster.removeTag('role'),
  };
  for (const [name, gain] of Object.entries(gains)) {
    it(`its listener drops late copies, and keeps the others, if their owner ${name}`, async () => {
      const { rooms, copies, ownKeys } = await start();
      await gain(rooms);
      await rooms.network.advance(30_000);
      assert.deepEqual(new Set(await rooms.run(rooms.writeAll())), new Set('a'));
      assert.deepEqual([...copies], ownKeys);
    });
  }

  it('its listener drops a late copy of a key that was busy at the former owner', async () => {
    const { rooms, copies, ownKeys } = await start();
    const busyKey = rooms.keys.find((key) => !ownKeys.includes(key)) as string;
    void rooms.write(busyKey, { ms: 5_000 });
    await rooms.network.advance(100);
    const stopped = rooms.stop('b');
    await rooms.network.advance(2_000);
    copies.add(busyKey);
    await rooms.run(stopped);
    assert.equal(await rooms.run(rooms.write(busyKey)), 'a');
    assert.equal(copies.has(busyKey), false);
  });

  it('a failure of the extra run delays no call, and is not logged', async () => {
    const { rooms, copies, ownKeys } = await start((droppedCount) => {
      if (droppedCount > 0) throw new Error('A careless listener');
    });
    await rooms.run(rooms.underLoad(rooms.stop('b')));
    assert.deepEqual([...copies], ownKeys);
    assert.ok(rooms.slowestMs < 1_000);
    assert.equal(rooms.warnings, '');
  });

  it('a listener that returns promises gets no extra run', async () => {
    const { rooms, copies } = await start(async () => {});
    await rooms.run(rooms.stop('b'));
    await rooms.network.advance(2_000);
    assert.deepEqual([...copies], rooms.keys);
  });

  it('an extra run that returns the first promise ends before the next run', async () => {
    const steps: string[] = [];
    const { rooms } = await start((droppedCount) => {
      steps.push('run');
      return droppedCount > 0 ? rooms.sleep(500).then(() => steps.push('end')) : undefined;
    });
    steps.length = 0;
    await rooms.run(rooms.stop('b'));
    await rooms.network.advance(2_000);
    assert.deepEqual(steps.slice(0, 3), ['run', 'end', 'run']);
  });

  it('a listener that unsubscribes in the extra run does not run again', async () => {
    const droppedCounts: number[] = [];
    const { rooms, unsubscribe } = await start((droppedCount) => {
      droppedCounts.push(droppedCount);
      if (droppedCount > 0) unsubscribe();
    });
    droppedCounts.length = 0;
    await rooms.run(rooms.stop('b'));
    await rooms.network.advance(2_000);
    assert.equal(droppedCounts.length, 1);
    assert.notEqual(droppedCounts[0], 0);
  });
});
