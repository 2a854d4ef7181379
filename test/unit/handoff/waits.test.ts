import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { distinct } from '../../support/mesh.ts';
import { Rooms, RoomsCluster } from '../../support/rooms.ts';

describe('keys are served again within 30 s, with a warning,', () => {
  const troubles = {
    'after most nodes have crashed': [
      /half of the nodes.*without a majority/s,
      'abcde',
      'a',
      async (rooms) => {
        for (const nodeId of 'bcde') rooms.kill(nodeId, 'crash');
        await rooms.sleep(6_000);
      },
    ],
    'beside a broken link': [
      /stopped waiting.*peer=a/,
      'ab',
      'a,b,c',
      (rooms) => {
        rooms.network.partition(['a'], ['c']);
        return rooms.worker('c');
      },
    ],
    'beside a listener that never ends': [
      /listener of onOwnersChange still runs/,
      'a',
      'a,b',
      (rooms) => {
        rooms.nodes.get('a').workers.onOwnersChange('Rooms', () => new Promise(() => {}));
        return rooms.worker('b');
      },
    ],
    'beside a handler that never ends': [
      /although its handler still runs/,
      'a',
      'a,b',
      (rooms) => {
        void rooms.writeAll({ ms: 1e9, timeoutMs: 0 });
        return rooms.worker('b');
      },
    ],
  };
  for (const [name, [warning, workers, owners, cause]] of Object.entries(troubles))
    it(name, async () => {
      const rooms = await RoomsCluster.start(workers, { keyCount: 20 });
      await rooms.run(cause(rooms));
      await rooms.network.advance(500);
      assert.equal(distinct(await rooms.run(rooms.writeAll())), owners);
      assert.match(rooms.warnings, warning);
    });
});

describe('a worker', () => {
  for (const [ms, toldStale] of [
    [2_000, []],
    [12_000, ['a']],
  ])
    it(`that was frozen for ${ms} ms is told so only if it was replaced`, async () => {
      const rooms = await RoomsCluster.start('abc');
      await rooms.run(rooms.writeAll());
      rooms.network.freeze('a');
      await rooms.run(rooms.underLoad(rooms.sleep(ms).then(() => rooms.network.thaw('a'))));
      const { twoOwners: _, ...violations } = await rooms.run(rooms.audit());
      assert.deepEqual([violations, rooms.toldStale], [{}, toldStale]);
    });

  it('that was frozen is told so if another one has only run its job', async () => {
    const rooms = await RoomsCluster.start('abc');
    let owner: string | undefined;
    for (const id of 'abc')
      rooms.nodes.get(id).workers.onOwnersChange('Rooms', (ownerOf) => {
        owner = ownerOf('job')?.nodeId;
      });
    await rooms.network.advance(1_000);
    const frozen = owner;
    rooms.network.freeze(frozen);
    await rooms.network.advance(20_000);
    assert.notEqual(owner, frozen);
    rooms.network.thaw(frozen);
    await rooms.network.advance(10_000);
    assert.deepEqual([owner, rooms.toldStale], [frozen, [frozen]]);
  });

  it('goes on serving its keys when one other dies', async () => {
    const rooms = await RoomsCluster.start('abc');
    const key = rooms.keys[(await rooms.run(rooms.writeAll())).indexOf('a')];
    rooms.kill('b', 'crash');
    await rooms.run(rooms.underLoad(rooms.sleep(12_000), () => rooms.write(key), 200));
    assert.ok(rooms.slowestMs < 100, `${rooms.slowestMs} ms`);
    assert.deepEqual([await rooms.run(rooms.audit()), rooms.toldStale], [{}, []]);
  });

  it('with readOnlyWithoutQuorum takes only safe calls in a minority, and costs the majority nothing', async () => {
    const rooms = await RoomsCluster.start('abc', { saveMs: 5, join: { readOnlyWithoutQuorum: true } });
    const client = rooms.nodes.get('a').client(Rooms);
    rooms.cut(['a']);
    await rooms.network.advance(5_000);
    const outcomes = [];
    await rooms.run(rooms.underLoad(rooms.sleep(90_000), async () => outcomes.push(...(await rooms.writeAll({ client }))), 5_000));
    assert.ok(!outcomes.includes('a'));
    assert.deepEqual((await rooms.run(Promise.all(rooms.keys.map((room) => client.read({ room }))))).flat(), []);
    await rooms.run(rooms.writeAll());
    rooms.network.heal();
    await rooms.network.advance(40_000);
    assert.deepEqual([(await rooms.run(rooms.audit())).lost, distinct(rooms.toldStale)], [undefined, 'a']);
  });
});
