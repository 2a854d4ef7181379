import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { StateStore } from '../../../src/cluster.ts';
import { memoryStore } from '../../../src/testing.ts';
import { seedsFor } from '../seeds.ts';
import { describeFailure, playLedger } from './ledger.ts';

describe('stored state and periodic work under random faults', () => {
  for (const seed of seedsFor(3)) {
    it(`lose and repeat nothing with seed ${seed}`, async () => {
      const outcome = await playLedger(seed);
      assert.equal(describeFailure(seed, outcome), undefined);
      assert.ok(outcome.acknowledged > 0);
    });
  }
});

describe('the ledger', () => {
  it('notices a store that ignores the condition of a swap', async () => {
    const texts = new Map<string, string | undefined>();
    const blind: StateStore = {
      read: async (key) => texts.get(key),
      async swap(key, _expected, next) {
        texts.set(key, next);
        return true;
      },
    };
    const outcome = await playLedger(3, blind);
    const { lost, outdatedReads, repeatedPeriods } = outcome.violations;
    assert.ok(lost > 0 && outdatedReads > 0 && repeatedPeriods > 0, JSON.stringify(outcome.violations));
    assert.match(describeFailure(3, outcome) ?? '', /^Seed 3 failed/);
  });

  it('notices a write that is saved twice, and a key that takes no more writes', async () => {
    const store = memoryStore();
    const faulty: StateStore = {
      read: store.read,
      async swap(key, expected, next) {
        if (key !== 'key-0') return store.swap(key, expected, next);
        const ids: number[] = JSON.parse(next ?? '[]');
        return store.swap(key, undefined, JSON.stringify([...ids, ...ids]));
      },
    };
    const { doubled, stuckKeys } = (await playLedger(3, faulty)).violations;
    assert.ok(doubled > 0);
    assert.equal(stuckKeys, 1);
  });
});
