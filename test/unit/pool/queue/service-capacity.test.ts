import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ServiceCapacities } from '../../../../src/pool/queue/service-capacity.ts';
import { createWorker } from '../../../../src/pool/routing/worker.ts';
import { FakeClock } from '../../../../src/testing.ts';
import { node } from '../routing/fake-membership.ts';

describe('the room of a service', () => {
  it('is what a worker took before it refused a call, and grows when it says that there is more', async () => {
    const { clock, capacity, asked } = setUp();
    const [, , refused] = [capacity.begin(worker), capacity.begin(worker), capacity.begin(worker)];
    assert.equal(capacity.full.size, 0);
    capacity.refused(refused as never, 200);
    assert.ok(capacity.full.has('w'));
    clock.advance(25);
    await turn();
    assert.equal(asked.length, 1);
    asked[0]?.();
    assert.ok(!capacity.full.has('w'));
  });

  it('is not asked for when the worker or the client is gone', async () => {
    for (const leave of ['forget', 'close'] as const) {
      const { clock, capacities, capacity, asked } = setUp();
      const [first, refused] = [capacity.begin(worker), capacity.begin(worker)];
      capacity.refused(refused, 200);
      capacities[leave]('w');
      clock.advance(1_000);
      await turn();
      capacity.refused(first, 200);
      clock.advance(1_000);
      await turn();
      assert.equal(asked.length, 0, leave);
    }
  });
});

const worker = createWorker(node('w'), () => undefined);

function setUp(): {
  clock: FakeClock;
  capacities: ServiceCapacities;
  capacity: ReturnType<ServiceCapacities['of']>;
  asked: (() => void)[];
} {
  const clock = new FakeClock();
  const asked: (() => void)[] = [];
  const connections = {
    maxCalls: () => 100,
    awaitCapacity: async (_: unknown, { onCapacity }: { onCapacity: () => void }) => void asked.push(onCapacity),
  };
  const capacities = new ServiceCapacities({ clock, connections, onCapacity: () => undefined });
  return { clock, capacities, capacity: capacities.of('Model.run'), asked };
}

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
