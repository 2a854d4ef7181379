import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { createStrategy, type Strategy, type StrategyName } from '../../../../src/pool/routing/strategies.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { chiSquare, countIds, withIds, withLoads } from './candidates.ts';

const names: readonly StrategyName[] = ['roundRobin', 'random', 'leastConnections'];

/** For 9 degrees of freedom a fair source stays below it in 999 of 1000 runs; the seeds make it always or never. */
const CHI_SQUARE_9 = 27.88;

describe('chi-square', () => {
  it('tells equal shares from unequal ones', () => {
    const fair = seededRandom(1);
    const unfair = seededRandom(1);
    const kinds = withLoads(...new Array<number>(10).fill(0));
    assert.ok(
      chiSquare(
        countIds(10_000, () => kinds[Math.floor(fair.next() * 10)] as never),
        10,
      ) < CHI_SQUARE_9,
    );
    assert.ok(
      chiSquare(
        countIds(10_000, () => kinds[Math.floor(unfair.next() ** 1.1 * 10)] as never),
        10,
      ) > CHI_SQUARE_9,
    );
    assert.equal(chiSquare(new Map([['w0', 10]]), 2), 10);
  });
});

describe('every strategy', () => {
  for (const name of names) {
    it(`${name} chooses one of the candidates, whatever they are`, () => {
      fc.assert(
        fc.property(
          fc.array(fc.nat(3), { minLength: 1, maxLength: 20 }),
          fc.integer(),
          fc.option(fc.string(), { nil: undefined }),
          (loads, seed, key) => {
            const candidates = withLoads(...loads);
            const strategy = createStrategy(name, seededRandom(seed));
            const context = key === undefined ? { pool: {} } : { pool: {}, affinity: key };
            for (let time = 0; time < 5; time += 1)
              assert.ok(candidates.includes(strategy.pick(candidates, context) as never));
          },
        ),
      );
    });

    it(`${name} is made by its name and says it`, () => {
      assert.equal(createStrategy(name, seededRandom(1)).name, name);
    });

    it(`${name} does not let callers that start together march in step`, () => {
      const candidates = withLoads(...new Array<number>(10).fill(0));
      let seed = 0;
      const counts = countIds(2000, () => {
        seed += 1;
        return createStrategy(name, seededRandom(seed)).pick(candidates, { pool: {} });
      });
      assert.ok(chiSquare(counts, 10) < CHI_SQUARE_9, `${chiSquare(counts, 10)}`);
    });
  }

  it('is refused under a name that is none', () => {
    assert.throws(
      () => createStrategy('fastest' as StrategyName, seededRandom(1)),
      (error) => error instanceof RpcError && error.code === 'INVALID_ARGUMENT' && error.message.includes('"fastest"'),
    );
  });
});

describe('random', () => {
  it('chooses every candidate equally often', () => {
    const strategy = createStrategy('random', seededRandom(42));
    const candidates = withLoads(9, 0, 0, 5, 0, 0, 0, 0, 0, 0);
    const counts = countIds(100_000, () => strategy.pick(candidates, { pool: {} }));
    assert.ok(chiSquare(counts, 10) < CHI_SQUARE_9, `${chiSquare(counts, 10)}`);
  });
});

describe('least connections', () => {
  it('chooses one with the fewest', () => {
    fc.assert(
      fc.property(fc.array(fc.nat(5), { minLength: 1, maxLength: 20 }), fc.integer(), (loads, seed) => {
        const chosen = createStrategy('leastConnections', seededRandom(seed)).pick(withLoads(...loads), { pool: {} });
        assert.equal(chosen.callsInFlight, Math.min(...loads));
      }),
    );
  });

  it('lets chance decide among equals, each as likely', () => {
    const strategy = createStrategy('leastConnections', seededRandom(7));
    const candidates = withLoads(1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2);
    const counts = countIds(50_000, () => strategy.pick(candidates, { pool: {} }));
    assert.equal(counts.size, 10);
    assert.ok(chiSquare(counts, 10) < CHI_SQUARE_9, `${chiSquare(counts, 10)}`);
  });

  it('keeps calls that last evenly spread', () => {
    const strategy = createStrategy('leastConnections', seededRandom(3));
    const candidates = withLoads(4, 0, 2);
    for (let call = 0; call < 24; call += 1) strategy.pick(candidates, { pool: {} }).cost += 1;
    assert.deepEqual(
      candidates.map(({ cost }) => cost),
      [10, 10, 10],
    );
  });
});

describe('round robin', () => {
  const pool = {};
  const next = (strategy: Strategy, ids: readonly string[]): string => strategy.pick(withIds(...ids), { pool }).nodeId;

  /** A strategy whose last choice was `nodeId`. */
  function after(nodeId: string): Strategy {
    const strategy = createStrategy('roundRobin', seededRandom(1));
    next(strategy, [nodeId]);
    return strategy;
  }

  it('chooses each candidate exactly as often as the others, one after the other', () => {
    const strategy = createStrategy('roundRobin', seededRandom(5));
    const ids = ['a', 'b', 'c', 'd', 'e'];
    const first = ids.indexOf(next(strategy, ids));
    for (let time = 1; time <= 100; time += 1) assert.equal(next(strategy, ids), ids[(first + time) % 5]);
  });

  it('goes on with the next one when the last chosen is gone', () => {
    assert.equal(next(after('b'), ['a', 'c', 'd']), 'c');
  });

  it('goes on with the next one when others come or go before it', () => {
    assert.equal(next(after('c'), ['c', 'd', 'e']), 'd');
    assert.equal(next(after('c'), ['a', 'aa', 'b', 'c', 'd']), 'd');
  });

  it('takes a newcomer that comes next in order', () => {
    assert.equal(next(after('b'), ['a', 'b', 'bb', 'c']), 'bb');
  });

  it('begins again with the first after the last, also when the last is gone', () => {
    assert.equal(next(after('c'), ['a', 'b', 'c']), 'a');
    assert.equal(next(after('c'), ['a', 'b']), 'a');
  });

  it('keeps its place for each filter apart', () => {
    const strategy = createStrategy('roundRobin', seededRandom(1));
    const [one, other] = [{}, {}];
    const ids = withIds('a', 'b');
    const choices = { one: new Set<string>(), other: new Set<string>() };
    for (let time = 0; time < 2; time += 1) {
      choices.one.add(strategy.pick(ids, { pool: one }).nodeId);
      choices.other.add(strategy.pick(ids, { pool: other }).nodeId);
    }
    assert.equal(choices.one.size, 2);
    assert.equal(choices.other.size, 2);
  });

  it('leaves nobody out for longer than a round, however the list changes', () => {
    const lists = fc.array(fc.subarray(['b', 'c', 'd', 'e', 'f']), { minLength: 1, maxLength: 40 });
    fc.assert(
      fc.property(lists, fc.integer(), (others, seed) => {
        const strategy = createStrategy('roundRobin', seededRandom(seed));
        let since = 0;
        for (const list of others) {
          since = next(strategy, ['a', ...list]) === 'a' ? 0 : since + 1;
          assert.ok(since <= 5, 'a is always there and was passed over');
        }
      }),
    );
  });
});
