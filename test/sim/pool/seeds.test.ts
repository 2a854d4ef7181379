import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { seedsFor } from '../seeds.ts';
import type { Plan } from './plan.ts';
import { play, replayCommand } from './play.ts';
import { randomPlan } from './random-plan.ts';
import { shrink } from './shrink.ts';

/** Situations that few seeds reach. Their plans are stored, because a change to `random-plan.ts` gives every seed another one. */
const RARE_PLANS = readFileSync(new URL('rare-plans.jsonl', import.meta.url), 'utf8')
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line) as { situation: string; plan: Plan });

describe('a simulated pool', () => {
  for (const seed of seedsFor(8))
    it(`keeps its promises with seed ${seed}`, async () => {
      const { violations } = await play(randomPlan(seed));
      assert.equal(violations.size, 0, `${[...violations].join('\n')}\nreplay: ${replayCommand(seed)} --trace`);
    });

  for (const { situation, plan } of RARE_PLANS)
    it(`keeps its promises with ${situation}`, async () => {
      const { violations } = await play(plan);
      assert.equal(violations.size, 0, [...violations].join('\n'));
    });

  it('has the same history for the same seed', async () => {
    const traces: string[][] = [[], []];
    for (const trace of traces) await play(randomPlan(1), { log: (line) => trace.push(line) });
    assert.notDeepEqual(traces[0], []);
    assert.deepEqual(traces[0], traces[1]);
  });

  it('shrinks a plan to what makes it fail', async () => {
    const original = randomPlan(1);
    const culprit = { id: -1, kind: 'unary', by: 'c0', at: 0, items: 1, workMs: 10, idempotent: true } as const;
    const plan = await shrink({ ...original, calls: original.calls.toSpliced(3, 0, culprit) }, async ({ calls }) =>
      calls.some(({ id, workMs }) => id === culprit.id && workMs !== undefined),
    );
    assert.deepEqual([...plan.nodes, ...plan.faults], []);
    assert.deepEqual(plan.calls.flatMap(Object.keys).sort(), ['at', 'by', 'id', 'items', 'kind', 'workMs']);
  });
});
