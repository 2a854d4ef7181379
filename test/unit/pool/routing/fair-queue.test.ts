import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FairQueue } from '../../../../src/pool/routing/fair-queue.ts';

describe('a fair queue', () => {
  it('lets higher priorities go first and tenants take turns', () => {
    const queue = new FairQueue();
    for (const name of ['a1', 'a2', 'a3', 'b1', 'c1', 'b2']) queue.add(item(name));
    queue.add(item('x1', 5));
    queue.add(item('y1', -1));
    assert.deepEqual(drain(queue), ['x1', 'a1', 'b1', 'c1', 'a2', 'b2', 'a3', 'y1']);
  });

  it('lets an item that is back go before the others of its tenant', () => {
    const queue = new FairQueue();
    for (const name of ['a1', 'a2', 'b1']) queue.add(item(name));
    queue.take(queue.peek(0));
    queue.add({ ...item('a1'), isBack: true });
    assert.deepEqual(drain(queue), ['b1', 'a1', 'a2']);
  });

  it('serves requeued items oldest first', () => {
    const queue = new FairQueue();
    queue.add(item('a5'));
    for (const startedAt of [2, 1, 4, 3]) queue.add({ ...item(`a${startedAt}`), isBack: true, startedAt });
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
    const queue = queueOf([...['a1', 'a2', 'b1'].map((name) => item(name)), item('x1', 5), { ...item('y1', -1), isBack: true }]);
    const shed = [];
    for (let next = queue.leastImportant('b'); next; next = queue.leastImportant('b')) {
      shed.push(next.name);
      queue.remove(next);
    }
    assert.deepEqual(shed, ['a2', 'b1', 'a1', 'x1']);
  });
});

describe('a fair queue whose oldest items give up', () => {
  /** An item comes each millisecond, and gives up after three. */
  function overloaded(givenUp, { queue = new FairQueue(), tenantOf = () => 'a' } = {}) {
    const items = [];
    for (let now = 1; now <= givenUp + 3; now++) {
      items.push({ ...item(`a${now}`), tenant: tenantOf(now), startedAt: now });
      queue.add(items.at(-1));
      if (now > 3) giveUp(queue, items.shift(), now);
    }
    return queue;
  }

  function giveUp(queue, one, now) {
    queue.remove(one);
    queue.noteGivenUp(one, now);
  }

  it('keeps its order five times, and then serves the newest first', () => {
    assert.deepEqual(drain(overloaded(5), 8), ['a6', 'a7', 'a8']);
    assert.deepEqual(drain(overloaded(6), 9), ['a9', 'a8', 'a7']);
  });

  it('does so too if each item has its own tenant', () => {
    assert.deepEqual(drain(overloaded(6, { tenantOf: String }), 9), ['a9', 'a8', 'a7']);
  });

  it('does so for as long as the last one had lived', () => {
    assert.deepEqual([overloaded(6).peek(11).name, overloaded(6).peek(12).name], ['a9', 'a7']);
  });

  it('keeps priorities, the turns of tenants, and the order of other tenants', () => {
    const queue = queueOf([item('b1'), item('b2'), item('x1', 1), item('x2', 1)]);
    assert.deepEqual(drain(overloaded(6, { queue }), 9), ['x1', 'x2', 'b1', 'a9', 'b2', 'a8', 'a7']);
  });

  it('keeps its order while an older item does not give up', () => {
    assert.equal(overloaded(20, { queue: queueOf([item('a0')]) }).peek(23).name, 'a0');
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
});

function item(name, priority = 0) {
  return { name, priority, tenant: name.slice(0, 1), isBack: false, startedAt: 0 };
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
