import { invalidArgument } from '../../base/errors/expect.ts';
import { type Random, randomInteger } from '../../base/interfaces/environment.ts';
import { partitionPoint } from '../../base/util/lists.ts';
import { type Affinity, AffinityChoice } from './affinity.ts';
import type { Candidate } from './candidate.ts';

/**
 * A load balancing strategy, which chooses one of several workers for a call.
 *
 * The registry decides which workers are eligible. A strategy never sees failed or excluded
 * workers, and sees suspect workers only when there are no others.
 */
export interface Strategy {
  /** The name used in messages and logs, for example `leastConnections`. */
  readonly name: string;
  /**
   * Whether the strategy reads the workers' loads. If so, the loads are kept up to date while calls
   * are being made. Default true.
   */
  readonly usesLoad?: boolean;
  /**
   * Returns one of `candidates`. There is at least one, they are in ascending order of node id, and
   * the array must not be changed or kept.
   */
  pick<T extends Candidate>(candidates: readonly T[], context: PickContext): T;
  /** The state with which a built-in strategy routes calls that have an affinity. @internal */
  readonly affinities?: AffinityChoice;
}

/** Information about the call for which a {@link Strategy} chooses a worker. */
export interface PickContext {
  /**
   * An opaque object that is the same for all calls of one service with an equal filter. A strategy
   * that keeps state can use it as a key, to keep separate state for each set of workers.
   */
  readonly pool: object;
  /**
   * The call's affinity, if it has one. Calls with the same affinity should go to the same worker
   * for as long as that worker is a candidate.
   */
  readonly affinity?: Affinity;
  /**
   * The number of workers that match the filter, including full ones. Set only for calls with an
   * affinity. @internal
   */
  readonly poolSize?: number;
}

/** The built-in strategies. */
export type StrategyName = 'leastConnections' | 'powerOfTwoChoices' | 'roundRobin' | 'random';

/**
 * Creates a built-in strategy. Whatever the name, calls with an affinity are routed by their
 * affinity instead.
 * @throws RpcError `INVALID_ARGUMENT` for an unknown name.
 */
export function createStrategy(name: StrategyName, random: Random): Strategy {
  if (!Object.hasOwn(STRATEGY_FACTORIES, name)) {
    const strategyNames = Object.keys(STRATEGY_FACTORIES).map((known) => `"${known}"`);
    throw invalidArgument('strategy', `${strategyNames.slice(0, -1).join(', ')} or ${strategyNames.at(-1)}`, name);
  }
  const chooseIndex = STRATEGY_FACTORIES[name](random);
  const affinities = new AffinityChoice();
  return {
    name,
    affinities,
    usesLoad: name === 'leastConnections' || name === 'powerOfTwoChoices',
    pick: <T extends Candidate>(
      candidates: readonly T[],
      { affinity, pool, poolSize = candidates.length }: PickContext,
    ): T =>
      candidates[
        affinity === undefined ? chooseIndex(candidates, pool) : affinities.choose(candidates, affinity, poolSize)
      ] as T,
  };
}

type ChooseCandidate = (candidates: readonly Candidate[], pool: object) => number;

const STRATEGY_FACTORIES: Readonly<Record<StrategyName, (random: Random) => ChooseCandidate>> = {
  leastConnections: (random) => (candidates) => chooseCheapest(candidates, random),
  powerOfTwoChoices: (random) => (candidates) => cheaperOfTwo(candidates, random),
  roundRobin,
  random: (random) => (candidates) =>
    chooseByCapacity(candidates, random, () => randomInteger(random, candidates.length)),
};

/**
 * Weights a choice by capacity, using rejection sampling: calls `draw` until a candidate is
 * accepted. A candidate with half of the largest capacity is accepted half of the time.
 */
function chooseByCapacity(candidates: readonly Candidate[], random: Random, draw: () => number): number {
  const maxCapacity = largestCapacity(candidates);
  for (;;) {
    const index = draw();
    if (
      maxCapacity === Number.POSITIVE_INFINITY ||
      (candidates[index] as Candidate).capacity >= random.next() * maxCapacity
    )
      return index;
  }
}

/**
 * Returns the largest capacity among the candidates. The result is Infinity if any candidate has no
 * limit, and the choice is then not weighted.
 */
function largestCapacity(candidates: readonly Candidate[]): number {
  let maxCapacity = largestCapacities.get(candidates);
  if (maxCapacity === undefined) {
    maxCapacity = Math.max(...candidates.map(({ capacity }) => capacity));
    largestCapacities.set(candidates, maxCapacity);
  }
  return maxCapacity;
}

/**
 * Caches the largest capacity for each array of candidates. The same array is reused until the
 * workers change.
 */
const largestCapacities = new WeakMap<readonly Candidate[], number>();

/**
 * The "power of two choices": draws two workers at random and returns the less loaded one. This
 * takes constant time for any number of workers.
 */
function cheaperOfTwo(candidates: readonly Candidate[], random: Random): number {
  const firstIndex = randomInteger(random, candidates.length);
  if (candidates.length === 1) return firstIndex;
  const secondIndex = (firstIndex + 1 + randomInteger(random, candidates.length - 1)) % candidates.length;
  return (candidates[secondIndex] as Candidate).cost < (candidates[firstIndex] as Candidate).cost
    ? secondIndex
    : firstIndex;
}

/**
 * Chooses the workers in rotation, separately for each filter. The rotation starts at a random
 * worker, so that clients that start together do not all begin with the same one. It remembers the
 * last worker's id instead of an index, so that it continues with the right worker when workers
 * join or leave.
 */
function roundRobin(random: Random): ChooseCandidate {
  const lastChosenIds = new WeakMap<object, string>();
  const chooseNext = (candidates: readonly Candidate[], pool: object): number => {
    const lastChosenId = lastChosenIds.get(pool);
    const index =
      lastChosenId === undefined
        ? randomInteger(random, candidates.length)
        : firstAfter(candidates, lastChosenId) % candidates.length;
    lastChosenIds.set(pool, (candidates[index] as Candidate).nodeId);
    return index;
  };
  return (candidates, pool) => chooseByCapacity(candidates, random, () => chooseNext(candidates, pool));
}

/**
 * Returns the index of the first candidate whose id sorts after `nodeId`, or the number of
 * candidates if there is none.
 */
export function firstAfter(candidates: readonly Candidate[], nodeId: string): number {
  return partitionPoint(candidates, (candidate) => candidate.nodeId <= nodeId);
}

/**
 * Returns the index of the worker with the lowest cost. Ties are broken at random, because every
 * client would otherwise send its first calls to the same worker. In a very large pool, only
 * {@link MAX_COMPARED_WORKERS} consecutive workers from a random start are compared, which keeps
 * the choice fast and gives almost as good a result.
 */
function chooseCheapest(candidates: readonly Candidate[], random: Random): number {
  const { length } = candidates;
  const comparedCount = Math.min(length, MAX_COMPARED_WORKERS);
  const startIndex = length > comparedCount ? randomInteger(random, length) : 0;
  let lowestCost = Number.POSITIVE_INFINITY;
  let tieCount = 0;
  for (let i = 0; i < comparedCount; i++) {
    const { cost } = candidates[(startIndex + i) % length] as Candidate;
    if (cost < lowestCost) {
      lowestCost = cost;
      tieCount = 1;
    } else if (cost === lowestCost) tieCount++;
  }
  let tiesToSkip = tieCount > 1 ? randomInteger(random, tieCount) : 0;
  for (let i = 0; i < comparedCount; i++) {
    const index = (startIndex + i) % length;
    if ((candidates[index] as Candidate).cost === lowestCost && tiesToSkip-- === 0) return index;
  }
  return startIndex;
}

const MAX_COMPARED_WORKERS = 100;
