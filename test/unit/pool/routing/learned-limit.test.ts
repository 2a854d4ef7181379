import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { LearnedLimit } from '../../../../src/pool/routing/learned-limit.ts';

describe('the learned limit of a wait', () => {
  function lose(limit, count, { ageMs = 1_000, waitedMs = 500 } = {}) {
    for (let index = 0; index < count; index++) {
      limit.recordArrival(0);
      limit.recordLoss({ startedAt: 0, waitedMs }, ageMs);
    }
    return limit;
  }

  /** The lowest age at which a call is passed over. */
  const limitMs = (limit) =>
    Array.from({ length: 2_000 }, (_, ageMs) => ageMs).find((ageMs) => limit.passesOver(ageMs));

  it('passes no call over before the sixth loss', () => {
    assert.deepEqual(
      [0, 5, 6].map((count) => limitMs(lose(new LearnedLimit(), count))),
      [undefined, undefined, 1_321],
    );
  });

  it('falls until it is below the wait of the lost calls, and no further', () => {
    assert.equal(limitMs(lose(new LearnedLimit(), 100)), 498);
  });

  it('does not fall for callers that leave much earlier than the others', () => {
    const limit = lose(new LearnedLimit(), 5);
    assert.equal(lose(limit, 20, { ageMs: 300, waitedMs: 200 }).isActive, false);
  });

  it('counts losses once if no call arrives or is dequeued between them', () => {
    const limit = new LearnedLimit();
    for (let index = 0; index < 100; index++) limit.recordLoss({ startedAt: 0, waitedMs: 500 }, 1_000);
    assert.equal(limit.isActive, false);
  });

  it('is forgotten when a call arrives more than ten give-up ages after the last loss', () => {
    const limit = lose(new LearnedLimit(), 100);
    const atArrival = (startedAt) => {
      limit.recordArrival(startedAt);
      return limitMs(limit);
    };
    assert.deepEqual([atArrival(11_000), atArrival(11_001)], [498, undefined]);
  });

  it('rises with each dequeued call until no call is passed over', () => {
    const limit = lose(new LearnedLimit(), 100);
    const after = (count) => {
      for (let index = 0; index < count; index++) limit.recordDequeue();
      return limitMs(limit);
    };
    assert.deepEqual([after(100), after(1_000)], [598, undefined]);
  });
});
