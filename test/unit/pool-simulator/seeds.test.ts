import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { play, replayCommand } from '../../sim/pool/play.ts';
import { randomPlan } from '../../sim/pool/random-plan.ts';
import { shrink } from '../../sim/pool/shrink.ts';
import { seedsFor } from '../../sim/seeds.ts';

/** A resumed stream that is shed, a second worker with `resumeFrom`, and a wait that ends at a rounding error. */
const RARE_SEEDS = [51, 490, 1860];

describe('a simulated pool', () => {
  for (const seed of new Set([...seedsFor(8), ...RARE_SEEDS]))
    it(`keeps its promises with seed ${seed}`, async () => {
      const { violations } = await play(randomPlan(seed));
      assert.equal(violations.size, 0, `${[...violations].join('\n')}\nreplay: ${replayCommand(seed)} --trace`);
    });

  it('has the same history for the same seed', async () => {
    const traces: string[][] = [[], []];
    for (const trace of traces) await play(randomPlan(1), { log: (line) => trace.push(line) });
    assert.notDeepEqual(traces[0], []);
    assert.deepEqual(traces[0], traces[1]);
  });

  it('shrinks a plan to what makes it fail', async () => {
    const plan = await shrink(randomPlan(1), async ({ calls }) => calls.some(({ id, workMs }) => id === 3 && workMs !== undefined));
    assert.deepEqual([...plan.nodes, ...plan.faults], []);
    assert.deepEqual(plan.calls.flatMap(Object.keys).sort(), ['at', 'by', 'id', 'items', 'kind', 'workMs']);
  });
});
