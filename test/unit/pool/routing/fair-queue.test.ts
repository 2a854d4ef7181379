import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FairQueue } from '../../../../src/pool/routing/fair-queue.ts';

describe('a fair queue', () => {
  it('lets higher priorities go first and tenants take turns', () => {
    const queue = new FairQueue<Item>();
    for (const name of ['a1', 'a2', 'a3', 'b1', 'c1', 'b2']) queue.add(item(name));
    queue.add(item('x1', 5));
    queue.add(item('y1', -1));
    assert.deepEqual(drain(queue), ['x1', 'a1', 'b1', 'c1', 'a2', 'b2', 'a3', 'y1']);
  });

  it('lets an item that is back go before the others of its tenant', () => {
    const queue = new FairQueue<Item>();
    for (const name of ['a1', 'a2', 'b1']) queue.add(item(name));
    queue.remove(queue.peek() as Item);
    queue.add({ ...item('a1'), isBack: true });
    assert.deepEqual(drain(queue), ['b1', 'a1', 'a2']);
  });

  it('serves requeued items oldest first', () => {
    const queue = new FairQueue<Item>();
    queue.add(item('a5'));
    for (const startedAt of [2, 1, 4, 3]) queue.add({ ...item(`a${startedAt}`), isBack: true, startedAt });
    assert.deepEqual(drain(queue), ['a1', 'a2', 'a3', 'a4', 'a5']);
  });

  it('lets late items go last, the youngest first', () => {
    const queue = new FairQueue<Item>();
    for (const one of [late('a1'), late('a2'), item('a3'), item('a4')]) queue.add(one);
    assert.deepEqual(drain(queue), ['a3', 'a4', 'a2', 'a1']);
  });

  it('gives every fourth turn to the youngest late item if it had much less slack, within a tenant and among tenants', () => {
    for (const names of [
      ['a1', 'a2', 'a3', 'a4', 'a5', 'a6', 'a7'],
      ['a', 'b', 'c', 'd', 'e', 'f', 'g'],
    ]) {
      const orderWith = (slackMs: number): number[] => {
        const queue = new FairQueue<Item>();
        for (const [index, name] of names.entries())
          queue.add(index < 2 ? { ...late(name), slackMs: () => slackMs } : { ...item(name), slackMs: () => 1_000 });
        return drain(queue).map((name) => names.indexOf(name));
      };
      assert.deepEqual(orderWith(400), [2, 3, 4, 1, 5, 6, 0]);
      assert.deepEqual(orderWith(900), [2, 3, 4, 5, 6, 1, 0]);
    }
  });

  it('does so for each of four tenants', () => {
    const queue = new FairQueue<Item>();
    for (const tenant of 'abcd') queue.add({ ...late(`${tenant}0`), slackMs: () => 0 });
    for (const index of '12345') for (const tenant of 'abcd') queue.add({ ...item(tenant + index), slackMs: () => 1_000 });
    assert.deepEqual(drain(queue).slice(12, 16), ['a0', 'b0', 'c0', 'd0']);
  });

  it('gives the turn of a late tenant only to those that had none', () => {
    const queue = new FairQueue<Item>();
    for (const one of [late('a1'), item('b1'), item('b2'), item('b3')]) queue.add(one);
    assert.deepEqual(drain(queue), ['b1', 'a1', 'b2', 'b3']);
  });

  it('skips those that are gone', () => {
    const queue = new FairQueue<Item>();
    const items = ['a1', 'a2', 'b1'].map((name) => item(name));
    for (const one of items) queue.add(one);
    for (const one of items.slice(0, 2)) one.isGone = true;
    assert.deepEqual(drain(queue), ['b1']);
    assert.equal(queue.peek(), undefined);
  });
});

interface Item {
  readonly name: string;
  readonly priority: number;
  readonly tenant: string;
  readonly isBack?: boolean;
  readonly startedAt?: number;
  readonly isLate?: () => boolean;
  readonly slackMs?: () => number;
  isGone: boolean;
}

function item(name: string, priority = 0): Item {
  return { name, priority, tenant: name.slice(0, 1), isGone: false };
}

function late(name: string): Item {
  return { ...item(name), isLate: () => true };
}

function drain(queue: FairQueue<Item>): string[] {
  const names: string[] = [];
  for (let next = queue.peek(); next !== undefined; next = queue.peek()) {
    names.push(next.name);
    queue.remove(next);
  }
  return names;
}
