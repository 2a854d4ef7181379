import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ageOfToken, timeToken } from '../../bench/routers/text.ts';

test('a time token tells its age, also when the tokens have started to repeat meanwhile', () => {
  for (let sentAt = 1_800_000_000_000; sentAt < 1_800_000_600_000; sentAt += 1_000)
    assert.equal(ageOfToken(timeToken(sentAt), sentAt + 2_500), 2_500);
});
