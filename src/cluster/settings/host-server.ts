import type { Peer, Transport } from '../../base/interfaces/transport.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import type { Admission } from '../../rpc/engine/admission.ts';
import type { ServerCall } from '../../rpc/engine/server-call.ts';
import type { CallMeter } from '../../rpc/meters/call-meter.ts';
import type { CallTap } from '../../rpc/meters/call-tap.ts';
import type { ServiceMeters } from '../../rpc/meters/service-meter.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import type { ServerSettings } from '../../rpc/server/server-options.ts';
import type { ServiceRegistry } from '../../rpc/server/service-registry.ts';
import type { ServerHealth } from '../../rpc/services/health.ts';
import type { MethodRegistration } from '../../rpc/services/service.ts';
import type { ChainEnd } from '../../transports/certs/chain-end.ts';

/** The part of `Server` that the cluster uses. `Server` documents the members. */
export interface HostServer extends ServerReadings {
  readonly address: string | undefined;
  readonly adminAddress: string | undefined;
  readonly isFirstAtAddress: boolean;
  readonly transport: Transport;
  readonly isReadOnly: boolean;
  readonly windingDown: AbortSignal;
  registerMethod(registration: MethodRegistration): unknown;
  refuseExpelled(isExpelled: (peer: Peer) => boolean): void;
  fingerprintsSeenBy(peer: Peer): readonly string[];
}

/** What reports and metrics read from a server. */
export interface ServerReadings {
  readonly runtime: Runtime;
  readonly settings: ServerSettings;
  readonly chainEnd: ChainEnd | undefined;
  readonly health: ServerHealth;
  readonly meter: CallMeter;
  readonly serviceMeters: ServiceMeters;
  readonly tap: CallTap;
  readonly isCounting: boolean;
  readonly inFlight: number;
  readonly connectionCount: number;
  /** @internal */
  readonly admission: Admission;
  /** @internal */
  readonly registry: ServiceRegistry;
  readonly cluster: { localNodeId(): string; node(nodeId: string): NodeInfo | undefined } | undefined;
  runningCalls(): readonly ServerCall[];
}
