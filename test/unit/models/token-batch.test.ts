import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { TokenBatch } from '../../../src/models/token-batch.ts';
import { FakeClock } from '../../../src/testing/fake-clock.ts';

describe('the tokens of a sidecar', () => {
  it('leave at once while there are few streams, and otherwise together within 2 ms', async () => {
    const clock = new FakeClock();
    const batch = new TokenBatch(clock);
    const sent: string[] = [];
    batch.streams = 7;
    batch.add(() => sent.push('a'));
    batch.streams = 8;
    batch.add(() => sent.push('b'));
    await clock.advance(1);
    batch.add(() => sent.push('c'));
    assert.deepEqual(sent, ['a']);
    await clock.advance(1);
    assert.deepEqual(sent, ['a', 'b', 'c']);
  });
});
