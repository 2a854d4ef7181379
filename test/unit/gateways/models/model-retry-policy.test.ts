import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ModelRetryPolicy } from '../../../../src/gateways/models/gateway/model-retry-policy.ts';
import { RetryBudget } from '../../../../src/rpc/retry/retry-budget.ts';
import { play } from '../../../support/retry-failures.ts';

describe('the retry policy of the LLM gateway', () => {
  const spent = new RetryBudget({ reserve: 0 });
  for (const [what, failures, facts, expected] of [
    [
      'moves a request at once after any failure, twice',
      'internal refused lost unavailable',
      { budget: spent },
      'now, now, now, workerError',
    ],
    ['pauses before a request goes back to the only server', 'unavailable', { alternatives: 'sameWorkers' }, 'later'],
    [
      'leaves a pause that the only server asks for to the client',
      'busy',
      { alternatives: 'sameWorkers' },
      'workerError',
    ],
    [
      'never moves a request that is not idempotent',
      'refused unavailable',
      { isIdempotent: false },
      'now, workerError',
    ],
  ] as const)
    it(what, () => assert.equal(play(new ModelRetryPolicy(), failures, facts), expected));

  for (const [failure, avoids] of [
    ['refused', false],
    ['unavailable', true],
    ['lost', true],
  ] as const)
    it(`${avoids ? 'keeps' : 'does not keep'} a request from its server after: ${failure}`, () => {
      const policy = new ModelRetryPolicy();
      play(policy, failure);
      assert.equal(policy.failedWorkers?.has('w') ?? false, avoids);
    });

  it("avoids the servers that failed the client's earlier request, until a server fails this one", () => {
    const policy = new ModelRetryPolicy(['a', 'b']);
    play(policy, 'refused');
    assert.deepEqual([...policy.failedWorkers.keys()], ['a', 'b']);
    play(policy, 'unavailable');
    assert.deepEqual([...policy.failedWorkers.keys()], ['w']);
  });
});
