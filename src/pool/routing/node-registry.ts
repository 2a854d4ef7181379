import { RpcError } from '../../base/errors/rpc-error.ts';
import type { MembershipEvent } from '../../gossip/swim/effects.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import { expectNodeSource, type NodeSource } from './node-source.ts';
import { parseTagFilter, type TagFilterInput } from './tag-filter.ts';

/**
 * A read-only view of all nodes of a cluster, with their state, tags and last contact. The registry
 * keeps no copy of the nodes, so each method returns what the membership knows at that moment.
 * Nodes that have failed or left are included until the membership forgets them.
 *
 * @example
 * const registry = new NodeRegistry(cluster);
 * for (const { nodeId, state, lastContactMs } of registry.nodes('zone=eu')) console.log(nodeId, state, lastContactMs);
 */
export class NodeRegistry {
  readonly #nodeSource: NodeSource;
  readonly #subscriptions = new Set<() => void>();
  #isClosed = false;

  /** @throws RpcError `INVALID_ARGUMENT` when the source is not a cluster. */
  constructor(source: NodeSource) {
    expectNodeSource(source);
    this.#nodeSource = source;
  }

  /** How many nodes are known, in any state. */
  get size(): number {
    return this.#nodeSource.nodes().length;
  }

  /** Returns the node with this id, in any state, or undefined if the node is unknown. */
  node(nodeId: string): NodeInfo | undefined {
    const source = this.#nodeSource;
    return source.node ? source.node(nodeId) : source.nodes().find((node) => node.nodeId === nodeId);
  }

  /**
   * Returns the nodes whose tags match the filter, in any state. Without a filter, returns all
   * nodes.
   * @throws RpcError `INVALID_ARGUMENT` for an invalid filter.
   */
  nodes(filter: TagFilterInput = {}): readonly NodeInfo[] {
    const { matches } = parseTagFilter(filter);
    return this.#nodeSource.nodes().filter(({ tags }) => matches(tags));
  }

  /**
   * Calls `listener` after every membership change, in order. Returns a function that unsubscribes
   * the listener. Changes of a node's load or last contact do not cause an event.
   * @throws RpcError `FAILED_PRECONDITION` after {@link close}.
   */
  subscribe(listener: (event: MembershipEvent) => void): () => void {
    if (this.#isClosed)
      throw new RpcError('FAILED_PRECONDITION', 'This NodeRegistry is closed: create another one to subscribe');
    const unsubscribe = this.#nodeSource.subscribe(listener, { coalesceMs: 0 });
    this.#subscriptions.add(unsubscribe);
    return () => {
      if (this.#subscriptions.delete(unsubscribe)) unsubscribe();
    };
  }

  /**
   * Ends all subscriptions that were made through this registry. The nodes stay readable.
   * Idempotent.
   */
  close(): void {
    this.#isClosed = true;
    for (const unsubscribe of this.#subscriptions) unsubscribe();
    this.#subscriptions.clear();
  }
}
