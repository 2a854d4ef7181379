import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { claimFollowUp, recordDequeue } from '../../../../src/pool/queue/follow-ups.ts';

describe('the next call of a handler', () => {
  const wait = { startedAt: 10, waitedMs: 300 };
  const handlerCall = () => ({ signal: new AbortController().signal, deadlineAt: 1_000 });

  it('is recognized once for each dequeued call, so that a fan-out cannot bypass the queue', () => {
    const call = handlerCall();
    recordDequeue(call, wait);
    assert.deepEqual([claimFollowUp(call), claimFollowUp(call)], [wait, undefined]);
  });

  it('must have the signal and the deadline of the dequeued call', () => {
    const call = handlerCall();
    recordDequeue(call, wait);
    assert.deepEqual(
      [claimFollowUp(handlerCall()), claimFollowUp({ ...call, deadlineAt: 2_000 }), claimFollowUp(call)],
      [undefined, undefined, wait],
    );
  });
});
