/**
 * The deprecated exports of `rpcnet/testing`, mainly the standalone in-memory network and the
 * membership simulator.
 */
import type * as environment from '../base/interfaces/environment.ts';
import type * as transport from '../base/interfaces/transport.ts';
import type * as health from '../cluster/swim/health.ts';
import * as clock from '../testing/fake-clock.ts';
import * as checker from '../testing/simulation/bounds-checker.ts';
import * as simulation from '../testing/simulation/cluster-simulation.ts';
import type * as queue from '../testing/simulation/event-queue.ts';
import type * as network from '../testing/simulation/simulated-network.ts';
import { SimulatedNode } from '../testing/simulation/simulated-node.ts';
import * as memory from '../transports/memory/memory-network.ts';
import { addMembers } from './add-members.ts';
import { toSwimSettings } from './options.ts';

/**
 * Simulates the membership of a whole cluster on virtual time.
 * @deprecated Use `TestNetwork`, which runs real nodes.
 */
export class AdaptedSimulation extends simulation.ClusterSimulation {
  constructor(options: ClusterSimulationOptions) {
    super({ ...options, settings: toSwimSettings(options.settings ?? {}) });
    Object.defineProperty(this.settings, 'isReliablePingOn', { value: this.settings.reliablePing });
  }
}

// Give the class the name under which it is exported. It cannot be declared with that name, because
// the bundler requires unique class names and the base class already has it.
Object.defineProperty(AdaptedSimulation, 'name', { value: 'ClusterSimulation' });

addMembers(SimulatedNode.prototype, { acceptSize: SimulatedNode.prototype.forgetMissingNodes });

/**
 * Thrown when a `ClusterSimulation` violates an invariant.
 * @deprecated Use `TestNetwork` and assertions of your own.
 */
export const InvariantError: typeof checker.InvariantError = checker.InvariantError;
/** @deprecated Use `TestNetwork` and assertions of your own. */
export type InvariantError = checker.InvariantError;

/** Creates an in-memory network. @deprecated Use `TestNetwork`. */
export const createMemoryNetwork: typeof memory.createMemoryNetwork = memory.createMemoryNetwork;

/**
 * Returns a random number generator that produces the same numbers for the same seed.
 * @deprecated Use the option `seed` of `TestNetwork`, and `random` of its hosts.
 */
export const seededRandom: typeof clock.seededRandom = clock.seededRandom;

/** @deprecated Use `TestNetwork`. */
export type MemoryNetwork = memory.MemoryNetwork;
/** @deprecated Use `TestNetwork`. */
export type MemoryNetworkOptions = memory.MemoryNetworkOptions;
/** @deprecated Use `TestNetwork`. */
export type MemoryEndpointOptions = memory.MemoryEndpointOptions;
/** @deprecated Use `TestNetwork`. */
export type DatagramNetwork = environment.DatagramNetwork;
/** @deprecated Use `TestNetwork`. */
export type DatagramSocket = environment.DatagramSocket;
/** @deprecated Use `TestNetwork`. */
export type ClusterSimulationOptions = simulation.ClusterSimulationOptions;
/** @deprecated Use `TestNetwork`. */
export type AddNodeOptions = simulation.AddNodeOptions;
/** @deprecated Use `TestNetwork`. */
export type RestartOptions = simulation.RestartOptions;
/** @deprecated Use `TestNetwork`. */
export type SlowOptions = simulation.SlowOptions;
/** @deprecated Use `TestNetwork`. */
export type NetworkConditions = network.NetworkConditions;
/** @deprecated Use `TestNetwork`. */
export type NetworkCounters = network.NetworkCounters;
/** @deprecated Use `TestNetwork`. */
export type LinkRule = network.LinkRule;
/** @deprecated Use `TestNetwork`. */
export type ActiveRule = network.ActiveRule;
/** @deprecated Use `TestNetwork`. */
export type FaultCounters = network.FaultCounters;
/** @deprecated Use `TestNetwork`. */
export type SimulatedFaults = network.SimulatedFaults;
/** @deprecated Use `TestNetwork`. */
export type StallPlace = queue.StallPlace;
/** @deprecated Use `TestNetwork`. */
export type LifeguardPart = health.LifeguardPart;

/** @deprecated Import it from `rpcnet`. */
export type Clock = environment.Clock;
/** @deprecated Import it from `rpcnet`. */
export type ScheduledTask = environment.ScheduledTask;
/** @deprecated Import it from `rpcnet`. */
export type Random = environment.Random;
/** @deprecated Import it from `rpcnet`. */
export type CloseInfo = transport.CloseInfo;
/** @deprecated Import it from `rpcnet`. */
export type Connection = transport.Connection;
/** @deprecated Import it from `rpcnet`. */
export type ConnectionHandler = transport.ConnectionHandler;
/** @deprecated Import it from `rpcnet`. */
export type ConnectOptions = transport.ConnectOptions;
/** @deprecated Import it from `rpcnet`. */
export type Lane = transport.Lane;
/** @deprecated Import it from `rpcnet`. */
export type LaneHandler = transport.LaneHandler;
/** @deprecated Import it from `rpcnet`. */
export type Listener = transport.Listener;
/** @deprecated Import it from `rpcnet`. */
export type ListenOptions = transport.ListenOptions;
/** @deprecated Import it from `rpcnet`. */
export type Peer = transport.Peer;
/** @deprecated Import it from `rpcnet`. */
export type PeerCertificate = transport.PeerCertificate;
/** @deprecated Import it from `rpcnet`. */
export type Transport = transport.Transport;
