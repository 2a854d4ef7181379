import type { Random } from '../../../src/base/interfaces/environment.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';

/** One call of a recorded load. */
export interface RecordedCall {
  readonly atMs: number;
  /** How long a worker works on it, if it is not slow and has nothing cached. */
  readonly workMs: number;
  /** Which of the shared prefixes its request begins with. */
  readonly prefix: number | undefined;
}

/** Calls, and what happens to the workers meanwhile. */
export interface RecordedLoad {
  readonly calls: readonly RecordedCall[];
  /** How many calls a worker can work on at the same time. */
  readonly slots: number;
  /** `slow`: the first worker takes ten times as long. `dead`: it is killed after a third of the calls. `deploy`: the workers restart, one after the other. */
  readonly event: 'none' | 'slow' | 'dead' | 'deploy';
}

export type LoadName =
  | 'steady'
  | 'heavy-tailed'
  | 'bursts'
  | 'slow worker'
  | 'dead worker'
  | 'deploy'
  | 'shared prefixes';

export const WORKERS: number = 8;
const WORK_MS = 100;
const PREFIXES = 100;
const ROUND_TRIP_MS = 2;

/** Every kind of load, the same for the same seed. */
export function recordLoads(seed: number, count: number): Readonly<Record<LoadName, RecordedLoad>> {
  const record = (shape: Partial<Shape> = {}, event: RecordedLoad['event'] = 'none'): RecordedLoad => {
    const whole = { count, load: 0.8, slots: 1, workMs: nearlyEqual, ...shape };
    return { event, slots: whole.slots, calls: recordCalls(seededRandom(seed), whole) };
  };
  return {
    steady: record(),
    'heavy-tailed': record({ workMs: heavyTailed }),
    bursts: record({ load: 0.6, rateAt: (ms) => (ms % 10_000 < 2_000 ? 2 : 0.75) }),
    'slow worker': record({ load: 0.6 }, 'slow'),
    'dead worker': record({ load: 0.6 }, 'dead'),
    deploy: record({ load: 0.6 }, 'deploy'),
    'shared prefixes': record({ load: 0.5, slots: 8, prefixes: PREFIXES }),
  };
}

/**
 * How long each call takes, the way there and back included, when all callers and workers share one queue and no worker is ever in trouble. Nothing that does not know how long
 * calls will take can do much better.
 */
export function sharedQueue({ calls, slots }: RecordedLoad): number[] {
  const freeAtMs = new Array<number>(WORKERS * slots).fill(0);
  return calls.map(({ atMs, workMs }) => {
    const first = freeAtMs.indexOf(Math.min(...freeAtMs));
    const doneAtMs = Math.max(freeAtMs[first] as number, atMs) + workMs;
    freeAtMs[first] = doneAtMs;
    return doneAtMs - atMs + ROUND_TRIP_MS;
  });
}

interface Shape {
  readonly count: number;
  /** Which share of the workers' time it takes. */
  readonly load: number;
  readonly slots: number;
  readonly workMs: (random: Random) => number;
  /** The rate at a time, as a multiple of the average. */
  readonly rateAt?: (ms: number) => number;
  readonly prefixes?: number;
}

function recordCalls(
  random: Random,
  { count, load, slots, workMs, rateAt = () => 1, prefixes }: Shape,
): RecordedCall[] {
  const meanGapMs = WORK_MS / (WORKERS * slots * load);
  let atMs = 0;
  return Array.from({ length: count }, () => {
    atMs += exponential(random, meanGapMs / rateAt(atMs));
    const prefix = prefixes === undefined ? undefined : Math.floor(random.next() * prefixes);
    return { atMs: Math.round(atMs), workMs: Math.max(1, Math.round(workMs(random))), prefix };
  });
}

function nearlyEqual(random: Random): number {
  return WORK_MS * (0.5 + random.next());
}

/** Log-normal: half of the calls take less than a third of the average, one in a hundred more than nine times as long. */
function heavyTailed(random: Random): number {
  const sigma = 1.5;
  return WORK_MS * Math.exp(sigma * normal(random) - sigma ** 2 / 2);
}

function exponential(random: Random, mean: number): number {
  return -Math.log(1 - random.next()) * mean;
}

function normal(random: Random): number {
  return Math.sqrt(-2 * Math.log(1 - random.next())) * Math.cos(2 * Math.PI * random.next());
}
