import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { FairQueue } from '../../../../src/pool/routing/fair-queue.ts';

describe('a fair queue', () => {
  it('lets higher priorities go first and tenants take turns', () => {
    const queue = new FairQueue();
    for (const name of ['a1', 'a2', 'a3', 'b1', 'c1', 'b2']) queue.add(item(name));
    queue.add(item('x1', 5));
    queue.add(item('y1', -1));
    assert.deepEqual(drain(queue), ['x1', 'a1', 'b1', 'c1', 'a2', 'b2', 'a3', 'y1']);
  });

  it('keeps the turn of a tenant whose item was refused, but not of one whose item has run', () => {
    for (const [wasRefused, expected] of [
      [true, ['a1', 'b1', 'a2']],
      [false, ['b1', 'a1', 'a2']],
    ]) {
      const queue = queueOf(['a1', 'a2', 'b1'].map((name) => item(name)));
      queue.take(queue.peek(0));
      queue.add({ ...item('a1'), isRequeued: true, wasRefused });
      assert.deepEqual(drain(queue), expected);
    }
  });

  it('serves the tenant with the fewest running calls, and then the one with the smallest lead', () => {
    const using = (name, runningCount, leadMs) => ({ ...item(name), share: { runningCount, leadMs: () => leadMs } });
    const queue = queueOf([using('a', 2, 0), using('b', 1, 50), item('c'), using('d', 1, 10), using('e', 0, 900)]);
    assert.deepEqual(drain(queue), ['c', 'e', 'd', 'b', 'a']);
  });

  it('lets an item that is back go before the others of its tenant', () => {
    const queue = new FairQueue();
    for (const name of ['a1', 'a2', 'b1']) queue.add(item(name));
    queue.take(queue.peek(0));
    queue.add({ ...item('a1'), isRequeued: true });
    assert.deepEqual(drain(queue), ['b1', 'a1', 'a2']);
  });

  it('serves requeued items oldest first', () => {
    const queue = new FairQueue();
    queue.add(item('a5'));
    for (const startedAt of [2, 1, 4, 3]) queue.add({ ...item(`a${startedAt}`), isRequeued: true, startedAt });
    assert.deepEqual(drain(queue), ['a1', 'a2', 'a3', 'a4', 'a5']);
  });

  it('skips those that are gone', () => {
    const items = ['a1', 'a2', 'b1'].map((name) => item(name));
    const queue = queueOf(items);
    for (const one of items.slice(0, 2)) queue.remove(one);
    assert.deepEqual(drain(queue), ['b1']);
    assert.equal(queue.size, 0);
  });

  it('sheds the newest item of the lowest priority and its largest tenant, but none that is back', () => {
    const queue = queueOf([
      ...['a1', 'a2', 'b1'].map((name) => item(name)),
      item('x1', 5),
      { ...item('y1', -1), isRequeued: true },
    ]);
    const shed = [];
    for (let next = queue.leastImportant('b'); next; next = queue.leastImportant('b')) {
      shed.push(next.name);
      queue.remove(next);
    }
    assert.deepEqual(shed, ['a2', 'b1', 'a1', 'x1']);
  });
});

describe('a fair queue whose callers give up', () => {
  /** Teaches the queue that callers give up after 100 ms. Ten losses put the limit at 69 ms. */
  function afterLosses(count, { tenantOf = () => 'a' } = {}) {
    const queue = new FairQueue();
    for (let index = 0; index < count; index++) {
      const lost = { ...item('lost'), tenant: tenantOf(index), startedAt: -100, waitedMs: 50 };
      queue.add(lost);
      giveUp(queue, lost, 0);
    }
    return queue;
  }

  function giveUp(queue, lost, now) {
    queue.remove(lost);
    queue.recordLoss({ waitedMs: now - lost.startedAt, ...lost }, now);
  }

  /** Adds items whose names give their tenant and their age at the time 0, such as `a90`. */
  function withItems(queue, names, fields = {}) {
    for (const name of names) queue.add({ ...item(name), startedAt: -Number(name.slice(1)), ...fields });
    return queue;
  }

  it('keeps the order of arrival after five losses', () => {
    assert.deepEqual(drain(withItems(afterLosses(5), ['a140', 'a90', 'a10'])), ['a140', 'a90', 'a10']);
  });

  it('serves the items within the limit in order, and then the others from the newest', () => {
    assert.deepEqual(drain(withItems(afterLosses(10), ['a90', 'a80', 'a60', 'a10'])), ['a60', 'a10', 'a80', 'a90']);
  });

  it('learns the limit also if each item has its own tenant', () => {
    const queue = withItems(afterLosses(10, { tenantOf: String }), ['a90', 'b80', 'c60', 'd10']);
    assert.deepEqual(drain(queue), ['c60', 'd10', 'b80', 'a90']);
  });

  it('applies the limit to requeued items', () => {
    const queue = withItems(withItems(afterLosses(10), ['a10']), ['a90', 'a80', 'a60', 'a50'], { isRequeued: true });
    assert.deepEqual(drain(queue), ['a60', 'a50', 'a10', 'a80', 'a90']);
  });

  for (const young of ['a0', 'b0'])
    it(`serves an item that was passed over once it is 1.5 times as old as the lost items, before ${young}`, () => {
      const queue = withItems(afterLosses(10), ['a100', young]);
      assert.deepEqual([queue.peek(49).name, queue.peek(50).name], [young, 'a100']);
    });

  it('keeps serving other tenants while a batch that was passed over catches up', () => {
    const queue = withItems(afterLosses(10), ['a102', 'a101', 'a100', 'b1', 'b0']);
    assert.equal(queue.peek(0).name, 'b1');
    assert.deepEqual(drain(queue, 50), ['a102', 'b1', 'a101', 'b0', 'a100']);
  });

  it('serves a tenant again as soon as that tenant has an item within the limit', () => {
    const queue = withItems(afterLosses(10), ['a90', 'b2', 'b1']);
    assert.equal(queue.peek(0).name, 'b2');
    assert.deepEqual(drain(withItems(queue, ['a0'])), ['b2', 'a0', 'b1', 'a90']);
  });

  it('serves an item that was passed over before a lower priority, and keeps the order of other priorities', () => {
    const queue = withItems(afterLosses(10), ['a90']);
    withItems(withItems(queue, ['x90', 'x10'], { priority: 1 }), ['y10'], { priority: -1 });
    assert.deepEqual(drain(queue), ['x90', 'x10', 'a90', 'y10']);
  });

  it('sheds the newest item of the largest tenant, whether or not items were passed over', () => {
    const queue = withItems(afterLosses(10), ['a95', 'a90', 'a85', 'b90', 'b10']);
    assert.deepEqual([queue.peek(0).name, queue.leastImportant('b').name], ['b10', 'a85']);
  });

  it('lists the items that were passed over, so that closing the queue ends them too', () => {
    const queue = withItems(afterLosses(10), ['a90', 'b90', 'b10']);
    assert.equal(queue.peek(0).name, 'b10');
    assert.deepEqual(
      queue.toArray().map(({ name }) => name),
      ['a90', 'b90', 'b10'],
    );
  });

  it('keeps the order of a batch to which nothing is added', () => {
    const items = Array.from({ length: 23 }, (_, index) => item(`a${index}`));
    const queue = queueOf(items);
    for (const [index, one] of items.slice(0, 20).entries()) giveUp(queue, one, 100 + index);
    assert.deepEqual(drain(queue, 120), ['a20', 'a21', 'a22']);
  });

  it('keeps its order for good if every twelfth item gives up', () => {
    const items = Array.from({ length: 500 }, (_, startedAt) => ({ ...item('a'), startedAt }));
    const queue = queueOf(items.slice(0, 10));
    for (let now = 10; now < 500; now++) {
      queue.add(items[now]);
      assert.equal(queue.peek(now).startedAt, now - 10);
      if (now % 12 === 0) giveUp(queue, items[now - 10], now);
      else queue.take(items[now - 10]);
    }
  });

  it('offers one of its items whenever it has any, after any sequence of operations', () => {
    const operation = fc.tuple(fc.constantFrom('add', 'add', 'requeue', 'take', 'lose'), fc.nat(99));
    fc.assert(
      fc.property(fc.array(operation, { minLength: 50, maxLength: 200 }), (operations) => {
        const queue = afterLosses(10);
        const items = new Set();
        for (const [step, [kind, number]] of operations.entries()) {
          const now = 10 * step;
          const chosen = kind === 'take' ? queue.peek(now) : [...items][number % items.size];
          if (kind === 'add' || kind === 'requeue') {
            const added = {
              ...item('abc'[number % 3]),
              isRequeued: kind === 'requeue',
              startedAt: kind === 'add' ? now : now - number,
            };
            items.add(added);
            queue.add(added);
          } else if (items.delete(chosen)) kind === 'take' ? queue.take(chosen) : giveUp(queue, chosen, now);
          assert.equal(items.has(queue.peek(now)), items.size > 0);
          assert.deepEqual(
            [queue.size, queue.toArray().filter((listed) => items.has(listed)).length],
            [items.size, items.size],
          );
        }
      }),
    );
  });
});

function item(name, priority = 0) {
  return { name, priority, tenant: name.slice(0, 1), isRequeued: false, startedAt: 0 };
}

function queueOf(items) {
  const queue = new FairQueue();
  for (const one of items) queue.add(one);
  return queue;
}

function drain(queue, now = 0) {
  const names = [];
  for (let next = queue.peek(now); next !== undefined; next = queue.peek(now)) {
    names.push(next.name);
    queue.take(next);
  }
  return names;
}
