/**
 * Test utilities that run servers, clients and whole clusters in one process, on an in-memory
 * network and with a fake clock that the test advances.
 *
 * @packageDocumentation
 */
import './deprecated/cluster.ts';

export type { NameResolver, ServiceRecord } from './base/interfaces/environment.ts';
export {
  type ActiveRule,
  AdaptedSimulation as ClusterSimulation,
  type AddNodeOptions,
  type Clock,
  type CloseInfo,
  type ClusterSimulationOptions,
  type Connection,
  type ConnectionHandler,
  type ConnectOptions,
  createMemoryNetwork,
  type DatagramNetwork,
  type DatagramSocket,
  type FaultCounters,
  InvariantError,
  type Lane,
  type LaneHandler,
  type LifeguardPart,
  type LinkRule,
  type Listener,
  type ListenOptions,
  type MemoryEndpointOptions,
  type MemoryNetwork,
  type MemoryNetworkOptions,
  type NetworkConditions,
  type NetworkCounters,
  type Peer,
  type PeerCertificate,
  type Random,
  type RestartOptions,
  type ScheduledTask,
  type SimulatedFaults,
  type SlowOptions,
  type StallPlace,
  seededRandom,
  type Transport,
} from './deprecated/testing.ts';
export { FakeClock, type FakeClockOptions } from './testing/fake-clock.ts';
export { type TestHost, TestNetwork, type TestNetworkOptions } from './testing/test-network.ts';
export type { MemoryConditions } from './transports/memory/memory-connection.ts';
export { MemoryNames } from './transports/memory/memory-network.ts';
