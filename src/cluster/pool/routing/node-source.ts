/**
 * This folder has the rules of a pool: which nodes are workers, how loaded each one is, which one
 * gets the next call, and which ones to avoid. Everything here is pure: it never probes, connects
 * or waits.
 */

import { invalidArgument } from '../../../base/errors/expect.ts';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock, Logger, Random } from '../../../base/interfaces/environment.ts';
import type { MembershipEvent } from '../../swim/effects.ts';
import type { NodeInfo } from '../../swim/node-info.ts';
import type { ServiceLoads } from '../../swim/service-loads.ts';

/** Where registries learn about nodes: a `ClusterMembership`, or anything like it. */
export interface NodeSource {
  /** Every node that is known now, including failed and departed ones that are still remembered. */
  nodes(): readonly NodeInfo[];
  /** Present if the source fetches its nodes only when a call needs them. @internal */
  readonly listing?: Listing;
  /** One of them, without a search. @internal */
  node?(nodeId: string): NodeInfo | undefined;
  /** Whether the node that has this view reaches most of its cluster. @internal */
  hasQuorum?(): boolean;
  /**
   * Calls `listener` after every change, in order; with `coalesceMs` 0 at once. Returns a function
   * that unsubscribes it.
   */
  subscribe(listener: (event: MembershipEvent) => void, options?: { readonly coalesceMs?: number }): () => void;
  /**
   * Calls `listener` when the local node changes its tags or services, or leaves. No event says
   * that. Returns a function that unsubscribes it. @internal
   */
  onLocalChange?(listener: (node: NodeInfo) => void): () => void;
  /**
   * Calls `listener` with the load of a node, whenever the node reports it. Returns a function that
   * unsubscribes it. @internal
   */
  onLoad?(listener: (report: LoadReport) => void): () => void;
  /** Keeps the loads that `balancer` wants fresh. Returns a function that ends this. @internal */
  followLoads?(balancer: LoadBalancer): () => void;
  /**
   * Random numbers for the built-in strategies, the time for `worker.report`, and a log for filters
   * that throw. @internal
   */
  readonly runtime?: {
    readonly random: Random;
    readonly clock?: Pick<Clock, 'now'>;
    readonly logger?: Pick<Logger, 'warn'>;
  };
}

/** @throws RpcError `INVALID_ARGUMENT` for anything but a {@link NodeSource}. @internal */
export function expectNodeSource(source: NodeSource): void {
  if (typeof source?.nodes !== 'function' || typeof source.subscribe !== 'function')
    throw invalidArgument('source', 'a cluster: node.cluster, or the result of await server.enableCluster()', source);
}

/** How far a source is with fetching its nodes. */
export interface Listing {
  /** Set during the first attempt, for a few seconds at most. Resolves whatever the outcome. */
  readonly pending: Promise<void> | undefined;
  /** Whether no node is known, and waiting cannot change that. */
  readonly isRefused: boolean;
  /** Why the nodes are unknown or out of date; undefined while they are current. */
  obstacle(): RpcError | undefined;
}

/** The load of a node, as it reported it. */
export interface LoadReport {
  readonly nodeId: string;
  /** Calls in flight on its server. */
  readonly load: number;
  /** The same by service, if it has several and has said. @internal */
  readonly serviceLoads?: ServiceLoads | undefined;
  /** When the report came, on the monotonic clock. */
  readonly atMs: number;
}

/** Something that balances over nodes. */
export interface LoadBalancer {
  /**
   * Returns the ids of the nodes whose loads it needs now. Called about once a second with the
   * monotonic time.
   */
  wantedLoads(now: number): readonly string[];
}
