import { RpcError } from '../../src/base/errors/rpc-error.ts';
import type { Failure } from '../../src/rpc/retry/failure.ts';
import { RetryBudget } from '../../src/rpc/retry/retry-budget.ts';
import type { RetryFacts, RetryPolicy } from '../../src/rpc/retry/retry-policy.ts';
import { seededRandom } from '../../src/testing/fake-clock.ts';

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
export function play(policy: RetryPolicy, names: string, changes: Partial<RetryFacts> = {}): string {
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
