import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { NodeDestination } from '../../rpc/client/connection-pool.ts';
import type { NodeInfo } from '../swim/node-info.ts';

/** What {@link LostPeers} need. */
interface LostPeersOptions {
  readonly clock: Clock;
  /** How the view shows a node. */
  readonly node: (nodeId: string) => NodeInfo | undefined;
  /** Exchanges views with a node, which lets both refute what the other believes. */
  readonly exchange: (to: NodeDestination) => void;
}

/**
 * Remembers the last few nodes with which this one exchanged views, and calls those that vanish
 * from its view a few more times.
 *
 * The engine retries only failed nodes, at the address on record. A bad member can say that all
 * others left or moved, or crowd them out of the view, and without a live seed the nodes would
 * never meet again. It cannot put false entries into this list, because an exchange takes a
 * certificate. A real goodbye costs the whole cluster a few dozen calls at any size.
 */
export class LostPeers {
  readonly #options: LostPeersOptions;
  readonly #peers = new Map<string, Peer>();
  #timer: ScheduledTask | undefined;

  constructor(options: LostPeersOptions) {
    this.#options = options;
  }

  /** Looks for vanished peers every few seconds from now on. */
  start(): void {
    const check = (): void => {
      this.start();
      this.#callOne();
    };
    this.#timer = this.#options.clock.schedule(CHECK_EVERY_MS, check, { unref: true });
  }

  /**
   * A node has answered at this address and with this epoch, or the first seed of this node says
   * that it would.
   */
  note({ nodeId, address, epoch }: NodeDestination & { readonly epoch: number }): void {
    keepRecent(this.#peers, { key: nodeId, value: { address, epoch, calls: 0, dueMs: 0 }, limit: MAX_PEERS });
  }

  /**
   * The epoch with which a node answered last. Unlike that in the view, no other member can have
   * made it up.
   */
  epochOf(nodeId: string): number | undefined {
    return this.#peers.get(nodeId)?.epoch;
  }

  /** Idempotent. */
  close(): void {
    this.#timer?.cancel();
  }

  /** One at a time, so that calls to nodes that really left do not hold up other exchanges. */
  #callOne(): void {
    const { clock, node, exchange } = this.#options;
    const now = clock.now();
    for (const [nodeId, peer] of this.#peers) {
      if (peer.calls >= MAX_CALLS || peer.dueMs > now || isInSight(node(nodeId), peer.address)) continue;
      peer.calls += 1;
      peer.dueMs = now + PAUSE_MS;
      return exchange({ nodeId, address: peer.address });
    }
  }
}

interface Peer {
  readonly address: string;
  readonly epoch: number;
  /** Since its last answer. */
  calls: number;
  dueMs: number;
}

/**
 * Whether the engine calls the node at this address. It may answer probes while its address for
 * calls is forged.
 */
function isInSight(node: NodeInfo | undefined, address: string): boolean {
  return node?.address === address && node.state !== 'left';
}

/** Enough for the peers of all nodes to connect the cluster. */
const MAX_PEERS = 8;
const MAX_CALLS = 3;
const CHECK_EVERY_MS = 5_000;
const PAUSE_MS = 60_000;
