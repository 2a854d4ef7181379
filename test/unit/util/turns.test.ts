import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Turns } from '../../../src/util/turns.ts';

describe('the rest after a long step', () => {
  for (const [what, workedMs, turnMs, expected] of [
    ['has turns for many new connections', 20, 0, 81],
    ['lasts about twice as long as the step when others have work', 20, 10, 5],
    ['has a limited number of turns', 1e9, 0, 129],
  ] as const)
    it(what, async () => {
      let now = 0;
      const due: (() => void)[] = [];
      const step = new Turns({ now: () => now, afterInput: (task) => due.push(task) }).step(() => {
        now += workedMs;
      });
      let turns = 0;
      for (; due.length > 0; turns++) {
        now += turnMs;
        for (const task of due.splice(0)) task();
      }
      await step;
      assert.equal(turns, expected);
    });
});
