import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { claimTurn, noteTurn } from '../../../../src/cluster/pool/follow-ups.ts';

describe('the next call of a handler', () => {
  const wait = { startedAt: 10, waitedMs: 300 };
  const handlerCall = () => ({ signal: new AbortController().signal, deadlineAt: 1_000 });

  it('is recognized once for each dequeued call, so that a fan-out cannot bypass the queue', () => {
    const call = handlerCall();
    noteTurn(call, wait);
    assert.deepEqual([claimTurn(call), claimTurn(call)], [wait, undefined]);
  });

  it('must have the signal and the deadline of the dequeued call', () => {
    const call = handlerCall();
    noteTurn(call, wait);
    assert.deepEqual(
      [claimTurn(handlerCall()), claimTurn({ ...call, deadlineAt: 2_000 }), claimTurn(call)],
      [undefined, undefined, wait],
    );
  });
});
