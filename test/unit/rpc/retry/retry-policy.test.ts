import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { Failure } from '../../../../src/rpc/retry/failure.ts';
import { RetryBudget } from '../../../../src/rpc/retry/retry-budget.ts';
import {
  RELAYED_REQUEST,
  RESUMED_STREAM,
  type RetryFacts,
  RetryPolicy,
  SINGLE_CALL,
} from '../../../../src/rpc/retry/retry-policy.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';

const failure = (kind: Failure['kind'], code: RpcError['code'], options = {}): Failure => ({
  kind,
  error: new RpcError(code, kind, options),
  nodeId: 'w',
  hasCrashed: kind === 'lost',
});
const FAILURES = {
  refused: failure('refused', 'UNAVAILABLE', { notTaken: true }),
  paused: failure('paused', 'UNAVAILABLE', { notTaken: true, retryAfterMs: 5_000 }),
  invalid: failure('refused', 'INVALID_ARGUMENT', { notTaken: true }),
  unavailable: failure('workerError', 'UNAVAILABLE'),
  busy: failure('workerError', 'UNAVAILABLE', { retryAfterMs: 5_000 }),
  internal: failure('workerError', 'INTERNAL'),
  timeout: failure('workerError', 'DEADLINE_EXCEEDED'),
  shutdown: failure('shutdown', 'UNAVAILABLE'),
  lost: failure('lost', 'UNAVAILABLE'),
};

/** Returns what follows each failure: `now`, `later`, or the message of the call's error. */
function play(policy: RetryPolicy, names: string, changes: Partial<RetryFacts> = {}): string {
  const facts: RetryFacts = {
    now: 0,
    isIdempotent: true,
    maxAttempts: 3,
    alternatives: 'otherWorker',
    isStuck: () => false,
    budget: new RetryBudget(),
    random: seededRandom(1),
    ...changes,
  };
  const next = (name: string) => {
    const failed = FAILURES[name as keyof typeof FAILURES];
    policy.attempted(facts.now);
    policy.failed(failed, facts.now);
    try {
      return policy.delayMs(failed, facts) === 0 ? 'now' : 'later';
    } catch (error) {
      return (error as Error).message;
    }
  };
  return names.split(' ').map(next).join(', ');
}

describe('the retry policy', () => {
  const spent = new RetryBudget({ reserve: 0 });
  for (const [what, failures, facts, expected] of [
    [
      'moves a refused call at once, however often',
      'refused refused refused refused',
      { isIdempotent: false },
      'now, now, now, now',
    ],
    ['pauses before it asks the same workers again', 'refused', { alternatives: 'sameWorkers' }, 'later'],
    [
      'ends a call that all have refused for too long',
      'refused',
      { alternatives: 'sameWorkers', isStuck: () => true },
      'refused',
    ],
    ['ends a call that no worker will take', 'refused', { alternatives: 'noWorker' }, 'refused'],
    ['ends a call that any worker would refuse', 'invalid', {}, 'refused'],
    [
      'counts pauses that all workers ask for',
      'paused paused',
      { alternatives: 'sameWorkers', maxAttempts: 2 },
      'later, paused (gave up: 2 attempts)',
    ],
    [
      'retries up to maxAttempts',
      'unavailable refused unavailable unavailable',
      {},
      'later, now, later, workerError (gave up: 3 attempts)',
    ],
    [
      'keeps to the budget',
      'unavailable',
      { budget: spent },
      'workerError (gave up: too many calls are being retried)',
    ],
    ['charges no budget for a crash', 'lost', { budget: spent }, 'later'],
    ['retries nothing but UNAVAILABLE', 'internal timeout', {}, 'workerError, workerError'],
    [
      'never repeats a call that is not idempotent',
      'unavailable shutdown lost',
      { isIdempotent: false },
      'workerError, shutdown, lost',
    ],
    [
      'ends a call at its second crash',
      'lost lost',
      {},
      'later, lost (gave up: 2 workers broke down while they handled it)',
    ],
    [
      'charges nothing for a graceful shutdown',
      'shutdown shutdown shutdown',
      { budget: spent, maxAttempts: 1 },
      'now, now, now',
    ],
  ] as const)
    it(what, () => assert.equal(play(new RetryPolicy(SINGLE_CALL), failures, facts), expected));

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
    it(what, () => assert.equal(play(new RetryPolicy(RELAYED_REQUEST), failures, facts), expected));

  it('counts the attempts of each call of a stream anew, and its crashes for an hour', () => {
    const policy = new RetryPolicy(RESUMED_STREAM);
    const call = (failures: string, now: number) => {
      policy.beginCall();
      return play(policy, failures, { now });
    };
    assert.equal(call('unavailable lost', 0), 'later, later');
    assert.equal(call('unavailable lost', 3_600_000), 'later, later');
    assert.match(call('lost', 7_199_999), /2 workers broke down/);
    assert.equal(policy.isOver, true);
  });

  for (const [name, rules, failures, avoids] of [
    ['a single call', SINGLE_CALL, 'unavailable', true],
    ['a single call', SINGLE_CALL, 'refused shutdown lost', false],
    ['a resumed stream', RESUMED_STREAM, 'unavailable', true],
    ['a resumed stream', RESUMED_STREAM, 'timeout', true],
    ['a relayed request', RELAYED_REQUEST, 'refused', false],
    ['a relayed request', RELAYED_REQUEST, 'unavailable', true],
  ] as const)
    it(`${avoids ? 'keeps' : 'does not keep'} ${name} from its worker after: ${failures}`, () => {
      const policy = new RetryPolicy(rules);
      play(policy, failures);
      assert.equal(policy.failedWorkers?.has('w') ?? false, avoids);
    });

  it('allows no hedge at the last attempt, or after a crash', () => {
    const mayHedgeAfter = (failures: string) => {
      const policy = new RetryPolicy(SINGLE_CALL);
      play(policy, failures);
      return policy.mayHedge(3, 0);
    };
    assert.deepEqual(['unavailable', 'unavailable unavailable', 'lost'].map(mayHedgeAfter), [true, false, false]);
  });
});
