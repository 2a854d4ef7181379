import type { Channel } from '../rpc/channel.ts';
import { Client } from '../rpc/client.ts';
import type { Runtime } from '../rpc/runtime.ts';
import { Server } from '../rpc/server.ts';
import type { ServiceRegistration } from '../rpc/service.ts';
import { createMemoryNetwork } from '../transports/memory/memory-network.ts';

/** Calls a service of this process. Its handler notices no difference to a call from elsewhere: values are checked, and deadlines and cancellation work. */
export function localChannel(service: ServiceRegistration, runtime: Runtime, maxMessageBytes: number): Channel {
  const network = createMemoryNetwork(runtime);
  // Nothing leaves the process, so there is no TLS.
  const server = new Server({
    cert: 'none',
    key: 'none',
    runtime,
    transport: network.transport(),
    maxMessageBytes,
    tuning: TUNING,
  }).register(service);
  void server.listen(ADDRESS);
  return new Client(ADDRESS, { runtime, transport: network.transport(), maxMessageBytes });
}

const ADDRESS = '127.0.0.1:1';

/** All HTTP clients share one connection, so its share is as much as a whole server has by default. */
const TUNING = { maxBufferedBytes: 4 * 1024 ** 3 };
