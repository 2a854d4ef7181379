/**
 * Rendezvous hashing, which gives a key its owner or its first choice. All callers must agree on
 * it: see docs/internals/protocol.md.
 */
import { hashText } from '../../../base/util/hash-text.ts';

/**
 * Returns the index of the worker whose id scores highest with the key, leaving out the indexes in
 * `passed`. The first one wins a tie.
 */
export function chooseByHash(
  workers: readonly HashedWorker[],
  keyHash: number,
  passed: ReadonlySet<number> = NONE,
): number {
  let best = 0;
  let bestScore = -1;
  for (let i = 0; i < workers.length; i++) {
    const worker = workers[i] as HashedWorker;
    const score = mix(keyHash ^ (worker.idHash ?? hashText(worker.nodeId)));
    if (score <= bestScore || passed.has(i)) continue;
    best = i;
    bestScore = score;
  }
  return best;
}

/**
 * The last step of MurmurHash3, shortened: makes the score depend on all bits of both hashes.
 * Otherwise similar hashes would get uneven shares.
 */
export function mix(hash: number): number {
  const mixed = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35) >>> 0;
}

interface HashedWorker {
  readonly nodeId: string;
  readonly idHash?: number;
}

const NONE: ReadonlySet<number> = new Set();
