/**
 * Declares the deprecated members of classes and options. The sources are compiled without this
 * file, so that the rest of the library cannot use what only the adapters provide.
 * `scripts/declarations.mjs` adds the file to the published types. Some of the members still exist
 * as internal members, and are declared here because an earlier release made them public.
 */

import type { DatagramNetwork } from '../base/interfaces/environment.ts';
import type { Transport } from '../base/interfaces/transport.ts';
import type { ClusterMembership } from '../cluster/cluster-membership.ts';
import type { PhiOptions } from '../cluster/failure-detector/phi.ts';
import type { ClusterOptions } from '../cluster/options.ts';
import type { WorkerOutcome } from '../cluster/pool/broadcast.ts';
import type { LoadBalancer, LoadReport } from '../cluster/pool/routing/node-source.ts';
import type { TagFilterInput } from '../cluster/pool/routing/tag-filter.ts';
import type { Server } from '../node/server.ts';
import type { CallOptions, Channel } from '../rpc/channel.ts';
import type { Runtime } from '../rpc/runtime.ts';
import type { ServerSettings } from '../rpc/server/server-options.ts';
import type { Caller, CallerMethods } from './caller.ts';
import type { ClientInterceptor, ServerInterceptor } from './interceptors.ts';
import type { CertificateUpdate, GossipOptions, PartitionOptions, SwimSettingsOptions } from './options.ts';

declare module '../base/util/adapters.ts' {
  interface DeprecatedForms {
    caller: Caller;
    clientInterceptor: ClientInterceptor;
    serverInterceptor: ServerInterceptor;
  }
}

declare module '../rpc/client/client.ts' {
  interface Client extends CallerMethods {}
}

declare module '../rpc/client/client-options.ts' {
  interface ClientOptions {
    /** @deprecated Use `tuning.maxMetadataBytes`. */
    readonly maxMetadataBytes?: number;
    /** @deprecated Use `tuning.callCreditBytes`. */
    readonly callCreditBytes?: number;
    /** @deprecated Use `tuning.connectionCreditBytes`. */
    readonly connectionCreditBytes?: number;
    /** @deprecated Use `tuning.maxLanes`. */
    readonly maxLanes?: number;
    /** @deprecated Use `tuning.keepAliveMs`. */
    readonly keepAliveMs?: number;
    /** @deprecated Use `tuning.livenessTimeoutMs`. */
    readonly livenessTimeoutMs?: number;
    /** @deprecated Use `tuning.idleTimeoutMs`. */
    readonly idleTimeoutMs?: number;
    /** @deprecated Use `tuning.maxWaitingCalls`. */
    readonly maxWaitingCalls?: number;
    /** @deprecated Leave it out: only servers limit the calls of a connection. */
    readonly maxCalls?: number;
    /** @deprecated Leave it out. To share a connection, share the `Client`. */
    readonly shareConnection?: boolean;
  }
}

declare module '../rpc/server/server-options.ts' {
  interface ServerOptions {
    /** @deprecated Use `tuning.maxMetadataBytes`. */
    readonly maxMetadataBytes?: number;
    /** @deprecated Use `tuning.callCreditBytes`. */
    readonly callCreditBytes?: number;
    /** @deprecated Use `tuning.connectionCreditBytes`. */
    readonly connectionCreditBytes?: number;
    /** @deprecated Use `tuning.maxLanes`. */
    readonly maxLanes?: number;
    /** @deprecated Use `tuning.keepAliveMs`. */
    readonly keepAliveMs?: number;
    /** @deprecated Use `tuning.livenessTimeoutMs`. */
    readonly livenessTimeoutMs?: number;
    /** @deprecated Use `tuning.idleTimeoutMs`. */
    readonly idleTimeoutMs?: number;
    /** @deprecated Use `tuning.helloTimeoutMs`. */
    readonly helloTimeoutMs?: number;
    /** @deprecated Use `tuning.overloadRetryAfterMs`. */
    readonly overloadRetryAfterMs?: number;
  }
}

declare module '../node/server.ts' {
  interface Server {
    /** @deprecated Keep the options that you passed. */
    readonly settings: ServerSettings;
    /** @deprecated Keep the `runtime` or `logger` that you passed. */
    readonly runtime: Runtime;
    /** @deprecated Keep the `transport` that you passed. */
    readonly transport: Transport;
    /**
     * @deprecated Use the option `readOnlyWithoutQuorum` of a cluster, or an interceptor that
     * checks `call.method.safe`.
     */
    setReadOnly(because: string | undefined): void;
    /** @deprecated Leave `graceMs` out: open connections outlive a change of the certificate. */
    updateCertificate(update: CertificateUpdate & { readonly graceMs: number }): Promise<void>;
  }
}

declare module '../rpc/health.ts' {
  interface ServerHealth {
    /** @deprecated Use `set('', 'NOT_SERVING')`. A server that closes calls this itself. */
    close(): void;
    /** @deprecated Leave it out: `server.register` calls this itself. */
    serviceRegistered(): void;
  }
}

declare module '../base/interfaces/transport.ts' {
  interface Transport {
    /** @deprecated Leave it out. To share a connection, share the `Client`. */
    readonly sharing?: string;
  }
}

declare module '../cluster/options.ts' {
  interface ClusterOptions {
    /**
     * @deprecated Use `gossipAddress`, `gossipAdvertiseAddress`, `gossipKey` and
     * `tuning.keyRotationIntervalMs`.
     */
    readonly gossip?: GossipOptions;
    /** @deprecated Use `profile` and `tuning`. */
    readonly membership?: SwimSettingsOptions;
    /** @deprecated Use `tuning.phi`. */
    readonly phi?: PhiOptions;
    /** @deprecated Use `tuning.eventCoalesceMs`. */
    readonly eventCoalesceMs?: number;
    /**
     * @deprecated Use `readOnlyWithoutQuorum`, `tuning.partitionThreshold` and
     * `tuning.partitionGraceMs`.
     */
    readonly partition?: PartitionOptions;
  }
}

declare module '../cluster/swim/settings.ts' {
  interface SwimSettings {
    /** @deprecated Use `reliablePing`. */
    readonly isReliablePingOn?: boolean;
  }
}

declare module '../cluster/cluster-membership.ts' {
  interface ClusterMembership {
    /** @deprecated Keep the server, or use `server` of a `ClusterNode`. */
    readonly server: Server;
    /** @deprecated Keep the `runtime` or `logger` that you passed to the server. */
    readonly runtime: Runtime;
    /** @deprecated Use `forgetMissingNodes`. */
    acceptSize(): readonly string[];
    /** @deprecated Read `load` and `loadAtMs` of `nodes()`. */
    onLoad(listener: (report: LoadReport) => void): () => void;
    /** @deprecated Use a `WorkerRegistry`, which calls this itself. */
    followLoads(balancer: LoadBalancer): () => void;
    /** @deprecated Use a `ClusterClient`, which calls this itself. */
    noteContact(nodeId: string, epoch?: number): void;
    /** @deprecated Use a `ClusterClient`, which calls this itself. */
    noteConnection(nodeId: string, isOpen: boolean): void;
  }

  namespace ClusterMembership {
    /** @deprecated Use `server.enableCluster`; in tests, on a host of a `TestNetwork`. */
    function start(server: Server, network: DatagramNetwork, options?: ClusterOptions): Promise<ClusterMembership>;
  }
}

type KeyedCall = [
  method: string,
  request: Uint8Array,
  filter: TagFilterInput | undefined,
  options: CallOptions & { readonly key: string },
];

declare module '../cluster/pool/cluster-client.ts' {
  interface ClusterClient {
    /** @deprecated Use `channel`, and the option `affinity` of a call in place of `key`. */
    caller(filter?: TagFilterInput, defaults?: { readonly key?: string }): Caller & Channel;
    /** @deprecated Use the option `affinity` in place of `key`. */
    callWorker(...args: KeyedCall): Promise<Uint8Array>;
    /** @deprecated Leave `key` out: every worker is called. */
    callAllWorkers(...args: KeyedCall): Promise<WorkerOutcome[]>;
  }
}

declare module '../cluster/pool/worker-registry.ts' {
  interface WorkerRegistry {
    /** @deprecated Keep the cluster that you passed. */
    readonly cluster: ClusterMembership;
    /** @deprecated Keep the strategy that you passed. */
    readonly strategyName: string;
    /** @deprecated Leave it out: the registry follows the cluster by itself. */
    refresh(): void;
  }

  interface SelectOptions {
    /** @deprecated Use `affinity`. */
    readonly key?: string;
  }
}

declare module '../cluster/pool/routing/node-registry.ts' {
  interface NodeRegistry {
    /** @deprecated Leave it out: the registry is always current. */
    refresh(): void;
  }
}

declare module '../cluster/pool/routing/node-source.ts' {
  interface NodeSource {
    /** @deprecated Leave it out: a `NodeRegistry` reads `nodes()` whenever it is asked. */
    onSilentChange?(listener: () => void): () => void;
    /** @deprecated Put the loads into `nodes()` and the events. */
    onLoad?(listener: (report: LoadReport) => void): () => void;
    /** @deprecated Put the loads into `nodes()` and the events. */
    followLoads?(balancer: LoadBalancer): () => void;
  }
}

declare module '../cluster/pool/routing/candidate.ts' {
  interface Candidate {
    /** The number of calls in flight. @deprecated Use `callsInFlight`. */
    // biome-ignore lint/suspicious/noExplicitAny: programs must be able to read it as a number, and to write a candidate without it
    readonly activeConnections?: any;
  }
}

declare module '../cluster/pool/routing/strategies.ts' {
  interface PickContext {
    /** @deprecated Use `affinity`. */
    readonly key?: string;
  }
}

declare module '../transports/memory/memory-network.ts' {
  interface MemoryNames {
    /**
     * The number of lookups so far.
     * @deprecated Count the calls of `addresses` and `services` with a mock.
     */
    questions: number;
  }
}

declare module '../testing/simulation/simulated-node.ts' {
  interface SimulatedNode {
    /** @deprecated Use `forgetMissingNodes`. */
    acceptSize(): void;
  }
}
