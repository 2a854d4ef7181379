import type { Clock, Logger, Random } from '../ports/environment.ts';
import type { MembershipEvent } from '../swim/effects.ts';
import type { NodeInfo } from '../swim/node-info.ts';
import { parseTagFilter, type TagFilterInput } from './tag-filter.ts';

/** Every node of a cluster that this process knows, in any state. A failed or departed node stays until the cluster forgets it. */
export class NodeRegistry {
  readonly #source: NodeSource;
  readonly #stops = new Set<() => void>();

  constructor(source: NodeSource) {
    this.#source = source;
  }

  /** How many nodes are known, failed and departed ones included. */
  get size(): number {
    return this.#source.nodes().length;
  }

  node(nodeId: string): NodeInfo | undefined {
    return this.#source.nodes().find((node) => node.nodeId === nodeId);
  }

  /** The nodes whose tags match. @throws RpcError `INVALID_ARGUMENT` for a wrong filter. */
  nodes(filter: TagFilterInput = {}): readonly NodeInfo[] {
    const { matches } = parseTagFilter(filter);
    return this.#source.nodes().filter(({ tags }) => matches(tags));
  }

  /** Calls `listener` after every change. Returns a function that unsubscribes it. */
  subscribe(listener: (event: MembershipEvent) => void): () => void {
    const stop = this.#source.subscribe(listener, { coalesceMs: 0 });
    this.#stops.add(stop);
    return () => {
      this.#stops.delete(stop);
      stop();
    };
  }

  /** Unsubscribes all listeners. Idempotent. */
  close(): void {
    for (const stop of this.#stops) stop();
    this.#stops.clear();
  }
}

/** Where registries learn about nodes: a `ClusterMembership`, or anything like it. */
export interface NodeSource {
  /** Every node that is known now, including failed and departed ones that are still remembered. */
  nodes(): readonly NodeInfo[];
  /** Calls `listener` after every change, in order; with `coalesceMs` 0 at once. Returns a function that unsubscribes it. */
  subscribe(listener: (event: MembershipEvent) => void, options?: { readonly coalesceMs?: number }): () => void;
  /** Calls `listener` with the load of a node, whenever the node reports it. Returns a function that unsubscribes it. @internal */
  onLoad?(listener: (report: LoadReport) => void): () => void;
  /** Keeps the loads that `balancer` wants fresh. Returns a function that ends this. @internal */
  followLoads?(balancer: LoadBalancer): () => void;
  /** The built-in strategies need random numbers, `worker.report` needs the time, and a filter that throws is logged. @internal */
  readonly runtime?: { readonly random: Random; readonly clock?: Pick<Clock, 'now'>; readonly logger?: Pick<Logger, 'warn'> };
}

/** The load of a node, as it reported it. */
export interface LoadReport {
  readonly nodeId: string;
  /** Calls in flight on its server. */
  readonly load: number;
  /** When the report came, on the monotonic clock. */
  readonly atMs: number;
}

/** Something that balances over nodes. */
export interface LoadBalancer {
  /** Returns the ids of the nodes whose loads it needs now. Called about once a second with the monotonic time. */
  wantedLoads(now: number): readonly string[];
}
