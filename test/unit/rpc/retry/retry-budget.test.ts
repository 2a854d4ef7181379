import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { RetryBudget } from '../../../../src/rpc/retry/retry-budget.ts';

function retries(budget: RetryBudget, now: number): number {
  let count = 0;
  while (budget.tryRetry(now)) count += 1;
  return count;
}

function budgetAfter(calls: number, now = 0): RetryBudget {
  const budget = new RetryBudget();
  for (let call = 0; call < calls; call += 1) budget.recordCall(now);
  return budget;
}

describe('retry budget', () => {
  const shares: readonly (readonly [calls: number, allowed: number])[] = [
    [0, 100],
    [4, 100],
    [5, 101],
    [15, 103],
    [1000, 300],
  ];
  for (const [calls, allowed] of shares) {
    it(`allows ${allowed} retries for ${calls} calls`, () => {
      assert.equal(retries(budgetAfter(calls), 0), allowed);
    });
  }

  it('forgets calls and retries after 10 seconds', () => {
    const budget = budgetAfter(50, 500);
    assert.equal(retries(budget, 1000), 110);
    assert.equal(retries(budget, 9999), 0);
    // The calls are forgotten, the retries are not.
    assert.equal(retries(budget, 10_000), 0);
    assert.equal(retries(budget, 11_000), 100);
  });

  it('is full again after any pause', () => {
    const budget = new RetryBudget();
    for (const now of [0, 10_000, 1e9, 1e12]) assert.equal(retries(budget, now), 100);
  });

  it('never allows more over 10 whole seconds than share and reserve give', () => {
    const step = fc.record({ afterMs: fc.nat(3000), calls: fc.nat(20), tries: fc.nat(80) });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
        const budget = new RetryBudget();
        const history: { second: number; kind: 'call' | 'retry' }[] = [];
        let now = 0;
        for (const { afterMs, calls, tries } of steps) {
          now += afterMs;
          const second = Math.floor(now / 1000);
          const inWindow = (kind: string): number =>
            history.filter((each) => each.kind === kind && each.second > second - 10).length;
          for (let call = 0; call < calls; call += 1) {
            budget.recordCall(now);
            history.push({ second, kind: 'call' });
          }
          for (let attempt = 0; attempt < tries; attempt += 1) {
            const allowed = Math.floor(inWindow('call') / 5) + 100;
            assert.equal(budget.tryRetry(now), inWindow('retry') < allowed);
            if (inWindow('retry') < allowed) history.push({ second, kind: 'retry' });
          }
        }
      }),
      { numRuns: 50 },
    );
  });
});
