/**
 * Rendezvous hashing (highest random weight, Thaler and Ravishankar 1998). It determines the owner
 * of a key, and the preferred worker for an affinity key. All callers must compute the same result,
 * so the algorithm is part of the protocol: see docs/internals/protocol.md.
 */
import { hashText } from '../../base/util/hash-text.ts';

/**
 * Returns the index of the worker with the highest score for a key, ignoring the indexes in
 * `skipped`. In a tie, the earlier worker wins.
 */
export function chooseByHash(
  workers: readonly HashedWorker[],
  keyHash: number,
  skipped: ReadonlySet<number> = NO_SKIPPED_INDEXES,
): number {
  let bestIndex = 0;
  let bestScore = -1;
  for (let i = 0; i < workers.length; i++) {
    const worker = workers[i] as HashedWorker;
    const score = mix(keyHash ^ (worker.idHash ?? hashText(worker.nodeId)));
    if (score <= bestScore || skipped.has(i)) continue;
    bestIndex = i;
    bestScore = score;
  }
  return bestIndex;
}

/**
 * A shortened version of MurmurHash3's finalizer, which makes the result depend on all bits of the
 * input. Without this step, workers with similar id hashes would get uneven shares of the keys.
 */
export function mix(hash: number): number {
  const mixedHash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return Math.imul(mixedHash ^ (mixedHash >>> 13), 0xc2b2ae35) >>> 0;
}

interface HashedWorker {
  readonly nodeId: string;
  readonly idHash?: number;
}

const NO_SKIPPED_INDEXES: ReadonlySet<number> = new Set();
