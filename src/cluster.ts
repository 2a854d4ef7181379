/**
 * Clusters: nodes that find each other, notice failures, and route calls to healthy workers. Begin with {@link joinCluster}.
 *
 * @packageDocumentation
 */
import './deprecated/cluster.ts';

export type { ClusterClientOptions, ClusterClientStats } from './cluster/client/cluster-client.ts';
export { ClusterClient, type WorkerOutcome } from './cluster/client/cluster-client.ts';
export { ClusterMembership } from './cluster/cluster-membership.ts';
export type { DrillOptions } from './cluster/drill.ts';
export type { EventsOptions, SubscribeOptions } from './cluster/events/event-hub.ts';
export type { ClusterEvent } from './cluster/events/net-events.ts';
export { ClusterNode, type JoinOptions, joinCluster, type WorkersOptions } from './cluster/join-cluster.ts';
export type { ClusterOptions, ClusterTuning } from './cluster/options.ts';
export type { ReadyOptions } from './cluster/readiness.ts';
export type { ClusterSecurity, SecurityChange, SecurityStatus } from './cluster/security/cluster-security.ts';
export type { CipherRefusal } from './cluster/security/gossip-cipher.ts';
export type { KeyPhase } from './cluster/security/keyring.ts';
export type { ClusterPeer } from './cluster/security/peer-guard.ts';
export type { ClusterCallOptions, LoadBalancer, LoadReport } from './deprecated/cluster.ts';
export type { GossipOptions, PartitionOptions, SwimSettingsOptions } from './deprecated/options.ts';
export type { PhiOptions, PhiSettings } from './detector/phi.ts';
export type { SwimCounters } from './swim/context.ts';
export type { DropReason, MembershipEvent } from './swim/effects.ts';
export type { NodeInfo, NodeState, Tags } from './swim/node-info.ts';
export type { Profile, SwimSettings } from './swim/settings.ts';
export type { SwimStats } from './swim/swim.ts';
export type { Affinity } from './workers/affinity.ts';
export { NodeRegistry } from './workers/node-registry.ts';
export type { NodeSource } from './workers/node-source.ts';
export type { Candidate, PickContext, Strategy, StrategyName } from './workers/strategies.ts';
export type { TagFilterInput } from './workers/tag-filter.ts';
export type { Worker, WorkerEvent } from './workers/worker.ts';
export type { CallToken } from './workers/worker-loads.ts';
export { type SelectOptions, WorkerRegistry, type WorkerRegistryOptions } from './workers/worker-registry.ts';
