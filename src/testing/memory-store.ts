import type { StateStore } from '../cluster/stored/stored-state.ts';

/**
 * Returns an empty store for `StoredState` that keeps its values in memory, and responds at once.
 * Give all workers of a test the same store, as they would share a database. It outlives their
 * crashes, and no partition cuts it off.
 *
 * @example
 * const store = memoryStore();
 * const views = new StoredState<number>(store, { runtime: network.host('worker-1') });
 */
export function memoryStore(): StateStore {
  const texts = new Map<string, string>();
  return {
    read: async (key) => texts.get(key),
    async swap(key, expected, next) {
      if (texts.get(key) !== expected) return false;
      if (next === undefined) texts.delete(key);
      else texts.set(key, next);
      return true;
    },
  };
}
