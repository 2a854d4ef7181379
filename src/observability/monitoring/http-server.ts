import { createServer, type Server as HttpServer } from 'node:http';
import { AddressCounts } from '../../base/util/address-counts.ts';

/**
 * Creates an HTTP server for short requests without a body, with timeouts and with limits on the
 * number of connections.
 */
export function createHttpServer(): HttpServer {
  const timeouts = {
    headersTimeout: REQUEST_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: 5_000,
  };
  const httpServer = createServer(timeouts);
  const connectionsPerAddress = new AddressCounts();
  httpServer.maxConnections = MAX_CONNECTIONS;
  httpServer.timeout = IDLE_TIMEOUT_MS;
  httpServer.on('connection', (socket) => {
    const host = socket.remoteAddress ?? '';
    if (connectionsPerAddress.of(host) >= MAX_CONNECTIONS_PER_ADDRESS) return void socket.destroy();
    socket.once('close', connectionsPerAddress.add(host));
  });
  // Accepting a connection fails when the process has too many open files. The client sees the
  // failure, and this listener prevents it from crashing the process.
  httpServer.on('error', () => undefined);
  return httpServer;
}

const MAX_CONNECTIONS = 512;
/** Prevents one client from using up all connections, which would lock out health probes. */
const MAX_CONNECTIONS_PER_ADDRESS = 64;
const REQUEST_TIMEOUT_MS = 10_000;
const IDLE_TIMEOUT_MS = 60_000;
