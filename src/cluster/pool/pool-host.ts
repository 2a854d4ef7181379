/**
 * This folder calls a set of workers: it picks one, waits for a free slot, retries and hedges. It
 * learns of workers from a `NodeSource` and reaches them through a {@link PoolHost}. It must not
 * import `cluster/`.
 */

import type { Peer } from '../../base/interfaces/transport.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import type { ConnectionPoolOptions } from '../../rpc/client/connection-pool.ts';
import type { CallMeter } from '../../rpc/meters/call-meter.ts';
import type { ServiceMeters } from '../../rpc/meters/service-meter.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import type { Metadata } from '../../rpc/wire/metadata.ts';
import type { NodeInfo } from '../swim/node-info.ts';
import type { OwnCalls } from './own-calls.ts';
import type { NodeSource } from './routing/node-source.ts';
import type { TagFilter } from './routing/tag-filter.ts';

/** What a pool needs from the process that it runs in. */
export interface PoolHost {
  readonly runtime: Runtime;
  readonly ownCalls: OwnCalls;
  readonly callsMade: CallMeter;
  readonly meters: { readonly isCounting: boolean; readonly serviceMeters: ServiceMeters };
  /** Absent outside the cluster. */
  readonly keys?: LocalKeys;
  /** Returns how to connect to workers and verify them. `connection` has the user's own options. */
  dialOptions(connection: ClientOptions | undefined): Omit<ConnectionPoolOptions, 'runtime' | 'idleMs' | 'onConnected'>;
  /**
   * Returns the metadata that entitles this caller to reserve a slot at a worker as a node. Absent
   * outside the cluster.
   */
  credentials?(peer: Peer | undefined): Metadata;
  /** Called after each response of a worker. */
  noteContact?(nodeId: string, epoch: number, now?: number): void;
  /** Learns the cluster from this worker, whose view seems to be newer. */
  refreshView?(worker: Pick<NodeInfo, 'nodeId' | 'address'>): void;
  /** Set while nothing may connect in the background. Resolves at the next call. */
  readonly quiet?: Promise<void> | undefined;
  /**
   * Present if the host sleeps until a call comes. Calls `listener` when it wakes, and when it
   * falls asleep again.
   */
  onWake?(listener: (isAwake: boolean) => void): void;
  /**
   * Calls `listener` when a worker is no longer trusted. Returns a function that unsubscribes it.
   */
  onExpulsion(listener: (nodeId: string) => void): () => void;
}

/** The keys that the node of this process serves itself. */
export interface LocalKeys {
  /** Whether the node has the service, with `@ownerOf`. */
  has(service: string): boolean;
  /**
   * The subscription takes effect once {@link has} is true. Returns a function that ends it.
   * @throws RpcError `INVALID_ARGUMENT` for a second filter
   */
  subscribe(service: string, subscription: KeySubscription): () => void;
}

/** A listener of `onOwnersChange`, and the workers among which it expects the keys to be shared. */
export interface KeySubscription {
  readonly workerFilter: TagFilter;
  readonly filter: TagFilter | undefined;
  /** Runs the listener. Never rejects. */
  tell(
    ownerOf: (key: string) => Pick<NodeInfo, 'nodeId' | 'epoch' | 'address' | 'tags'> | undefined,
    isStale: boolean,
  ): Promise<void>;
}

/** Returns undefined for a source that only lists nodes. */
export function hostOf(source: (NodeSource & { readonly poolHost?: PoolHost }) | undefined): PoolHost | undefined {
  return source?.poolHost;
}
