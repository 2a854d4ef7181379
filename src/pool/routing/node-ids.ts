// The sets of workers that routing passes around, and their shared empty values.

/** A `Set` or `Map` of node ids. */
export interface NodeIds {
  readonly size: number;
  has(nodeId: string): boolean;
}

/**
 * Returns the sets as a list. If all are empty, which is the usual case, returns a shared empty
 * list to avoid an allocation.
 */
export function listSets(a: NodeIds, b: NodeIds = NO_WORKERS, c: NodeIds = NO_WORKERS): readonly NodeIds[] {
  return a.size + b.size + c.size === 0 ? NO_NODE_ID_SETS : [a, b, c];
}

/** The shared empty list of sets. */
export const NO_NODE_ID_SETS: readonly NodeIds[] = [];

/** The shared empty set. */
export const NO_WORKERS: ReadonlySet<string> = new Set();
