import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { createStrategy, type Strategy } from '../../../../src/pool/routing/strategies.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { chiSquare, countIds, withIds, withLoads } from './candidates.ts';

const ids = Array.from({ length: 10 }, (_, index) => `worker-${index}`);
const newStrategy = (seed = 1): Strategy => createStrategy('random', seededRandom(seed));
const choose = (nodeIds: readonly string[], key: string, seed?: number): string =>
  newStrategy(seed).pick(withIds(...nodeIds), { pool: {}, affinity: key }).nodeId;

describe('affinity', () => {
  it('sends a key to the same worker in every process', () => {
    fc.assert(
      fc.property(fc.string(), fc.integer(), (key, seed) => {
        assert.equal(choose(ids, key, seed), choose(ids, key));
      }),
    );
  });

  it('moves only the keys of a worker that goes', () => {
    fc.assert(
      fc.property(fc.string(), fc.nat(9), (key, gone) => {
        const before = choose(ids, key);
        const after = choose(
          ids.filter((_, index) => index !== gone),
          key,
        );
        if (before !== ids[gone]) assert.equal(after, before);
      }),
    );
  });

  it('spreads keys evenly', () => {
    let number = 0;
    const counts = countIds(20_000, () => {
      number += 1;
      return newStrategy().pick(withIds(...ids), { pool: {}, affinity: `user:${number}` });
    });
    assert.ok(chiSquare(counts, 10) < 27.88, `${chiSquare(counts, 10)}`);
  });

  it('leaves calls without a key to the strategy', () => {
    const strategy = newStrategy();
    const counts = countIds(1000, () => strategy.pick(withIds(...ids), { pool: {} }));
    assert.equal(counts.size, 10);
    assert.equal(strategy.name, 'random');
  });

  it('gives no worker more than 1.25 times its share, even if a quarter of the calls have the same key', () => {
    const strategy = newStrategy();
    const workers = withLoads(...ids.map(() => 0));
    const running: (typeof workers)[number][] = [];
    let number = 0;
    const counts = countIds(20_000, () => {
      number++;
      const worker = strategy.pick(workers, { pool: {}, affinity: number % 4 === 0 ? 'popular' : `user:${number}` });
      worker.callsInFlight++;
      running.push(worker);
      if (running.length > 100) (running.shift() as typeof worker).callsInFlight--;
      return worker;
    });
    assert.ok(Math.max(...counts.values()) <= 1.25 * 2_000, `${[...counts.values()]}`);
  });

  it('takes an empty key for a key', () => {
    const strategy = newStrategy();
    assert.equal(countIds(50, () => strategy.pick(withIds(...ids), { pool: {}, affinity: '' })).size, 1);
  });
});
