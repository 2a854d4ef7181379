import { Client } from '../rpc/client.ts';
import type { Runtime } from '../rpc/runtime.ts';
import { Server } from '../rpc/server.ts';
import { IN_PROCESS } from '../rpc/server-options.ts';
import type { ServiceRegistration } from '../rpc/service.ts';
import { createMemoryNetwork } from '../transports/memory/memory-network.ts';

interface LocalLimits {
  readonly maxMessageBytes: number;
  readonly maxBufferedBytes: number;
}

/** Returns a client for a service of this process. As with a remote call, values are checked, and deadlines and cancellation work. */
export function createLocalClient(service: ServiceRegistration, runtime: Runtime, limits: LocalLimits): Client {
  const { maxMessageBytes, maxBufferedBytes } = limits;
  const network = createMemoryNetwork(runtime);
  const server = new Server({
    tuning: { maxBufferedBytes },
    cert: IN_PROCESS,
    key: IN_PROCESS,
    runtime,
    transport: network.transport(),
    maxMessageBytes,
  });
  void server.register(service).listen(ADDRESS);
  return new Client(ADDRESS, { runtime, transport: network.transport(), maxMessageBytes });
}

const ADDRESS = '127.0.0.1:1';
