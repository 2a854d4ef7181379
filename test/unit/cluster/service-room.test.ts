import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ServiceRooms } from '../../../src/cluster/client/service-room.ts';
import { FakeClock } from '../../../src/testing.ts';
import { createWorker } from '../../../src/workers/worker.ts';
import { node } from '../workers/fake-membership.ts';

describe('the room of a service', () => {
  it('is what a worker took before it refused a call, and grows when it says that there is more', async () => {
    const { clock, room, asked } = setUp();
    const [, , refused] = [room.begin(worker), room.begin(worker), room.begin(worker)];
    assert.equal(room.full.size, 0);
    room.refused(refused as never, 200);
    assert.ok(room.full.has('w'));
    clock.advance(25);
    await turn();
    assert.equal(asked.length, 1);
    asked[0]?.();
    assert.ok(!room.full.has('w'));
  });

  it('is not asked for when the worker or the client is gone', async () => {
    for (const leave of ['forget', 'close'] as const) {
      const { clock, rooms, room, asked } = setUp();
      const [first, refused] = [room.begin(worker), room.begin(worker)];
      room.refused(refused, 200);
      rooms[leave]('w');
      clock.advance(1_000);
      await turn();
      room.refused(first, 200);
      clock.advance(1_000);
      await turn();
      assert.equal(asked.length, 0, leave);
    }
  });
});

const worker = createWorker(node('w'), () => undefined);

function setUp(): { clock: FakeClock; rooms: ServiceRooms; room: ReturnType<ServiceRooms['of']>; asked: (() => void)[] } {
  const clock = new FakeClock();
  const asked: (() => void)[] = [];
  const connections = { maxCalls: () => 100, awaitRoom: async (_: unknown, { onRoom }: { onRoom: () => void }) => void asked.push(onRoom) };
  const rooms = new ServiceRooms({ clock, connections, onRoom: () => undefined });
  return { clock, rooms, room: rooms.of('Model.run'), asked };
}

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
