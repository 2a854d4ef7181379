import { hashText } from '../../base/util/hash-text.ts';

/**
 * Chooses the peers that a node watches: its `count` nearest neighbors on a ring of hashed node ids
 * (consistent hashing), half on each side. This needs no coordination between nodes, and a
 * membership change alters few choices. Neighbors watch each other, so each node has `count`
 * watchers, and one heartbeat can serve both neighbors.
 */
export class WatchSet {
  readonly #watcherHash: number;
  readonly #maxWatchedPeers: number;
  readonly #distancesByPeer = new Map<string, number>();
  /**
   * The chosen peers, in ascending order of their distance. So the watcher's successors come first,
   * and its predecessors last.
   */
  #neighbors: Neighbor[] = [];
  /** Set when a chosen peer was removed, so that the choice must be recomputed from all peers. */
  #isStale = false;

  constructor(watcher: string, count: number) {
    this.#watcherHash = hashText(watcher);
    this.#maxWatchedPeers = count;
  }

  add(peer: string): void {
    if (this.#distancesByPeer.has(peer)) return;
    const distance = (hashText(peer) - this.#watcherHash) >>> 0;
    this.#distancesByPeer.set(peer, distance);
    if (!this.#isStale) this.#considerPeer({ peer, distance });
  }

  remove(peer: string): void {
    if (this.#distancesByPeer.delete(peer) && this.#neighbors.some((chosen) => chosen.peer === peer))
      this.#isStale = true;
  }

  has(peer: string): boolean {
    return this.#distancesByPeer.has(peer);
  }

  /**
   * Returns the chosen peers. All peers are scanned only if a chosen one has been removed since the
   * last call.
   */
  chosen(): readonly string[] {
    if (this.#isStale) this.#chooseNeighbors();
    return this.#neighbors.map(({ peer }) => peer);
  }

  #chooseNeighbors(): void {
    this.#isStale = false;
    this.#neighbors = [];
    for (const [peer, distance] of this.#distancesByPeer) this.#considerPeer({ peer, distance });
  }

  #considerPeer(candidate: Neighbor): void {
    const neighbors = this.#neighbors;
    const insertIndex = neighbors.findIndex((other) => comesBefore(candidate, other));
    neighbors.splice(insertIndex === -1 ? neighbors.length : insertIndex, 0, candidate);
    // The peer in the middle of the list is the farthest from the watcher in both directions.
    if (neighbors.length > this.#maxWatchedPeers) neighbors.splice(Math.ceil(this.#maxWatchedPeers / 2), 1);
  }
}

interface Neighbor {
  readonly peer: string;
  readonly distance: number;
}

function comesBefore(a: Neighbor, b: Neighbor): boolean {
  return a.distance === b.distance ? a.peer < b.peer : a.distance < b.distance;
}
