import type { NodeInfo, Tags } from '../../gossip/swim/node-info.ts';
import type { SwimStats } from '../../gossip/swim/swim.ts';
import type { CallMeter } from '../../rpc/meters/call-meter.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import type { SubscribeOptions } from '../events/event-hub.ts';
import type { ClusterEvent } from '../events/net-events.ts';
import type { ClusterSecurity } from '../security/cluster-security.ts';
import type { HostServer } from '../settings/host-server.ts';
import type { DrillOptions } from './drill.ts';

/**
 * The part of `ClusterMembership` that operators can read and change. That class documents the
 * members.
 */
export interface InspectedCluster {
  readonly runtime: Runtime;
  readonly server: HostServer;
  readonly security: ClusterSecurity;
  readonly callsMade: CallMeter;
  localNodeId(): string;
  nodes(): readonly NodeInfo[];
  node(nodeId: string): NodeInfo | undefined;
  phi(nodeId: string): number | undefined;
  hasQuorum(): boolean;
  stats(): SwimStats;
  subscribe(listener: (event: ClusterEvent) => void, options?: SubscribeOptions): () => void;
  events(): AsyncIterableIterator<ClusterEvent>;
  onExpulsion(listener: (nodeId: string) => void): () => void;
  updateTags(tags: Tags): void;
  removeTag(key: string): void;
  forgetMissingNodes(): readonly string[];
  drill(options: DrillOptions): Promise<void>;
}
