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
  const http = createServer(timeouts);
  const perAddress = new AddressCounts();
  http.maxConnections = MAX_CONNECTIONS;
  http.timeout = IDLE_TIMEOUT_MS;
  http.on('connection', (socket) => {
    const host = socket.remoteAddress ?? '';
    if (perAddress.of(host) >= MAX_CONNECTIONS_PER_ADDRESS) return void socket.destroy();
    socket.once('close', perAddress.add(host));
  });
  // Accepting a connection fails when the process has too many open files. The client sees the
  // failure, and this listener prevents it from crashing the process.
  http.on('error', () => undefined);
  return http;
}

const MAX_CONNECTIONS = 512;
/** Prevents one client from using up all connections, which would lock out health probes. */
const MAX_CONNECTIONS_PER_ADDRESS = 64;
const REQUEST_TIMEOUT_MS = 10_000;
const IDLE_TIMEOUT_MS = 60_000;
