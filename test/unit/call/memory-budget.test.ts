import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type AddressMemory, type MemoryAccount, MemoryBudget } from '../../../src/call/memory-budget.ts';

describe('the memory that all connections share', () => {
  it('leaves each less the more is used, and never nothing', () => {
    const budget = new MemoryBudget(8_000);
    const greedy = Array.from({ length: 50 }, () => budget.open(() => assert.fail('closed')));
    assert.equal(greedy[0]?.shareBytes, 1_000);
    for (const account of greedy) account.add(account.shareBytes);
    assert.notEqual(greedy[0]?.shareBytes, 0);
    budget.relieve();
  });

  it('is given back by the largest when it is used up', () => {
    const budget = new MemoryBudget(1_000);
    const closed: string[] = [];
    const accounts = [100, 700, 300, 500].map((bytes) => {
      const account = budget.open(() => closed.push(`${bytes}`));
      account.add(bytes);
      return account;
    });
    budget.relieve();
    assert.deepEqual([closed, budget.bytes], [['700'], 900]);
    accounts[1]?.add(-700);
    assert.equal(budget.bytes, 900, 'what is left of a closed connection counts no more');
  });

  it('is given back by an address that has far more than its part', () => {
    const { budget, open, closed } = start();
    const greedy = { anonymousBytes: 0 };
    open(100, { anonymousBytes: 0 });
    for (const bytes of [250, 300, 260]) open(bytes, greedy);
    budget.relieve(greedy);
    assert.deepEqual([closed, greedy.anonymousBytes, budget.anonymousBytes], [[300], 510, 610]);
  });

  it('is given back first by the anonymous address that uses the most, if they all have more than half', () => {
    const { budget, open, closed } = start();
    const greedy = { anonymousBytes: 0 };
    open(400);
    open(250, { anonymousBytes: 0 });
    for (const bytes of [100, 110, 90, 80]) open(bytes, greedy);
    budget.relieve();
    assert.deepEqual(closed, [110]);
  });

  it('is not given back by small anonymous connections when those with a certificate have used it up', () => {
    const { budget, open, closed } = start();
    open(10, { anonymousBytes: 0 });
    for (const bytes of [600, 500]) open(bytes);
    budget.relieve();
    assert.deepEqual(closed, [600]);
  });

  it('leaves a further address a little when two have filled it, and takes that from them', () => {
    const { budget, open, closed } = start();
    for (const bytes of [490, 510]) open(bytes, { anonymousBytes: 0 });
    const third = open(0, { anonymousBytes: 0 });
    assert.equal(third.shareBytes, 1_000 / 32);
    third.add(10);
    budget.relieve(third.address);
    assert.deepEqual(closed, [510]);
  });

  it('promises a further address nothing when many have filled it, none of which could give that back', () => {
    const { open } = start();
    open(300, { anonymousBytes: 0 }).add(-100);
    for (const bytes of [200, 200, 200, 200]) open(bytes, { anonymousBytes: 0 });
    assert.equal(open(0, { anonymousBytes: 0 }).shareBytes, 0);
  });

  it('leaves a client with a certificate its share of one half, whatever anonymous ones use', () => {
    const { open } = start();
    for (const bytes of [500, 500]) assert.equal(open(bytes, { anonymousBytes: 0 }).shareBytes, 0);
    assert.equal(open(0).shareBytes, 500 / 8);
  });
});

function start() {
  const budget = new MemoryBudget(1_000, 0.5);
  const closed: number[] = [];
  const open = (bytes: number, address?: AddressMemory): MemoryAccount => {
    const account = budget.open(() => closed.push(bytes), address);
    account.add(bytes);
    return account;
  };
  return { budget, open, closed };
}
