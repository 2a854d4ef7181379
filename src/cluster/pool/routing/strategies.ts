import { invalidArgument } from '../../../base/errors/expect.ts';
import { type Random, randomInteger } from '../../../base/interfaces/environment.ts';
import { partitionPoint } from '../../../base/util/lists.ts';
import type { Tags } from '../../swim/node-info.ts';
import { type Affinity, AffinityChoice } from './affinity.ts';

/**
 * How one of several workers is chosen.
 *
 * The registry decides who can be chosen at all: a strategy sees neither failed nor excluded
 * workers, and suspect ones only when there are no others.
 */
export interface Strategy {
  /** For messages and logs, for example `leastConnections`. */
  readonly name: string;
  /**
   * Whether it looks at loads. If so, the loads of the workers are kept fresh while calls are made.
   * Default true.
   */
  readonly usesLoad?: boolean;
  /**
   * Returns one of `candidates`. There is at least one, they are in ascending order of node id, and
   * the array must not be changed or kept.
   */
  pick<T extends Candidate>(candidates: readonly T[], context: PickContext): T;
  /** How a built-in strategy follows affinities. @internal */
  readonly affinities?: AffinityChoice;
}

/** What a strategy can look at when it chooses. */
export interface Candidate {
  readonly nodeId: string;
  readonly tags: Tags;
  /** Calls in flight on it: those of this process, and those of others as of its last report. */
  readonly callsInFlight: number;
  /**
   * The load to compare workers by: lower is better. Calls from this process count in full, those
   * of others half, because all clients send their calls to a worker that reports to be idle. Old
   * reports count less. Calls of other services than the called one only break ties.
   */
  readonly cost: number;
  /**
   * How many calls it takes at once; Infinity when it did not say. `roundRobin` and `random` choose
   * workers in proportion to it.
   */
  readonly capacity: number;
  /** Saves hashing its id for each call. @internal */
  readonly idHash?: number;
}

/** What a worker is chosen for. */
export interface PickContext {
  /**
   * The same object for every call of one service with an equal filter. A strategy that remembers
   * something can do so per pool.
   */
  readonly pool: object;
  /** Calls that belong together should go to the same worker, for as long as it is a candidate. */
  readonly affinity?: Affinity;
  /**
   * With an affinity: how many workers match the filter, those that are full included. @internal
   */
  readonly poolSize?: number;
}

/** The built-in strategies. */
export type StrategyName = 'leastConnections' | 'powerOfTwoChoices' | 'roundRobin' | 'random';

/**
 * Creates a built-in strategy. Calls with an affinity go by that.
 * @throws RpcError `INVALID_ARGUMENT` for an unknown name.
 */
export function createStrategy(name: StrategyName, random: Random): Strategy {
  if (!Object.hasOwn(CHOICES, name)) {
    const names = Object.keys(CHOICES).map((known) => `"${known}"`);
    throw invalidArgument('strategy', `${names.slice(0, -1).join(', ')} or ${names.at(-1)}`, name);
  }
  const choose = CHOICES[name](random);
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
        affinity === undefined ? choose(candidates, pool) : affinities.choose(candidates, affinity, poolSize)
      ] as T,
  };
}

/** Returns the index of the chosen candidate. */
type Choose = (candidates: readonly Candidate[], pool: object) => number;

const CHOICES: Readonly<Record<StrategyName, (random: Random) => Choose>> = {
  leastConnections: (random) => (candidates) => chooseCheapest(candidates, random),
  powerOfTwoChoices: (random) => (candidates) => cheaperOfTwo(candidates, random),
  roundRobin,
  random: (random) => (candidates) =>
    chooseByCapacity(candidates, random, () => randomInteger(random, candidates.length)),
};

/**
 * Draws candidates until one passes: those with half of the largest capacity pass half of the time.
 */
function chooseByCapacity(candidates: readonly Candidate[], random: Random, draw: () => number): number {
  const largest = largestCapacity(candidates);
  for (;;) {
    const index = draw();
    if (largest === Number.POSITIVE_INFINITY || (candidates[index] as Candidate).capacity >= random.next() * largest)
      return index;
  }
}

/** Infinity also when a worker has none: capacities can then not be compared. */
function largestCapacity(candidates: readonly Candidate[]): number {
  let largest = largestCapacities.get(candidates);
  if (largest === undefined) {
    largest = Math.max(...candidates.map(({ capacity }) => capacity));
    largestCapacities.set(candidates, largest);
  }
  return largest;
}

/** By list of candidates, which stays the same while the workers do. */
const largestCapacities = new WeakMap<readonly Candidate[], number>();

/**
 * Two workers at random, and the less loaded one of them: costs the same for any number of workers.
 */
function cheaperOfTwo(candidates: readonly Candidate[], random: Random): number {
  const first = randomInteger(random, candidates.length);
  if (candidates.length === 1) return first;
  const second = (first + 1 + randomInteger(random, candidates.length - 1)) % candidates.length;
  return (candidates[second] as Candidate).cost < (candidates[first] as Candidate).cost ? second : first;
}

/**
 * Each worker in turn, separately for each filter. It starts anywhere, so that clients that start
 * together do not all begin with the same worker. It remembers the last worker instead of a
 * position, so that it continues with the next one when workers come and go.
 */
function roundRobin(random: Random): Choose {
  const lastIds = new WeakMap<object, string>();
  const next = (candidates: readonly Candidate[], pool: object): number => {
    const lastId = lastIds.get(pool);
    const index =
      lastId === undefined
        ? randomInteger(random, candidates.length)
        : firstAfter(candidates, lastId) % candidates.length;
    lastIds.set(pool, (candidates[index] as Candidate).nodeId);
    return index;
  };
  return (candidates, pool) => chooseByCapacity(candidates, random, () => next(candidates, pool));
}

/**
 * Returns the index of the first candidate whose id comes after `nodeId`, or their number if there
 * is none.
 */
export function firstAfter(candidates: readonly Candidate[], nodeId: string): number {
  return partitionPoint(candidates, (candidate) => candidate.nodeId <= nodeId);
}

/**
 * Chooses at random among workers with the same cost. Otherwise every client would send its first
 * calls to the same worker. Of very many workers it compares a part, which begins anywhere: the
 * best of those is hardly worse, and the choice stays fast.
 */
function chooseCheapest(candidates: readonly Candidate[], random: Random): number {
  const { length } = candidates;
  const compared = Math.min(length, MAX_COMPARED);
  const start = length > compared ? randomInteger(random, length) : 0;
  let lowest = Number.POSITIVE_INFINITY;
  let equals = 0;
  for (let i = 0; i < compared; i++) {
    const { cost } = candidates[(start + i) % length] as Candidate;
    if (cost < lowest) {
      lowest = cost;
      equals = 1;
    } else if (cost === lowest) equals++;
  }
  let toSkip = equals > 1 ? randomInteger(random, equals) : 0;
  for (let i = 0; i < compared; i++) {
    const index = (start + i) % length;
    if ((candidates[index] as Candidate).cost === lowest && toSkip-- === 0) return index;
  }
  return start;
}

const MAX_COMPARED = 100;
