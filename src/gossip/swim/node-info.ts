import type { ServiceLoads } from './service-loads.ts';

/**
 * The key-value labels of a node, for example `role=worker`. Every node of the cluster sees them,
 * and routing can filter workers by them.
 */
export type Tags = Readonly<Record<string, string>>;

/**
 * The state of a node in the local node's view.
 *
 * - `alive`: the node is believed to be running.
 * - `suspect`: a probe of the node has failed, and the node has not refuted the suspicion yet.
 * - `failed`: the node did not refute the suspicion in time.
 * - `left`: the node has left the cluster gracefully.
 *
 * If two updates have the same epoch and incarnation, the state that is later in this list wins.
 */
export type NodeState = 'alive' | 'suspect' | 'failed' | 'left';

/** A snapshot of one cluster member, as the local node sees it. */
export interface NodeInfo {
  /** The name of the node, which is unique in the cluster. */
  readonly nodeId: string;
  /**
   * The time at which this instance of the node started, in milliseconds since 1970. A node raises
   * the value if the cluster has already seen a higher epoch for its id, so a higher epoch always
   * means a newer instance.
   */
  readonly epoch: number;
  /**
   * A counter that only the node itself increments, to refute a suspicion or to publish new tags.
   */
  readonly incarnation: number;
  readonly state: NodeState;
  /** The `host:port` of the node's RPC server. */
  readonly address: string;
  /** The `host:port` of the node's gossip socket. */
  readonly gossipAddress: string;
  readonly tags: Tags;
  /**
   * The names of the services that the node has registered, in ascending order. Absent if the
   * node's tags are too large to leave space for the names.
   */
  readonly services?: readonly string[];
  /**
   * False while the local node is still fetching this node's latest tags, which is necessary for
   * tags of more than 512 bytes. Until they arrive, `tags` holds the previous tags, or is empty if
   * the node has restarted.
   */
  readonly hasCurrentTags: boolean;
  /** The number of calls in flight on the node's server, as the node last reported it. */
  readonly load: number;
  /**
   * The calls in flight for each service, if the node has several services and has reported their
   * loads. @internal
   */
  readonly serviceLoads?: ServiceLoads | undefined;
  /**
   * When the local node last received `load`, on the monotonic clock. Undefined if the node has
   * never reported its load.
   */
  readonly loadAtMs: number | undefined;
  /**
   * When the local node last received a message from this node, on the monotonic clock. Undefined
   * if the node is known only from the gossip of other nodes.
   */
  readonly lastContactMs: number | undefined;
  /** True for the node that this process runs. */
  readonly isLocal: boolean;
}

/**
 * The version of a membership update about a node, which determines which of two updates is newer.
 */
export interface Version {
  readonly epoch: number;
  readonly incarnation: number;
}

/**
 * Returns a negative number if `a` is older than `b`, a positive number if it is newer, and 0 if
 * both are equal. Epochs are compared first, then incarnations.
 */
export function compareVersions(a: Version, b: Version): number {
  return a.epoch === b.epoch ? a.incarnation - b.incarnation : a.epoch - b.epoch;
}

/**
 * Whether the received `claim` overrides the stored state `held`. It does if its version is higher,
 * or if the versions are equal and its state has a higher {@link STATE_RANK}.
 */
export function supersedes(
  claim: Version & { readonly state: NodeState },
  held: Version & { readonly state: NodeState },
): boolean {
  const versionOrder = compareVersions(claim, held);
  return versionOrder === 0 ? STATE_RANK[claim.state] > STATE_RANK[held.state] : versionOrder > 0;
}

/**
 * Whether a node in this state is an active member, which is probed, receives gossip and counts
 * towards the cluster's size.
 */
export function isActive(state: NodeState): boolean {
  return state === 'alive' || state === 'suspect';
}

/**
 * The precedence of the states: at equal versions, the higher rank wins. The rank is also the
 * state's number on the wire.
 */
export const STATE_RANK: Readonly<Record<NodeState, number>> = { alive: 0, suspect: 1, failed: 2, left: 3 };

/**
 * Returns the state that a number on the wire stands for, or undefined if the number is unknown.
 */
export function stateFromRank(rank: number): NodeState | undefined {
  return NODE_STATES[rank];
}

const NODE_STATES: readonly NodeState[] = ['alive', 'suspect', 'failed', 'left'];
