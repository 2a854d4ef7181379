/**
 * The pick: the one place that ranks workers for a call. Other parts only mark workers, and a
 * strategy chooses among those that are left.
 *
 * A call's address says which workers count ({@link addressedWorkers}). Then:
 *
 * 1. A barred worker never gets the call.
 * 2. Of the others, healthy workers go before suspect ones, then trusted before avoided ones, then
 *    those that have not failed the call.
 * 3. If the best workers are all full, the call waits for them, unless a spare worker is free.
 * 4. Among the free ones, preferred workers go first, unless all of those are failing.
 */
import { hashText } from '../../../base/util/hash-text.ts';
import type { CandidatePool } from './candidates.ts';
import { chooseByHash } from './rendezvous.ts';
import { firstAfter } from './strategies.ts';
import type { LiveWorker } from './worker.ts';
import type { NodeIds } from './worker-health.ts';

/** The one worker that a call must reach. A call without an address goes to any worker. */
export type Address =
  | { readonly kind: 'node'; readonly nodeId: string }
  /**
   * `hash` takes the place of the key's own, once a worker has said what its schema or interceptors
   * make of the key.
   */
  | { readonly kind: 'owner'; readonly key: string; readonly hash?: number };

/**
 * What is known about the workers for one call, as sets of node ids. Usually all sets are empty,
 * and a pick then takes constant time.
 */
export interface Marks {
  /**
   * Workers that cannot take the call: they are unreachable or not ready, lack the method, or have
   * just refused the call.
   */
  readonly barred: readonly NodeIds[];
  /** Workers that a circuit breaker avoids, or that have asked for a pause. */
  readonly avoided: readonly NodeIds[];
  /** Workers that have failed this call. */
  readonly failed: readonly NodeIds[];
  /** Workers without a free slot. */
  readonly full: readonly NodeIds[];
  /**
   * Avoided workers that are only slow, once the call has waited so long that a slow worker is
   * better than none.
   */
  readonly spare: readonly NodeIds[];
  /**
   * Workers that lose against any other free worker of their rank. This mark never makes a call
   * wait.
   */
  readonly last: readonly NodeIds[];
  /**
   * Workers that the call or the option `prefer` prefers. Each set narrows those of the one before.
   * This mark never makes a call wait either.
   */
  readonly preferred: readonly NodeIds[];
  /**
   * Workers at which most calls fail. They need not be avoided, because a circuit breaker avoids at
   * most half of the workers.
   */
  readonly failing: readonly NodeIds[];
}

/** The workers that count for a call, each list in ascending order of node id. */
export type Workers = Pick<CandidatePool, 'healthy' | 'suspect'>;

/**
 * Returns the workers that a call may reach whose address stands for `worker`. A suspect owner gets
 * no call until its fate is known.
 */
export function addressedWorkers(worker: LiveWorker | undefined, address: Address): Workers {
  return {
    healthy: worker?.health === 'healthy' ? [worker] : [],
    suspect: worker?.health === 'suspect' && address.kind === 'node' ? [worker] : [],
  };
}

/**
 * Returns the worker of the pool that an address stands for now. That can be the local node,
 * whatever `includeLocal` says.
 */
export function workerAt(pool: CandidatePool, address: Address): LiveWorker | undefined {
  if (address.kind === 'owner') return pool.owners[chooseByHash(pool.owners, address.hash ?? hashText(address.key))];
  const worker = pool.matching[firstAfter(pool.matching, address.nodeId) - 1];
  return worker?.nodeId === address.nodeId ? worker : undefined;
}

/** Returns the workers that a strategy may choose from. The call has to wait if there is none. */
export function freeWorkers(workers: Workers, marks: Marks): readonly LiveWorker[] {
  const { barred, failed, full, spare, last } = marks;
  const free = without(bestWorkers(workers, marks), full);
  if (free.length > 0) return preferredAmong(unmarkedIfAny(free, last), marks);
  if (isEmpty(spare)) return free;
  const spares = workers.healthy.filter(({ nodeId }) => isAmong(nodeId, spare));
  return without(spares, [...barred, ...failed, ...full]);
}

/** Returns the workers of the best rank that has any, whether they are free or not. */
export function bestWorkers({ healthy, suspect }: Workers, { barred, avoided, failed }: Marks): readonly LiveWorker[] {
  const ready = without(healthy, barred);
  return unmarkedIfAny(unmarkedIfAny(ready.length > 0 ? ready : without(suspect, barred), avoided), failed);
}

/** Whether some worker is in none of the sets. */
export function hasUnmarked({ healthy, suspect }: Workers, marked: readonly NodeIds[]): boolean {
  const isUnmarked = ({ nodeId }: LiveWorker): boolean => !isAmong(nodeId, marked);
  return healthy.some(isUnmarked) || suspect.some(isUnmarked);
}

function preferredAmong(workers: readonly LiveWorker[], { preferred, failing }: Marks): readonly LiveWorker[] {
  if (isEmpty(preferred)) return workers;
  return preferred.reduce((left, nodeIds) => {
    const matching = left.filter(({ nodeId }) => nodeIds.has(nodeId));
    return matching.some(({ nodeId }) => !isAmong(nodeId, failing)) ? matching : left;
  }, workers);
}

/** Leaves the marked workers out, unless no other one is left. */
function unmarkedIfAny(workers: readonly LiveWorker[], marked: readonly NodeIds[]): readonly LiveWorker[] {
  const others = without(workers, marked);
  return others.length > 0 ? others : workers;
}

/** Returns the same list if all sets are empty: strategies cache by it. */
function without(workers: readonly LiveWorker[], marked: readonly NodeIds[]): readonly LiveWorker[] {
  return isEmpty(marked) ? workers : workers.filter(({ nodeId }) => !isAmong(nodeId, marked));
}

function isAmong(nodeId: string, sets: readonly NodeIds[]): boolean {
  return sets.some((nodeIds) => nodeIds.has(nodeId));
}

function isEmpty(sets: readonly NodeIds[]): boolean {
  if (sets.length === 0) return true;
  for (const nodeIds of sets) if (nodeIds.size > 0) return false;
  return true;
}
