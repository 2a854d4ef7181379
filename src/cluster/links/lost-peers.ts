import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import type { NodeDestination } from '../../rpc/client/connection-pool.ts';

/** The dependencies of {@link LostPeers}. */
interface LostPeersOptions {
  readonly clock: Clock;
  readonly node: (nodeId: string) => NodeInfo | undefined;
  /** Exchanges membership lists with a node, so that each side can refute false claims about it. */
  readonly exchange: (to: NodeDestination) => void;
}

/**
 * Remembers the last few nodes with which this node exchanged membership lists. If such a node
 * vanishes from the member list, it is called a few more times.
 *
 * This protects against a malicious member. Such a member can claim that all other nodes have left
 * or moved, or crowd them out of the member list. SWIM would not repair that, because it retries
 * only failed nodes, and only at the address that gossip reports. Without a live seed, the nodes
 * would never meet again.
 *
 * The malicious member cannot add false entries to the remembered nodes, because an exchange
 * requires a certificate. When a node really leaves, the whole cluster makes only a few dozen extra
 * calls, regardless of the cluster's size.
 */
export class LostPeers {
  readonly #options: LostPeersOptions;
  readonly #peers = new Map<string, RememberedPeer>();
  #timer: ScheduledTask | undefined;

  constructor(options: LostPeersOptions) {
    this.#options = options;
  }

  /** Looks for vanished peers every few seconds from now on. */
  start(): void {
    const checkLostPeers = (): void => {
      this.start();
      this.#callOnePeer();
    };
    this.#timer = this.#options.clock.schedule(CHECK_EVERY_MS, checkLostPeers, { unref: true });
  }

  /**
   * Remembers a node with its address and epoch. Call this when the node has responded. It is also
   * called at the local node's first join, for each node that the seed lists as alive.
   */
  record({ nodeId, address, epoch }: NodeDestination & { readonly epoch: number }): void {
    keepRecent(this.#peers, {
      key: nodeId,
      value: { address, epoch, calls: 0, dueMs: 0 },
      limit: MAX_REMEMBERED_PEERS,
    });
  }

  /**
   * Returns the epoch in a node's latest response. Unlike the epoch from gossip, it cannot have
   * been forged by another member.
   */
  epochOf(nodeId: string): number | undefined {
    return this.#peers.get(nodeId)?.epoch;
  }

  /** Stops the periodic check. Idempotent. */
  close(): void {
    this.#timer?.cancel();
  }

  /**
   * Calls at most one vanished peer, so that calls to nodes that have really left do not hold up
   * other exchanges.
   */
  #callOnePeer(): void {
    const { clock, node, exchange } = this.#options;
    const now = clock.now();
    for (const [nodeId, peer] of this.#peers) {
      if (peer.calls >= MAX_CALLS_PER_PEER || peer.dueMs > now || isListedAt(node(nodeId), peer.address)) continue;
      peer.calls += 1;
      peer.dueMs = now + CALL_PAUSE_MS;
      return exchange({ nodeId, address: peer.address });
    }
  }
}

interface RememberedPeer {
  readonly address: string;
  readonly epoch: number;
  /** How often the peer has been called since its last response. */
  calls: number;
  dueMs: number;
}

/**
 * Whether the member list still has the node at this RPC address, so that the SWIM state machine
 * will call it there. The node's state alone is not enough: it may respond to UDP probes while its
 * RPC address was forged.
 */
function isListedAt(node: NodeInfo | undefined, address: string): boolean {
  return node?.address === address && node.state !== 'left';
}

/**
 * How many peers each node remembers, so that it can call them if they vanish from its member list.
 * A few are enough: every node calls its own peers, and together these calls reconnect the cluster.
 */
const MAX_REMEMBERED_PEERS = 8;
const MAX_CALLS_PER_PEER = 3;
const CHECK_EVERY_MS = 5_000;
const CALL_PAUSE_MS = 60_000;
