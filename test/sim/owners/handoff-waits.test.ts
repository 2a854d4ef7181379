import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { distinct } from '../../support/mesh.ts';
import { Rooms, RoomsCluster } from '../../support/rooms.ts';

describe('keys are served again within 30 s, with a warning,', () => {
  const troubles = {
    'beside a broken link': [
      /stopped waiting.*peer=a/,
      'ab',
      'a,b,c',
      (rooms) => {
        rooms.network.partition(['a'], ['c']);
        return rooms.worker('c');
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

describe('when most nodes only make calls and crash', () => {
  async function crashCallers(workers) {
    const rooms = await RoomsCluster.start(workers, { saveMs: 5 });
    const callers = ['c1', 'c2', 'c3', 'c4', 'c5', 'c6'];
    await rooms.run(Promise.all(callers.map((nodeId) => rooms.node(nodeId))));
    await rooms.run(rooms.underLoad(rooms.sleep(5_000), undefined, 200));
    for (const nodeId of callers) rooms.kill(nodeId, 'crash');
    return rooms;
  }

  for (const workers of ['a', 'ab'])
    it(`the workers ${workers} keep their state, hold no call, and do not log that calls wait`, async () => {
      const rooms = await crashCallers(workers);
      await rooms.run(rooms.underLoad(rooms.sleep(30_000), undefined, 200));
      assert.ok(rooms.slowestMs < 100, `${rooms.slowestMs} ms`);
      assert.deepEqual([await rooms.run(rooms.audit()), rooms.toldStale], [{}, []]);
      assert.doesNotMatch(rooms.warnings, /keys/);
    });

  it('the crash of a worker later on costs the other workers nothing', async () => {
    const rooms = await crashCallers('abc');
    await rooms.network.advance(30_000);
    rooms.kill('b', 'crash');
    await rooms.network.advance(20_000);
    assert.deepEqual([distinct(await rooms.run(rooms.writeAll())), rooms.toldStale], ['a,c', []]);
    assert.doesNotMatch(rooms.warnings, /calls for keys wait/);
  });

  it('a worker that shuts down soon afterwards saves its state', async () => {
    const rooms = await crashCallers('ab');
    await rooms.network.advance(4_000);
    await rooms.run(rooms.stop('a'));
    assert.deepEqual([await rooms.run(rooms.audit()), rooms.toldStale], [{}, []]);
  });

  for (const [when, laterMs] of [
    ['at the same time', 0],
    ['later', 40_000],
  ])
    it(`a worker that is cut off ${when} holds its calls, and logs that once`, async () => {
      const rooms = await crashCallers('ab');
      await rooms.network.advance(laterMs);
      rooms.cut(['a']);
      await rooms.network.advance(4_000);
      const outcomes = await rooms.run(
        rooms.writeAll({ client: rooms.nodes.get('a').client(Rooms), timeoutMs: 10_000 }),
      );
      assert.equal(distinct(outcomes), 'DEADLINE_EXCEEDED');
      assert.equal(rooms.warnings.match(/^a .*calls for keys wait/gm).length, 1);
    });
});

describe('a worker', () => {
  it('goes on serving while a node on another host crashes and restarts under new ids', async () => {
    const rooms = await RoomsCluster.start('a');
    const steady = rooms.nodes.get('a').client(Rooms);
    for (let round = 1; round <= 8; round++) {
      await rooms.run(rooms.worker(`loop-${round}`, { runtime: rooms.network.host('loop'), listen: `loop:${round}` }));
      await rooms.network.advance(300);
      rooms.kill(`loop-${round}`, 'crash', 'loop');
      await rooms.network.advance(500);
    }
    await rooms.network.advance(15_000);
    assert.equal(distinct(await rooms.run(rooms.writeAll({ client: steady }))), 'a');
    assert.doesNotMatch(rooms.warnings, /calls for keys wait/);
  });

  it('holds its calls when it is cut off from several nodes on one host, just after another has joined there', async () => {
    const rooms = await RoomsCluster.start('a');
    for (const port of [1, 2, 3])
      await rooms.run(rooms.worker(`b${port}`, { runtime: rooms.network.host('b'), listen: `b:${port}` }));
    await rooms.network.advance(3_000);
    await rooms.run(rooms.node('caller', { runtime: rooms.network.host('b'), listen: 'b:4' }));
    await rooms.network.advance(100);
    rooms.network.partition(['a', 'g1'], ['b']);
    await rooms.network.advance(4_000);
    assert.equal(distinct(await rooms.run(rooms.writeAll({ timeoutMs: 10_000 }))), 'DEADLINE_EXCEEDED');
  });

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

  it('that shuts down while it is cut off drops its rooms as stale, because it may have been replaced', async () => {
    const rooms = await RoomsCluster.start('abc', { saveMs: 5 });
    await rooms.run(rooms.writeAll());
    rooms.cut(['a']);
    await rooms.network.advance(3_500);
    const node = rooms.nodes.get('a');
    let toldBeforeOnClose = [];
    node.server.onClose(() => {
      toldBeforeOnClose = [...rooms.toldStale];
    });
    assert.deepEqual(rooms.toldStale, []);
    await rooms.run(rooms.stop('a', { graceMs: 200 }));
    assert.deepEqual(toldBeforeOnClose, ['a']);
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
    await rooms.run(
      rooms.underLoad(rooms.sleep(90_000), async () => outcomes.push(...(await rooms.writeAll({ client }))), 5_000),
    );
    assert.ok(!outcomes.includes('a'));
    assert.deepEqual((await rooms.run(Promise.all(rooms.keys.map((room) => client.read({ room }))))).flat(), []);
    await rooms.run(rooms.writeAll());
    rooms.network.heal();
    await rooms.network.advance(40_000);
    assert.deepEqual([(await rooms.run(rooms.audit())).lost, distinct(rooms.toldStale)], [undefined, 'a']);
  });
});
