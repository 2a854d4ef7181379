import { setTimeout as sleep } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** A function that collects all garbage, whether or not the process was started for it. */
export function garbageCollector(): () => void {
  setFlagsFromString('--expose-gc');
  return runInNewContext('gc') as () => void;
}

/**
 * Whether the target of `reference` is garbage. One collection cannot disprove that, because V8
 * keeps the variables of a closure alive while it optimizes the closure in the background.
 */
export async function isCollected(reference: WeakRef<object>): Promise<boolean> {
  const collect = garbageCollector();
  for (let round = 0; round < 20; round++) {
    await sleep(round * 5);
    collect();
    if (reference.deref() === undefined) return true;
  }
  return false;
}
