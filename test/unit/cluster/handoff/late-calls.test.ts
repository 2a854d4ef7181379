// A write that was delayed on its way to a former owner must not run after newer writes.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Rooms, RoomsCluster } from '../../../support/rooms.ts';

describe('a worker whose keys were taken over', () => {
  /** Returns a room of the worker `a`, and a pool that is connected to that worker. */
  async function start() {
    const rooms = await RoomsCluster.start('abc');
    const client = rooms.pool();
    const room = rooms.keys[(await rooms.run(rooms.writeAll({ client }))).indexOf('a')];
    return { rooms, client, room };
  }

  it('does not run a write that arrived while it was frozen, and whose caller cannot cancel it', async () => {
    const { rooms, client, room } = await start();
    rooms.network.freeze('a');
    void client.say({ room, id: 'late' }).catch(() => {});
    await rooms.network.advance(100);
    rooms.network.freeze('web');
    assert.match(await rooms.run(rooms.write(room)), /^[bc]$/);
    rooms.network.thaw('a');
    await rooms.network.advance(5_000);
    assert.equal(await rooms.run(rooms.write(room)), 'a');
    assert.deepEqual(
      [rooms.toldStale, (await rooms.run(rooms.client.read({ room }))).includes('late')],
      [['a'], false],
    );
  });

  it('does not run a cancelled write that a partition has delayed until after its return', async () => {
    const { rooms, client, room } = await start();
    rooms.network.freeze('a');
    rooms.network.partition(['web'], ['a']);
    const abandoned = assert.rejects(client.say({ room, id: 'late' }, { timeoutMs: 1_000 }));
    assert.match(await rooms.run(rooms.write(room)), /^[bc]$/);
    await abandoned;
    rooms.network.thaw('a');
    await rooms.network.advance(3_000);
    assert.equal(await rooms.run(rooms.write(room)), 'a');
    rooms.network.heal();
    await rooms.network.advance(1_000);
    assert.deepEqual(
      [rooms.toldStale, (await rooms.run(rooms.client.read({ room }))).includes('late')],
      [['a'], false],
    );
  });
});

describe('a worker with several calls that wait for their keys', () => {
  it('asks its peers before the next call, if a handler has blocked the process for long', async () => {
    const rooms = await RoomsCluster.start('ab', { saveMs: 2_000, keyCount: 30 });
    await rooms.run(rooms.writeAll());
    const host = rooms.network.host('c');
    const block = { ms: 0, startedCalls: 0 };
    // Virtual time cannot pass within a handler. So the first handler moves the clock of its
    // process, and freezes the process while the other nodes catch up with that time.
    const clock = new Proxy(host.clock, {
      get: (real, name) => (name === 'now' ? () => real.now() + block.ms : real[name]?.bind(real)),
    });
    const say = () => {
      if (++block.startedCalls === 1) {
        block.ms = 12_000;
        rooms.network.freeze('c');
      }
      return 'c';
    };
    const services = [Rooms.implement({ say, read: () => [], watch: async function* () {} })];
    await rooms.run(rooms.node('c', { runtime: { ...host, clock }, tags: { role: 'worker' }, services }));
    await rooms.network.advance(1_000);
    void rooms.writeAll();
    await rooms.network.advance(100);
    assert.ok(rooms.nodes.get('c').server.serviceMeters.keyWaits.get('Rooms')().waiting > 1);
    await rooms.network.advance(12_000);
    assert.equal(block.startedCalls, 1);
  });
});
