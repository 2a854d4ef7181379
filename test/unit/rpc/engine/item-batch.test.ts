import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ItemBatch } from '../../../../src/rpc/engine/item-batch.ts';

describe('a batch of slow items', () => {
  it('holds an item behind a handler that blocks only once, and forms again when none does', () => {
    const { loop, add, endIteration } = started();
    const leftAtOnce = [];
    for (let round = 0; round < 30; round++) {
      loop.ms += 100;
      leftAtOnce.push(add());
      loop.ms += 100;
      add();
      endIteration();
    }
    assert.deepEqual(leftAtOnce, [false, ...Array(29).fill(true)]);
    loop.ms += 1_000;
    assert.equal(add(), false);
  });

  it('notices code that blocks without an item of its own', () => {
    const { loop, add, endIteration } = started();
    add();
    loop.ms += 2_000;
    endIteration();
    loop.ms += 2_000;
    assert.equal(add(), true);
  });

  it('stays through short pauses', () => {
    const { loop, add, endIteration } = started();
    add();
    loop.ms += 5;
    endIteration();
    assert.equal(add(), false);
  });

  it('sends what one handler has written before the next one goes on', () => {
    const { loop, add } = started();
    add();
    add();
    const [end, first, second] = loop.tasks.splice(0);
    end?.();
    first?.();
    assert.equal(add(), false);
    second?.();
    assert.equal(loop.waiting, 0);
  });
});

/** `add` returns whether its item has left at once. */
function started() {
  const loop = { ms: 0, waiting: 0, tasks: [] as (() => void)[] };
  const batch = new ItemBatch({ now: () => loop.ms, afterInput: (task) => void loop.tasks.push(task) }, () => {
    loop.waiting = 0;
  });
  const add = () => {
    loop.waiting++;
    void batch.add(loop.ms);
    return loop.waiting === 0;
  };
  const endIteration = () => {
    for (const task of loop.tasks.splice(0)) task();
  };
  return { loop, add, endIteration };
}
