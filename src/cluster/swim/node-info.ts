import type { ServiceLoads } from './service-loads.ts';

/**
 * Text pairs that every node of the cluster sees and that routing filters on, for example
 * `role=worker`.
 */
export type Tags = Readonly<Record<string, string>>;

/**
 * How this node sees another: `alive`; `suspect` after a failed probe, until it refutes; `failed`
 * if it did not refute in time; `left` after its goodbye. At equal epoch and incarnation the later
 * of these wins.
 */
export type NodeState = 'alive' | 'suspect' | 'failed' | 'left';

/** A snapshot of one node as this node sees it. */
export interface NodeInfo {
  /** Unique in the cluster. */
  readonly nodeId: string;
  /**
   * Start of this life of the node, in milliseconds since 1970 (raised above what the cluster has
   * seen). A higher epoch is a newer life.
   */
  readonly epoch: number;
  /** Raised only by the node itself, to refute a suspicion or to publish new tags. */
  readonly incarnation: number;
  readonly state: NodeState;
  /** `host:port` of its RPC server. */
  readonly address: string;
  /** `host:port` of its gossip socket. */
  readonly gossipAddress: string;
  readonly tags: Tags;
  /**
   * The names of the services that the node has registered, in ascending order. Absent if the node
   * does not say: it is of version 0.2.0 or earlier, or its tags are too large to leave space for
   * the names.
   */
  readonly services?: readonly string[];
  /**
   * False while this node still fetches tags of more than 512 bytes that the node has announced.
   * Until then `tags` are the previous ones, or none in a new life.
   */
  readonly hasCurrentTags: boolean;
  /** Calls in flight on its server, as it last gossiped. */
  readonly load: number;
  /** The same by service, if it has several and has said. @internal */
  readonly serviceLoads?: ServiceLoads | undefined;
  /** When this node heard that, on the monotonic clock. Undefined if it never did. */
  readonly loadAtMs: number | undefined;
  /**
   * When this node last heard from it, on the monotonic clock. Undefined if it only knows it
   * through others.
   */
  readonly lastContactMs: number | undefined;
  /** True for the node that this process runs. */
  readonly isLocal: boolean;
}

/** A point in the history of one node id. */
export interface Version {
  readonly epoch: number;
  readonly incarnation: number;
}

/**
 * Negative if `a` is older than `b`, positive if newer, 0 if equal. The epoch decides, then the
 * incarnation.
 */
export function compareVersions(a: Version, b: Version): number {
  return a.epoch === b.epoch ? a.incarnation - b.incarnation : a.epoch - b.epoch;
}

/**
 * True if a claim beats what is on record: by a higher version, or at equal versions by a stronger
 * state ({@link STATE_RANK}).
 */
export function supersedes(
  claim: Version & { readonly state: NodeState },
  held: Version & { readonly state: NodeState },
): boolean {
  const order = compareVersions(claim, held);
  return order === 0 ? STATE_RANK[claim.state] > STATE_RANK[held.state] : order > 0;
}

/** True for the states in which a node takes part: it is probed, gossiped to and counted. */
export function isActive(state: NodeState): boolean {
  return state === 'alive' || state === 'suspect';
}

/** Which state wins at equal versions; also its number on the wire. */
export const STATE_RANK: Readonly<Record<NodeState, number>> = { alive: 0, suspect: 1, failed: 2, left: 3 };

/** The state for a number from the wire. */
export function stateFromRank(rank: number): NodeState | undefined {
  return STATES[rank];
}

const STATES: readonly NodeState[] = ['alive', 'suspect', 'failed', 'left'];
