import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Scheduler, TIME_SLICE_MS, YieldCounter } from '../../../../src/base/util/scheduler.ts';

class LoopClock {
  ms = 0;
  #tasks: (() => void)[] = [];
  now = (): number => this.ms;
  afterInput = (task: () => void): void => void this.#tasks.push(task);

  async iterate(): Promise<void> {
    for (const task of this.#tasks.splice(0)) task();
    await new Promise(setImmediate);
  }
}

describe('the scheduler', () => {
  it('runs tasks round-robin, one time slice in each iteration', async () => {
    const clock = new LoopClock();
    const scheduler = new Scheduler(clock);
    let ran = '';
    for (const name of 'abc') {
      const task = {
        resume(): void {
          ran += name;
          clock.ms += TIME_SLICE_MS / 2;
          scheduler.schedule(task);
        },
      };
      scheduler.schedule(task);
    }
    for (const expected of ['ab', 'abca', 'abcabc']) {
      await clock.iterate();
      assert.equal(ran, expected);
    }
  });

  it('resolves one yield in each iteration', async () => {
    const clock = new LoopClock();
    const scheduler = new Scheduler(clock);
    let resolved = 0;
    for (let i = 0; i < 3; i++) void scheduler.yield().then(() => resolved++);
    for (const expected of [1, 2, 3]) {
      await clock.iterate();
      assert.equal(resolved, expected);
    }
  });
});

describe('a yield counter', () => {
  for (const [stepMs, steps] of [
    [0, 4_096],
    [1, 16],
  ] as const) {
    it(`allows ${steps} steps of ${stepMs} ms in each iteration`, async () => {
      const clock = new LoopClock();
      const counter = new YieldCounter(clock);
      for (let round = 0; round < 2; round++) {
        let taken = 1;
        for (; counter.take(); taken++) clock.ms += stepMs;
        assert.equal(taken, steps);
        await Promise.all([counter.wait(), clock.iterate()]);
      }
    });
  }
});
