import { AsyncResource } from 'node:async_hooks';
import { Client } from '../rpc/client.ts';
import type { Runtime } from '../rpc/runtime.ts';
import { Server } from '../rpc/server.ts';
import { IN_PROCESS } from '../rpc/server-options.ts';
import type { ServiceRegistration } from '../rpc/service.ts';
import { createMemoryNetwork } from '../transports/memory/memory-network.ts';

/** Clients for a service of this process. Its handler notices no difference to a call from elsewhere: values are checked, and deadlines and cancellation work. */
export interface LocalClients {
  /** For all requests over HTTP/1, of which a connection has one at a time. */
  readonly common: Client;
  /** Makes a client for one HTTP/2 connection, so that the connection gets its own share of memory. */
  connect(): Client;
}

interface LocalLimits {
  readonly maxMessageBytes: number;
  readonly maxBufferedBytes: number;
}

export function localClients(
  service: ServiceRegistration,
  runtime: Runtime,
  { maxMessageBytes, maxBufferedBytes }: LocalLimits,
): LocalClients {
  const serve = (bytes: number): (() => Client) => {
    const network = createMemoryNetwork(runtime);
    const server = new Server({
      maxConnections: MANY,
      tuning: { maxConnectionsPerAddress: MANY, maxBufferedBytes: bytes },
      cert: IN_PROCESS,
      key: IN_PROCESS,
      runtime,
      transport: network.transport(),
      maxMessageBytes,
    });
    void server.register(service).listen(ADDRESS);
    return () => new Client(ADDRESS, { runtime, transport: network.transport(), maxMessageBytes });
  };
  return {
    // A connection may use an eighth, and this one is alone.
    common: serve(8 * maxBufferedBytes)(),
    // A client must not keep the async context of the request that needed it first.
    connect: AsyncResource.bind(serve(maxBufferedBytes)),
  };
}

const ADDRESS = '127.0.0.1:1';

/** Limiting connections is up to the HTTP server. */
const MANY = 1_000_000;
