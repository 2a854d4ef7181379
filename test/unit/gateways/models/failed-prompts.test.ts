import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FailedPrompts } from '../../../../src/gateways/models/gateway/failed-prompts.ts';

describe('a failed prompt', () => {
  it('steers one retry, which may be longer, within two minutes', () => {
    let now = 0;
    const broken = new FailedPrompts({ now: () => now });
    for (const text of ['a long one', 'one', 'two', 'late']) broken.add(Buffer.from(text), [`server of ${text}`]);
    const take = (text: string) => broken.take(Buffer.from(text)).join();
    assert.deepEqual(['on', 'one', 'one', 'a long one, and more', 'two'].map(take), [
      '',
      'server of one',
      '',
      'server of a long one',
      'server of two',
    ]);
    now = 120_000;
    assert.equal(take('late'), '');
  });
});
