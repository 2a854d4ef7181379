/** What the handoff engine takes from its shell, and asks of it. */
import type { Tags } from '../swim/node-info.ts';
import type { Sight } from './key-peer.ts';
import type { Rival, Share } from './share.ts';
import type { Life, Standing } from './standing.ts';

/** The cluster as one service of one worker sees it. */
export interface HandoffView {
  readonly self: Rival;
  /** Whether this worker has joined, is ready, and matches the service's filter. */
  readonly isReady: boolean;
  /** All other nodes, by id. */
  readonly nodes: ReadonlyMap<string, Life & { readonly sight: Sight; readonly tags: Tags }>;
  readonly reach: Reach;
  /** How many nodes are silent, suspect, or failed and still counted for the quorum. */
  readonly lostCount: number;
  /** How many nodes respond, this one included. */
  readonly heardCount: number;
  /** Whether a worker with these tags shares its keys with this one. */
  matches(tags: Tags): boolean;
}

/**
 * `silent`: half of the nodes or more do not respond. `minority`: they were declared failed, and
 * the rest has no quorum.
 */
export type Reach = 'majority' | 'silent' | 'minority';

/** One silent node is never enough, so that the survivor of two goes on. */
export function isHalf(silent: number, heard: number): boolean {
  return silent >= Math.max(2, heard);
}

export type HandoffEffect =
  /** Send a request, and report its end to `handleResponse`. */
  | { readonly kind: 'sendStanding'; readonly to: Life; readonly standing: Standing }
  /** Exchange views of the cluster with a peer, because gossip has missed its news. */
  | { readonly kind: 'syncView'; readonly peer: Life }
  /**
   * End the calls for keys that `share` does not hold, run the listeners, and then call
   * `handleReleased`.
   */
  | { readonly kind: 'release'; readonly share: Share; readonly isStale: boolean }
  | { readonly kind: 'warn'; readonly about: HandoffWarning; readonly nodeId?: string };

export type HandoffWarning = 'silentPeer' | 'unreachablePeer' | 'fenced' | 'fenceExpired' | 'replaced';

/**
 * How long keys wait for silent nodes. Silent connections close before it, with their delayed
 * calls, and a default timeout ends after it.
 */
export const MAX_WAIT_MS = 25_000;
