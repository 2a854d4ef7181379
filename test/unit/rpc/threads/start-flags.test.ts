import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type StartFlag, StartFlags } from '../../../../src/rpc/threads/start-flags.ts';

describe('the start flag of a call', () => {
  it('lets the call either begin or be withdrawn, for any number of calls', () => {
    const { server, thread, offer } = pair();
    for (const mark of Array.from({ length: 1_000 }, (_, index) => offer(index + 1))) {
      if (mark.callId % 2 === 0)
        assert.deepEqual([thread.begin(mark), server.withdraw(mark), server.hasBegun(mark)], [true, false, true]);
      else assert.deepEqual([server.withdraw(mark), thread.begin(mark), server.hasBegun(mark)], [true, false, false]);
    }
  });

  it('does not let a withdrawn call begin when its cell is used again', () => {
    const { server, thread, offer } = pair();
    const old = offer(1);
    server.withdraw(old);
    server.release(old);
    const next = offer(2);
    assert.deepEqual(
      [next.cell, thread.begin(old), server.hasBegun(next), thread.begin(next)],
      [old.cell, false, false, true],
    );
  });
});

function pair() {
  const [server, thread] = [new StartFlags(), new StartFlags()];
  const offer = (callId: number): StartFlag => ({
    callId,
    cell: server.allocate(callId, (page) => thread.addPage(page)),
  });
  return { server, thread, offer };
}
