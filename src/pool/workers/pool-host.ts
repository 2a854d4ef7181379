/**
 * This folder implements calls to a pool of workers: it chooses a worker, waits for a free slot,
 * retries and hedges. It learns about workers from a `NodeSource` and reaches them through a
 * {@link PoolHost}. It must not import the files directly in `cluster/`.
 */

import type { Peer } from '../../base/interfaces/transport.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import type { ConnectionPoolOptions } from '../../rpc/client/connection-pool.ts';
import type { CallMeter } from '../../rpc/meters/call-meter.ts';
import type { ServiceMeters } from '../../rpc/meters/service-meter.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import type { Metadata } from '../../rpc/wire/metadata.ts';
import type { NodeSource } from '../routing/node-source.ts';
import type { TagFilter } from '../routing/tag-filter.ts';
import type { OwnCalls } from './own-calls.ts';

/**
 * The services that a pool needs from its host, which is either a cluster node or a client outside
 * the cluster.
 */
export interface PoolHost {
  readonly runtime: Runtime;
  readonly ownCalls: OwnCalls;
  readonly callsMade: CallMeter;
  readonly meters: { readonly isCounting: boolean; readonly serviceMeters: ServiceMeters };
  /** The keys that the local node serves. Absent if the host is not a cluster member. */
  readonly keys?: LocalKeys;
  /**
   * Returns the options for connecting to workers and verifying their identity. `connection`
   * contains the options that the user has set.
   */
  dialOptions(connection: ClientOptions | undefined): Omit<ConnectionPoolOptions, 'runtime' | 'idleMs' | 'onConnected'>;
  /**
   * Returns the metadata that proves to a worker that this caller is a cluster member, which is
   * required to reserve a slot as one. Absent if the host is not a cluster member.
   */
  credentials?(peer: Peer | undefined): Metadata;
  /** Called after each response from a worker, as evidence that the worker is alive. */
  noteContact?(nodeId: string, epoch: number, now?: number): void;
  /**
   * Fetches the membership list from a worker whose view of the cluster seems to be newer than the
   * host's.
   */
  refreshView?(worker: Pick<NodeInfo, 'nodeId' | 'address'>): void;
  /**
   * Set while the host is idle and no connections may be opened in the background. The promise
   * resolves when the next call is made.
   */
  readonly quiet?: Promise<void> | undefined;
  /**
   * Present if the host becomes idle between calls. Calls `listener` with true when a call
   * activates the host, and with false when the host becomes idle again.
   */
  onWake?(listener: (isAwake: boolean) => void): void;
  /**
   * Calls `listener` when a worker is expelled (banned) from the cluster. Returns a function that
   * unsubscribes the listener.
   */
  onExpulsion(listener: (nodeId: string) => void): () => void;
}

/** Gives access to the `@ownerOf` keys that the local node itself serves. */
export interface LocalKeys {
  /** Whether the local node serves this service, and the service uses `@ownerOf`. */
  has(service: string): boolean;
  /**
   * Subscribes to changes of the service's key owners. The subscription takes effect once
   * {@link has} is true. Returns a function that ends the subscription.
   * @throws RpcError `INVALID_ARGUMENT` if the service already has a different filter.
   */
  subscribe(service: string, subscription: KeySubscription): () => void;
}

/** A listener of `onOwnersChange`, and the workers among which it expects the keys to be shared. */
export interface KeySubscription {
  readonly workerFilter: TagFilter;
  readonly filter: TagFilter | undefined;
  /** Runs the listener, and rejects if the listener fails. */
  tell(ownerOf: (key: string) => Pick<NodeInfo, 'nodeId' | 'epoch' | 'address' | 'tags'> | undefined): Promise<void>;
}

/**
 * Returns the pool host of a node source, or undefined if the source only lists nodes and cannot be
 * used for calls.
 */
export function hostOf(source: (NodeSource & { readonly poolHost?: PoolHost }) | undefined): PoolHost | undefined {
  return source?.poolHost;
}
