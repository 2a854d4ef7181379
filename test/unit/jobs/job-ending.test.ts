import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  callOutcome,
  changedError,
  fromServer,
  fromShutdown,
  KEY_MOVED_KEY,
  RpcError,
} from '../../../src/base/errors/rpc-error.ts';
import { endingAfter, goesFirst, INTERRUPTED, mayStart } from '../../../src/jobs/job-ending.ts';
import { methodMismatch } from '../../../src/rpc/engine/served-methods.ts';

const ONCE = { isIdempotent: false, hasResume: false, maxAttempts: undefined, items: 0, losses: 0, pauses: 0 };
const IDEMPOTENT = { ...ONCE, isIdempotent: true };
const RESUMABLE = { ...ONCE, hasResume: true, items: 5 };

const WAITING = { state: 'waiting' };
const GIVEN_UP = {
  ...INTERRUPTED,
  message:
    'The job was given up after 3 crashes of its workers or runners, which it may have caused. It may have run in part or in full',
};
const pausing = (pauseMs: number) => ({ state: 'waiting', pauseMs });
const failed = (code: string, message: string) => ({ state: 'failed', code, message });
const hidden = (code: string, shownCode = code) =>
  failed(shownCode, `The job failed with ${code}; the runner's log says why`);

const error = (code, options = {}) => callOutcome(new RpcError(code, 'at worker-7', options));
const outage = error('UNAVAILABLE');
const shutdown = fromShutdown(error('UNAVAILABLE'));
const refusal = (code) => error(code, { notTaken: true });

describe('the ending of a job whose call has failed', () => {
  for (const [what, thrown, history, expected] of [
    ['no worker has taken it', refusal('UNAVAILABLE'), ONCE, WAITING],
    ['no worker has its method yet', refusal('UNIMPLEMENTED'), ONCE, WAITING],
    ['its workers are full', refusal('RESOURCE_EXHAUSTED'), ONCE, WAITING],
    ['its workers deny the runner', refusal('PERMISSION_DENIED'), IDEMPOTENT, hidden('PERMISSION_DENIED')],
    ['it ran, and was then refused', changedError(refusal('UNAVAILABLE'), { notTaken: false }), ONCE, INTERRUPTED],
    ['its worker shut down, and it may not repeat', shutdown, ONCE, INTERRUPTED],
    ['its worker shut down, and it is idempotent', shutdown, IDEMPOTENT, WAITING],
    ['its worker shut down after an item, without resume', shutdown, { ...IDEMPOTENT, items: 1 }, INTERRUPTED],
    ['its runner closed, and it has resume', error('CANCELLED'), RESUMABLE, WAITING],
    ['its handler threw CANCELLED', fromServer(error('CANCELLED')), IDEMPOTENT, hidden('CANCELLED', 'ABORTED')],
    ['its handler has a bug', error('INTERNAL'), IDEMPOTENT, failed('INTERNAL', 'at worker-7')],
    ['it ran out of time', error('DEADLINE_EXCEEDED'), RESUMABLE, failed('DEADLINE_EXCEEDED', 'at worker-7')],
    ['a dependency is down, and it may not repeat', outage, ONCE, hidden('UNAVAILABLE', 'ABORTED')],
    ['a dependency is down, and it is idempotent', outage, IDEMPOTENT, pausing(2_000)],
    ['a dependency is still down after one pause', outage, { ...RESUMABLE, pauses: 1 }, pausing(8_000)],
    ['a dependency is still down after four pauses', outage, { ...IDEMPOTENT, pauses: 4 }, pausing(512_000)],
    ['it has had five pauses', outage, { ...IDEMPOTENT, pauses: 5 }, hidden('UNAVAILABLE', 'ABORTED')],
    ['its method allows one attempt', outage, { ...IDEMPOTENT, maxAttempts: 1 }, hidden('UNAVAILABLE', 'ABORTED')],
    ['the error asks for an hour', error('UNAVAILABLE', { retryAfterMs: 3_600_000 }), IDEMPOTENT, pausing(3_600_000)],
    ['the error asks for less than a pause', error('UNAVAILABLE', { retryAfterMs: 1 }), IDEMPOTENT, pausing(2_000)],
    [
      'the error asks for more than an hour',
      error('RESOURCE_EXHAUSTED', { retryAfterMs: 3_600_001 }),
      IDEMPOTENT,
      failed('RESOURCE_EXHAUSTED', 'at worker-7'),
    ],
    [
      'the error is marked as final',
      error('RESOURCE_EXHAUSTED', { retryable: false }),
      IDEMPOTENT,
      failed('RESOURCE_EXHAUSTED', 'at worker-7'),
    ],
    [
      'the error is typed',
      error('RESOURCE_EXHAUSTED', { details: Uint8Array.of(1) }),
      IDEMPOTENT,
      { ...failed('RESOURCE_EXHAUSTED', 'at worker-7'), details: Uint8Array.of(1) },
    ],
  ]) {
    it(`is ${expected.state} if ${what}`, () => assert.deepEqual(endingAfter(thrown, history, false), expected));
  }

  for (const [what, history, expected] of [
    ['may not repeat', { ...ONCE, losses: 1 }, INTERRUPTED],
    ['is idempotent', { ...IDEMPOTENT, losses: 2 }, WAITING],
    ['has lost its third', { ...RESUMABLE, losses: 3 }, GIVEN_UP],
  ]) {
    it(`is ${expected.state} if it has lost its worker, and ${what}`, () => {
      assert.deepEqual(endingAfter(outage, history, true), expected);
    });
  }

  it("names the difference from the workers' definition, and no worker", () => {
    const method = { name: 'Studio.render', kind: 'unary' };
    const mismatch = methodMismatch({ ...method, fingerprint: 'aa' }, { ...method, fingerprint: 'bb' }, 'worker-7');
    assert.deepEqual(
      endingAfter(changedError(mismatch, { message: 'Any other text' }), IDEMPOTENT, false),
      failed(
        'FAILED_PRECONDITION',
        'The workers have another definition: its fingerprint is bb there and aa at the caller',
      ),
    );
  });
});

describe('a job that waits again', () => {
  const USUAL = { hasLostWorker: false, isRunnerClosing: false, hasWorkers: true };
  const keyMoved = error('UNAVAILABLE', { notTaken: true, metadata: { [KEY_MOVED_KEY]: '1' } });

  for (const [what, thrown, circumstances, expected] of [
    ['it has lost a worker', refusal('UNAVAILABLE'), { hasLostWorker: true }, true],
    ['a shutdown has stopped its handler', shutdown, {}, true],
    ['its runner is closing', error('CANCELLED'), { isRunnerClosing: true }, true],
    ['the pool has no workers', refusal('UNAVAILABLE'), { hasWorkers: false }, true],
    ['its tenant has reached a limit', refusal('RESOURCE_EXHAUSTED'), {}, false],
    ['a ready worker refuses it', refusal('UNAVAILABLE'), {}, false],
    ['a worker refuses its key', keyMoved, {}, false],
    ['its worker lacks the method', refusal('UNIMPLEMENTED'), {}, false],
    ['its wait has timed out', refusal('DEADLINE_EXCEEDED'), {}, false],
  ]) {
    it(`${expected ? 'goes first' : 'lets other jobs pass'} if ${what}`, () =>
      assert.equal(goesFirst(thrown, { ...USUAL, ...circumstances }), expected));
  }
});

describe('a run of a job', () => {
  for (const [what, history, expected] of [
    ['is new', ONCE, true],
    ['has lost a runner, and may not repeat', { ...ONCE, losses: 1 }, false],
    ['has lost a runner, and is idempotent', { ...IDEMPOTENT, losses: 1 }, true],
    ['has an item, and no resume', { ...IDEMPOTENT, items: 1 }, false],
    ['has items, and resume', RESUMABLE, true],
    ['has lost three runners', { ...RESUMABLE, losses: 3 }, false],
  ]) {
    it(`${expected ? 'calls a' : 'calls no'} worker if the job ${what}`, () =>
      assert.equal(mayStart(history), expected));
  }
});
